//! Tests that a query stops after KILL QUERY, a timeout or a disconnect, even if its operators produce no output.
//!
//! `system.queries` lists a query until its last operator has stopped. Unless it is cancelled, each query here runs for
//! far longer than a test may.

use std::time::Duration;

use kalam_executor::Limits;
use kalam_link_core::{ErrorCode, Role};
use kalam_model::Caller;

use crate::support::database::{Db, caller};
use crate::support::requests::{alice, code, root};

/// A join that compares a single probe batch with four million rows.
const JOIN: &str = "SELECT count(*) FROM range(4000000) a JOIN range(4000001) b \
    ON a.value % 7 = b.value + 9 OR a.value + b.value < 0";

/// Pairs of an operator and a query whose plan must contain it. `endless` has more rows than can ever be read.
const QUERIES: [(&str, &str); 17] = [
    ("NestedLoopJoinExec", JOIN),
    (
        "NestedLoopJoinExec",
        "SELECT 1 FROM range(4000000) a WHERE EXISTS (SELECT 1 FROM range(4000001) b WHERE a.value + b.value < 0)",
    ),
    (
        "HashJoinExec",
        "SELECT 1 FROM range(2000000) a JOIN range(2000001) b ON a.value / 9000000 = b.value / 9000000 AND a.value + b.value < 0",
    ),
    (
        "Anti",
        "SELECT 1 FROM range(2000000) a WHERE NOT EXISTS (SELECT 1 FROM range(2000001) b WHERE a.value / 9000000 = b.value / 9000000)",
    ),
    (
        "CrossJoinExec",
        "SELECT max(a.value + b.value) FROM range(4000000) a, range(4000001) b",
    ),
    ("FilterExec", "SELECT * FROM endless WHERE value % 7 = 9"),
    (
        "AggregateExec",
        "SELECT value % 7, count(*) FROM endless GROUP BY 1",
    ),
    ("RepartitionExec", "SELECT DISTINCT value % 7 FROM endless"),
    (
        "SortExec",
        "SELECT value FROM endless ORDER BY value % 7 LIMIT 1",
    ),
    (
        "GlobalLimitExec",
        "SELECT value FROM endless OFFSET 900000000000000",
    ),
    (
        "UnionExec",
        "SELECT max(value) FROM (SELECT * FROM endless UNION ALL SELECT * FROM endless)",
    ),
    (
        "UnnestExec",
        "SELECT max(item) FROM (SELECT unnest([value, 1]) AS item FROM endless)",
    ),
    (
        "RecursiveQueryExec",
        "SELECT max(n) FROM (WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n FROM r) SELECT n FROM r)",
    ),
    (
        "ScalarSubqueryExec",
        "SELECT (SELECT max(value % 7) FROM endless)",
    ),
    (
        "BoundedWindowAggExec",
        "SELECT max(n) FROM (SELECT row_number() OVER () AS n FROM endless)",
    ),
    (
        "WindowAggExec",
        "SELECT max(m) FROM (SELECT median(value) OVER (ORDER BY value ROWS UNBOUNDED PRECEDING) + count(*) OVER () AS m FROM range(1000000))",
    ),
    (
        "ProjectionExec",
        "SELECT max(levenshtein(repeat('a', 99), CAST(value AS TEXT))) FROM endless",
    ),
];

fn open(statement_timeout_ms: u64) -> Db {
    Db::with_limits(Limits {
        statement_timeout_ms,
        ..Limits::default()
    })
}

fn open_with_long_timeout() -> Db {
    open(3_600_000)
}

/// Returns the ids of the queries that `viewer` can see, excluding the query that lists them.
async fn listed(db: &Db, viewer: &Caller) -> Option<Vec<String>> {
    let sql = "SELECT query_id FROM system.queries WHERE query NOT LIKE '%system.queries%'";
    let reply = db.try_run(viewer, sql, &[]).await.ok()?;
    let rows: Vec<[String; 1]> = serde_json::from_str(&reply.rows).unwrap();
    Some(rows.concat())
}

async fn wait_for_queries(db: &Db, count: usize) -> Vec<String> {
    loop {
        match listed(db, &root()).await {
            Some(ids) if ids.len() == count => return ids,
            _ => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

/// Waits until one query is running, and gives it time to reach its long loop. The test passes even if the query has
/// not reached the loop.
async fn running(db: &Db) -> String {
    loop {
        let mut ids = wait_for_queries(db, 1).await;
        tokio::time::sleep(Duration::from_millis(400)).await;
        // Planning can be listed under other ids.
        if wait_for_queries(db, 1).await == ids {
            return ids.remove(0);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn kill_query_stops_every_operator() {
    let (db, alice) = (open_with_long_timeout(), alice());
    for (operator, sql) in QUERIES {
        let sql = format!("WITH endless AS (SELECT * FROM range(1000000000000000)) {sql}");
        let plan = db.rows(&alice, &format!("EXPLAIN {sql}")).await;
        assert!(plan.contains(operator), "{sql}: {plan}");
        let kill = async {
            let id = running(&db).await;
            db.run(&alice, &format!("KILL QUERY '{id}'")).await;
        };
        let (error, ()) = tokio::join!(db.error(&alice, &sql), kill);
        assert_eq!(error.code, ErrorCode::SqlExecutionError, "{sql}");
        assert!(error.message.contains("KILL QUERY"), "{sql}: {error:?}");
        wait_for_queries(&db, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_timeout_stops_a_join_without_output() {
    let db = open(1_000);
    for _ in 0..4 {
        assert_eq!(code(&db, &alice(), JOIN).await, ErrorCode::StatementTimeout);
    }
    wait_for_queries(&db, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disconnect_stops_a_join_without_output() {
    let (db, alice) = (open_with_long_timeout(), alice());
    tokio::select! {
        error = db.error(&alice, JOIN) => panic!("{error:?}"),
        _ = running(&db) => {}
    }
    wait_for_queries(&db, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_and_administrators_see_and_kill_a_query() {
    let (db, alice, root) = (open_with_long_timeout(), alice(), root());
    db.run(&root, "CREATE USER TABLE t (id BIGINT PRIMARY KEY)")
        .await;
    let insert = format!("INSERT INTO t {JOIN}");
    let request = format!("BEGIN; INSERT INTO t VALUES (1); {insert}; COMMIT");
    let kill = async {
        let id = running(&db).await;
        let kill = format!("KILL QUERY '{id}'");
        for other in [caller("bob", Role::User), caller("worker", Role::Service)] {
            assert_eq!(listed(&db, &other).await, Some(Vec::new()));
            assert_eq!(code(&db, &other, &kill).await, ErrorCode::NotFound);
        }
        let row =
            format!("SELECT user_id, status, query FROM system.queries WHERE query_id = '{id}'");
        let expected = format!(r#"[["alice","running","{insert}"]]"#);
        assert_eq!(db.rows(&alice, &row).await, expected);
        db.run(&root, &kill).await;
    };
    let (error, ()) = tokio::join!(db.error(&alice, &request), kill);
    assert!(error.message.contains("KILL QUERY"), "{error:?}");
    assert_eq!(db.rows(&alice, "SELECT * FROM t").await, "[]");
    let audit = "SELECT actor_user_id, target FROM system.audit_log WHERE action = 'KILL_QUERY'";
    assert_eq!(db.rows(&root, audit).await, r#"[["root","alice"]]"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_query_and_a_disconnect_stop_a_long_run() {
    let (db, root) = (open_with_long_timeout(), root());
    let table =
        "CREATE TABLE t (id BIGINT PRIMARY KEY); INSERT INTO t SELECT value FROM range(5000)";
    db.run(&root, table).await;
    let sql = "SELECT a.id FROM t a, LATERAL (SELECT b.id FROM t b WHERE b.id + a.id >= 0
        ORDER BY (SELECT count(*) FROM t c WHERE c.id + b.id < a.id) LIMIT 1) x";
    let kill = async {
        // Planning is listed under other ids.
        let mut id = running(&db).await;
        while db
            .try_run(&root, &format!("KILL QUERY '{id}'"), &[])
            .await
            .is_err()
        {
            id = running(&db).await;
        }
    };
    let (error, ()) = tokio::join!(db.error(&root, sql), kill);
    assert!(error.message.contains("KILL QUERY"), "{error:?}");
    wait_for_queries(&db, 0).await;
    tokio::select! {
        error = db.error(&root, sql) => panic!("{error:?}"),
        _ = running(&db) => {}
    }
    wait_for_queries(&db, 0).await;
}

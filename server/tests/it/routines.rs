//! The rules of routines and triggers that have no counterpart in PostgreSQL. `postgres_routines` tests the language.
//!
//! Each scenario has its own test on one node. The scenarios share one split cluster, which is slow to start.

mod concurrency;
mod failover;
mod script;

use futures::future::join_all;
use kalam_testkit::short_or_long;
use serde_json::json;

use crate::backup::restored;
use crate::connectors::kafka_broker::MockKafka;
use crate::harness::{RESULT_CACHE, TestNode, eventually};
use script::{Database, Tier};

const TABLE_TYPES: [&str; 2] = ["SHARED", "USER"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i16_only_granted_definers_bypass_permissions() {
    let mut database = one_node().await;
    database.run("permissions", &[]).await;
    database.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_atomic_idempotent_and_replayable() {
    let mut database = one_node().await;
    for table_type in TABLE_TYPES {
        database.run_on("execution", table_type, Tier::Hot).await;
    }
    database.run("unsplit", &[]).await;
    database.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn variables_never_hide_columns_and_assignments_follow_types() {
    let mut database = one_node().await;
    database.run("names", &[]).await;
    database.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i14_triggers_fire_for_hot_and_cold_rows() {
    let mut database = one_node().await;
    check_triggers(&mut database, [Tier::Cold, Tier::Hot]).await;
    database.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_and_sources_fire_triggers_but_restores_do_not() {
    let mut database = one_node().await;
    check_background_writes(&mut database).await;
    database.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schedules_run_writes_and_calls() {
    let mut database = one_node().await;
    check_schedules(&mut database).await;
    database.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schedules_and_calls_do_not_silently_miss_other_users_rows() {
    let mut database = one_node().await;
    database.run("other_users", &[]).await;
    database.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_runaway_routine_fails_and_blocks_nobody() {
    let mut database = one_node().await;
    database.run("limits", &[]).await;
    concurrency::check_endless_loops(&database.nodes[0]).await;
    database.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn triggers_keep_invariants_under_concurrent_writes() {
    let database = one_node().await;
    concurrency::check_last_owner(&database).await;
    database.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i21_the_rules_hold_on_every_node_of_a_split_cluster() {
    let settings = [RESULT_CACHE, ("KALAMDB_CLUSTER_INITIAL_GROUPS", "1")];
    let nodes = TestNode::start_nodes::<4>(&settings).await;
    eventually("a node without the user group", async || {
        let sql =
            "SELECT node_id::INT FROM system.cluster_groups GROUP BY 1 HAVING max(group_id) = 0";
        nodes[0].sql("root", sql).await["results"][0]["rows"][0][0].as_u64()
    })
    .await;
    let mut database = Database::new(nodes.into()).await;
    check_background_writes(&mut database).await;
    for script in ["permissions", "split", "limits", "other_users"] {
        database.run(script, &[]).await;
    }
    check_schedules(&mut database).await;
    for table_type in TABLE_TYPES {
        database.run_on("execution", table_type, Tier::Hot).await;
    }
    check_triggers(&mut database, [Tier::Hot, Tier::Cold]).await;
    concurrency::check_last_owner(&database).await;
    concurrency::check_endless_loops(&database.nodes[0]).await;
    database.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_limits_time_notices_bodies_and_triggers() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "1000")]).await;
    let function = |padding: usize| {
        format!(
            "CREATE FUNCTION spin() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN LOOP {} END LOOP; END $$",
            " ".repeat(padding)
        )
    };
    let trigger = |number: u32| {
        format!("CREATE TRIGGER g{number} BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION spin()")
    };
    node.sql_ok("root", "CREATE TABLE t (id INT PRIMARY KEY)")
        .await;
    assert_eq!(
        node.sql("root", &function(64 << 10)).await["status"],
        "error"
    );
    node.sql_ok("root", &function(63 << 10)).await;
    for number in 1..=16 {
        node.sql_ok("root", &trigger(number)).await;
    }
    assert_eq!(node.sql("root", &trigger(17)).await["status"], "error");

    let endless = [
        "INSERT INTO t VALUES (1)",
        "DO $$ BEGIN LOOP END LOOP; END $$",
    ];
    for response in join_all(endless.map(|sql| node.sql("root", sql))).await {
        assert_eq!(response["error"]["code"], "STATEMENT_TIMEOUT", "{response}");
    }
    let noisy =
        "DO $$ BEGIN FOR i IN 1..100 LOOP RAISE NOTICE '%', repeat('x', 1000000); END LOOP; END $$";
    assert!(node.sql("root", noisy).await.to_string().len() < 100_000_000);
    node.stop().await;
}

async fn one_node() -> Database {
    Database::new(vec![TestNode::start_with(&[RESULT_CACHE]).await]).await
}

async fn check_schedules(database: &mut Database) {
    let zeros = "0".repeat(1_024);
    database.run("schedules", &[("{zeros}", &zeros)]).await;
}

/// Runs the script with one of `tiers` for each table type. The long form also swaps them.
async fn check_triggers(database: &mut Database, mut tiers: [Tier; 2]) {
    for _ in 0..short_or_long(1, 2) {
        for (table_type, tier) in TABLE_TYPES.into_iter().zip(tiers) {
            database.run_on("triggers", table_type, tier).await;
        }
        tiers.reverse();
    }
}

async fn check_background_writes(database: &mut Database) {
    let (kafka, dir) = (MockKafka::start(1).await, tempfile::tempdir().unwrap());
    let records = [
        r#"1|{"n": 1}"#,
        r#"2|{"n": 1}"#,
        r#"3|{"n": -1}"#,
        r#"4|{"n": 1}"#,
        "5|",
    ];
    kafka.produce("-t in -p 0", &records.join("\n")).await;
    let backup = dir.path().to_str().unwrap();
    database
        .run(
            "background",
            &[("{kafka}", &kafka.brokers), ("{backup}", backup)],
        )
        .await;

    // The script's backup includes routines, grants and triggers.
    let copy = restored(&[backup], &Vec::new()).await;
    for (sql, rows) in [
        ("CALL background.distance('[4, 6]')", json!([[5]])),
        (
            "UPDATE background.notes SET n = 7 WHERE id = 1 RETURNING n",
            json!([[7]]),
        ),
        ("SELECT n FROM background.edits", json!([[3]])),
    ] {
        let response = copy
            .sql_ok(&format!("EXECUTE AS USER 'alice' ({sql})"))
            .await;
        assert_eq!(response["results"][0]["rows"], rows, "{sql}");
    }
}

//! Contended writes and job statements, which a follower forwards to the leader.

use std::cell::Cell;
use std::collections::BTreeSet;

use futures::future::join_all;
use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use crate::harness::{Session, TestCluster, TestNode, eventually};

const WRITERS_PER_NODE: usize = 3;
const WRITES_PER_WRITER: usize = 8;
const WRITES: usize = 3 * WRITERS_PER_NODE * WRITES_PER_WRITER;

const SETUP: &str = "CREATE NAMESPACE app;
    CREATE SHARED TABLE app.counters (id INT, owner TEXT, n INT, PRIMARY KEY (id, owner));
    CREATE USER TABLE app.log (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), note TEXT);
    CREATE POLICY own ON app.counters FOR ALL USING (owner = CURRENT_USER());
    INSERT INTO app.counters (id, owner, n) VALUES (1, 'ann', 0), (2, 'bob', 0)";

/// Sends one request repeatedly and concurrently to all nodes, and returns the responses, which must be successes.
async fn contend(nodes: &[TestNode], user: &str, sql: &str, params: Value) -> Vec<Value> {
    let body = &json!({"sql": sql, "params": params, "namespace_id": "app"});
    let writers = nodes.iter().cycle().take(3 * WRITERS_PER_NODE);
    let writing = writers.map(|node| async move {
        let mut responses = Vec::new();
        for _ in 0..WRITES_PER_WRITER {
            let response = node.post_sql(user, body).await;
            assert_eq!(response["status"], "success", "{sql}: {response}");
            responses.push(response);
        }
        responses
    });
    join_all(writing).await.concat()
}

async fn rows(node: &TestNode, user: &str, sql: &str) -> Value {
    node.sql_ok(user, sql).await["results"][0]["rows"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i10_a_counter_that_all_nodes_update_loses_no_write_and_never_conflicts() {
    let nodes = TestNode::start_cluster(&[]).await;
    nodes[1].create_user("ann", "user").await;
    nodes[1].sql_ok("root", SETUP).await;
    for node in &nodes {
        node.token("root").await;
        node.token("ann").await;
    }
    let update = "UPDATE counters SET n = n + $1 RETURNING n, CURRENT_USER()";
    let upsert = "INSERT INTO counters (id, owner, n) VALUES (1, 'ann', 0)
        ON CONFLICT (id, owner) DO UPDATE SET n = counters.n + $1 RETURNING n, CURRENT_USER()";
    let impersonated = format!("EXECUTE AS USER 'ann' ({update})");
    let transaction = format!(
        "BEGIN; EXECUTE AS USER 'ann' (INSERT INTO log (note) VALUES ('x')); {impersonated}; COMMIT"
    );
    let mut counts = BTreeSet::new();
    for (user, sql, result) in [
        ("ann", update, 0),
        ("ann", upsert, 0),
        ("root", impersonated.as_str(), 0),
        ("root", transaction.as_str(), 2),
    ] {
        for response in contend(&nodes, user, sql, json!([1])).await {
            let result = &response["results"][result];
            assert_eq!(result["row_count"], 1, "{response}");
            assert_eq!(result["as_user"], "ann", "{response}");
            assert_eq!(result["rows"][0][1], "ann", "{response}");
            counts.insert(result["rows"][0][0].as_u64().unwrap());
        }
    }
    assert_eq!(counts, BTreeSet::from_iter(1..=4 * WRITES as u64));
    // Row-level security hid Bob's row on whichever node a statement ran.
    let counters = rows(&nodes[2], "root", "SELECT n FROM app.counters ORDER BY id").await;
    assert_eq!(counters, json!([[4 * WRITES], [0]]));
    let logged = rows(&nodes[2], "ann", "SELECT count(*)::INT FROM app.log").await;
    assert_eq!(logged, json!([[WRITES]]));
    let audited = "SELECT DISTINCT actor_user_id, as_user, details FROM system.audit_log WHERE action = 'EXECUTE_AS' ORDER BY 3";
    assert_eq!(
        rows(&nodes[2], "root", audited).await,
        json!([["root", "ann", "app.counters"], ["root", "ann", "app.log"]])
    );
    join_all(nodes.map(TestNode::stop)).await;
}

/// Increments the counter until `is_done` is set. Returns the acknowledged values, and the number of unknown outcomes.
async fn increment(session: Session, is_done: &Cell<bool>) -> (Vec<u64>, u64) {
    let (mut values, mut unknown) = (Vec::new(), 0);
    while !is_done.get() {
        let sql = "UPDATE counters SET n = n + 1 WHERE id = 1 RETURNING n";
        let response = session.try_sql(sql, Value::Null).await.unwrap();
        match response["error"]["code"].as_str() {
            None => values.push(response["results"][0]["rows"][0][0].as_u64().unwrap()),
            // These two occur only if an election takes many seconds.
            Some("CLUSTER_UNAVAILABLE") => unknown += 1,
            Some("LEADER_NOT_AVAILABLE") => {}
            Some(_) => panic!("{response}"),
        }
    }
    (values, unknown)
}

#[tokio::test]
async fn i10_contended_writes_are_applied_exactly_once_while_the_leader_changes() {
    let cluster = TestCluster::start(3, &[]).await;
    cluster[0]
        .sql_ok("CREATE SHARED TABLE counters (id INT PRIMARY KEY, n INT); INSERT INTO counters VALUES (1, 0)")
        .await;
    let is_done = Cell::new(false);
    let writers = cluster.nodes.iter().cycle().take(3 * WRITERS_PER_NODE);
    let writing = join_all(writers.map(|node| increment(node.session(), &is_done)));
    let changing = async {
        for _ in 0..short_or_long(1, 3) {
            let (leader, follower) = (cluster.leader().await, cluster.follower().await);
            let count = async || {
                cluster[follower].rows("SELECT n FROM counters").await[0][0]
                    .as_u64()
                    .unwrap()
            };
            let before = count().await;
            eventually("more writes", async || {
                (count().await > before + 20).then_some(())
            })
            .await;
            cluster[leader].signal(libc::SIGSTOP);
            eventually("a new leader", async || {
                (cluster.leader().await != leader).then_some(())
            })
            .await;
            cluster[leader].signal(libc::SIGCONT);
        }
        is_done.set(true);
    };
    let (outcomes, ()) = tokio::join!(writing, changing);
    let (values, unknown): (Vec<Vec<u64>>, Vec<u64>) = outcomes.into_iter().unzip();
    let (values, unknown) = (values.concat(), unknown.iter().sum::<u64>());
    assert_eq!(BTreeSet::from_iter(&values).len(), values.len());
    let acknowledged = values.len() as u64;
    let total = cluster[0].rows("SELECT n FROM counters").await[0][0]
        .as_u64()
        .unwrap();
    assert!(
        (acknowledged..=acknowledged + unknown).contains(&total),
        "{total} increments, of which {acknowledged} were acknowledged and {unknown} unknown"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_returns_the_same_errors_and_replays_as_a_single_node() {
    let (single, nodes) = tokio::join!(TestNode::start(), TestNode::start_cluster(&[]));
    let insert = "INSERT INTO app.counters (id, owner) VALUES (3, 'ann') RETURNING id";
    for node in [&single, &nodes[1]] {
        node.create_user("ann", "user").await;
        node.sql_ok("root", SETUP).await;
    }
    let requests = [
        (
            json!({"sql": "STORAGE FLUSH TABLE countres", "namespace_id": "app"}),
            Some("TABLE_NOT_FOUND"),
        ),
        (
            json!({"sql": "USE app; STORAGE COMPACT TABLE missing"}),
            Some("TABLE_NOT_FOUND"),
        ),
        (
            json!({"sql": "EXECUTE AS USER 'ann' (STORAGE FLUSH ALL)"}),
            Some("PERMISSION_DENIED"),
        ),
        (json!({"sql": insert, "request_id": "r1"}), None),
        (json!({"sql": insert, "request_id": "r1"}), None),
        (
            json!({"sql": insert.replace('3', "4"), "request_id": "r1"}),
            Some("CONFLICT"),
        ),
    ];
    for ((body, code), follower) in requests.iter().zip(nodes[1..].iter().cycle()) {
        let expected = single.post_sql("root", body).await;
        let response = follower.post_sql("root", body).await;
        assert_eq!(response["error"]["code"].as_str(), *code, "{response}");
        assert_eq!(response["error"], expected["error"], "{body}");
        assert_eq!(response["results"], expected["results"], "{body}");
    }
    single.stop().await;
    join_all(nodes.map(TestNode::stop)).await;
}

/// A write by key starts without a read index, on a node that may not have applied the previous write yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i10_a_write_by_key_sees_every_write_that_another_node_has_acknowledged() {
    let nodes = TestNode::start_cluster(&[]).await;
    let table = "CREATE SHARED TABLE t (id INT PRIMARY KEY, n INT)";
    nodes[0].sql_ok("root", table).await;
    let steps = [
        ("INSERT INTO t VALUES (1, 0) RETURNING n", json!([[0]])),
        (
            "UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n",
            json!([[1]]),
        ),
        (
            "UPDATE t SET n = 0 WHERE id = 1 AND n = 1 RETURNING n",
            json!([[0]]),
        ),
        (
            "UPDATE t SET n = 7 WHERE id = 1 AND n = 1 RETURNING n",
            json!([]),
        ),
        (
            "UPDATE t SET n = n + 2 WHERE id = 1 RETURNING n",
            json!([[2]]),
        ),
        (
            "UPDATE t SET n = 8 / n WHERE id = 1 RETURNING n",
            json!([[4]]),
        ),
        ("DELETE FROM t WHERE id = 1 RETURNING n", json!([[4]])),
        ("UPDATE t SET n = 9 WHERE id = 1 RETURNING n", json!([])),
    ];
    let turns = steps.iter().cycle().zip(nodes.iter().cycle());
    for ((sql, expected), node) in turns.take(short_or_long(120, 2_400)) {
        assert_eq!(rows(node, "root", sql).await, *expected, "{sql}");
    }
}

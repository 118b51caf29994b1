//! Connections to several nodes of a cluster, and advisory locks.

use serde_json::json;

use super::{TABLE, assert_closed};
use crate::harness::{PgClient, Protocol, TestNode, eventually};

const TRY_LOCK: &str = "SELECT pg_try_advisory_lock(1)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_node_serves_current_rows_schemas_snapshots_and_credentials() {
    let nodes = TestNode::start_nodes::<4>(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "1")]).await;
    eventually("the placement", async || nodes[0].sql("root", "SELECT node_id::INT FROM system.cluster_groups GROUP BY 1 HAVING max(group_id) = 0").await["results"][0]["rows"][0][0].as_u64()).await;
    nodes[0].create_user("alice", "user").await;
    let mut clients =
        futures::future::join_all(nodes.iter().map(|node| PgClient::open(node, "alice"))).await;
    nodes[1].sql_ok("root", TABLE).await;
    for (index, client) in clients.iter_mut().enumerate() {
        let response = client
            .run(
                Protocol::Extended,
                "INSERT INTO t VALUES ($1)",
                &[json!(index)],
            )
            .await;
        assert_eq!(response["status"], "success", "{response}");
        // One node has no replica of the user's group, and sends this query to another node.
        let schema = "SELECT DISTINCT current_schema() FROM t";
        assert_eq!(client.ok(schema).await, json!([["public"]]));
        assert_eq!(
            client
                .ok("SELECT tablename FROM pg_tables WHERE schemaname = 'public'")
                .await,
            json!([["t"]])
        );
        assert_eq!(
            client
                .copy_in("COPY t (id) FROM STDIN", &format!("1{index}"), 9)
                .await["status"],
            "success"
        );
        assert_eq!(
            client.ok("COPY (SELECT count(*) FROM t) TO STDOUT").await,
            json!([format!("{}\n", 2 * index + 2)])
        );
    }
    nodes[1]
        .sql_ok(
            "root",
            "CREATE SHARED TABLE rooms (id INT PRIMARY KEY) WITH (ACCESS_LEVEL='PUBLIC')",
        )
        .await;
    for client in &mut clients {
        client
            .ok("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM rooms")
            .await;
    }
    nodes[1].sql_ok("alice", "INSERT INTO t VALUES (99)").await;
    for client in &mut clients {
        assert_eq!(
            client.ok("SELECT count(*)::INT FROM t WHERE id = 99").await,
            json!([[0]]),
            "the snapshot is later"
        );
        client.ok("COMMIT").await;
    }
    nodes[2].sql_ok("root", "DROP USER 'alice'").await;
    for client in &mut clients {
        assert_closed(client, "28000").await;
    }
    futures::future::join_all(nodes.map(TestNode::stop)).await;
}

/// Returns a connection to `second` that holds lock 1.
async fn check_locks(first: &TestNode, second: &TestNode) -> PgClient {
    let (mut a, mut b) = (
        PgClient::open(first, "root").await,
        PgClient::open(second, "root").await,
    );
    for (sql, is_free) in [
        ("SELECT pg_advisory_lock(1), pg_advisory_lock(1)", false),
        ("SELECT pg_advisory_unlock(1)", false),
        ("SELECT pg_advisory_unlock(1), pg_advisory_lock(0, 1)", true),
        (
            "BEGIN; SELECT pg_advisory_xact_lock(1); CREATE SCHEMA app",
            false,
        ),
        ("ROLLBACK", true),
        (TRY_LOCK, false),
    ] {
        a.ok(sql).await;
        assert_eq!(
            b.ok("SELECT pg_try_advisory_xact_lock(1)").await,
            json!([[is_free]]),
            "{sql}"
        );
    }
    assert_eq!(
        b.code("SET lock_timeout = 10; SELECT pg_advisory_lock(1)")
            .await,
        "55P03"
    );
    b.start("SELECT pg_advisory_lock(1)").await;
    drop(a);
    assert_eq!(b.exchange().await["status"], "success");
    b
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn advisory_locks_exclude_administrators_on_one_node() {
    let node = TestNode::start().await;
    check_locks(&node, &node).await;
    node.create_user("service", "service").await;
    assert_eq!(
        PgClient::open(&node, "service").await.code(TRY_LOCK).await,
        "42501"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_new_leader_keeps_the_advisory_locks() {
    let nodes = TestNode::start_cluster(&[]).await;
    let (mut holder, mut other) = (
        check_locks(&nodes[1], &nodes[2]).await,
        PgClient::open(&nodes[0], "root").await,
    );
    other.ok("CLUSTER STEPDOWN").await;
    assert_eq!(other.ok(TRY_LOCK).await, json!([[false]]));
    assert_eq!(
        holder.ok("SELECT pg_advisory_unlock(1)").await,
        json!([[true]])
    );
    assert_eq!(other.ok(TRY_LOCK).await, json!([[true]]));
    futures::future::join_all(nodes.map(TestNode::stop)).await;
}

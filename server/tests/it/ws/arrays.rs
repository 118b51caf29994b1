//! Array columns in the Rust client's live queries, through a flush and a restore.

use futures::future::join_all;
use kalam_link::{Auth, Client};
use serde_json::json;

use super::rust_client_live::wait_for;
use crate::harness::TestNode;

/// Runs the writes, and compares each form of live query with its SELECT after each one. Only `{a,b}` must remain.
async fn check(node: &TestNode, writes: &[&str]) {
    node.sql_ok("root", "CREATE TABLE t (id INT PRIMARY KEY, tags TEXT[])")
        .await;
    let auth = Auth::jwt(node.token("root").await);
    let client = Client::connect(node.url(), auth).await.unwrap();
    let mut queries = Vec::new();
    for sql in [
        "SELECT tags FROM default.t WHERE tags && $1 ORDER BY id",
        "SELECT id, tags[2:] AS rest FROM default.t WHERE tags @> $1 ORDER BY id LIMIT 1",
        "SELECT a.id, b.tags FROM default.t a JOIN default.t b ON a.id = b.id WHERE a.tags <> $1 ORDER BY a.id",
    ] {
        let live = client.live(sql, &[json!(["b"])]).await.unwrap();
        queries.push((sql.replace("$1", "'{b}'"), live));
    }
    for write in writes {
        node.sql_ok("root", write).await;
        for (sql, live) in &mut queries {
            wait_for(live, &node.sql_ok("root", sql).await["results"][0]["rows"]).await;
        }
    }
    wait_for(&mut queries[0].1, &json!([[["a", "b"]]])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_brings_back_cold_arrays() {
    let (node, directory) = (TestNode::start().await, tempfile::tempdir().unwrap());
    let path = directory.path().display();
    let writes = [
        "INSERT INTO t VALUES (1, '{a,b}'), (2, NULL); STORAGE FLUSH TABLE t",
        &format!("BACKUP DATABASE TO '{path}'"),
        "UPDATE t SET tags = tags || '{b,NULL}'",
        &format!("RESTORE USER 'root' FROM '{path}'"),
    ];
    check(&node, &writes).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_split_cluster_sends_arrays() {
    let nodes = TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")]).await;
    let writes = [
        "INSERT INTO t VALUES (1, '{a}')",
        "UPDATE t SET tags = array_append(tags, 'b')",
    ];
    check(&nodes[1], &writes).await;
    join_all(nodes.map(TestNode::stop)).await;
}

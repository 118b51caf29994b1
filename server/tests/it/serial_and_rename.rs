//! The stored state of SERIAL columns and renamed tables: crashes, recovery, backups, live queries, replays and
//! clusters.

use std::collections::BTreeSet;
use std::fs;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::harness::{ServerProcess, SqlSocket, TestCluster, TestNode, eventually};
use crate::ws::test_client::Client;

fn last_rows(response: &Value) -> Value {
    response["results"].as_array().unwrap().last().unwrap()["rows"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counters_and_names_survive_a_crash_and_the_loss_of_the_database() {
    let server = ServerProcess::start(&[]).await;
    let set_up =
        "CREATE TABLE t (id SERIAL PRIMARY KEY, body TEXT); CREATE VIEW v AS SELECT id FROM t;
        INSERT INTO t (body) SELECT 'a' FROM generate_series(1, 10);
        STORAGE FLUSH ALL; ALTER TABLE t RENAME TO u;
        CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (7)";
    server.sql_ok(set_up).await;

    let mut server = server.start_again().await;
    let after_crash =
        "INSERT INTO u (body) VALUES ('c'); DELETE FROM u WHERE id = 1; STORAGE FLUSH TABLE t;
        SELECT id FROM v WHERE id NOT BETWEEN 2 AND 9 ORDER BY id";
    let rows = last_rows(&server.sql_ok(after_crash).await);
    assert_eq!(rows, json!([[10], [1001]]));
    // Too few rows are dead for a compaction. The old directory keeps its files, and
    // its manifest learns of the new name and the deleted row.
    let old = server
        .data()
        .join("storage/user/root/default.t/manifest.json");
    eventually("the manifest is rewritten", async || {
        let manifest = fs::read_to_string(&old).ok()?;
        (manifest.contains("default.u") && !manifest.contains("\"dead_seqs\": []")).then_some(())
    })
    .await;

    server.kill();
    fs::rename(server.data().join("db"), server.data().join("lost")).unwrap();
    let server = server.start_again_with(&["--recover"]).await;
    // The hot row is lost, so the counter continues after the flushed rows.
    for (sql, rows) in [
        ("SELECT id FROM t", json!([[7]])),
        (
            "INSERT INTO u (body) VALUES ('d'); SELECT id FROM u WHERE id NOT BETWEEN 2 AND 9 ORDER BY id",
            json!([[10], [11]]),
        ),
    ] {
        assert_eq!(last_rows(&server.sql_ok(sql).await), rows, "{sql}");
    }
    server.sql_ok("STORAGE COMPACT TABLE u").await;
    eventually("compaction empties the old directory", async || {
        (!old.exists()).then_some(())
    })
    .await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_user_follows_a_rename_and_subscriptions_end() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let tables = "CREATE TABLE a (id INT PRIMARY KEY); CREATE TABLE b (id INT PRIMARY KEY)";
    node.sql_ok("root", tables).await;
    node.sql_ok("ann", "INSERT INTO a VALUES (1); INSERT INTO b VALUES (2)")
        .await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display();
    node.sql_ok("root", &format!("BACKUP DATABASE TO '{path}'"))
        .await;
    let mut client = Client::open(&node, "ann").await;
    client.subscribe("s", "SELECT * FROM default.a").await;

    node.sql_ok("root", "ALTER TABLE a RENAME TO c").await;
    assert_eq!(client.code_of("s").await, "NOT_FOUND");
    node.sql_ok("root", "DROP TABLE b; ALTER TABLE c RENAME TO b")
        .await;
    node.sql_ok("ann", "DELETE FROM b").await;
    let restored = node
        .sql_ok(
            "root",
            &format!("RESTORE USER 'ann' FROM '{path}' TABLES (b)"),
        )
        .await;
    assert_eq!(last_rows(&restored)[0][4], "default.b (dropped)");
    assert_eq!(
        last_rows(&node.sql_ok("ann", "SELECT id FROM b").await),
        json!([[1]])
    );
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replayed_transaction_keeps_its_numbers_and_notices_a_rename() {
    let node = TestNode::start().await;
    let set_up =
        "CREATE SHARED TABLE t (id SERIAL PRIMARY KEY, n INT); INSERT INTO t (n) VALUES (0)";
    node.sql_ok("root", set_up).await;
    let mut socket = SqlSocket::open(&node, "root").await;
    socket
        .ok("BEGIN; UPDATE t SET n = n + 1 WHERE id = 1")
        .await;
    let ids = socket
        .rows("INSERT INTO t (n) VALUES (20), (30) RETURNING id")
        .await;
    assert_eq!(ids, json!([[2], [3]]));
    let conflicting = "UPDATE t SET n = n + 1 WHERE id = 1; INSERT INTO t (n) VALUES (40)";
    node.sql_ok("root", conflicting).await;
    socket.ok("COMMIT").await;
    let all = json!([[1, 2], [2, 20], [3, 30], [4, 40]]);
    let rows = node.sql_ok("root", "SELECT * FROM t ORDER BY id").await;
    assert_eq!(last_rows(&rows), all);

    socket.ok("BEGIN; INSERT INTO t (n) VALUES (50)").await;
    node.sql_ok("root", "ALTER TABLE t RENAME TO u").await;
    assert_eq!(socket.code("COMMIT").await, "TABLE_NOT_FOUND");
    let rows = node.sql_ok("root", "SELECT * FROM u ORDER BY id").await;
    assert_eq!(last_rows(&rows), all);
    drop(socket);
    node.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_nodes_of_a_cluster_share_counters_and_names() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let set_up = "CREATE SHARED TABLE t (id SERIAL PRIMARY KEY, n BIGINT); CREATE VIEW v AS SELECT id FROM t";
    cluster[0].sql_ok(set_up).await;
    let insert = "INSERT INTO t (n) SELECT value FROM range(600) RETURNING id";
    let inserts = cluster
        .nodes
        .iter()
        .chain(&cluster.nodes)
        .map(|node| node.rows(insert));
    let results = join_all(inserts).await;
    let rows = results.iter().flat_map(|rows| rows.as_array().unwrap());
    let ids = BTreeSet::from_iter(rows.map(|row| row[0].as_u64().unwrap()));
    assert_eq!(ids.len(), 3_600);

    // A restart invalidates the blocks of all nodes, and a node that was down learns of it from the log.
    let down = cluster.follower().await;
    cluster.nodes[down].kill();
    let changes = "ALTER TABLE t RENAME TO u; ALTER TABLE u ALTER id RESTART WITH 100000";
    cluster[(down + 1) % 3].sql_ok(changes).await;
    cluster.nodes[down].start().await;
    for (node, first) in cluster.nodes.iter().zip([100_000, 101_000, 102_000]) {
        let inserted = node.rows("INSERT INTO u (n) VALUES (0) RETURNING id").await;
        assert_eq!(inserted, json!([[first]]));
        assert_eq!(node.rows("SELECT max(id) FROM v").await, json!([[first]]));
    }
}

/// Returns a script that backs up the ids 1 to 5 and an explicit one, and creates the table again.
fn back_up_and_recreate(dir: &tempfile::TempDir) -> String {
    let create = "CREATE USER TABLE t (id SERIAL PRIMARY KEY, n BIGINT)";
    format!(
        "{create}; INSERT INTO t (n) SELECT value FROM range(5); INSERT INTO t VALUES (2147483647, 0);
        BACKUP DATABASE TO '{}'; DROP TABLE t; {create}",
        dir.path().display()
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_restore_of_a_user_advances_a_counter_and_never_lowers_it() {
    let (node, dir) = (TestNode::start().await, tempfile::tempdir().unwrap());
    node.sql_ok("root", &back_up_and_recreate(&dir)).await;
    let sql = format!(
        "RESTORE USER 'root' FROM '{}'; INSERT INTO t (n) VALUES (0) RETURNING id",
        dir.path().display()
    );
    let reserve_from_1 =
        "TRUNCATE t; ALTER TABLE t ALTER id RESTART; INSERT INTO t (n) VALUES (0);";
    for (before, id) in [("", 6), ("", 7), (reserve_from_1, 6)] {
        let response = node.sql_ok("root", &format!("{before}{sql}")).await;
        assert_eq!(last_rows(&response), json!([[id]]));
    }
    node.stop().await;
}

#[tokio::test]
async fn the_restore_of_a_user_advances_the_block_of_another_node() {
    let (cluster, dir) = (
        TestCluster::start(3, &[]).await,
        tempfile::tempdir().unwrap(),
    );
    let follower = &cluster[cluster.follower().await];
    follower.sql_ok(&back_up_and_recreate(&dir)).await;
    let insert = "INSERT INTO t (n) VALUES (0) RETURNING id";
    assert_eq!(follower.rows(insert).await, json!([[1]]));
    follower
        .sql_ok(&format!(
            "RESTORE USER 'root' FROM '{}'",
            dir.path().display()
        ))
        .await;
    assert_eq!(follower.rows(insert).await, json!([[6]]));
}

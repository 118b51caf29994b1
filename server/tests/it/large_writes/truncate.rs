//! TRUNCATE together with subscribers, files, concurrent writes, idempotent requests and a cluster.

use std::path::Path;

use serde_json::json;

use super::rows;
use crate::harness::{TestNode, eventually};
use crate::ws::test_client::Client;

const ALL: &str = "SELECT * FROM t";
const CREATE: &str = "CREATE TABLE t (id INT PRIMARY KEY, n INT); CREATE INDEX ON t (n)";

/// Returns the total size of the files with this extension in a directory tree.
fn file_bytes(dir: &Path, extension: &str) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.path() {
        path if path.is_dir() => file_bytes(&path, extension),
        path if path.extension().is_some_and(|end| end == extension) => {
            entry.metadata().map_or(0, |file| file.len())
        }
        _ => 0,
    });
    bytes.sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_only_the_subscribers_of_the_truncated_rows_resync() {
    let node = TestNode::start().await;
    node.sql_ok("root", CREATE).await;
    for user in ["alice", "bob"] {
        node.create_user(user, "user").await;
        node.sql_ok(user, "INSERT INTO t VALUES (1, 1)").await;
    }
    let mut alice = Client::open(&node, "alice").await;
    let mut bob = Client::open(&node, "bob").await;
    let before = alice.subscribe("s", ALL).await.last_seq();
    let window = "SELECT * FROM t ORDER BY id LIMIT 5";
    alice.subscribe("window", window).await;
    bob.subscribe("s", ALL).await;

    let reload = "BEGIN; TRUNCATE t; INSERT INTO t VALUES (2, 2); COMMIT";
    node.sql_ok("alice", reload).await;
    let resync = alice.next_typed("s", "resync").await;
    assert_eq!(resync["reason"], "below_resume_floor");
    let after = alice.load("s").await;
    assert_eq!(after.column("id"), [json!(2)]);
    let changes = alice.changes("window", 2).await;
    let types = Vec::from_iter(changes.iter().map(|change| &change["change_type"]));
    assert_eq!(types, ["delete", "insert"]);
    node.sql_ok("bob", "INSERT INTO t VALUES (3, 3)").await;
    bob.next_typed("s", "change").await;

    drop((alice, bob));
    let node = node.restart().await;
    let mut alice = Client::open(&node, "alice").await;
    alice.request("old", ALL, json!({"from": before})).await;
    alice.next_typed("old", "resync").await;
    assert_eq!(alice.load("old").await.column("id"), [json!(2)]);
    let from = json!({"from": after.last_seq()});
    assert!(alice.subscribe_with("s", ALL, from).await.rows.is_empty());
    let mut bob = Client::open(&node, "bob").await;
    let resumed = bob.subscribe_with("s", ALL, json!({"from": before})).await;
    assert_eq!(resumed.column("id"), [json!(3)]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_writes_a_few_bytes_for_many_rows_and_removes_their_files() {
    let node = TestNode::start().await;
    node.sql_ok("root", CREATE).await;
    let fill = "INSERT INTO t SELECT value, value FROM generate_series(1, 4000);
        STORAGE FLUSH TABLE t;
        INSERT INTO t SELECT value, value FROM generate_series(4001, 8000)";
    node.sql_ok("root", fill).await;
    let (db, storage) = (node.data().join("db"), node.data().join("storage/user"));
    assert!(file_bytes(&storage, "parquet") > 0);

    let before = file_bytes(&db, "log");
    let request = json!({"sql": "TRUNCATE t", "request_id": "once"});
    let first = node.post_sql("root", &request).await;
    assert_eq!(first["status"], "success", "{first}");
    assert!(file_bytes(&db, "log") < before + 4_000);
    eventually("the removal of the segment", async || {
        (file_bytes(&storage, "parquet") == 0).then_some(())
    })
    .await;

    node.sql_ok("root", "INSERT INTO t VALUES (1, 7)").await;
    let repeated = node.post_sql("root", &request).await;
    assert_eq!(repeated["results"], first["results"]);
    let node = node.restart().await;
    assert_eq!(rows(&node.sql_ok("root", ALL).await), json!([[1, 7]]));
    node.stop().await;
}

/// Each generation of rows has its own range of `n`, so a row that survives a TRUNCATE is detected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i10_concurrent_updates_and_flushes_bring_no_row_back() {
    let node = TestNode::start().await;
    node.sql_ok("root", CREATE).await;
    let repeat = async |sql: &str| {
        loop {
            let response = node.sql("root", sql).await;
            let is_conflict = response["error"]["code"] == "CONFLICT";
            assert!(response["status"] == "success" || is_conflict, "{response}");
        }
    };
    let reload = async {
        for generation in 1..=25 {
            let n = generation * 1_000_000;
            let insert = format!("INSERT INTO t SELECT value, {n} FROM generate_series(1, 50)");
            let sql = format!("BEGIN; TRUNCATE t; {insert}; COMMIT");
            node.sql_ok("root", &sql).await;
            let check = "SELECT count(*)::INT, (min(n) / 1000000)::INT FROM t";
            let found = rows(&node.sql_ok("root", check).await);
            assert_eq!(found, json!([[50, generation]]));
        }
    };
    tokio::select! {
        () = reload => {}
        () = repeat("UPDATE t SET n = n + 1 WHERE id <= 10") => {}
        () = repeat("STORAGE FLUSH TABLE t") => {}
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_member_truncates_presence_rows_and_revokes_memberships() {
    let nodes = TestNode::start_cluster(&[]).await;
    let [leader, follower, other] = &nodes;
    let setup = "CREATE STREAM TABLE online (name TEXT)
            WITH (TTL_SECONDS=3600, ACCESS_LEVEL='PUBLIC', ON_DISCONNECT='DELETE');
        CREATE SHARED TABLE members (user_id TEXT, room INT, PRIMARY KEY (user_id, room));
        CREATE SHARED TABLE t (room INT PRIMARY KEY);
        CREATE POLICY see ON t FOR SELECT
            USING (room IN (SELECT room FROM members WHERE user_id = CURRENT_USER()));
        INSERT INTO members VALUES ('alice', 1);
        INSERT INTO t VALUES (1)";
    leader.sql_ok("root", setup).await;
    other.create_user("alice", "user").await;
    let mut alice = Client::open(other, "alice").await;
    assert_eq!(alice.subscribe("s", ALL).await.rows.len(), 1);
    alice.query("INSERT INTO online VALUES ('before')").await;

    let truncate = "BEGIN; TRUNCATE members; TRUNCATE online; COMMIT";
    follower.sql_ok("root", truncate).await;
    alice.next_typed("s", "resync").await;
    assert!(alice.load("s").await.rows.is_empty());
    alice.query("INSERT INTO online VALUES ('after')").await;
    let online = "SELECT name FROM online";
    for node in &nodes {
        assert_eq!(rows(&node.sql_ok("root", online).await), json!([["after"]]));
    }
    drop(alice);
    eventually("the delete of the presence row", async || {
        (rows(&leader.sql_ok("root", online).await) == json!([])).then_some(())
    })
    .await;
    for node in nodes.into_iter().rev() {
        node.stop().await;
    }
}

//! Segment files that are missing at startup.

use std::fs;

use serde_json::json;

use super::{gauge, rejected, rows, set_up};
use crate::harness::{ServerProcess, TestNode, eventually};

async fn wait_for_count(node: &TestNode, files: f64) {
    eventually("the number of missing files", async || {
        (gauge(node, "kalamdb_missing_segment_files").await == files).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn missing_and_truncated_files_are_counted_until_they_are_back() {
    let node = TestNode::start().await;
    set_up(&node).await;
    for user in ["ann", "bob", "root"] {
        node.sql_ok(user, "INSERT INTO notes VALUES (1, 'a')").await;
    }
    node.sql_ok("root", "STORAGE FLUSH TABLE notes").await;
    let [missing, truncated] = ["ann", "bob"].map(|user| {
        let dir = node
            .data()
            .join(format!("storage/user/{user}/default.notes"));
        let mut paths = fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let path = paths.find(|path| path.extension().is_some_and(|end| end == "parquet"));
        let path = path.unwrap();
        (fs::read(&path).unwrap(), path)
    });
    let node = node
        .restart_after(|_| {
            fs::remove_file(&missing.1).unwrap();
            fs::write(&truncated.1, &truncated.0[..10]).unwrap();
        })
        .await;
    wait_for_count(&node, 2.0).await;
    let message = rejected(&node, "ann", "EXPORT USER DATA", "DATA_CORRUPT").await;
    assert!(message.contains("batch-"), "{message}");

    for (bytes, path) in [missing, truncated] {
        fs::write(path, bytes).unwrap();
    }
    wait_for_count(&node, 0.0).await;
    assert_eq!(
        rows(&node, "ann", "SELECT body FROM notes").await,
        json!([["a"]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_file_is_logged_by_name() {
    let mut server = ServerProcess::start(&[]).await;
    let sql = "CREATE USER TABLE notes (id BIGINT PRIMARY KEY); INSERT INTO notes VALUES (1); STORAGE FLUSH TABLE notes";
    server.sql_ok(sql).await;
    server.kill();
    fs::remove_dir_all(server.data().join("storage/user/root")).unwrap();
    let server = server.start_again().await;
    eventually("the warning", async || {
        let is_warning = |line: &str| {
            line.contains("a segment file is missing")
                && line.contains("user/root/default.notes/batch-")
        };
        server.log().lines().any(is_warning).then_some(())
    })
    .await;
}

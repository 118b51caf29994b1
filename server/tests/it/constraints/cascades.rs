//! Cascades together with live queries, topics, transactions, quotas, lost segments and a steady stream of new children.

use std::fs;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{count, rows, succeeds};
use crate::harness::{SqlSocket, TestNode, eventually};
use crate::ws::test_client::Client;

const WRITERS: usize = 6;

async fn start() -> TestNode {
    let node = TestNode::start().await;
    let tables = "CREATE SHARED TABLE rooms (id INT PRIMARY KEY);
        CREATE SHARED TABLE messages (
            id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
            room INT REFERENCES rooms ON DELETE CASCADE,
            linked INT REFERENCES rooms ON DELETE SET NULL);
        INSERT INTO rooms VALUES (1), (2);
        CREATE TOPIC deleted; ALTER TOPIC deleted ADD SOURCE messages ON DELETE";
    node.sql_ok("root", tables).await;
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_and_a_topic_receive_a_cascade_as_one_commit() {
    let node = start().await;
    let fill = "INSERT INTO messages VALUES (1, 1, 1), (2, 2, 1); STORAGE FLUSH ALL;
        INSERT INTO messages VALUES (3, 1, 2), (4, 2, 1), (5, 2, 2)";
    node.sql_ok("root", fill).await;
    let mut client = Client::open(&node, "root").await;
    client
        .subscribe("s", "SELECT * FROM default.messages")
        .await;

    node.sql_ok("root", "DELETE FROM rooms WHERE id = 1").await;
    let changes = client.changes("s", 4).await;
    let summary = |change: &Value| json!([change["change_type"], change["old_values"][0]["id"]]);
    assert_eq!(
        Value::from_iter(changes.iter().map(summary)),
        json!([
            ["delete", "1"],
            ["delete", "3"],
            ["update", "2"],
            ["update", "4"]
        ])
    );
    assert!(
        changes[..3].iter().all(|change| change["more"] == true),
        "{changes:?}"
    );
    let messages = rows(&node, "root", "CONSUME FROM deleted FROM EARLIEST").await;
    assert_eq!(messages.as_array().unwrap().len(), 2, "{messages}");
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_a_cascade_succeeds_while_children_keep_arriving() {
    let node = start().await;
    let (progress, mut written) = watch::channel(0);
    // Each writer stops when its insert finds the room deleted.
    let write = async |writer: usize| {
        let values = ["(1, NULL)", "(2, 1)"][writer % 2];
        let (sql, mut inserted) = (
            format!("INSERT INTO messages (room, linked) VALUES {values}"),
            0,
        );
        while succeeds(&node.sql("root", &sql).await) {
            progress.send_modify(|total| *total += 1);
            inserted += 1;
        }
        inserted
    };
    let delete = async {
        written.wait_for(|total| *total >= 60).await.unwrap();
        node.sql_ok("root", "DELETE FROM rooms WHERE id = 1").await;
    };
    let (inserted, ()): (Vec<u64>, ()) = tokio::join!(join_all((0..WRITERS).map(write)), delete);

    let (deleted, total): (u64, u64) = (inserted.iter().step_by(2).sum(), inserted.iter().sum());
    assert_eq!(count(&node, "messages").await, total - deleted);
    assert_eq!(
        count(&node, "messages WHERE room = 1 OR linked = 1").await,
        0
    );
    let consume = "CONSUME FROM deleted FROM EARLIEST LIMIT 10000";
    let messages = rows(&node, "root", consume).await;
    assert_eq!(messages.as_array().unwrap().len() as u64, deleted);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interactive_transaction_checks_each_statement_and_again_at_commit() {
    let node = start().await;
    let mut socket = SqlSocket::open(&node, "root").await;
    socket.ok("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    socket.ok("SAVEPOINT empty").await;
    let insert = "INSERT INTO messages VALUES (1, 3, NULL)";
    assert_eq!(socket.code(insert).await, "CONSTRAINT_VIOLATION");
    socket.ok("ROLLBACK TO empty").await;
    socket.ok("INSERT INTO rooms VALUES (3)").await;
    socket.ok(insert).await;
    socket.ok("INSERT INTO messages VALUES (2, 2, 3)").await;
    socket.ok("DELETE FROM rooms WHERE id = 3").await;
    let left = socket.rows("SELECT room, linked FROM messages").await;
    assert_eq!(left, json!([[2, null]]));
    node.sql_ok("root", "DELETE FROM rooms WHERE id = 2").await;
    assert_eq!(socket.code("COMMIT").await, "CONFLICT");

    // A child that another client adds before the commit is deleted too.
    socket.ok("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    socket.ok("DELETE FROM rooms WHERE id = 1").await;
    node.sql_ok("root", "INSERT INTO messages VALUES (3, 1, NULL)")
        .await;
    socket.ok("COMMIT").await;
    // The same holds if the child is cold by then.
    node.sql_ok("root", "INSERT INTO rooms VALUES (4)").await;
    socket.ok("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    socket.ok("DELETE FROM rooms WHERE id = 4").await;
    node.sql_ok(
        "root",
        "INSERT INTO messages VALUES (4, 4, NULL); STORAGE FLUSH ALL",
    )
    .await;
    socket.ok("COMMIT").await;
    assert_eq!(count(&node, "messages").await, 0);
    drop(socket);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cascade_beyond_the_size_limit_deletes_nothing() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_COMMAND_BYTES_MAX", "20000")]).await;
    let tables = "CREATE TABLE parents (id INT PRIMARY KEY); INSERT INTO parents VALUES (1);
        CREATE TABLE children (id INT PRIMARY KEY, parent INT DEFAULT 1 REFERENCES parents ON DELETE CASCADE)";
    node.sql_ok("root", tables).await;
    for first in (0..2_500).step_by(500) {
        let insert = format!("INSERT INTO children (id) SELECT {first} + value FROM range(500)");
        node.sql_ok("root", &insert).await;
    }
    let response = node.sql("root", "DELETE FROM parents").await;
    assert_eq!(
        response["error"]["code"], "STATEMENT_TOO_LARGE",
        "{response}"
    );
    assert_eq!(count(&node, "children").await, 2_500);
    node.sql_ok(
        "root",
        "DELETE FROM children LIMIT 1000; DELETE FROM parents",
    )
    .await;
    assert_eq!(count(&node, "children").await, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_quota_allows_a_cascade_and_a_discarded_segment_never_cascades() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let tables = "CREATE TABLE parents (id INT PRIMARY KEY); CREATE TABLE children (id INT PRIMARY KEY,
        parent INT REFERENCES parents ON DELETE CASCADE, linked INT REFERENCES parents ON DELETE SET NULL)";
    node.sql_ok("root", tables).await;
    let fill =
        "INSERT INTO parents VALUES (1), (2); INSERT INTO children VALUES (1, 1, 2), (2, 2, 1)";
    node.sql_ok("ann", fill).await;
    let limit = "STORAGE FLUSH ALL; ALTER USER 'ann' SET QUOTA 0";
    node.sql_ok("root", limit).await;
    node.sql_ok("ann", "DELETE FROM parents WHERE id = 1").await;
    let (children, left) = ("SELECT * FROM children", json!([[2, 2, null]]));
    assert_eq!(rows(&node, "ann", children).await, left);

    // After a compaction, no background work replaces the segment.
    node.sql_ok("root", "STORAGE COMPACT TABLE parents").await;
    let directory = "user/ann/default.parents";
    let path = node.data().join("storage").join(directory);
    let name = eventually("one segment is left", async || {
        let files = fs::read_dir(&path).unwrap().flatten();
        let names = files.map(|file| file.file_name().into_string().unwrap());
        let mut segments = Vec::from_iter(names.filter(|name| name.ends_with(".parquet")));
        segments.pop().filter(|_| segments.is_empty())
    })
    .await;
    fs::remove_file(path.join(&name)).unwrap();
    let discard = format!("STORAGE DISCARD local FILE '{directory}/{name}'");
    let response = node.sql("root", &discard).await;
    assert_eq!(response["error"]["code"], "INVALID_INPUT", "{response}");
    let unlink = "ALTER TABLE children DROP CONSTRAINT children_parent_fkey";
    node.sql_ok("root", &format!("{unlink}; {discard}")).await;
    assert_eq!(rows(&node, "ann", children).await, left);
    node.stop().await;
}

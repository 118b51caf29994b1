//! Tests the visibility of concurrent commits in a READ COMMITTED transaction that has written a row.

use serde_json::json;

use super::{committed, start};
use crate::harness::{PgClient, Protocol, SqlSocket, TestNode};

const SETUP: &str = "CREATE SHARED TABLE log (id INT PRIMARY KEY);
    CREATE SHARED TABLE t (id INT PRIMARY KEY, n INT);
    CREATE SHARED TABLE kids (id INT PRIMARY KEY, parent INT);
    CREATE SHARED TABLE links (id INT PRIMARY KEY, target INT REFERENCES t (id))";

/// Resets the tables, and begins a transaction that has written a row.
async fn begin_with_write(node: &TestNode, protocol: Protocol) -> SqlSocket {
    let reset = "DELETE FROM links; DELETE FROM kids; DELETE FROM log; DELETE FROM t; INSERT INTO t VALUES (1, 0)";
    node.sql_ok("root", reset).await;
    let mut socket = SqlSocket::open_with(protocol, node, "root").await;
    socket.ok("BEGIN ISOLATION LEVEL READ COMMITTED").await;
    socket.ok("INSERT INTO log VALUES (1)").await;
    socket
}

#[tokio::test]
async fn a_write_sees_the_commits_from_before_it_began() {
    let node = start(SETUP).await;
    let insert = "INSERT INTO t VALUES (2, 0)";
    for protocol in Protocol::ALL {
        for (other, own, rows) in [
            (
                "INSERT INTO kids VALUES (1, 1)",
                "DELETE FROM t WHERE NOT EXISTS (SELECT 1 FROM kids WHERE parent = t.id)",
                json!([[1, 0]]),
            ),
            (insert, "UPDATE t SET n = 5", json!([[1, 5], [2, 5]])),
            (insert, "DELETE FROM t WHERE id = 2", json!([[1, 0]])),
            (
                insert,
                "INSERT INTO links VALUES (1, 2)",
                json!([[1, 0], [2, 0]]),
            ),
            (
                "DELETE FROM t",
                "INSERT INTO t VALUES (1, 7)",
                json!([[1, 7]]),
            ),
            (
                "UPDATE t SET n = 1",
                "UPDATE t SET n = 9 WHERE id = 1 AND n = 0",
                json!([[1, 1]]),
            ),
        ] {
            let mut socket = begin_with_write(&node, protocol).await;
            node.sql_ok("root", other).await;
            socket.ok(own).await;
            socket.ok("COMMIT").await;
            assert_eq!(
                committed(&node, "SELECT id, n FROM t ORDER BY id").await,
                rows,
                "{own}"
            );
            assert_eq!(committed(&node, "SELECT id FROM log").await, json!([[1]]));
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_advisory_lock_prevents_a_second_booking() {
    let node = start(SETUP).await;
    let (lock, count) = (
        "SELECT pg_advisory_xact_lock(2)",
        "SELECT count(*)::INT FROM t",
    );
    let mut a = PgClient::open(&node, "root").await;
    let mut b = PgClient::open(&node, "root").await;
    a.ok("BEGIN; INSERT INTO log VALUES (1)").await;
    b.ok("BEGIN; INSERT INTO log VALUES (2)").await;
    a.ok(lock).await;
    b.start(lock).await;
    assert_eq!(a.ok(count).await, json!([[0]]));
    a.ok("INSERT INTO t VALUES (1, 0); COMMIT").await;
    assert!(b.exchange().await["error"].is_null());
    assert_eq!(b.ok(count).await, json!([[1]]));
    b.ok("COMMIT").await;
    node.stop().await;
}

#[tokio::test]
async fn own_writes_and_savepoints_move_to_the_new_snapshot() {
    let node = start(SETUP).await;
    let ids = "SELECT id FROM log ORDER BY id";
    for protocol in Protocol::ALL {
        let mut socket = begin_with_write(&node, protocol).await;
        socket.ok("SAVEPOINT s").await;
        socket.ok("INSERT INTO log VALUES (2)").await;
        socket.ok("DELETE FROM log WHERE id = 1").await;
        assert_eq!(socket.rows(ids).await, json!([[2]]));
        node.sql_ok("root", "INSERT INTO log VALUES (3)").await;
        assert_eq!(socket.rows(ids).await, json!([[2], [3]]));
        socket.ok("ROLLBACK TO s").await;
        assert_eq!(socket.rows(ids).await, json!([[1], [3]]));
        socket.ok("COMMIT").await;
        assert_eq!(committed(&node, ids).await, json!([[1], [3]]));
    }
    node.stop().await;
}

#[tokio::test]
async fn i10_a_new_snapshot_loses_no_update() {
    let node = start(SETUP).await;
    let (increment, sum) = (
        "UPDATE t SET n = n + 1 WHERE id = 1",
        "SELECT sum(n)::INT FROM t",
    );
    for (clause, code, stored) in [("", "", 2), ("RETURNING n", "CONFLICT", 1)] {
        let mut socket = begin_with_write(&node, Protocol::Native).await;
        socket.ok(&format!("{increment} {clause}")).await;
        node.sql_ok("root", increment).await;
        assert_eq!(socket.code(sum).await, code);
        if code.is_empty() {
            assert_eq!(socket.rows(sum).await, json!([[2]]));
            socket.ok("COMMIT").await;
        }
        assert_eq!(committed(&node, sum).await, json!([[stored]]));
    }
    node.stop().await;
}

#[tokio::test]
async fn a_foreign_key_ignores_updates_of_its_parent_but_not_a_delete() {
    let node = start(SETUP).await;
    for (other, code, count) in [
        ("UPDATE t SET n = 1", "", 1),
        ("DELETE FROM t", "CONFLICT", 0),
    ] {
        let mut socket = begin_with_write(&node, Protocol::Native).await;
        node.sql_ok("root", other).await;
        socket.ok("INSERT INTO links VALUES (1, 1)").await;
        assert_eq!(socket.code("COMMIT").await, code);
        let links = committed(&node, "SELECT count(*)::INT FROM links").await;
        assert_eq!(links, json!([[count]]));
    }
    node.stop().await;
}

#[tokio::test]
async fn all_users_sees_the_rows_of_a_new_account() {
    let node = start(&format!(
        "{SETUP}; CREATE USER TABLE notes (id INT PRIMARY KEY)"
    ))
    .await;
    let mut socket = begin_with_write(&node, Protocol::Native).await;
    node.create_user("alice", "user").await;
    node.sql_ok("alice", "INSERT INTO notes VALUES (1)").await;
    let count = "SELECT count(*)::INT FROM all_users('notes')";
    assert_eq!(socket.rows(count).await, json!([[1]]));
    socket.ok("COMMIT").await;
    node.stop().await;
}

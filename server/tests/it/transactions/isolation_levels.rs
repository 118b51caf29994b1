//! The anomalies that each isolation level allows and prevents, on a WebSocket and on a PostgreSQL connection.

use serde_json::{Value, json};

use super::{committed, start};
use crate::harness::{Protocol, SqlSocket, TestNode};

const READ_COMMITTED: &str = "READ COMMITTED";
const REPEATABLE_READ: &str = "REPEATABLE READ";
const SERIALIZABLE: &str = "SERIALIZABLE";

const SETUP: &str =
    "CREATE SHARED TABLE t (id INT PRIMARY KEY, team INT, n INT); CREATE INDEX ON t (team);
    CREATE POLICY everyone ON t USING (true)";

/// Resets the table, and begins two transactions.
async fn two_transactions(
    node: &TestNode,
    protocol: Protocol,
    level: &str,
    user: &str,
) -> (SqlSocket, SqlSocket) {
    let reset = "DELETE FROM t; INSERT INTO t VALUES (1, 1, 10), (2, 1, 10)";
    node.sql_ok("root", reset).await;
    let begin = async || {
        let mut socket = SqlSocket::open_with(protocol, node, user).await;
        socket.ok(&format!("BEGIN ISOLATION LEVEL {level}")).await;
        socket
    };
    (begin().await, begin().await)
}

/// Lets two transactions run the same query, and then one write each. Returns the error code of the second commit, and
/// the final values of `n`, which must be the same for all protocols.
async fn race(node: &TestNode, level: &str, query: &str, writes: [&str; 2]) -> (String, Value) {
    let mut outcomes = Vec::new();
    for protocol in Protocol::ALL {
        // On the listener, a higher role would wait for the other transaction.
        let would_wait = protocol != Protocol::Native && query.ends_with("FOR UPDATE");
        let user = if would_wait { "alice" } else { "root" };
        let (mut a, mut b) = two_transactions(node, protocol, level, user).await;
        assert_eq!(a.rows(query).await, b.rows(query).await);
        a.ok(writes[0]).await;
        a.ok("COMMIT").await;
        b.ok(writes[1]).await;
        let code = b.code("COMMIT").await;
        assert_eq!(b.state(), "closed");
        outcomes.push((code, committed(node, "SELECT n FROM t ORDER BY id").await));
    }
    outcomes.dedup();
    assert_eq!(outcomes.len(), 1, "{level} {query}: {outcomes:?}");
    outcomes.remove(0)
}

#[tokio::test]
async fn only_read_committed_loses_an_update_after_a_plain_select() {
    let node = start(SETUP).await;
    node.create_user("alice", "user").await;
    let writes = [
        "UPDATE t SET n = 11 WHERE id = 1",
        "UPDATE t SET n = 12 WHERE id = 1",
    ];
    for (level, clause, code, n) in [
        (READ_COMMITTED, "", "", 12),
        (READ_COMMITTED, "FOR UPDATE", "CONFLICT", 11),
        (REPEATABLE_READ, "", "CONFLICT", 11),
        (SERIALIZABLE, "", "CONFLICT", 11),
    ] {
        let query = format!("SELECT n FROM t WHERE id = 1 {clause}");
        let expected = (code.to_owned(), json!([[n], [10]]));
        let found = race(&node, level, &query, writes).await;
        assert_eq!(found, expected, "{level} {clause}");
    }
    node.stop().await;
}

#[tokio::test]
async fn an_assertion_holds_at_the_commit_of_every_level() {
    let node = start(SETUP).await;
    let writes = [
        "INSERT INTO t VALUES (3, 1, 3)",
        "INSERT INTO t VALUES (4, 1, 4)",
    ];
    for level in [READ_COMMITTED, REPEATABLE_READ, SERIALIZABLE] {
        let query = "SELECT assert_true(count(*) < 3) FROM t WHERE team = 1";
        let expected = ("CONFLICT".to_owned(), json!([[10], [10], [3]]));
        assert_eq!(race(&node, level, query, writes).await, expected, "{level}");
    }
    node.stop().await;
}

#[tokio::test]
async fn concurrent_statements_with_an_assertion_do_not_overbook() {
    let node = start(SETUP).await;
    for team in 0..15 {
        let bookings = Vec::from_iter((0..6).map(|seat| {
            let (id, guard) = (
                team * 10 + seat,
                format!("SELECT assert_true(count(*) < 1) FROM t WHERE team = {team}"),
            );
            match seat % 2 {
                0 => format!("BEGIN; {guard}; INSERT INTO t VALUES ({id}, {team}, 0); COMMIT"),
                _ => format!("INSERT INTO t SELECT {id}, {team}, 0 WHERE ({guard})"),
            }
        }));
        futures::future::join_all(bookings.iter().map(|sql| node.sql("root", sql))).await;
    }
    let counts = "SELECT count(*)::INT, count(DISTINCT team)::INT FROM t";
    assert_eq!(committed(&node, counts).await, json!([[15, 15]]));
    node.stop().await;
}

#[tokio::test]
async fn truncate_never_deletes_a_later_insert() {
    let node = start(SETUP).await;
    for protocol in Protocol::ALL {
        for level in [READ_COMMITTED, REPEATABLE_READ, SERIALIZABLE] {
            let (mut truncating, mut inserting) =
                two_transactions(&node, protocol, level, "root").await;
            truncating.ok("TRUNCATE t").await;
            inserting.ok("INSERT INTO t VALUES (3, 1, 3)").await;
            inserting.ok("COMMIT").await;
            assert_eq!(truncating.code("COMMIT").await, "CONFLICT", "{level}");
            assert_eq!(
                committed(&node, "SELECT id FROM t ORDER BY id").await,
                json!([[1], [2], [3]])
            );
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn truncate_never_deletes_a_later_row_of_a_stream_table() {
    let node = start("CREATE STREAM TABLE s (n INT) WITH (TTL_SECONDS = 3600)").await;
    node.create_user("carol", "user").await;
    let mut socket = SqlSocket::open(&node, "carol").await;
    for writer in ["carol", "root"] {
        node.sql_ok("carol", "INSERT INTO s VALUES (1)").await;
        socket.ok("BEGIN").await;
        socket.ok("TRUNCATE s").await;
        node.sql_ok(writer, "INSERT INTO s VALUES (2)").await;
        if writer == "carol" {
            assert_eq!(socket.code("COMMIT").await, "CONFLICT");
        } else {
            socket.ok("COMMIT").await;
        }
        let rows = if writer == "carol" {
            json!([[1], [2]])
        } else {
            json!([])
        };
        let stored = node.sql_ok("carol", "SELECT n FROM s ORDER BY n").await;
        assert_eq!(stored["results"][0]["rows"], rows);
    }
    drop(socket);
    node.stop().await;
}

#[tokio::test]
async fn an_assertion_on_a_stream_table_holds_until_the_commit() {
    let node = start("CREATE STREAM TABLE s (n INT) WITH (TTL_SECONDS = 3600)").await;
    node.create_user("carol", "user").await;
    let mut socket = SqlSocket::open(&node, "carol").await;
    for (n, rows) in [
        (1, "s WHERE n = 1"),
        (2, "(SELECT n FROM s INTERSECT SELECT 2) planned"),
    ] {
        let insert = format!("INSERT INTO s VALUES ({n})");
        socket.ok("BEGIN ISOLATION LEVEL READ COMMITTED").await;
        let guard = format!("SELECT assert_true(count(*) = 0) FROM {rows}");
        socket.ok(&guard).await;
        socket.ok(&insert).await;
        node.sql_ok("carol", &insert).await;
        assert_eq!(socket.code("COMMIT").await, "CONFLICT", "{rows}");
    }
    let stored = node.sql_ok("carol", "SELECT n FROM s ORDER BY n").await;
    assert_eq!(stored["results"][0]["rows"], json!([[1], [2]]));
    drop(socket);
    node.stop().await;
}

#[tokio::test]
async fn serializable_and_for_share_prevent_write_skew() {
    let node = start(SETUP).await;
    let writes = [
        "UPDATE t SET n = 0 WHERE id = 1",
        "UPDATE t SET n = 0 WHERE id = 2",
    ];
    for (level, clause, code, n) in [
        (READ_COMMITTED, "", "", 0),
        (REPEATABLE_READ, "", "", 0),
        (REPEATABLE_READ, "FOR SHARE", "CONFLICT", 10),
        (SERIALIZABLE, "", "CONFLICT", 10),
    ] {
        let query = format!("SELECT n FROM t WHERE id IN (1, 2) {clause}");
        let expected = (code.to_owned(), json!([[0], [n]]));
        let found = race(&node, level, &query, writes).await;
        assert_eq!(found, expected, "{level} {clause}");
    }
    node.stop().await;
}

#[tokio::test]
async fn only_serializable_conflicts_with_a_phantom() {
    let node = start(SETUP).await;
    let writes = [
        "INSERT INTO t VALUES (3, 1, 3)",
        "INSERT INTO t VALUES (4, 1, 4)",
    ];
    for (level, code, rows) in [
        (READ_COMMITTED, "", json!([[10], [10], [3], [4]])),
        (REPEATABLE_READ, "", json!([[10], [10], [3], [4]])),
        (SERIALIZABLE, "CONFLICT", json!([[10], [10], [3]])),
    ] {
        for filter in ["team = 1", "id < 9", "n > 0"] {
            let query = format!("SELECT count(*) FROM t WHERE {filter}");
            let found = race(&node, level, &query, writes).await;
            assert_eq!(found, (code.to_owned(), rows.clone()), "{level} {filter}");
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn only_read_committed_sees_later_commits_and_no_level_sees_uncommitted_rows() {
    let node = start(SETUP).await;
    let count = "SELECT count(*)::INT FROM t WHERE team = 1";
    for (level, later) in [
        ("READ UNCOMMITTED", 3),
        (READ_COMMITTED, 3),
        (REPEATABLE_READ, 2),
        (SERIALIZABLE, 2),
    ] {
        for protocol in Protocol::ALL {
            let (mut reader, mut writer) = two_transactions(&node, protocol, level, "root").await;
            writer.ok("INSERT INTO t VALUES (3, 1, 3)").await;
            assert_eq!(writer.rows(count).await, json!([[3]]), "{level}");
            assert_eq!(reader.rows(count).await, json!([[2]]), "{level}");
            writer.ok("COMMIT").await;
            assert_eq!(reader.rows(count).await, json!([[later]]), "{level}");
            reader.ok("COMMIT").await;
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn the_first_query_takes_the_snapshot_and_fixes_the_level() {
    let node = start(SETUP).await;
    for (protocol, code) in Protocol::ALL
        .into_iter()
        .zip(["INVALID_SQL", "25001", "25001"])
    {
        let (mut a, _) = two_transactions(&node, protocol, READ_COMMITTED, "root").await;
        a.ok("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            .await;
        for deleted in [1, 2] {
            let delete = format!("DELETE FROM t WHERE id = {deleted}");
            node.sql_ok("root", &delete).await;
            assert_eq!(a.rows("SELECT id FROM t").await, json!([[2]]));
        }
        let late = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE";
        assert_eq!(a.code(late).await, code);
    }
    node.stop().await;
}

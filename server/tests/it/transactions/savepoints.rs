//! Savepoints, and the state of a transaction after an error.

use serde_json::json;

use super::{begin, committed, start};

const SETUP: &str = "CREATE SHARED TABLE t (id INT PRIMARY KEY, name TEXT);
    CREATE UNIQUE INDEX ON t (name); INSERT INTO t VALUES (1, 'one')";

const IDS: &str = "SELECT id FROM t ORDER BY id";

#[tokio::test]
async fn a_failed_transaction_accepts_only_a_rollback() {
    let node = start(SETUP).await;
    let mut a = begin(&node, "root").await;
    for (failing, code) in [
        ("INSERT INTO t VALUES (3, 'one')", "CONSTRAINT_VIOLATION"),
        ("SELEC", "INVALID_SQL"),
        ("BEGIN", "INVALID_SQL"),
        ("RELEASE missing", "INVALID_SQL"),
        ("CHECK DATABASE", "UNSUPPORTED"),
        ("SUBSCRIBE TO t", "UNSUPPORTED"),
        ("SELECT _seq FROM t", "UNSUPPORTED"),
        ("DELETE FROM t WHERE id = 2 RETURNING _seq", "UNSUPPORTED"),
        (
            "INSERT INTO t (id) VALUES (3) RETURNING _seq",
            "UNSUPPORTED",
        ),
        ("SET TRANSACTION READ ONLY; DELETE FROM t", "INVALID_SQL"),
    ] {
        a.ok("INSERT INTO t VALUES (2, 'two')").await;
        assert_eq!(a.code(failing).await, code, "{failing}");
        for (sql, state) in [("SELECT 1", "failed"), ("COMMIT", "closed")] {
            let response = a.sql(sql).await;
            assert_eq!(
                response["error"]["details"], "TRANSACTION_ABORTED",
                "{failing}"
            );
            assert_eq!(a.state(), state, "{failing}");
        }
        a.ok("BEGIN").await;
    }
    assert_eq!(committed(&node, IDS).await, json!([[1]]));
    node.stop().await;
}

#[tokio::test]
async fn a_rollback_to_a_savepoint_recovers_from_an_error() {
    let node = start(SETUP).await;
    let mut a = begin(&node, "root").await;
    a.ok("INSERT INTO t VALUES (2, 'two')").await;
    a.ok("SAVEPOINT outer_point").await;
    a.ok("DELETE FROM t WHERE name = 'one'").await;
    a.ok("SAVEPOINT inner_point").await;
    let duplicate = "INSERT INTO t VALUES (3, 'three'), (4, 'two')";
    assert_eq!(a.code(duplicate).await, "CONSTRAINT_VIOLATION");
    a.ok("ROLLBACK TO inner_point").await;
    assert_eq!(a.state(), "open");
    assert_eq!(a.rows(IDS).await, json!([[2]]));
    a.ok("ROLLBACK TO SAVEPOINT outer_point").await;
    assert_eq!(a.code("ROLLBACK TO inner_point").await, "INVALID_SQL");
    a.ok("ROLLBACK TO outer_point").await;
    a.ok("INSERT INTO t VALUES (3, 'three'); RELEASE outer_point")
        .await;
    assert_eq!(committed(&node, IDS).await, json!([[1]]));
    a.ok("COMMIT").await;
    assert_eq!(committed(&node, IDS).await, json!([[1], [2], [3]]));
    node.stop().await;
}

#[tokio::test]
async fn an_error_that_was_rolled_back_must_occur_again_at_the_commit() {
    let node = start(SETUP).await;
    for (concurrent, code) in [
        ("UPDATE t SET name = 'first' WHERE id = 1", ""),
        ("DELETE FROM t WHERE id = 1", "CONFLICT"),
    ] {
        let mut a = begin(&node, "root").await;
        let duplicate = "SAVEPOINT s; INSERT INTO t VALUES (1, 'new')";
        assert_eq!(a.code(duplicate).await, "CONSTRAINT_VIOLATION");
        a.ok("ROLLBACK TO s; INSERT INTO t VALUES (2, 'fallback')")
            .await;
        node.sql_ok("root", concurrent).await;
        assert_eq!(a.code("COMMIT").await, code, "{concurrent}");
        node.sql_ok("root", "DELETE FROM t WHERE id = 2").await;
    }
    node.stop().await;
}

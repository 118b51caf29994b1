//! Implicit transactions, failed transactions and savepoints.

use postgres_protocol::message::frontend;
use serde_json::json;

use super::{TABLE, ids, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_and_a_batch_are_atomic() {
    let (node, mut client) = start(TABLE).await;
    assert_eq!(
        client
            .code("INSERT INTO t VALUES (1); INSERT INTO t VALUES (1)")
            .await,
        "23505"
    );
    for (batch, status, expected) in [
        (["1", "1", "2"], "error", json!([])),
        (["1", "2", "3"], "success", json!([[1], [2], [3]])),
    ] {
        batch
            .into_iter()
            .for_each(|id| client.queue("INSERT INTO t VALUES ($1)", &[id], 0));
        assert_eq!(client.sync().await["status"], status);
        assert_eq!(ids(&node).await, expected);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_transaction_accepts_only_a_rollback() {
    let (node, mut client) = start(TABLE).await;
    client.ok("BEGIN; INSERT INTO t VALUES (1); SAVEPOINT a; SET application_name = 'x'; INSERT INTO t VALUES (2)").await;
    assert_eq!(client.sql("SELECT 1 / 0").await["transaction"], "failed");
    for sql in [
        "SELECT 1",
        "SHOW TABLES",
        "SELECT version()",
        "DROP TABLE t",
        "RELEASE a",
    ] {
        assert_eq!(client.code(sql).await, "25P02", "{sql}");
    }
    assert_eq!(
        client
            .ok("ROLLBACK TO a; COMMIT; SHOW application_name")
            .await,
        json!([[""]])
    );
    for rejected in ["SELEC 1", "CREATE TABEL u", "VACUUM", "CHECK DATABASE"] {
        client
            .ok("BEGIN; INSERT INTO t VALUES (3); SHOW TABLES")
            .await;
        assert_ne!(client.code(rejected).await, "");
        assert_eq!(client.sql("COMMIT").await["results"][0]["tag"], "ROLLBACK");
    }
    assert_eq!(ids(&node).await, json!([[1]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ddl_keeps_the_savepoints_and_local_settings() {
    let (node, mut client) = start(TABLE).await;
    node.create_user("admin", "dba").await;
    client.ok("BEGIN; INSERT INTO t VALUES (1); SET LOCAL ROLE admin; SAVEPOINT a; CREATE INDEX ON t (body)").await;
    assert_eq!(client.ok("SELECT current_user").await, json!([["admin"]]));
    client
        .ok("RESET ROLE; INSERT INTO t VALUES (2); ROLLBACK TO a; COMMIT")
        .await;
    assert_eq!(ids(&node).await, json!([[1]]));
    assert_eq!(client.ok("SHOW INDEXES ON t").await, json!([]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_transaction_rejects_every_kind_of_write() {
    let (node, mut client) = start(TABLE).await;
    for mode in [
        "BEGIN READ ONLY",
        "SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY",
    ] {
        for sql in [
            "DELETE FROM t",
            "TRUNCATE t",
            "DROP TABLE t",
            "COPY t FROM STDIN",
            "SELECT * FROM t FOR UPDATE",
            "EXECUTE AS USER 'root' (DELETE FROM t)",
            "WITH a AS (SELECT 1) DELETE FROM t",
            "WITH a AS MATERIALIZED (DELETE FROM t RETURNING id) SELECT * FROM a",
            "EXECUTE FOR ALL USERS (DELETE FROM t)",
        ] {
            client.ok(mode).await;
            assert_eq!(client.code(sql).await, "25006", "{sql}");
            client.ok("ROLLBACK").await;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_at_commit_ends_the_transaction() {
    let (node, mut client) = start(&format!("{TABLE}; INSERT INTO t VALUES (1, 'a')")).await;
    client
        .ok("BEGIN; UPDATE t SET body = body || 'b' RETURNING body")
        .await;
    node.sql_ok("root", "UPDATE t SET body = 'c'").await;
    let response = client.sql("COMMIT").await;
    assert_eq!(
        [&response["error"]["sqlstate"], &response["transaction"]],
        ["40001", "closed"]
    );
    node.stop().await;
}

#[tokio::test]
async fn a_rollback_to_a_savepoint_closes_the_later_portals() {
    let (node, mut client) = start(TABLE).await;
    client
        .ok("BEGIN; SAVEPOINT a; INSERT INTO t VALUES (1), (2), (3); SAVEPOINT b; RELEASE b")
        .await;
    client.queue("SELECT id FROM t", &[], 1);
    assert_eq!(client.sync().await["results"][0]["tag"], "suspended");
    for (sql, code) in [
        ("SAVEPOINT c; ROLLBACK TO c", json!(null)),
        ("ROLLBACK TO a", json!("34000")),
    ] {
        client.ok(sql).await;
        frontend::describe(b'P', "", &mut client.output).unwrap();
        assert_eq!(client.sync().await["error"]["sqlstate"], code, "{sql}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_loses_a_race_for_a_constraint_is_a_serialization_failure() {
    let setup = "CREATE TABLE t (id INT PRIMARY KEY, name TEXT UNIQUE, n INT CHECK (n >= 0));
        CREATE TABLE child (id INT PRIMARY KEY, parent INT REFERENCES t (id))";
    let (node, mut client) = start(setup).await;
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        client.ok("DELETE FROM t").await;
        for (own, other, on_retry) in [
            (
                "INSERT INTO t (id) VALUES (1)",
                "INSERT INTO t (id, n) VALUES (1, 1)",
                "23505",
            ),
            (
                "INSERT INTO t (id, name) VALUES (2, 'a')",
                "INSERT INTO t (id, name) VALUES (3, 'a')",
                "23505",
            ),
            (
                "UPDATE t SET n = n - 1 WHERE id = 1",
                "UPDATE t SET n = 0 WHERE id = 1",
                "23514",
            ),
            (
                "INSERT INTO child VALUES (1, 3)",
                "DELETE FROM t WHERE id = 3",
                "23503",
            ),
        ] {
            client
                .ok(&format!("BEGIN ISOLATION LEVEL {level}; {own}"))
                .await;
            node.sql_ok("root", other).await;
            assert_eq!(client.code("COMMIT").await, "40001", "{level}: {own}");
            assert_eq!(client.code(own).await, on_retry);
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn now_is_the_start_of_the_transaction() {
    let (node, mut client) =
        start("CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMPTZ DEFAULT now())").await;
    client.ok("BEGIN").await;
    let before_writes = client.ok("SELECT now()").await;
    assert_eq!(client.ok("SELECT now()").await, before_writes);
    client.ok("INSERT INTO t (id) VALUES (1)").await;
    assert_eq!(client.ok("SELECT at FROM t").await, before_writes);
    for query in [
        "SELECT id FROM t WHERE at = now()",
        "SELECT id FROM t WHERE at = now() INTERSECT SELECT 1",
    ] {
        assert_eq!(client.ok(query).await, json!([[1]]), "{query}");
    }
    client.ok("COMMIT").await;
    assert_eq!(
        client.ok("SELECT id FROM t WHERE at < now()").await,
        json!([[1]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generated_ids_keep_the_order_of_a_transactions_statements() {
    let (node, mut client) =
        start("CREATE TABLE t (id INT PRIMARY KEY, name TEXT DEFAULT ULID())").await;
    client.ok("BEGIN").await;
    for id in 1..=6 {
        let insert = format!("INSERT INTO t (id) VALUES ({id})");
        client.ok(&insert).await;
        // A ULID is random within a millisecond.
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
    client.ok("COMMIT").await;
    assert_eq!(
        client.ok("SELECT id FROM t ORDER BY name").await,
        json!([[1], [2], [3], [4], [5], [6]])
    );
    node.stop().await;
}

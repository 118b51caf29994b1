//! An administrator's write that exceeds one command rewrites its table.

use serde_json::{Value, json};

use crate::harness::{TestNode, assert_no_violations};

/// Starts a server on which `t` has 3,000 rows, far more than one command holds. Half of them are cold.
async fn start(kind: &str) -> TestNode {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_COMMAND_BYTES_MAX", "8000")]).await;
    let setup = format!(
        "CREATE {kind} TABLE t (id INT PRIMARY KEY, n INT, name TEXT UNIQUE);
        INSERT INTO t SELECT value, 0, 'row ' || value FROM generate_series(1, 1500); STORAGE FLUSH TABLE t;
        INSERT INTO t SELECT value, 0, 'row ' || value FROM generate_series(1501, 3000)"
    );
    node.sql_ok("root", &setup).await;
    node
}

async fn rows(node: &TestNode, sql: &str) -> Value {
    node.sql_ok("root", sql).await["results"][0]["rows"].take()
}

async fn row_count(node: &TestNode, sql: &str) -> Value {
    node.sql_ok("root", sql).await["results"][0]["row_count"].take()
}

async fn stop(node: TestNode) {
    assert_no_violations(&node.sql("root", "CHECK DATABASE").await);
    node.stop().await;
}

const TOTALS: &str = "SELECT count(*)::int, sum(n)::int FROM t";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_part_reads_the_rows_from_before_the_statement() {
    let node = start("SHARED").await;
    let seq = "SELECT _seq FROM t WHERE id = 1";
    let before = rows(&node, seq).await;
    let update = "UPDATE t SET n = (SELECT max(n) + 1 FROM t) WHERE id > 1 OR n > 0";
    assert_eq!(row_count(&node, update).await, 2_999);
    assert_eq!(rows(&node, TOTALS).await, json!([[3_000, 2_999]]));
    assert_eq!(rows(&node, seq).await, before);
    let insert = "INSERT INTO t (id, n) SELECT -id, n FROM t";
    assert_eq!(row_count(&node, insert).await, 3_000);
    let delete = "DELETE FROM t USING t AS other WHERE other.id = -t.id AND t.id > 1000";
    assert_eq!(row_count(&node, delete).await, 2_000);
    assert_eq!(rows(&node, TOTALS).await, json!([[4_000, 3_998]]));
    let copy = "CREATE SHARED TABLE copied AS SELECT * FROM t";
    assert_eq!(row_count(&node, copy).await, 4_000);
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backfill_of_any_size_leaves_room_for_ddl_and_a_history_row() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_COMMAND_BYTES_MAX", "8000")]).await;
    let setup = "CREATE SHARED TABLE t (id INT PRIMARY KEY, name TEXT); CREATE SHARED TABLE history (id INT PRIMARY KEY);
        INSERT INTO t SELECT value, 'x' FROM generate_series(1, 120)";
    node.sql_ok("root", setup).await;
    for count in (50..=110).step_by(2) {
        let migration = format!(
            "BEGIN; UPDATE t SET name = repeat('y', 70) WHERE id <= {count}; ALTER TABLE t ALTER name SET NOT NULL;
            INSERT INTO history VALUES ({count}) RETURNING id; COMMIT"
        );
        node.sql_ok("root", &migration).await;
    }
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_write_changes_nothing() {
    let node = start("SHARED").await;
    let setup = "CREATE SHARED TABLE kept (id INT PRIMARY KEY REFERENCES t); INSERT INTO kept VALUES (3000);
        CREATE SHARED TABLE child (id INT PRIMARY KEY REFERENCES t ON DELETE CASCADE); INSERT INTO child VALUES (1);
        CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER later AFTER UPDATE OF n ON t FOR EACH ROW EXECUTE FUNCTION nothing()";
    node.sql_ok("root", setup).await;
    let check = async |sql: &str, code: &str, reason: &str| {
        let error = node.sql("root", sql).await["error"].take();
        assert_eq!(error["code"], code, "{sql}: {error}");
        assert!(error.to_string().contains(reason), "{sql}: {error}");
        assert_eq!(rows(&node, TOTALS).await, json!([[3_000, 0]]), "{sql}");
    };
    for sql in [
        "UPDATE t SET name = 'other ' || id % 2999",
        "INSERT INTO t (id) SELECT id + 2999 FROM t",
        "INSERT INTO child SELECT id + 1 FROM t",
        "DELETE FROM t WHERE id > 1 AND id < 3000 OR name = 'row 3000'",
    ] {
        check(sql, "CONSTRAINT_VIOLATION", "").await;
    }
    node.sql_ok(
        "root",
        "CREATE TOPIC added; ALTER TOPIC added ADD SOURCE t ON INSERT",
    )
    .await;
    for (sql, reason) in [
        ("UPDATE t SET n = 1", "AFTER trigger"),
        ("DELETE FROM t WHERE id < 3000", "cascade"),
        ("INSERT INTO t (id) SELECT -id FROM t", "topic"),
        ("UPDATE t SET name = NULL RETURNING id", "RETURNING"),
        ("UPDATE t SET name = NULL LIMIT 2000", "LIMIT"),
        (
            "UPDATE t SET name = NULL WHERE id IN (SELECT id FROM t ORDER BY random() LIMIT 2000)",
            "at random",
        ),
    ] {
        check(sql, "STATEMENT_TOO_LARGE", reason).await;
    }
    stop(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_for_all_users_calls_functions_and_fires_before_triggers() {
    let node = start("USER").await;
    node.create_user("alice", "user").await;
    node.sql_ok("alice", "INSERT INTO t VALUES (1, 0, 'row 1')")
        .await;
    let setup = "CREATE FUNCTION signed(word TEXT) RETURNS TEXT LANGUAGE sql AS 'SELECT word || '' of '' || CURRENT_USER()';
        CREATE FUNCTION count_edit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n := OLD.n + 1; RETURN NEW; END';
        CREATE TRIGGER counted BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION count_edit();
        ALTER USER root SET kalam.user_rows = 'all'";
    node.sql_ok("root", setup).await;
    assert_eq!(
        row_count(&node, "UPDATE t SET name = signed(name)").await,
        3_001
    );
    node.sql_ok("root", "EXECUTE AS USER 'root' (UPDATE t SET n = n)")
        .await;
    let first = "SELECT n, name FROM all_users('t') WHERE id = 1 ORDER BY _user";
    let expected = json!([[1, "row 1 of alice"], [2, "row 1 of root"]]);
    assert_eq!(rows(&node, first).await, expected);
    let insert = "INSERT INTO t (id) SELECT -id FROM t";
    assert_eq!(row_count(&node, insert).await, 3_001);
    stop(node).await;
}

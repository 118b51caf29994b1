//! DDL, changed permissions and flushes while a transaction is open.

use serde_json::json;

use super::{begin, committed, start};
use crate::harness::SqlSocket;

const SETUP: &str =
    "CREATE SHARED TABLE t (id INT PRIMARY KEY, n INT) WITH (ACCESS_LEVEL = 'PUBLIC');
    INSERT INTO t VALUES (1, 0), (2, 0)";

#[tokio::test]
async fn ddl_that_changes_no_result_goes_unnoticed() {
    let node = start(SETUP).await;
    let mut a = begin(&node, "root").await;
    a.ok("UPDATE t SET n = 1 WHERE id = 1").await;
    let ddl = "ALTER TABLE t ADD COLUMN note TEXT; CREATE SHARED TABLE u (id INT PRIMARY KEY)";
    node.sql_ok("root", ddl).await;
    a.ok("UPDATE t SET note = 'new' WHERE n = 1; INSERT INTO u VALUES (1)")
        .await;
    node.sql_ok(
        "root",
        "CREATE INDEX ON t (n); ALTER TABLE u ADD COLUMN n INT",
    )
    .await;
    a.ok("COMMIT").await;
    let rows = committed(&node, "SELECT * FROM t JOIN u USING (id)").await;
    assert_eq!(rows, json!([[1, 1, "new", null]]));
    node.stop().await;
}

#[tokio::test]
async fn only_ddl_on_its_own_tables_disturbs_a_reader() {
    let node = start(SETUP).await;
    let (mut a, query) = (begin(&node, "root").await, "SELECT n FROM t WHERE id = 1");
    a.ok(query).await;
    let unrelated = "UPDATE t SET n = 5; CREATE SHARED TABLE u (id INT PRIMARY KEY)";
    node.sql_ok("root", unrelated).await;
    assert_eq!(a.rows(query).await, json!([[0]]));
    node.sql_ok("root", "ALTER TABLE t ADD COLUMN note TEXT")
        .await;
    assert_eq!(a.code(query).await, "CONFLICT");
    node.stop().await;
}

#[tokio::test]
async fn a_dropped_table_fails_the_commit() {
    let node = start(SETUP).await;
    let mut a = begin(&node, "root").await;
    a.ok("INSERT INTO t VALUES (3, 0)").await;
    node.sql_ok("root", "DROP TABLE t").await;
    assert_eq!(a.code("COMMIT").await, "TABLE_NOT_FOUND");
    node.stop().await;
}

#[tokio::test]
async fn i16_new_policies_and_lost_memberships_reach_open_transactions() {
    let node = start(SETUP).await;
    node.create_user("alice", "user").await;
    let mut a = begin(&node, "alice").await;
    a.ok("SELECT n FROM t WHERE id = 1").await;
    let restrict = "CREATE SHARED TABLE members (user_id TEXT, id INT, PRIMARY KEY (user_id, id));
        INSERT INTO members VALUES ('alice', 1), ('alice', 3);
        CREATE POLICY own ON t FOR ALL USING (id IN (SELECT id FROM members WHERE user_id = CURRENT_USER()))";
    node.sql_ok("root", restrict).await;
    assert_eq!(a.rows("SELECT id FROM t").await, json!([[1]]));
    a.ok("ROLLBACK").await;

    a.ok("BEGIN ISOLATION LEVEL READ COMMITTED").await;
    a.ok("INSERT INTO t VALUES (3, 0)").await;
    node.sql_ok("root", "DELETE FROM members WHERE id = 3")
        .await;
    assert_eq!(a.code("COMMIT").await, "PERMISSION_DENIED");
    node.stop().await;
}

#[tokio::test]
async fn i16_a_write_that_needed_a_lost_colleague_does_not_commit() {
    let node = start(
        "CREATE SHARED TABLE members (user_id TEXT, org INT, PRIMARY KEY (user_id, org));
        CREATE INDEX ON members (org);
        INSERT INTO members VALUES ('alice', 1), ('bob', 1), ('carol', 2);
        CREATE SHARED TABLE tasks (id INT PRIMARY KEY, assignee TEXT);
        CREATE POLICY colleagues ON tasks USING (assignee IN
          (SELECT user_id FROM members WHERE org IN (SELECT org FROM members WHERE user_id = CURRENT_USER())))",
    )
    .await;
    node.create_user("alice", "user").await;
    let mut a = begin(&node, "alice").await;
    a.ok("INSERT INTO tasks VALUES (1, 'bob')").await;
    node.sql_ok("root", "DELETE FROM members WHERE user_id = 'carol'")
        .await;
    a.ok("COMMIT").await;

    a.ok("BEGIN ISOLATION LEVEL READ COMMITTED").await;
    a.ok("INSERT INTO tasks VALUES (2, 'bob')").await;
    node.sql_ok("root", "DELETE FROM members WHERE user_id = 'bob'")
        .await;
    assert_eq!(a.code("COMMIT").await, "PERMISSION_DENIED");
    assert_eq!(committed(&node, "SELECT id FROM tasks").await, json!([[1]]));
    node.stop().await;
}

#[tokio::test]
async fn a_write_on_behalf_of_a_dropped_user_does_not_commit() {
    let node = start("CREATE USER TABLE notes (id INT PRIMARY KEY)").await;
    node.create_user("alice", "user").await;
    let (mut kept, mut late) = (begin(&node, "root").await, begin(&node, "root").await);
    kept.ok("EXECUTE AS USER 'alice' (INSERT INTO notes VALUES (1))")
        .await;
    late.ok("EXECUTE AS USER 'alice' (INSERT INTO notes VALUES (2))")
        .await;
    assert_eq!(kept.rows("SELECT id FROM notes").await, json!([]));
    kept.ok("COMMIT").await;
    node.sql_ok("root", "DROP USER 'alice'").await;
    assert_eq!(late.code("COMMIT").await, "PERMISSION_DENIED");
    node.sql_ok("root", "RESTORE USER 'alice'").await;
    let notes = committed(&node, "EXECUTE AS USER 'alice' (SELECT id FROM notes)").await;
    assert_eq!(notes, json!([[1]]));
    node.stop().await;
}

#[tokio::test]
async fn i14_a_flush_and_a_compaction_are_no_conflict() {
    let node = start(SETUP).await;
    node.sql_ok("root", "STORAGE FLUSH TABLE t; INSERT INTO t VALUES (3, 0)")
        .await;
    let mut a = SqlSocket::open(&node, "root").await;
    a.ok("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    a.ok("SELECT sum(n) FROM t; DELETE FROM t WHERE id = 3")
        .await;
    let rewrite = "UPDATE t SET n = 9 WHERE id = 2; STORAGE FLUSH TABLE t; STORAGE COMPACT TABLE t";
    node.sql_ok("root", rewrite).await;
    a.ok("UPDATE t SET n = 1 WHERE id = 1").await;
    let all = "SELECT * FROM t ORDER BY id";
    assert_eq!(a.rows(all).await, json!([[1, 1], [2, 0]]));
    a.ok("COMMIT").await;
    assert_eq!(committed(&node, all).await, json!([[1, 1], [2, 9]]));
    node.stop().await;
}

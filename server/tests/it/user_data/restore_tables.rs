//! The TABLES and DRY RUN clauses of RESTORE USER … FROM.

use serde_json::json;

use super::restore::{back_up, statement};
use super::{rejected, rows, set_up};
use crate::harness::TestNode;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_counts_per_table_and_a_restore_keeps_the_tables_that_it_does_not_name() {
    let node = TestNode::start().await;
    set_up(&node).await;
    let tables = "CREATE USER TABLE credits (id INT PRIMARY KEY); CREATE USER TABLE gone (id INT PRIMARY KEY);
        CREATE SHARED TABLE prices (id INT PRIMARY KEY)";
    node.sql_ok("root", tables).await;
    let inserts = "INSERT INTO notes SELECT value, 'saved' FROM generate_series(1, 1100);
        INSERT INTO credits VALUES (1); INSERT INTO gone VALUES (1)";
    node.sql_ok("ann", inserts).await;
    let dir = back_up(&node).await;
    let restore = statement("ann", &dir);
    let changes = "DROP TABLE gone; ALTER TABLE notes ADD COLUMN tag TEXT; CREATE USER TABLE later (id INT PRIMARY KEY)";
    node.sql_ok("root", changes).await;
    let damage = "UPDATE notes SET tag = 'kept'; UPDATE notes SET body = 'x' WHERE id IN (1, 1100);
        DELETE FROM notes WHERE id IN (2, 3, 4); INSERT INTO notes VALUES (2000, 'new', NULL);
        INSERT INTO credits VALUES (2); INSERT INTO later VALUES (1)";
    node.sql_ok("ann", damage).await;
    node.sql_ok("root", "STORAGE FLUSH TABLE notes").await;
    let versions =
        "SELECT id, _seq FROM notes UNION ALL SELECT id, _seq FROM credits ORDER BY 2, 1";
    let before = rows(&node, "ann", versions).await;

    let notes = json!([
        "default.notes",
        "3",
        "2",
        "1",
        null,
        "the backup has no values for tag"
    ]);
    let expected = json!([
        ["default.credits", "0", "0", "1", null, null],
        ["default.gone", null, null, null, "dropped", null],
        ["default.later", null, null, null, "not in the backup", null],
        notes,
    ]);
    assert_eq!(
        rows(&node, "root", &format!("{restore} DRY RUN")).await,
        expected
    );
    let preview = format!("{restore} TABLES (notes) DRY RUN");
    assert_eq!(
        rows(&node, "root", &preview).await,
        json!([expected[1], expected[2], notes])
    );
    rejected(&node, "root", &restore, "INVALID_INPUT").await;
    for (table, reason) in [
        ("later", "not in the backup"),
        ("prices", "not a USER table"),
    ] {
        let sql = format!("{restore} TABLES (notes, {table})");
        let message = rejected(&node, "root", &sql, "INVALID_INPUT").await;
        assert!(
            message.ends_with(&format!("`default.{table}`: {reason}")),
            "{message}"
        );
    }
    assert_eq!(rows(&node, "ann", versions).await, before);

    let result = rows(&node, "root", &format!("{restore} TABLES (default.notes)")).await;
    let skipped = "default.gone (dropped), default.later (not in the backup)";
    assert_eq!(
        result[0].as_array().unwrap()[1..5],
        ["3", "2", "1", skipped]
    );
    let state =
        "SELECT count(*)::INT, min(body), max(body), (SELECT max(id) FROM credits) FROM notes";
    assert_eq!(
        rows(&node, "ann", state).await,
        json!([[1100, "saved", "saved", 2]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_key_to_a_table_that_is_not_named_must_hold() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let tables = "CREATE USER TABLE chats (id INT PRIMARY KEY, title TEXT);
        CREATE USER TABLE messages (id INT PRIMARY KEY, chat INT CONSTRAINT of_chat REFERENCES chats ON DELETE CASCADE)";
    node.sql_ok("root", tables).await;
    let inserts = "INSERT INTO chats VALUES (1, 'one'), (2, 'two'); INSERT INTO messages VALUES (1, 1), (2, 2)";
    node.sql_ok("ann", inserts).await;
    let dir = back_up(&node).await;
    let restore = |tables: &str| format!("{} TABLES {tables}", statement("ann", &dir));
    let damage = "DELETE FROM chats WHERE id = 2; INSERT INTO chats VALUES (3, 'new'); INSERT INTO messages VALUES (3, 3)";
    node.sql_ok("ann", damage).await;
    let contents =
        "SELECT c.id, m.id FROM chats c FULL JOIN messages m ON m.chat = c.id ORDER BY 1";

    for (tables, other) in [
        ("(chats)", "messages"),
        ("(messages)", "chats"),
        ("(chats) DRY RUN", "messages"),
    ] {
        let message = rejected(&node, "root", &restore(tables), "CONSTRAINT_VIOLATION").await;
        let advice = format!("'of_chat' references: restore `default.{other}` too");
        assert!(message.ends_with(&advice), "{message}");
        assert_eq!(rows(&node, "ann", contents).await, json!([[1, 1], [3, 3]]));
    }
    node.sql_ok("ann", "DELETE FROM messages WHERE id = 3")
        .await;
    node.sql_ok("root", &restore("(chats)")).await;
    assert_eq!(
        rows(&node, "ann", contents).await,
        json!([[1, 1], [2, null]])
    );
    node.sql_ok("root", &restore("(messages)")).await;
    assert_eq!(rows(&node, "ann", contents).await, json!([[1, 1], [2, 2]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_fails_if_owned_rows_have_changed_unless_it_names_its_tables() {
    let node = TestNode::start().await;
    set_up(&node).await;
    let posts = "CREATE SHARED TABLE posts (id INT PRIMARY KEY, author TEXT) WITH (OWNER_COLUMN = 'author', ON_PURGE = 'DELETE');
        INSERT INTO posts VALUES (1, 'ann'), (2, 'bob'); STORAGE FLUSH TABLE posts; INSERT INTO posts VALUES (3, 'ann')";
    node.sql_ok("root", posts).await;
    let dir = back_up(&node).await;
    let restore = statement("ann", &dir);
    node.sql_ok(
        "root",
        &format!("DELETE FROM posts WHERE id = 2; {restore}"),
    )
    .await;

    node.sql_ok("root", "DELETE FROM posts WHERE id = 1").await;
    node.sql_ok("ann", "INSERT INTO notes VALUES (1, 'later')")
        .await;
    let skipped = "default.posts (owned rows of a SHARED table have changed)";
    let message = rejected(&node, "root", &restore, "INVALID_INPUT").await;
    assert!(message.contains(skipped), "{message}");
    let result = rows(&node, "root", &format!("{restore} TABLES (notes)")).await;
    assert_eq!(
        result[0].as_array().unwrap()[1..5],
        ["0", "0", "1", skipped]
    );
    node.stop().await;
}

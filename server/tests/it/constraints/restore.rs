//! RESTORE USER … FROM with constraints: every command of a restore must satisfy them.

use serde_json::Value;
use tempfile::TempDir;

use super::rows;
use crate::harness::TestNode;

/// Takes a backup, and returns it with the statement that restores root's rows from it.
pub(super) async fn back_up(node: &TestNode) -> (TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display().to_string();
    node.sql_ok("root", &format!("BACKUP DATABASE TO '{path}'"))
        .await;
    (dir, format!("RESTORE USER 'root' FROM '{path}'"))
}

async fn contents(node: &TestNode, tables: &[&str]) -> Vec<Value> {
    let mut all = Vec::new();
    for table in tables {
        all.push(rows(node, "root", &format!("SELECT * FROM {table} ORDER BY id")).await);
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_follows_cycles_self_references_and_unique_values() {
    let node = TestNode::start().await;
    // In `steps`, each row references a row that comes later in the backup, across several commands.
    let tables = "CREATE TABLE folders (id INT PRIMARY KEY, name TEXT UNIQUE, cover INT);
        CREATE TABLE files (id INT PRIMARY KEY, folder INT NOT NULL REFERENCES folders ON DELETE CASCADE);
        ALTER TABLE folders ADD FOREIGN KEY (cover) REFERENCES files ON DELETE SET NULL;
        CREATE TABLE steps (id INT PRIMARY KEY, next INT REFERENCES steps);
        CREATE TOPIC deleted; ALTER TOPIC deleted ADD SOURCE folders ON DELETE;
        BEGIN; INSERT INTO folders VALUES (1, 'work', 1), (2, 'home', NULL); INSERT INTO files VALUES (1, 1), (2, 1), (3, 2); COMMIT;
        INSERT INTO steps SELECT value, NULLIF(value + 1, 1200) FROM range(1200)";
    node.sql_ok("root", tables).await;
    let names = ["folders", "files", "steps"];
    let (saved, (_dir, restore)) = (contents(&node, &names).await, back_up(&node).await);
    let damage = "DELETE FROM folders WHERE id = 1;
        BEGIN; INSERT INTO folders VALUES (3, 'work', 4), (4, 'new', NULL); INSERT INTO files VALUES (4, 3); COMMIT;
        UPDATE files SET folder = 4 WHERE id = 3; STORAGE FLUSH TABLE files;
        TRUNCATE steps; INSERT INTO steps SELECT value, NULLIF(value - 1, 1999) FROM range(2000, 3200)";
    node.sql_ok("root", damage).await;

    node.sql_ok("root", &restore).await;
    assert_eq!(contents(&node, &names).await, saved);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_would_violate_a_newer_constraint_changes_nothing() {
    let node = TestNode::start().await;
    let tables = "CREATE TABLE lists (id INT PRIMARY KEY); CREATE TABLE items (id INT PRIMARY KEY, list INT);
        INSERT INTO lists VALUES (1); INSERT INTO items VALUES (1, -1)";
    node.sql_ok("root", tables).await;
    let (_dir, restore) = back_up(&node).await;
    let restore = format!("{restore} TABLES (lists, items)");
    let changes = "INSERT INTO lists VALUES (2); UPDATE items SET list = 2; INSERT INTO items VALUES (2, 2);
        ALTER TABLE items ADD COLUMN added INT DEFAULT 2; CREATE TABLE later (id INT PRIMARY KEY); INSERT INTO later VALUES (2)";
    node.sql_ok("root", changes).await;
    let names = ["lists", "items", "later"];
    let before = contents(&node, &names).await;
    for (table, constraint) in [
        ("items", "CHECK (list > 0)"),
        ("items", "FOREIGN KEY (list) REFERENCES lists"),
        (
            "items",
            "FOREIGN KEY (added) REFERENCES lists ON DELETE CASCADE",
        ),
        (
            "later",
            "FOREIGN KEY (id) REFERENCES lists ON DELETE CASCADE",
        ),
    ] {
        let add = format!("ALTER TABLE {table} ADD CONSTRAINT newer {constraint}");
        node.sql_ok("root", &add).await;
        let error = node.sql("root", &restore).await["error"].take();
        assert_eq!(error["code"], "CONSTRAINT_VIOLATION", "{add}: {error}");
        assert!(
            error["message"].as_str().unwrap().contains("'newer'"),
            "{error}"
        );
        assert_eq!(contents(&node, &names).await, before, "{add}");
        node.sql_ok(
            "root",
            &format!("ALTER TABLE {table} DROP CONSTRAINT newer"),
        )
        .await;
    }
    node.sql_ok("root", &restore).await;
    node.stop().await;
}

//! Tests that a cached result is always the one that the query would return.

use kalam_link_core::Role;
use kalam_model::{Caller, Command, GroupId};
use serde_json::json;

use crate::support::database::{Db, caller};
use crate::support::requests::{alice, root, send_with_id};

const SETUP: &str = "CREATE USER TABLE notes (id INT PRIMARY KEY, n INT);
    CREATE SHARED TABLE members (user_id TEXT, room INT, PRIMARY KEY (user_id, room));
    CREATE SHARED TABLE posts (room INT, id INT, PRIMARY KEY (room, id));
    CREATE SHARED TABLE board (id INT PRIMARY KEY) WITH (ACCESS_LEVEL='PUBLIC');
    CREATE STREAM TABLE typing (what TEXT) WITH (TTL_SECONDS=3600);
    CREATE POLICY p ON posts FOR SELECT USING (room IN (SELECT room FROM members WHERE user_id = CURRENT_USER()));
    CREATE VIEW totals AS SELECT n, count(*) AS notes FROM notes GROUP BY n;
    CREATE VIEW clock AS SELECT id, NOW() AS at FROM notes;
    INSERT INTO posts VALUES (1, 1), (2, 2)";

/// Returns two executors for one database: without and with the cache.
async fn setup() -> (Db, Db) {
    let plain = Db::on_disk();
    plain.run(&root(), SETUP).await;
    let cached = plain.with_result_cache(1 << 20);
    (plain, cached)
}

/// Runs a query and returns whether its result came from the cache.
async fn is_hit(db: &Db, caller: &Caller, sql: &str) -> bool {
    let before = db.stat("result_cache_hits").await;
    db.run(caller, sql).await;
    db.stat("result_cache_hits").await > before
}

#[tokio::test]
#[ignore = "slow"]
async fn i8_a_cached_result_follows_rows_definitions_and_permissions() {
    let (plain, cached) = setup().await;
    let callers = [
        root(),
        alice(),
        caller("alice", Role::Service),
        caller("bob", Role::User),
    ];
    for (writer, write) in [
        (alice(), "INSERT INTO notes VALUES (1, 1), (2, 2), (3, 2)"),
        (
            root(),
            "INSERT INTO notes VALUES (7, 7); STORAGE FLUSH TABLE notes",
        ),
        (alice(), "UPDATE notes SET n = 5 WHERE id = 1"),
        (alice(), "DELETE FROM notes WHERE id = 2"),
        (root(), "ALTER TABLE notes ADD COLUMN more INT DEFAULT 4"),
        (
            root(),
            "CREATE OR REPLACE VIEW totals AS SELECT n, count(*) + 1 AS notes FROM notes GROUP BY n",
        ),
        (alice(), "TRUNCATE notes"),
        (
            root(),
            "INSERT INTO members VALUES ('alice', 1), ('bob', 2)",
        ),
        (root(), "DELETE FROM members WHERE user_id = 'alice'"),
        (root(), "ALTER POLICY p ON posts USING (room = 1)"),
        (root(), "INSERT INTO board VALUES (1)"),
        (
            root(),
            "ALTER TABLE board SET TBLPROPERTIES (ACCESS_LEVEL='PRIVATE')",
        ),
        (
            root(),
            "DROP TABLE board; CREATE SHARED TABLE board (id INT PRIMARY KEY)",
        ),
    ] {
        plain.run(&writer, write).await;
        for sql in [
            "SELECT * FROM notes ORDER BY id",
            "SELECT * FROM totals ORDER BY n",
            "SELECT * FROM posts ORDER BY id",
            "WITH RECURSIVE notes AS (SELECT * FROM notes) SELECT count(*) FROM notes, posts",
            "SELECT CURRENT_USER(), (SELECT count(*) FROM board)",
        ] {
            for caller in &callers {
                let expected = send_with_id(&plain, caller, "read", sql).await;
                assert_eq!(
                    send_with_id(&cached, caller, "read", sql).await,
                    expected,
                    "{sql} after {write}"
                );
            }
        }
    }
    assert!(cached.stat("result_cache_hits").await > 100);
}

#[tokio::test]
async fn a_result_is_valid_until_its_own_slice_changes() {
    let (_plain, db) = setup().await;
    let sql = "SELECT count(*) FROM notes";
    assert!(!is_hit(&db, &alice(), sql).await);
    db.run(
        &root(),
        "INSERT INTO notes VALUES (1, 1); CREATE TABLE other (id INT PRIMARY KEY)",
    )
    .await;
    assert!(is_hit(&db, &alice(), sql).await);
    db.run(&alice(), "INSERT INTO notes VALUES (1, 1)").await;
    assert!(!is_hit(&db, &alice(), sql).await);
    db.run(&root(), "STORAGE FLUSH TABLE notes").await;
    assert!(is_hit(&db, &alice(), sql).await);
}

#[tokio::test]
async fn transactions_and_results_that_change_without_a_write_are_not_cached() {
    let (_plain, db) = setup().await;
    for sql in [
        "SELECT id, CURRENT_TIMESTAMP FROM notes",
        "SELECT id FROM notes ORDER BY random()",
        "SELECT * FROM clock",
        "SELECT * FROM typing",
        "SELECT count(*) FROM notes, system.users",
        "SELECT count(*) FROM board, all_users('notes')",
        "BEGIN; SELECT count(*) FROM notes; COMMIT",
    ] {
        db.run(&root(), sql).await;
        assert!(!is_hit(&db, &root(), sql).await, "{sql}");
    }
}

#[tokio::test]
async fn each_parameter_has_its_own_entry_within_the_size_limit() {
    let (plain, _) = setup().await;
    let db = plain.with_result_cache(20_000);
    for room in 0..200 {
        let rows = db
            .rows_with(
                &root(),
                "SELECT count(*) FROM posts WHERE room <= $1",
                &[json!(room)],
            )
            .await;
        assert_eq!(rows, format!(r#"[["{}"]]"#, room.min(2)));
    }
    assert!((10_000..=20_000).contains(&db.stat("result_cache_bytes").await));
}

#[tokio::test]
async fn a_purge_invalidates_the_results_of_its_user() {
    let (_plain, db) = setup().await;
    db.run(&alice(), "INSERT INTO notes VALUES (1, 1)").await;
    assert_eq!(db.rows(&alice(), "SELECT n FROM notes").await, "[[1]]");
    let purge = Command::PurgeUser { user: alice().user };
    db.engine.propose(GroupId::LOCAL, purge).await.unwrap();
    assert_eq!(db.rows(&alice(), "SELECT n FROM notes").await, "[]");
}

#[tokio::test]
async fn only_costly_queries_use_the_cache_by_default() {
    let db = Db::with_default_caches();
    db.run(&root(), SETUP).await;
    db.run(
        &root(),
        "INSERT INTO posts SELECT 3, value FROM generate_series(1, 300)",
    )
    .await;
    for (sql, is_cached) in [
        ("SELECT count(*) FROM posts WHERE room = 1", false),
        ("SELECT count(*) FROM posts WHERE room = 3", true),
        ("SELECT median(id) FROM posts WHERE room = 1", true),
    ] {
        db.run(&root(), sql).await;
        assert_eq!(is_hit(&db, &root(), sql).await, is_cached, "{sql}");
    }
}

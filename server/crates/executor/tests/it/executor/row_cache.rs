//! Tests that cached rows never change a result.

use crate::support::database::Db;
use crate::support::requests::{alice, root, send_with_id};

const PAGE: &str = "SELECT id, body FROM t WHERE room = 1 ORDER BY id";

async fn setup(more: &str) -> Db {
    let db = Db::on_disk();
    let sql = format!(
        "CREATE SHARED TABLE t (id INT PRIMARY KEY, room INT, owner TEXT, body TEXT); CREATE INDEX ON t (room);
        CREATE POLICY p ON t FOR SELECT USING (owner IS NULL OR owner = CURRENT_USER());
        INSERT INTO t VALUES (1, 1, 'alice', 'a'), (2, 1, 'bob', 'b'); {more}"
    );
    db.run(&root(), &sql).await;
    db
}

#[tokio::test]
async fn i16_a_row_that_another_query_has_cached_is_complete_and_checked() {
    for tier in ["", "STORAGE FLUSH TABLE t"] {
        let db = setup(tier).await;
        db.run(&root(), "SELECT id FROM t WHERE room = 1").await;
        assert_eq!(db.rows(&root(), PAGE).await, r#"[[1,"a"],[2,"b"]]"#);
        let hits = db.stat("row_cache_hits").await;
        assert_eq!(db.rows(&root(), PAGE).await, r#"[[1,"a"],[2,"b"]]"#);
        assert_eq!(db.stat("row_cache_hits").await, hits + 2);
        assert_eq!(db.rows(&alice(), PAGE).await, r#"[[1,"a"]]"#);
        db.run(
            &root(),
            "UPDATE t SET body = 'c' WHERE id = 1; DELETE FROM t WHERE id = 2",
        )
        .await;
        assert_eq!(db.rows(&root(), PAGE).await, r#"[[1,"c"]]"#);
    }
}

#[tokio::test]
async fn uncommitted_rows_are_not_cached() {
    let db = setup("").await;
    for body in ["first", "second"] {
        let sql = format!("BEGIN; UPDATE t SET body = '{body}' WHERE id = 1; {PAGE}; ROLLBACK");
        let results = send_with_id(&db, &root(), body, &sql).await.unwrap();
        assert!(
            results.contains(&format!(r#"[[1,"{body}"],[2,"b"]]"#)),
            "{results}"
        );
    }
}

#[tokio::test]
async fn a_write_does_not_cache_the_versions_that_it_replaces() {
    let db = setup("UPDATE t SET body = 'c' WHERE room = 1").await;
    assert_eq!(db.stat("row_cache_bytes").await, 0);
}

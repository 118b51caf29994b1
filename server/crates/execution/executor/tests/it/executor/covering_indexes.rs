//! Tests that queries read their values from a covering index, without fetching rows.

use kalam_link_core::ErrorCode;
use kalam_model::Caller;

use crate::support::database::Db;
use crate::support::requests::{alice, code, root, send_with_id};

const PAGE: &str = "SELECT id, likes, left(body, 3) FROM t WHERE room = 1 ORDER BY id DESC LIMIT 3";
const INDEX: &str = "CREATE INDEX page ON t (room, id) INCLUDE (likes, body)";
const ROWS: &str =
    "INSERT INTO t SELECT value % 2, value, value, 'b' || value, 'bob' FROM generate_series(1, 9)";

async fn setup(statements: &[&str]) -> Db {
    let db = Db::on_disk();
    let table = "CREATE SHARED TABLE t (room INT, id INT, likes INT, body TEXT, owner TEXT, PRIMARY KEY (room, id))";
    for sql in [table].iter().chain(statements) {
        db.run(&root(), sql).await;
    }
    db
}

/// Returns the rows of a query, and the number of rows that it has fetched from the row cache, RocksDB or a segment.
async fn read(db: &Db, caller: &Caller, sql: &str) -> (String, u64) {
    let fetched = async || db.stat("row_cache_hits").await + db.stat("row_cache_misses").await;
    let before = fetched().await;
    let rows = db.rows(caller, sql).await;
    (rows, fetched().await - before)
}

#[tokio::test]
async fn a_covered_page_fetches_no_row() {
    let flush = "STORAGE FLUSH TABLE t";
    for steps in [
        [INDEX, ROWS, "SELECT 1"],
        [INDEX, ROWS, flush],
        [ROWS, flush, INDEX],
    ] {
        let db = setup(&steps).await;
        let page = r#"[[9,9,"b9"],[7,7,"b7"],[5,5,"b5"]]"#;
        assert_eq!(read(&db, &root(), PAGE).await, (page.to_owned(), 0));
        let plan = db.rows(&root(), &format!("EXPLAIN {PAGE}")).await;
        let expected = "index=page, in order, covering, rows_read=3";
        assert!(plan.contains(expected), "{plan}");

        let uncovered = "SELECT owner FROM t WHERE room = 1 ORDER BY id DESC LIMIT 1";
        let owner = r#"[["bob"]]"#.to_owned();
        assert_eq!(read(&db, &root(), uncovered).await, (owner, 1));

        let writes = "UPDATE t SET likes = NULL WHERE id = 9; DELETE FROM t WHERE id = 5;
            UPDATE t SET body = repeat('x', 2000) WHERE id = 7";
        db.run(&root(), writes).await;
        let page = r#"[[9,null,"b9"],[7,7,"xxx"],[3,3,"b3"]]"#;
        assert_eq!(read(&db, &root(), PAGE).await, (page.to_owned(), 1));
    }
}

#[tokio::test]
async fn i15_the_values_of_stale_entries_are_ignored() {
    // The old rows are too large in total to be included in a command, so their entries stay until a sweep.
    let db = setup(&[
        "CREATE INDEX ranking ON t (likes) INCLUDE (owner)",
        "INSERT INTO t SELECT 1, value, value, repeat('x', 500), 'bob' FROM generate_series(1, 4000)",
        "STORAGE FLUSH TABLE t",
    ])
    .await;
    let first = "SELECT likes, owner FROM t ORDER BY likes LIMIT 1";
    assert_eq!(db.rows(&root(), first).await, r#"[[1,"bob"]]"#);
    let update = "UPDATE t SET likes = likes + 10, owner = 'ann'";
    db.run(&root(), update).await;
    assert_eq!(db.rows(&root(), first).await, r#"[[11,"ann"]]"#);
}

#[tokio::test]
async fn a_transaction_reads_its_own_writes() {
    let db = setup(&[INDEX, ROWS]).await;
    let sql = format!("BEGIN; UPDATE t SET likes = 0 WHERE id = 7; {PAGE}; ROLLBACK");
    let results = send_with_id(&db, &root(), "one", &sql).await.unwrap();
    let page = r#"[[9,9,"b9"],[7,0,"b7"],[5,5,"b5"]]"#;
    assert!(results.contains(page), "{results}");
}

#[tokio::test]
async fn i16_policies_hide_covered_rows() {
    for (condition, page) in [
        ("room = 1 AND id IN (1, 7)", r#"[[7,7,"b7"],[1,1,"b1"]]"#),
        ("owner = CURRENT_USER()", r#"[[3,3,"b3"]]"#),
        ("likes < 2", r#"[[1,1,"b1"]]"#),
    ] {
        let policy = format!("CREATE POLICY p ON t FOR SELECT USING ({condition})");
        let owner = "UPDATE t SET owner = 'alice' WHERE id = 3";
        let db = setup(&[INDEX, ROWS, owner, &policy]).await;
        assert_eq!(db.rows(&alice(), PAGE).await, page, "{condition}");
    }
}

#[tokio::test]
async fn entries_follow_changes_to_their_table() {
    let db = setup(&[
        ROWS,
        "ALTER TABLE t ADD COLUMN rank INT DEFAULT 4",
        "CREATE INDEX ON t (room, id) INCLUDE (rank, body)",
        "ALTER TABLE t MODIFY COLUMN rank BIGINT",
        "ALTER TABLE t RENAME COLUMN body TO content",
        "ALTER TABLE t DROP COLUMN likes",
    ])
    .await;
    let last = "SELECT rank, content FROM t WHERE room = 1 ORDER BY id DESC LIMIT 1";
    let row = r#"[["4","b9"]]"#.to_owned();
    assert_eq!(read(&db, &root(), last).await, (row, 0));
    let listed = "SELECT index_name, column_names, included_columns FROM system.indexes";
    assert_eq!(
        db.rows(&root(), listed).await,
        r#"[["t_room_id_rank_body_idx","room, id","rank, content"]]"#
    );
    db.run(&root(), "ALTER TABLE t DROP COLUMN content").await;
    assert_eq!(db.rows(&root(), listed).await, "[]");
}

#[tokio::test]
async fn included_columns_do_not_count_towards_uniqueness() {
    let db = setup(&[ROWS, "CREATE UNIQUE INDEX ON t (likes) INCLUDE (body)"]).await;
    let insert = "INSERT INTO t VALUES (5, 5, 9, 'other', NULL)";
    assert_eq!(
        code(&db, &root(), insert).await,
        ErrorCode::ConstraintViolation
    );
    let upsert = format!("{insert} ON CONFLICT (likes) DO UPDATE SET body = excluded.body");
    db.run(&root(), &upsert).await;
    let last = "SELECT id, body FROM t ORDER BY likes DESC LIMIT 1";
    let row = r#"[[9,"other"]]"#.to_owned();
    assert_eq!(read(&db, &root(), last).await, (row, 0));
}

#[tokio::test]
async fn invalid_lists_and_old_clusters_are_rejected() {
    let db = setup(&[]).await;
    let many = format!("(id) INCLUDE ({})", ["body"; 33].join(", "));
    for (definition, reason) in [
        ("(id) INCLUDE (missing)", "missing"),
        ("(id) INCLUDE (body DESC)", "DESC"),
        ("USING fulltext (body) INCLUDE (id)", "cannot have INCLUDE"),
        (many.as_str(), "at most 32 columns"),
    ] {
        let sql = format!("CREATE INDEX i ON t {definition}");
        let message = db.error(&root(), &sql).await.message;
        assert!(message.contains(reason), "{message}");
    }
}

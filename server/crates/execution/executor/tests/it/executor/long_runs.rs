//! Tests the direct reads that continue on the query threads: correlated queries that are large, or that the planner
//! cannot run.

use kalam_executor::Limits;
use kalam_link_core::ErrorCode;
use kalam_testkit::short_or_long;

use super::nested_reads::{chat, explain};
use crate::support::database::Db;
use crate::support::requests::{alice, root};

/// Sums the ids of the last two items of each list, which the planner cannot do.
const LAST_TWO: &str = "SELECT count(*), sum(i.id) FROM lists l,
    LATERAL (SELECT id FROM items WHERE list = l.id ORDER BY id DESC LIMIT 2) i";

/// Creates lists with five items each. The ids of list `n` are `5n` to `5n + 4`.
async fn fill(db: &Db, lists: u64) {
    let sql = format!(
        "CREATE TABLE lists (id BIGINT PRIMARY KEY); CREATE TABLE items (id BIGINT PRIMARY KEY, list BIGINT);
        INSERT INTO lists SELECT value FROM range({lists}); INSERT INTO items SELECT value, value / 5 FROM range({lists} * 5)"
    );
    db.run(&root(), &sql).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_query_that_the_planner_cannot_run_has_no_row_limit() {
    let (db, lists) = (Db::on_disk(), short_or_long(1_000, 20_000));
    fill(&db, lists).await;
    let sum: u64 = (0..lists).map(|list| 10 * list + 7).sum();
    let expected = format!(r#"[["{}","{sum}"]]"#, 2 * lists);
    for (change, access) in [
        ("SELECT 1", "scan into memory"),
        (
            "CREATE INDEX newest ON items (list, id)",
            "index=newest, in order",
        ),
        ("STORAGE FLUSH ALL", "index=newest, in order"),
    ] {
        db.run(&root(), change).await;
        let db = db.with_direct_rows(100);
        assert_eq!(db.rows(&root(), LAST_TWO).await, expected, "{change}");
        let path = explain(&db, &root(), &format!("ANALYZE {LAST_TWO}")).await;
        assert!(
            path.starts_with("direct_plan: LongRun: ") && path.contains(access),
            "{path}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correlated_query_above_the_limit_still_uses_its_index() {
    let db = chat().await;
    let db = db.with_direct_rows(10);
    let sql = "SELECT sum(last) FROM (SELECT (SELECT max(id) FROM posts p WHERE p.room = r.id) AS last FROM rooms r) s";
    assert_eq!(db.rows(&root(), sql).await, r#"[["400"]]"#);
    let path = explain(&db, &root(), sql).await;
    assert!(
        path.starts_with("direct_plan: LongRun: ") && path.ends_with("rows_read=80"),
        "{path}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_planned_query_starts_datafusion() {
    let chat = chat().await;
    let db = chat.with_direct_rows(10);
    for sql in [
        "SELECT * FROM rooms WHERE id = 1",
        "SELECT id, rank() OVER (ORDER BY id) FROM rooms WHERE id IN (1, 2)",
        "SELECT sum(last) FROM (SELECT (SELECT max(id) FROM posts p WHERE p.room = r.id) AS last FROM rooms r) s",
    ] {
        db.run(&root(), sql).await;
        assert!(!db.planner.has_started(), "{sql}");
    }
    db.run(&root(), "SELECT stddev(id) FROM posts").await;
    assert!(db.planner.has_started());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inner_table_that_does_not_fit_into_memory_is_scanned_for_each_row() {
    let db = Db::with_limits(Limits {
        query_memory_bytes: 4 << 20,
        direct_rows_max: 10,
        ..Limits::default()
    });
    let sql = "CREATE TABLE wide (id BIGINT PRIMARY KEY, list BIGINT, body TEXT)";
    db.run(&root(), sql).await;
    for list in 0..40 {
        let rows = format!(
            "INSERT INTO wide SELECT {list} * 100 + value, {list}, repeat('x', 1000) FROM range(100)"
        );
        db.run(&root(), &rows).await;
    }
    let sql = "SELECT b.id, length(b.body) FROM wide a,
        LATERAL (SELECT id, body FROM wide WHERE list = a.id ORDER BY -id LIMIT 1) b WHERE a.id IN (1, 2) ORDER BY 1";
    assert_eq!(
        db.rows(&root(), sql).await,
        r#"[["199",1000],["299",1000]]"#
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn i16_a_scan_of_an_inner_table_finds_no_hidden_rows() {
    let db = chat().await;
    let sql = "SELECT r.id, p.room FROM rooms r, LATERAL (SELECT room FROM posts WHERE likes = r.id ORDER BY room DESC LIMIT 1) p ORDER BY 1";
    assert_eq!(db.rows(&root(), sql).await, "[[1,40],[2,40]]");
    assert_eq!(db.rows(&alice(), sql).await, "[[1,3],[2,3]]");
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_can_read_such_a_query() {
    let db = Db::planning();
    fill(&db, 3).await;
    let first = "SELECT l.id, i.id AS item FROM lists l, LATERAL (SELECT id FROM items WHERE list = l.id ORDER BY id LIMIT 1) i";
    let writes = format!(
        "CREATE TABLE firsts (PRIMARY KEY (id)) AS {first}; DELETE FROM firsts WHERE id = 0; INSERT INTO firsts (id, item) {first} WHERE l.id = 0;
        UPDATE firsts SET item = -item WHERE item = (SELECT id FROM items WHERE list = firsts.id ORDER BY id DESC LIMIT 1 OFFSET 4)"
    );
    db.run(&root(), &writes).await;
    let rows = db
        .rows(&root(), "SELECT item FROM firsts ORDER BY id")
        .await;
    assert_eq!(rows, r#"[["0"],["-5"],["-10"]]"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subquery_fails_only_if_its_value_is_used() {
    let db = Db::open();
    fill(&db, 3).await;
    let query = |condition| {
        format!(
            "SELECT CASE WHEN {condition} THEN (SELECT id FROM items WHERE list = l.id AND id > 3 ORDER BY id LIMIT 2 OFFSET 0) END
            FROM lists l ORDER BY (SELECT -id FROM items WHERE id = l.id)"
        )
    };
    assert_eq!(
        db.rows(&root(), &query("id = 0")).await,
        r#"[[null],[null],["4"]]"#
    );
    let error = db.error(&root(), &query("id < 2")).await;
    assert_eq!(
        error.message,
        "more than one row returned by a subquery used as an expression"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subquery_cannot_read_an_ungrouped_column() {
    let db = Db::open();
    fill(&db, 2).await;
    let query = |column| {
        format!(
            "SELECT list FROM items i GROUP BY list ORDER BY (SELECT -id FROM lists WHERE id = i.{column})"
        )
    };
    assert_eq!(db.rows(&root(), &query("list")).await, r#"[["1"],["0"]]"#);
    db.error(&root(), &query("id")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn i13_a_long_run_uses_the_query_memory() {
    let db = Db::with_limits(Limits {
        query_memory_bytes: 4 << 20,
        ..Limits::default()
    });
    fill(&db, 400).await;
    let query = |filter| {
        format!(
            "SELECT count(*) FROM lists l, LATERAL (SELECT id FROM items WHERE id > l.id ORDER BY id LIMIT 300) i WHERE l.id {filter}"
        )
    };
    assert_eq!(db.rows(&root(), &query("< 20")).await, r#"[["6000"]]"#);
    assert_eq!(
        db.error(&root(), &query(">= 0")).await.code,
        ErrorCode::ResultTooLarge
    );
    assert_eq!(db.executor.resource_usage().memory_bytes, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lateral_subquery_is_planned_only_if_a_join_keeps_its_result() {
    let db = Db::planning();
    let setup = "CREATE TABLE rooms (id INT PRIMARY KEY); CREATE TABLE posts (id INT PRIMARY KEY, room INT);
        INSERT INTO rooms VALUES (1), (2), (3); INSERT INTO posts VALUES (1, 1), (2, 1), (3, 2)";
    db.run(&root(), setup).await;
    let own = "posts p WHERE p.room = r.id";
    let having = format!("{own} HAVING count(*) > 1");
    let pairs = "posts p JOIN posts q ON q.room = p.room WHERE p.id = r.id AND q.id > 1";
    for (list, source, count, sum, is_planned) in [
        ("row_number() OVER (ORDER BY p.id)", own, 3, 4, false),
        ("count(*) OVER (PARTITION BY p.room)", own, 3, 5, true),
        ("DISTINCT p.room", "posts p WHERE p.id >= r.id", 5, 8, false),
        ("DISTINCT p.room + 1", own, 2, 5, true),
        ("count(*)", own, 3, 3, true),
        ("count(*) AS total, 7", own, 3, 21, false),
        ("count(*)", having.as_str(), 1, 2, false),
        ("q.id, q.id + 1", pairs, 3, 10, false),
    ] {
        let from = format!("FROM rooms r, LATERAL (SELECT {list} AS n FROM {source}) l");
        let sql = format!("SELECT count(*) AS found, sum(l.n) AS total {from}");
        let rows = db.rows(&root(), &sql).await;
        assert_eq!(rows, format!(r#"[["{count}","{sum}"]]"#), "{sql}");
        if is_planned {
            // Only the planner has this aggregate.
            db.run(&root(), &format!("SELECT stddev(l.n) {from}")).await;
        }
    }
    let delete = "DELETE FROM posts WHERE id NOT IN (SELECT l.id FROM rooms r, LATERAL
        (SELECT p.id, row_number() OVER (ORDER BY p.id DESC) n FROM posts p WHERE p.room = r.id) l WHERE n = 1)";
    db.run(&root(), delete).await;
    assert_eq!(
        db.rows(&root(), "SELECT id FROM posts ORDER BY id").await,
        "[[2],[3]]"
    );
}

/// Creates two rooms, and many posts in a third room that does not exist.
async fn rooms_and_orphans() -> Db {
    let db = Db::open();
    let setup =
        "CREATE TABLE room (id INT PRIMARY KEY); CREATE TABLE post (id INT PRIMARY KEY, room INT);
        INSERT INTO room VALUES (1), (2); INSERT INTO post VALUES (1, 1), (2, 1), (3, 2);
        INSERT INTO post SELECT value + 10, 3 FROM range(50)";
    db.run(&root(), setup).await;
    db
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_no_outer_row_selects_cannot_fail_the_query() {
    let base = rooms_and_orphans().await;
    let sum = "(SELECT sum(6 / (3 - p.room)) FROM post p WHERE p.room = r.id)";
    let sql = format!("SELECT {sum} AS n FROM room r ORDER BY id");
    for rows_max in [0, 10, 4_096] {
        let db = base.with_direct_rows(rows_max);
        assert_eq!(db.rows(&root(), &sql).await, r#"[["6"],["6"]]"#);
        let delete = format!("DELETE FROM room r WHERE {sum} <> 6 RETURNING id");
        assert_eq!(db.rows(&root(), &delete).await, "[]");
        let needed = sql.replace("= r.id", "> r.id");
        assert_eq!(db.error(&root(), &needed).await.message, "division by zero");
    }
    let path = explain(
        &base.with_direct_rows(0),
        &root(),
        &format!("ANALYZE {sql}"),
    )
    .await;
    assert!(path.starts_with("direct_plan: LongRun: "), "{path}");
    let path = explain(&base, &root(), &format!("ANALYZE {sql}")).await;
    assert!(path.starts_with("direct_plan: DirectRead: "), "{path}");
}

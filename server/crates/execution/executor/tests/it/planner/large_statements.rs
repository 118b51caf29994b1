//! Tests statements that DataFusion alone would plan in cubic or exponential time, or with gigabytes of memory.

use serde_json::json;

use crate::support::database::Db;
use crate::support::requests::root;

/// Returns the items 1 to `count`, with their numbers in the place of `#`.
fn list(count: usize, item: &str, separator: &str) -> String {
    let items = (1..=count).map(|number| item.replace('#', &number.to_string()));
    Vec::from_iter(items).join(separator)
}

/// Nests `step` around `start`. `@` stands for the inner part, and `#` for the level, which is 1 at the outside.
fn nested(levels: usize, step: &str, start: &str) -> String {
    let wrap =
        |inner: String, level: usize| step.replace('#', &level.to_string()).replace('@', &inner);
    (1..=levels).rev().fold(start.to_owned(), wrap)
}

/// Opens a database with a table `t`, whose columns `c1` to `c40` are NULL, except for the last two.
async fn open() -> Db {
    let db = Db::planning();
    let columns = list(40, "c# INT", ", ");
    let setup = format!(
        "CREATE TABLE t (id INT PRIMARY KEY, {columns});
        INSERT INTO t (id, c39, c40) VALUES (1, 1, 5), (2, NULL, 7), (3, 1, NULL), (4, 1, 5), (5, -1, 0)"
    );
    db.run(&root(), &setup).await;
    db
}

async fn check(db: &Db, sql: &str, expected: &str) {
    assert_eq!(db.rows(&root(), sql).await, expected, "{sql}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_conditionals_over_different_columns_are_planned() {
    let db = open().await;
    // Only the rows that reach the division evaluate it.
    for step in [
        "CASE WHEN c# IS NOT NULL THEN c# ELSE @ END",
        "coalesce(c#, @)",
        "CASE WHEN c# IS NOT NULL THEN c# ELSE nullif(@, c1) END",
        "CASE c# IS NULL WHEN FALSE THEN c# ELSE least(@, c1) END",
        "coalesce(c#, nullif(@, c1))",
    ] {
        let value = nested(39, step, "(70 / c40)::INT");
        let sql = format!("SELECT {value} FROM t ORDER BY id");
        check(&db, &sql, "[[1],[10],[1],[1],[-1]]").await;
        let sql = format!("SELECT id FROM t WHERE {value} > 1");
        check(&db, &sql, "[[2]]").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conditionals_of_nested_subqueries_are_planned() {
    let db = open().await;
    for value in [
        "CASE WHEN id = 0 THEN # ELSE abs(c39) END",
        "coalesce(nullif(id, id), abs(c39))",
    ] {
        let rows = nested(40, &format!("(SELECT id, {value} AS c39 FROM @) s"), "t");
        let sql = format!("SELECT sum(c39)::INT FROM {rows}");
        check(&db, &sql, "[[4]]").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_casts_are_planned() {
    let db = open().await;
    let value = nested(24, "(@ = 1)::TEXT::BOOLEAN::INT", "c39");
    let sql = format!("SELECT {value} FROM t ORDER BY id");
    check(&db, &sql, "[[1],[null],[1],[1],[0]]").await;
    let step = "(SELECT id, (c39 = 1)::TEXT::BOOLEAN::INT AS c39 FROM @) s";
    let rows = nested(24, step, "t");
    let sql = format!("SELECT id FROM {rows} WHERE abs(c39) = 0");
    check(&db, &sql, "[[5]]").await;
    let rows = nested(
        20,
        "(SELECT (c39 = 1)::TEXT::BOOLEAN::INT AS c39 FROM @) s",
        "t",
    );
    let sql = format!("SELECT c39 FROM {rows} WHERE c39::TEXT <> '0'");
    check(&db, &sql, "[[1],[1],[1]]").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lists_of_keys_keep_their_order_and_equality() {
    let db = open().await;
    let (nulls, all) = (list(38, "c#", ", "), list(40, "c#", ", "));
    for (keys, expected) in [
        ("c39, c40, id DESC", "[[5],[4],[1],[3],[2]]"),
        ("c39 DESC, c40 NULLS FIRST, id", "[[2],[3],[1],[4],[5]]"),
        ("c39 DESC NULLS LAST, id LIMIT 2", "[[1],[3]]"),
    ] {
        let sql = format!("SELECT id FROM t ORDER BY {nulls}, {keys}");
        check(&db, &sql, expected).await;
    }
    let sql = format!(
        "SELECT (count(*) OVER (PARTITION BY {all}))::INT, (rank() OVER (ORDER BY {all}))::INT FROM t ORDER BY id"
    );
    check(&db, &sql, "[[2,2],[1,5],[1,4],[2,2],[1,1]]").await;
    let sql = format!("SELECT string_agg(id::TEXT, '' ORDER BY {all}, id DESC) FROM t");
    check(&db, &sql, r#"[["54132"]]"#).await;
    let rest = format!("SELECT {all} FROM t EXCEPT ALL SELECT {all} FROM t WHERE id <> 4");
    let sql = format!("SELECT c39, c40 FROM ({rest}) rest");
    check(&db, &sql, "[[1,5]]").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn many_functions_share_a_window() {
    let db = open().await;
    let sums = list(70, "(sum(id + #) OVER (PARTITION BY c39))::INT", ", ");
    let sql = format!("SELECT {sums} FROM t ORDER BY id LIMIT 1");
    let expected = json!([Vec::from_iter((1..=70).map(|n| 8 + 3 * n))]);
    check(&db, &sql, &expected.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_large_join_keeps_its_conditions() {
    let db = open().await;
    let (tables, conditions) = (list(40, "t t#", ", "), list(40, "t#.id = t.id", " AND "));
    let sql = format!("SELECT count(*)::INT FROM t, {tables} WHERE {conditions}");
    check(&db, &sql, "[[5]]").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_joins_use_the_same_column() {
    let db = open().await;
    for (join, expected) in [
        ("JOIN", "[[5,1,2,3,4]]"),
        ("LEFT JOIN", "[[4,null,null,null,null],[5,1,2,3,4]]"),
    ] {
        let step = format!("{join} (SELECT 5 AS id, # AS n#) u# USING (id)");
        let joins = list(4, &step, " ");
        let rows = format!("SELECT * FROM (SELECT id FROM t) t {joins} WHERE id > 3");
        let numbers = list(4, "n#::INT", ", ");
        let sql = format!("SELECT id::INT, {numbers} FROM ({rows}) joined ORDER BY 1");
        check(&db, &sql, expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn statements_that_need_too_many_copies_are_rejected() {
    let db = open().await;
    let wide = format!("(SELECT {}) w", list(1_000, "1 AS c#", ", "));
    let arguments = format!("greatest({})", list(5_000, "id", ", "));
    let text = [json!("x".repeat(2 << 20))];
    let concatenation = " || a".repeat(5);
    let step = format!("(SELECT a{concatenation} AS a FROM @) s");
    for (sql, params) in [
        (
            format!("SELECT {} FROM t", nested(80, "abs(@)", &arguments)),
            &[][..],
        ),
        (
            format!("SELECT $1{} FROM t", " || id".repeat(200)),
            &text[..],
        ),
        (
            format!(
                "SELECT a FROM {}",
                nested(30, &step, "(SELECT $1 || id AS a FROM t) s")
            ),
            &text[..],
        ),
        (
            format!("SELECT {} FROM t", nested(30, "nvl2(c#, 1, abs(@))", "c40")),
            &[][..],
        ),
        (
            format!(
                "WITH w AS (SELECT * FROM {wide}) SELECT 1 FROM {}",
                list(40, "w w#", ", ")
            ),
            &[][..],
        ),
    ] {
        let error = db.try_run(&root(), &sql, params).await.unwrap_err();
        assert!(error.message.contains("too complex to plan"), "{error:?}");
    }
}

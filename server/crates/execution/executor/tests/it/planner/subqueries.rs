//! Tests of subqueries with empty results, NULLs and correlated columns.

use kalam_link_core::{ErrorCode, Role};

use crate::support::database::{Db, caller};

/// Creates three tables. `u` has two matches for the first two rows of `t`, one for the third and none for the last.
/// `e` is empty.
async fn tables() -> Db {
    let db = Db::planning();
    let root = caller("root", Role::System);
    for sql in [
        "CREATE SHARED TABLE t (id INT PRIMARY KEY, k INT, n INT)",
        "CREATE SHARED TABLE u (id INT PRIMARY KEY, k INT, v INT)",
        "CREATE SHARED TABLE e (id INT PRIMARY KEY, k INT, v INT)",
        "INSERT INTO t VALUES (1, 1, 10), (2, 1, 20), (3, 2, NULL), (4, 3, 30)",
        "INSERT INTO u VALUES (1, 1, 10), (2, 1, 30), (3, 2, NULL), (4, 4, 5)",
    ] {
        db.run(&root, sql).await;
    }
    db
}

/// Checks that each condition selects the given ids from `t`.
async fn check_conditions(cases: &[(&str, &str)]) {
    let db = tables().await;
    let root = caller("root", Role::System);
    for (condition, ids) in cases {
        let sql = format!("SELECT id FROM t WHERE {condition} ORDER BY id");
        assert_eq!(db.rows(&root, &sql).await, *ids, "{condition}");
    }
}

async fn check_queries(cases: &[(&str, &str)]) {
    let db = tables().await;
    let root = caller("root", Role::System);
    for (sql, rows) in cases {
        assert_eq!(db.rows(&root, sql).await, *rows, "{sql}");
    }
}

#[tokio::test]
async fn any_and_all_compare_with_other_rows_of_the_same_table() {
    check_conditions(&[
        ("n > ANY (SELECT n FROM t)", "[[2],[4]]"),
        ("n <> ANY (SELECT n FROM t WHERE id = 1)", "[[2],[4]]"),
        ("n >= ALL (SELECT n FROM t WHERE n IS NOT NULL)", "[[4]]"),
        ("n < ALL (SELECT n FROM t)", "[]"),
        (
            "n < ALL (SELECT n FROM t WHERE id = 99)",
            "[[1],[2],[3],[4]]",
        ),
        ("(n > ANY (SELECT n FROM t)) IS NULL", "[[1],[3]]"),
        ("NOT (n > ALL (SELECT n FROM t WHERE id < 3))", "[[1],[2]]"),
        ("id < ANY (SELECT id FROM t) OR id = 4", "[[1],[2],[3],[4]]"),
        ("15 > ANY (SELECT n FROM t)", "[[1],[2],[3],[4]]"),
        ("n > ANY (SELECT n FROM t ORDER BY id LIMIT 1)", "[[2],[4]]"),
        ("n < ANY (SELECT v FROM u WHERE u.k = t.k)", "[[1],[2]]"),
        ("n < ALL (SELECT v FROM u WHERE u.k = t.k)", "[[4]]"),
    ])
    .await;
}

#[tokio::test]
async fn an_aggregate_returns_a_row_when_nothing_matches() {
    check_conditions(&[
        ("0 IN (SELECT count(*) FROM u WHERE u.k = t.k)", "[[4]]"),
        (
            "0 NOT IN (SELECT count(*) FROM u WHERE u.k = t.k)",
            "[[1],[2],[3]]",
        ),
        (
            "EXISTS (SELECT count(*) FROM u WHERE u.k = t.k)",
            "[[1],[2],[3],[4]]",
        ),
        ("NOT EXISTS (SELECT max(v) FROM u WHERE u.k = t.k)", "[]"),
        (
            "n >= ALL (SELECT coalesce(sum(v), 0) FROM u WHERE u.k = t.k)",
            "[[4]]",
        ),
        (
            "(SELECT coalesce(sum(v), 0) FROM u WHERE u.k = t.k) = 0",
            "[[3],[4]]",
        ),
        ("(SELECT count(*) + 1 FROM u WHERE u.k = t.k) = 1", "[[4]]"),
        (
            "(SELECT count(*) + t.id FROM u WHERE u.k = t.k) = 4",
            "[[2],[3],[4]]",
        ),
    ])
    .await;
}

#[tokio::test]
async fn having_can_remove_the_row_of_an_aggregate() {
    check_conditions(&[
        (
            "EXISTS (SELECT count(*) FROM u WHERE u.k = t.k HAVING count(*) < 2)",
            "[[3],[4]]",
        ),
        (
            "0 IN (SELECT count(*) FROM u WHERE u.k = t.k HAVING count(*) < 2)",
            "[[4]]",
        ),
        (
            "0 NOT IN (SELECT count(*) FROM u WHERE u.k = t.k HAVING count(*) > 0)",
            "[[1],[2],[3],[4]]",
        ),
        (
            "n > ALL (SELECT sum(v) FROM u WHERE u.k = t.k HAVING count(*) > 5)",
            "[[1],[2],[3],[4]]",
        ),
        (
            "(SELECT max(v) FROM u WHERE u.k = t.k HAVING count(*) < 2) = 30",
            "[]",
        ),
        (
            "(SELECT count(*) FROM u WHERE u.k = t.k HAVING count(*) < t.id) IS NULL",
            "[[1],[2]]",
        ),
    ])
    .await;
}

#[tokio::test]
async fn subquery_predicates_work_in_the_select_list() {
    check_queries(&[
        (
            "SELECT id, EXISTS (SELECT 1 FROM u WHERE u.k = t.k AND u.v > t.n) FROM t ORDER BY id",
            "[[1,true],[2,true],[3,false],[4,false]]",
        ),
        (
            "SELECT id, n IN (SELECT v FROM u) FROM t ORDER BY id",
            "[[1,true],[2,null],[3,null],[4,true]]",
        ),
        (
            "SELECT id, n < ALL (SELECT v FROM u WHERE u.k = t.k) FROM t ORDER BY id",
            "[[1,false],[2,false],[3,null],[4,true]]",
        ),
        (
            "SELECT CASE WHEN NOT EXISTS (SELECT 1 FROM u WHERE u.k = t.k) THEN 'none' END, id IN (SELECT id FROM e)
             FROM t WHERE id > 2 ORDER BY id",
            r#"[[null,false],["none",false]]"#,
        ),
        (
            "SELECT count(*) FILTER (WHERE EXISTS (SELECT 1 FROM u WHERE u.k = t.k)) FROM t",
            r#"[["3"]]"#,
        ),
        (
            "SELECT 10 IN (SELECT v FROM u), EXISTS (SELECT 1 FROM e), 7 > ALL (SELECT v FROM e)",
            "[[true,false,true]]",
        ),
    ])
    .await;
}

#[tokio::test]
async fn correlated_conditions_apply_to_the_right_tables() {
    check_conditions(&[
        (
            "EXISTS (SELECT * FROM u AS x JOIN u AS y ON x.k = y.k WHERE x.v = t.n AND y.v = t.n + 20)",
            "[[1]]",
        ),
        (
            "EXISTS (SELECT * FROM u AS x JOIN u AS y ON x.k = y.k AND y.id = t.id + 1 WHERE x.id = t.id)",
            "[[1]]",
        ),
        (
            "k IN (SELECT x.k FROM u AS x JOIN u AS y ON x.k = y.k WHERE y.v = t.n)",
            "[[1]]",
        ),
        (
            "(SELECT count(*) FROM u AS x JOIN u AS y ON x.k = y.k WHERE x.v = t.n AND y.v = t.n + 20) = 1",
            "[[1]]",
        ),
        (
            "EXISTS (SELECT v FROM u WHERE u.k = t.k ORDER BY v LIMIT 1)",
            "[[1],[2],[3]]",
        ),
        (
            "EXISTS (SELECT t.n FROM u WHERE u.k = t.k)",
            "[[1],[2],[3]]",
        ),
        (
            "k IN (SELECT k FROM u WHERE u.v = t.n ORDER BY id)",
            "[[1]]",
        ),
        (
            "EXISTS (SELECT 1 FROM (SELECT * FROM u WHERE u.k = t.k) AS s WHERE s.v > 10)",
            "[[1],[2]]",
        ),
    ])
    .await;
}

/// Several timestamps on the same day match the same outer row.
#[tokio::test]
async fn a_correlated_aggregate_covers_all_matching_rows() {
    let db = tables().await;
    let root = caller("root", Role::System);
    for sql in [
        "CREATE SHARED TABLE days (id INT PRIMARY KEY, day DATE)",
        "CREATE SHARED TABLE visits (id INT PRIMARY KEY, at TIMESTAMP)",
        "INSERT INTO days VALUES (1, '2026-01-30'), (2, '2026-01-31'), (3, '2026-02-01')",
        "INSERT INTO visits VALUES (1, '2026-01-30T08:00:00'), (2, '2026-01-31T08:00:00'), (3, '2026-01-31T09:00:00')",
    ] {
        db.run(&root, sql).await;
    }
    let counts = "SELECT id, (SELECT count(*) FROM visits WHERE CAST(at AS DATE) = day) FROM days ORDER BY id";
    assert_eq!(db.rows(&root, counts).await, r#"[[1,"1"],[2,"2"],[3,"0"]]"#);
}

#[tokio::test]
async fn a_scalar_subquery_without_rows_is_null() {
    check_queries(&[
        (
            "SELECT (SELECT id FROM t WHERE id = 99), (SELECT id FROM t WHERE id = 99) IS NULL",
            "[[null,true]]",
        ),
        (
            "SELECT coalesce((SELECT id FROM t WHERE id = 99), id) FROM t WHERE id = 1",
            "[[1]]",
        ),
        (
            "SELECT x IS NULL FROM (SELECT (SELECT 1 FROM t WHERE id = 99) AS x) AS s",
            "[[true]]",
        ),
        (
            "SELECT id FROM t WHERE id < 3 AND (id > (SELECT b.id FROM u LEFT JOIN u AS b ON b.id = u.v WHERE b.id = u.id)) IS NULL",
            "[[1],[2]]",
        ),
        (
            "SELECT x IS NULL AS y FROM (SELECT (SELECT 1 FROM t WHERE id = 99) AS x UNION ALL SELECT 2) AS s ORDER BY y",
            "[[false],[true]]",
        ),
        (
            "SELECT id, (SELECT count(*) FROM u WHERE u.k = t.k GROUP BY u.k) IS NULL FROM t WHERE id > 2 ORDER BY id",
            "[[3,false],[4,true]]",
        ),
    ])
    .await;
}

/// `u` has two rows where `k` is 1, which is an error only if a row of `t` matches them.
#[tokio::test]
async fn a_scalar_subquery_returns_the_value_of_its_only_row() {
    check_queries(&[
        (
            "SELECT id, (SELECT v FROM u WHERE u.id = t.id) FROM t ORDER BY id",
            "[[1,10],[2,30],[3,null],[4,5]]",
        ),
        (
            "SELECT id, (SELECT v FROM u WHERE id = x.k LIMIT 1) FROM t x ORDER BY id",
            "[[1,10],[2,10],[3,30],[4,null]]",
        ),
        (
            "SELECT id, (SELECT v AS id FROM u WHERE u.id = t.id + 2) FROM t ORDER BY id",
            "[[1,null],[2,5],[3,null],[4,null]]",
        ),
        (
            "SELECT id, (SELECT v FROM u WHERE u.k = t.id) FROM t WHERE id > 1 ORDER BY id",
            "[[2,null],[3,null],[4,5]]",
        ),
        (
            "SELECT id FROM t WHERE (SELECT v FROM u WHERE u.k = t.id) = 5 AND id > 1",
            "[[4]]",
        ),
        (
            "SELECT id FROM t WHERE (SELECT v FROM u WHERE u.id = t.id) IS NULL",
            "[[3]]",
        ),
        (
            "SELECT id, (SELECT DISTINCT k FROM u WHERE u.k = t.k) FROM t ORDER BY id",
            "[[1,1],[2,1],[3,2],[4,null]]",
        ),
        (
            "SELECT id, (SELECT (SELECT n FROM t WHERE t.id = u.id) FROM u WHERE u.id = x.k) FROM t AS x ORDER BY id",
            "[[1,10],[2,10],[3,20],[4,null]]",
        ),
        (
            "SELECT (SELECT v FROM u WHERE u.id = t.id) AS x FROM t ORDER BY x NULLS LAST LIMIT 2",
            "[[5],[10]]",
        ),
    ])
    .await;
}

#[tokio::test]
async fn a_scalar_subquery_with_several_rows_is_an_error() {
    let db = tables().await;
    let root = caller("root", Role::System);
    for sql in [
        "SELECT (SELECT v FROM u WHERE u.k = t.k) FROM t",
        "SELECT id FROM t WHERE (SELECT v FROM u WHERE u.k = t.k) = 10",
        "SELECT (SELECT v FROM u WHERE u.k = t.k ORDER BY id LIMIT 2) FROM t",
        "UPDATE t SET n = (SELECT v FROM u WHERE u.k = t.k)",
    ] {
        let error = db.error(&root, sql).await;
        assert_eq!(
            (error.code, error.message.as_str()),
            (
                ErrorCode::SqlExecutionError,
                "more than one row returned by a subquery used as an expression"
            ),
            "{sql}"
        );
    }
    db.run(
        &root,
        "UPDATE t SET n = (SELECT v FROM u WHERE u.id = t.id)",
    )
    .await;
    assert_eq!(
        db.rows(&root, "SELECT id, n FROM t ORDER BY id").await,
        "[[1,10],[2,30],[3,null],[4,5]]"
    );
}

#[tokio::test]
async fn limit_1_takes_the_first_row_of_a_subquery() {
    check_queries(&[
        (
            "SELECT id, (SELECT v FROM u WHERE u.k = t.k ORDER BY u.id DESC LIMIT 1) FROM t ORDER BY id",
            "[[1,30],[2,30],[3,null],[4,null]]",
        ),
        (
            "SELECT id, (SELECT v AS k FROM u WHERE u.k = t.k ORDER BY v LIMIT 1) FROM t ORDER BY id",
            "[[1,10],[2,10],[3,null],[4,null]]",
        ),
        (
            "SELECT id FROM t WHERE n < (SELECT v FROM u WHERE u.k = t.k ORDER BY -id LIMIT 1) ORDER BY id",
            "[[1],[2]]",
        ),
        (
            "SELECT id, (SELECT v FROM u WHERE u.k = t.k GROUP BY v ORDER BY count(*), v DESC LIMIT 1) FROM t ORDER BY id",
            "[[1,30],[2,30],[3,null],[4,null]]",
        ),
        (
            "SELECT id, (SELECT count(*) FROM u WHERE u.k = t.k LIMIT 1) FROM t ORDER BY id",
            r#"[[1,"2"],[2,"2"],[3,"1"],[4,"0"]]"#,
        ),
    ])
    .await;
}

/// A typical use is counting the messages that are newer than the last one read.
#[tokio::test]
async fn scalar_subqueries_can_be_correlated_by_inequality() {
    check_queries(&[
        (
            "SELECT id, (SELECT count(*) FROM u WHERE u.k = t.k AND u.v > t.n) FROM t ORDER BY id",
            r#"[[1,"1"],[2,"1"],[3,"0"],[4,"0"]]"#,
        ),
        (
            "SELECT id FROM t WHERE (SELECT count(*) FROM u WHERE u.k = t.k AND u.v > t.n) = 0 ORDER BY id",
            "[[3],[4]]",
        ),
        (
            "SELECT id, (SELECT count(*) FROM t WHERE t.id < o.id), (SELECT max(v) + o.n FROM u WHERE u.id <> o.id)
             FROM t AS o ORDER BY id",
            r#"[[1,"0",40],[2,"1",30],[3,"2",null],[4,"3",60]]"#,
        ),
        (
            "SELECT id, (SELECT v FROM u WHERE u.id < t.id ORDER BY id DESC, u.id LIMIT 1) FROM t ORDER BY id",
            "[[1,null],[2,10],[3,30],[4,null]]",
        ),
        (
            "SELECT id, (SELECT v FROM u WHERE u.id > t.id + 2) FROM t ORDER BY id",
            "[[1,5],[2,null],[3,null],[4,null]]",
        ),
        (
            "SELECT sum(x) FROM (SELECT (SELECT count(DISTINCT k) FROM u WHERE u.id >= t.id) AS x FROM t) AS s",
            r#"[["9"]]"#,
        ),
        (
            "SELECT t.id, 2 IN (SELECT count(*) FROM u WHERE u.k = t.k AND u.id <= t.id) FROM t JOIN e ON true",
            "[]",
        ),
        (
            "SELECT id FROM t WHERE EXISTS (SELECT count(*) FROM u WHERE u.id > t.id HAVING count(*) > 1) ORDER BY id",
            "[[1],[2]]",
        ),
    ])
    .await;
}

#[tokio::test]
async fn a_subquery_can_select_a_column_twice() {
    check_queries(&[
        ("SELECT * FROM (SELECT 1, 1) AS s", r#"[["1","1"]]"#),
        ("SELECT y FROM (SELECT 1, 1) AS s (x, y)", r#"[["1"]]"#),
        (
            "WITH c AS (SELECT id, id FROM t) SELECT count(*) FROM c",
            r#"[["4"]]"#,
        ),
        (
            "SELECT count(*) FROM (SELECT 1, 1 UNION ALL SELECT 2, 2) AS s",
            r#"[["2"]]"#,
        ),
        (
            "SELECT count(*) FROM (SELECT EXISTS (SELECT 1 FROM e), EXISTS (SELECT 1 FROM u)) AS s",
            r#"[["1"]]"#,
        ),
        (
            "SELECT id FROM t WHERE NOT EXISTS (SELECT 1, 1 FROM u WHERE u.k = t.k)",
            "[[4]]",
        ),
    ])
    .await;
}

#[tokio::test]
async fn subqueries_that_cannot_be_decorrelated_run_for_each_row() {
    check_conditions(&[
        ("EXISTS (SELECT 1 FROM u WHERE u.k = t.k OFFSET 1)", "[[1],[2]]"),
        ("EXISTS (SELECT 1 FROM e LEFT JOIN u ON u.k = t.k WHERE u.v IS NULL)", "[]"),
        (
            "EXISTS (SELECT 1 FROM u LEFT JOIN (SELECT * FROM e WHERE e.k = t.k) AS s ON u.id = s.id WHERE s.id IS NULL)",
            "[[1],[2],[3],[4]]",
        ),
        ("n IN (SELECT max(c) FROM (SELECT count(*) AS c FROM u WHERE u.k = t.k) AS s)", "[]"),
        ("n IN (SELECT v FROM u WHERE u.k = t.k UNION SELECT v FROM e)", "[[1]]"),
        ("n IN (SELECT v + t.n FROM u WHERE u.k = t.k)", "[]"),
        ("(SELECT v + t.n FROM u WHERE u.id = t.id) = 20", "[[1]]"),
        ("(SELECT v FROM u WHERE u.k = t.k ORDER BY id LIMIT 1 OFFSET 1) = 30", "[[1],[2]]"),
        ("(SELECT v FROM u WHERE u.k = t.k ORDER BY v - t.n LIMIT 1) = 10", "[[1],[2]]"),
        ("EXISTS (SELECT 1 FROM u WHERE u.k = t.k AND EXISTS (SELECT 1 FROM e WHERE e.v = t.n))", "[]"),
        ("n IN (SELECT v FROM u WHERE u.k = t.k AND t.n IN (SELECT v FROM e WHERE e.k = t.k))", "[]"),
        ("n IN (SELECT v FROM u WHERE (SELECT v FROM e WHERE e.id = u.id) < t.n)", "[]"),
    ])
    .await;
    check_queries(&[
        (
            "SELECT id FROM t ORDER BY (SELECT v FROM u WHERE u.id = t.id)",
            "[[4],[1],[2],[3]]",
        ),
        (
            "SELECT id FROM t ORDER BY EXISTS (SELECT 1 FROM u WHERE u.k = t.k), id",
            "[[4],[1],[2],[3]]",
        ),
    ])
    .await;
}

#[tokio::test]
async fn such_subqueries_are_rejected_if_they_need_the_planner() {
    let db = tables().await;
    let root = caller("root", Role::System);
    for condition in [
        "EXISTS (SELECT 1 FROM u WHERE u.k = t.k GROUP BY ROLLUP(u.v))",
        "n IN (SELECT stddev(u.v) OVER (ORDER BY u.id) FROM u WHERE u.k = t.k)",
    ] {
        let sql = format!("SELECT id FROM t WHERE {condition}");
        let error = db.error(&root, &sql).await;
        assert_eq!(error.code, ErrorCode::Unsupported, "{condition}: {error:?}");
    }
}

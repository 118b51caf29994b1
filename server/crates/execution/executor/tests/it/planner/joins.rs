//! Tests of joins with USING and NATURAL. A join column refers to both tables, even if another table in scope has a
//! column with the same name.

use kalam_link_core::{ErrorCode, Role};

use crate::support::database::{Db, caller};

/// Creates the test tables. `staff` sorts after `banned` by name, and has a row without a match in `banned`.
async fn staff() -> Db {
    let db = Db::planning();
    let root = caller("root", Role::System);
    for sql in [
        "CREATE NAMESPACE n; USE n",
        "CREATE SHARED TABLE n.staff (id INT PRIMARY KEY, name TEXT)",
        "CREATE SHARED TABLE n.banned (id INT PRIMARY KEY, why TEXT)",
        "CREATE SHARED TABLE n.notes (id INT PRIMARY KEY, author TEXT)",
        "INSERT INTO n.staff VALUES (7, 'ann'), (8, 'bob'), (9, 'cid')",
        "INSERT INTO n.banned VALUES (6, 'w'), (7, 'x'), (8, 'y')",
        "INSERT INTO n.notes VALUES (1, 'ann'), (7, 'bob'), (9, 'cid')",
    ] {
        db.run(&root, sql).await;
    }
    db
}

async fn check(cases: &[(&str, &str)]) {
    let db = staff().await;
    let root = caller("root", Role::System);
    for (sql, rows) in cases {
        assert_eq!(db.rows(&root, sql).await, *rows, "{sql}");
    }
}

#[tokio::test]
async fn a_using_column_comes_from_the_side_that_has_the_row() {
    check(&[
        (
            "SELECT * FROM n.staff LEFT JOIN n.banned USING (id) ORDER BY id",
            r#"[[7,"ann","x"],[8,"bob","y"],[9,"cid",null]]"#,
        ),
        (
            "SELECT id FROM n.banned RIGHT JOIN n.staff USING (id) ORDER BY id",
            "[[7],[8],[9]]",
        ),
        (
            "SELECT * FROM n.banned RIGHT JOIN n.staff USING (id) ORDER BY name",
            r#"[[7,"x","ann"],[8,"y","bob"],[9,null,"cid"]]"#,
        ),
        (
            "SELECT * FROM n.staff FULL JOIN n.banned USING (id) ORDER BY id",
            r#"[[6,null,"w"],[7,"ann","x"],[8,"bob","y"],[9,"cid",null]]"#,
        ),
        (
            "SELECT id, count(*) FROM n.staff FULL JOIN n.banned USING (id) GROUP BY id HAVING id > 7 ORDER BY id",
            r#"[[8,"1"],[9,"1"]]"#,
        ),
        (
            "SELECT name FROM n.staff NATURAL LEFT JOIN n.banned WHERE id > 7 ORDER BY id DESC",
            r#"[["cid"],["bob"]]"#,
        ),
        (
            "SELECT id, author FROM n.staff FULL JOIN n.banned USING (id) FULL JOIN n.notes USING (id) ORDER BY id",
            r#"[[1,"ann"],[6,null],[7,"bob"],[8,null],[9,"cid"]]"#,
        ),
    ])
    .await;
}

#[tokio::test]
async fn a_using_column_can_be_referenced_wherever_columns_can() {
    check(&[
        (
            "SELECT name, why FROM n.staff JOIN n.banned USING (id) WHERE id = 7",
            r#"[["ann","x"]]"#,
        ),
        (
            "SELECT id + 1, upper(name) AS id FROM n.staff JOIN n.banned USING (id) ORDER BY id DESC",
            r#"[["9","BOB"],["8","ANN"]]"#,
        ),
        (
            "SELECT a.name FROM n.staff a JOIN n.banned b USING (id) JOIN (SELECT id AS note FROM n.notes) ON note = id",
            r#"[["ann"]]"#,
        ),
        (
            "SELECT author FROM n.notes WHERE id IN (SELECT id FROM n.staff JOIN n.banned USING (id))",
            r#"[["bob"]]"#,
        ),
        // `id` refers to `staff`, not to `notes` in the outer query.
        (
            "SELECT author FROM n.notes WHERE author IN (SELECT s.name FROM n.staff s JOIN n.banned b USING (id) WHERE id = 7)",
            r#"[["ann"]]"#,
        ),
        (
            "WITH s AS (SELECT id AS k, name FROM n.staff), b AS (SELECT id, why FROM n.banned)
             SELECT k, why FROM s JOIN (SELECT id AS k, author FROM n.notes) x USING (k) LEFT JOIN b ON b.id = k ORDER BY k",
            r#"[[7,"x"],[9,null]]"#,
        ),
        (
            "SELECT * EXCLUDE (why) FROM n.staff JOIN n.banned USING (id) ORDER BY id",
            r#"[["ann",7],["bob",8]]"#,
        ),
    ])
    .await;
    let db = staff().await;
    let root = caller("root", Role::System);
    for (sql, code) in [
        (
            "SELECT id FROM n.staff JOIN n.banned USING (id), n.notes",
            ErrorCode::InvalidSql,
        ),
        (
            "SELECT * EXCLUDE (why) FROM n.staff LEFT JOIN n.banned USING (id)",
            ErrorCode::Unsupported,
        ),
        (
            "SELECT 1 FROM n.staff NATURAL JOIN (SELECT * FROM n.banned)",
            ErrorCode::Unsupported,
        ),
    ] {
        assert_eq!(db.error(&root, sql).await.code, code, "{sql}");
    }
}

/// Every table has `_seq`, and an UPDATE or DELETE with a condition reads it.
#[tokio::test]
async fn natural_joins_ignore_seq() {
    let db = staff().await;
    let root = caller("root", Role::System);
    for (sql, rows) in [
        (
            "SELECT s.name, s._seq > 0 FROM n.staff s NATURAL JOIN n.banned b ORDER BY name",
            r#"[["ann",true],["bob",true]]"#,
        ),
        (
            "SELECT x.* FROM n.staff AS x(a, b) WHERE _seq > 0 AND a = 9",
            r#"[[9,"cid"]]"#,
        ),
        (
            "WITH staff AS (SELECT * FROM n.staff WHERE _seq > 0), notes AS (SELECT * FROM staff) SELECT * FROM notes WHERE id = 9",
            r#"[[9,"cid"]]"#,
        ),
    ] {
        assert_eq!(db.rows(&root, sql).await, rows, "{sql}");
    }
    db.run(
        &root,
        "DELETE FROM n.notes WHERE author NOT IN (SELECT s.name FROM n.staff s NATURAL JOIN n.banned b)",
    )
    .await;
    let left = db.rows(&root, "SELECT id FROM n.notes ORDER BY id").await;
    assert_eq!(left, "[[1],[7]]");
    db.run(
        &root,
        "DELETE FROM n.notes WHERE author IN (SELECT s.name FROM n.staff s JOIN n.banned b USING (id) WHERE id = 7)",
    )
    .await;
    assert_eq!(db.rows(&root, "SELECT id FROM n.notes").await, "[[7]]");
}

/// Inside a CTE, the CTE's own name refers to the table with that name.
#[tokio::test]
async fn a_cte_can_have_the_name_of_a_table() {
    let db = staff().await;
    let root = caller("root", Role::System);
    db.run(
        &root,
        "CREATE NAMESPACE IF NOT EXISTS \"default\"; CREATE SHARED TABLE notes (id INT PRIMARY KEY, author TEXT); INSERT INTO notes VALUES (1, 'ann')",
    )
    .await;
    let sql = "WITH notes AS (SELECT * FROM notes WHERE _seq > 0) SELECT * FROM notes";
    assert_eq!(db.rows(&root, sql).await, r#"[[1,"ann"]]"#);
}

/// Each nested view is resolved once, regardless of the nesting depth.
#[tokio::test]
#[ignore = "slow"]
async fn views_can_be_joined_by_the_names_of_their_columns() {
    let db = staff().await;
    let root = caller("root", Role::System);
    db.run(
        &root,
        "CREATE VIEW n.v0 AS SELECT * FROM n.staff FULL JOIN n.banned USING (id)",
    )
    .await;
    for level in 1..12 {
        let below = level - 1;
        let sql = format!(
            "CREATE VIEW n.v{level} AS SELECT id, v.name, v.why FROM n.v{below} v JOIN n.staff USING (id)"
        );
        db.run(&root, &sql).await;
    }
    let rows = db.rows(&root, "SELECT * FROM n.v11 ORDER BY id").await;
    assert_eq!(rows, r#"[[7,"ann","x"],[8,"bob","y"],[9,"cid",null]]"#);
}

/// The column is constant in matched rows, but NULL in unmatched rows.
#[tokio::test]
async fn order_by_sorts_a_column_that_is_constant_before_an_outer_join() {
    let top = "(SELECT max(id) AS id, 'top' AS top FROM n.staff) q";
    let first = "ORDER BY q.top, s.id LIMIT 1";
    check(&[
        (
            format!("SELECT s.id, q.top FROM n.staff s LEFT JOIN {top} ON q.id = s.id {first}").as_str(),
            r#"[[9,"top"]]"#,
        ),
        (
            format!("SELECT s.id, q.top FROM {top} RIGHT JOIN n.staff s ON q.id = s.id {first}").as_str(),
            r#"[[9,"top"]]"#,
        ),
        (
            format!("SELECT s.id, q.top FROM {top} FULL JOIN n.staff s ON q.id = s.id {first}").as_str(),
            r#"[[9,"top"]]"#,
        ),
        (
            "SELECT s.id, q.c FROM n.staff s LEFT JOIN (SELECT id, count(*) AS c FROM n.banned GROUP BY id HAVING count(*) = 1) q
             ON q.id = s.id ORDER BY q.c, s.id DESC",
            r#"[[8,"1"],[7,"1"],[9,null]]"#,
        ),
        (
            "SELECT s.id, row_number() OVER (PARTITION BY q.top ORDER BY s.id) FROM n.staff s
             LEFT JOIN (SELECT max(id) - 1 AS id, 'top' AS top FROM n.staff) q ON q.id = s.id ORDER BY s.id",
            r#"[[7,"1"],[8,"1"],[9,"2"]]"#,
        ),
    ])
    .await;
}

/// An aggregate without GROUP BY returns a row even for empty input.
#[tokio::test]
async fn conditions_without_columns_filter_the_row_of_an_aggregate() {
    check(&[
        (
            "SELECT count(*) AS c FROM n.staff HAVING (SELECT max(id) FROM n.staff) > 100",
            "[]",
        ),
        (
            "SELECT s.id, q.c FROM n.staff s LEFT JOIN (SELECT count(*) AS c FROM n.banned) q ON 1 = 2 ORDER BY s.id",
            "[[7,null],[8,null],[9,null]]",
        ),
        (
            "SELECT * FROM (SELECT count(*) AS c, 5 AS k FROM n.staff) WHERE k = 6",
            "[]",
        ),
        (
            "SELECT name, count(*) FROM n.staff GROUP BY ROLLUP(name) HAVING (SELECT max(id) FROM n.staff) > 100",
            "[]",
        ),
        (
            "SELECT count(*) AS c FROM n.staff HAVING (SELECT max(id) FROM n.staff) < 100",
            r#"[["3"]]"#,
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_join_keeps_its_smaller_input_in_memory() {
    let db = Db::with_limits(kalam_executor::Limits {
        query_memory_bytes: 32 << 20,
        ..kalam_executor::Limits::default()
    });
    let (root, alice) = (caller("root", Role::System), caller("alice", Role::User));
    db.run(
        &root,
        "CREATE SHARED TABLE posts (id INT PRIMARY KEY, author INT, body TEXT);
         CREATE POLICY published ON posts FOR SELECT USING (author >= 0);
         CREATE SHARED TABLE authors (id INT PRIMARY KEY, name TEXT) WITH (ACCESS_LEVEL = 'PUBLIC');
         INSERT INTO authors SELECT n, 'a' || n FROM generate_series(1, 10) n",
    )
    .await;
    for part in 0..10 {
        let rows = format!(
            "SELECT n * 10 + {part}, n % 10, repeat('x', 1000) FROM generate_series(1, 5000) n"
        );
        db.run(&root, &format!("INSERT INTO posts {rows}")).await;
    }
    for (from, rows) in [
        ("posts p JOIN authors a ON a.id = p.author", 45_000),
        ("authors a JOIN posts p ON a.id = p.author", 45_000),
        ("posts p LEFT JOIN authors a ON a.id = p.author", 50_000),
        ("posts p FULL JOIN authors a ON a.id = p.author", 50_001),
        ("posts p JOIN authors a ON a.id + 7 < p.author", 5_000),
        ("posts p WHERE author IN (SELECT id FROM authors)", 45_000),
        (
            "posts p WHERE id < 0 OR author IN (SELECT id FROM authors)",
            45_000,
        ),
        (
            "posts p WHERE NOT EXISTS (SELECT 1 FROM authors a WHERE a.id = p.author)",
            5_000,
        ),
    ] {
        let sql = format!("SELECT count(*)::INT, length(max(p.body)) FROM {from}");
        for reader in [&root, &alice] {
            assert_eq!(
                db.rows(reader, &sql).await,
                format!("[[{rows},1000]]"),
                "{sql}"
            );
        }
    }
}

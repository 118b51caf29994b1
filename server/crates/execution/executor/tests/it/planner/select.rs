//! Tests of planned queries: table visibility, results and result column names.

use kalam_link_core::{ErrorCode, Role};
use serde_json::json;

use crate::support::database::{Db, caller};

async fn chat() -> Db {
    let db = Db::planning();
    let root = caller("root", Role::System);
    db.run(&root, "CREATE NAMESPACE chat").await;
    db.run(&root, "CREATE USER TABLE chat.notes (id BIGINT PRIMARY KEY, body TEXT, stars INT, price DECIMAL(10,2))").await;
    db.run(&root, "CREATE SHARED TABLE chat.rooms (id INT PRIMARY KEY, name TEXT NOT NULL) WITH (ACCESS_LEVEL='PUBLIC')")
        .await;
    db.run(
        &root,
        "CREATE SHARED TABLE chat.secrets (id INT PRIMARY KEY, word TEXT)",
    )
    .await;
    db.run(&root, "INSERT INTO chat.rooms VALUES (1, 'hall'), (2, 'attic'); INSERT INTO chat.secrets VALUES (1, 'canary')")
        .await;
    for (user, first) in [("alice", 1), ("bob", 101)] {
        let user = caller(user, Role::User);
        let values = (first..first + 3)
            .map(|id| format!("({id}, '{} {id}', {}, {id}.25)", user.user, id % 2));
        let sql = format!(
            "INSERT INTO chat.notes VALUES {}",
            values.collect::<Vec<_>>().join(", ")
        );
        db.run(&user, &sql).await;
    }
    db
}

#[tokio::test]
async fn i8_the_same_text_returns_each_users_own_rows() {
    let db = chat().await;
    let (alice, bob) = (caller("alice", Role::User), caller("bob", Role::User));
    for sql in [
        "SELECT count(*) FROM chat.notes",
        "SELECT max(body) FROM chat.notes",
        "SELECT a.body FROM chat.notes a JOIN chat.notes b ON a.id = b.id ORDER BY a.id",
        "SELECT body FROM chat.notes WHERE id IN (SELECT id FROM chat.notes) ORDER BY 1",
        "WITH n AS (SELECT * FROM chat.notes) SELECT body FROM n ORDER BY id DESC",
        "SELECT body, row_number() OVER (ORDER BY id) FROM chat.notes ORDER BY id",
        "SELECT CURRENT_USER()",
    ] {
        let (first, second) = (db.rows(&alice, sql).await, db.rows(&bob, sql).await);
        assert!(!first.contains("bob"), "{sql}: {first}");
        assert!(!second.contains("alice"), "{sql}: {second}");
    }
    assert_eq!(
        db.rows(&alice, "SELECT sum(stars), max(price) FROM chat.notes")
            .await,
        r#"[["2","3.25"]]"#
    );
    let root = caller("root", Role::System);
    assert_eq!(
        db.rows(&root, "SELECT count(*) FROM chat.notes").await,
        r#"[["0"]]"#
    );
}

#[tokio::test]
async fn i8_missing_and_hidden_tables_return_the_same_error() {
    let db = chat().await;
    let alice = caller("alice", Role::User);
    for (hidden, missing) in [
        ("chat.secrets", "chat.sacrets"),
        ("system.users", "system.usurs"),
    ] {
        for form in [
            "SELECT * FROM {}",
            "SELECT 1 FROM chat.notes n JOIN {} s ON s.id = n.id",
            "SELECT (SELECT max(id) FROM {})",
        ] {
            let first = db.error(&alice, &form.replace("{}", hidden)).await;
            let second = db.error(&alice, &form.replace("{}", missing)).await;
            assert_eq!(first.code, ErrorCode::TableNotFound);
            assert_eq!(first.message, format!("table not found: `{hidden}`"));
            let (first, second) = (format!("{first:?}"), format!("{second:?}"));
            assert_eq!(first.replace(hidden, "X"), second.replace(missing, "X"));
        }
    }
    let error = db.error(&alice, "SELECT * FROM chat.nots").await;
    assert_eq!(error.hint.as_deref(), Some("did you mean `chat.notes`?"));
    let root = caller("root", Role::System);
    let error = db.error(&root, "SELECT * FROM chat.secret").await;
    assert_eq!(error.hint.as_deref(), Some("did you mean `chat.secrets`?"));
}

#[tokio::test]
async fn views_have_the_visibility_of_their_tables() {
    let db = chat().await;
    let (root, alice) = (caller("root", Role::System), caller("alice", Role::User));
    db.run(
        &root,
        "CREATE VIEW chat.mine (nr, words) AS SELECT id, body FROM chat.notes",
    )
    .await;
    db.run(
        &root,
        "CREATE VIEW chat.words AS SELECT word FROM chat.secrets",
    )
    .await;
    db.run(
        &root,
        "CREATE VIEW chat.outer_view AS SELECT words FROM chat.mine WHERE nr = 1",
    )
    .await;
    assert_eq!(
        db.rows(&alice, "SELECT words FROM chat.mine WHERE nr > 2")
            .await,
        r#"[["alice 3"]]"#
    );
    assert_eq!(
        db.rows(&alice, "SELECT * FROM chat.outer_view").await,
        r#"[["alice 1"]]"#
    );
    let error = db.error(&alice, "SELECT * FROM chat.words").await;
    assert_eq!(
        (error.code, error.message.as_str()),
        (ErrorCode::TableNotFound, "table not found: `chat.words`")
    );
    assert_eq!(
        db.rows(&root, "SELECT * FROM chat.words").await,
        r#"[["canary"]]"#
    );
}

#[tokio::test]
async fn seq_is_hidden_from_wildcards_and_can_be_selected() {
    let db = chat().await;
    let alice = caller("alice", Role::User);
    let names = async |sql: &str| {
        db.try_run(&alice, sql, &[])
            .await
            .unwrap_or_else(|e| panic!("{sql}: {e:?}"))
            .names
    };
    let all = ["id", "body", "stars", "price"];
    assert_eq!(names("SELECT * FROM chat.notes").await, all);
    assert_eq!(
        names("SELECT * FROM chat.notes WHERE _seq > 0 ORDER BY _seq DESC").await,
        all
    );
    assert_eq!(
        names("SELECT *, _seq FROM chat.notes").await,
        ["id", "body", "stars", "price", "_seq"]
    );
    assert_eq!(
        names("SELECT n.*, n._seq FROM chat.notes n").await,
        ["id", "body", "stars", "price", "_seq"]
    );
    assert_eq!(
        names("SELECT * EXCLUDE (body) FROM chat.notes WHERE _seq > 0").await,
        ["id", "stars", "price"]
    );
    assert_eq!(
        names("SELECT * FROM (SELECT _seq, id FROM chat.notes) s").await,
        ["_seq", "id"]
    );
    assert_eq!(
        names("SELECT * FROM (SELECT _seq, id FROM chat.notes) WHERE id > 0").await,
        ["_seq", "id"]
    );
    assert_eq!(
        names("SELECT * FROM chat.rooms r JOIN chat.notes n ON n.id = r.id AND n._seq > 0").await,
        ["id", "name", "id", "body", "stars", "price"]
    );
    assert_eq!(
        names("SELECT * FROM chat.rooms JOIN (SELECT id, _seq FROM chat.notes) n USING (id) WHERE n._seq > 0").await,
        ["id", "name", "_seq"]
    );
    let error = db
        .error(
            &alice,
            "SELECT _seq FROM (SELECT * FROM chat.notes WHERE _seq > 0)",
        )
        .await;
    assert_eq!(error.code, ErrorCode::InvalidSql);
    let by_seq = db
        .rows(
            &alice,
            "SELECT id FROM chat.notes ORDER BY _seq DESC LIMIT 2",
        )
        .await;
    assert_eq!(by_seq, r#"[["3"],["2"]]"#);
    let plan = db
        .rows(
            &alice,
            "EXPLAIN SELECT id FROM chat.notes ORDER BY _seq DESC LIMIT 2",
        )
        .await;
    assert!(
        plan.contains("reverse") && plan.contains("limit=2") && !plan.contains("SortExec"),
        "{plan}"
    );
}

#[tokio::test]
async fn filters_limits_and_keys_are_pushed_down_to_the_scan() {
    let db = chat().await;
    let alice = caller("alice", Role::User);
    let plan = async |sql: &str| db.rows(&alice, &format!("EXPLAIN {sql}")).await;
    let filtered =
        plan("SELECT body FROM chat.notes WHERE stars = 1 AND body LIKE '%a%' LIMIT 5").await;
    assert!(
        filtered.contains("limit=5") && !filtered.contains("FilterExec"),
        "{filtered}"
    );
    let by_key = plan("SELECT max(body) FROM chat.notes WHERE id IN (1, 2, 7)").await;
    assert!(by_key.contains("keys=3"), "{by_key}");
    let range =
        plan("SELECT body FROM chat.notes WHERE _seq > 5 AND _seq <= 9 AND stars > 0").await;
    assert!(range.contains("_seq=6..=9"), "{range}");
    let keys = plan("SELECT body FROM chat.notes WHERE id >= 2 AND id < 7").await;
    assert!(keys.contains("keys=range"), "{keys}");
    let count = plan("SELECT count(*) FROM chat.notes").await;
    assert!(count.contains("columns=[]"), "{count}");
    assert_eq!(
        db.rows(&alice, "SELECT count(*) FROM chat.notes WHERE stars = 1")
            .await,
        r#"[["2"]]"#
    );
    assert_eq!(
        db.rows(
            &alice,
            "SELECT max(body) FROM chat.notes WHERE id IN (1, 2, 7)"
        )
        .await,
        r#"[["alice 2"]]"#
    );
    assert_eq!(
        db.rows(&alice, "SELECT max(id) FROM chat.notes WHERE id = NULL")
            .await,
        "[[null]]"
    );
    let seq = db.rows(&alice, "SELECT min(_seq) FROM chat.notes").await;
    let seq = seq.trim_matches(|c: char| !c.is_ascii_digit());
    let above =
        format!("SELECT id FROM chat.notes WHERE _seq > {seq} AND abs(id) > 0 ORDER BY _seq");
    assert_eq!(db.rows(&alice, &above).await, r#"[["2"],["3"]]"#);
    let analyzed = db
        .rows(
            &alice,
            "EXPLAIN ANALYZE SELECT count(*) FROM chat.notes WHERE stars = 1",
        )
        .await;
    assert!(
        analyzed.contains("output_rows=2") && !analyzed.contains("alice"),
        "{analyzed}"
    );
}

/// The partitions of a scan return every row exactly once, whichever part of the table is scanned.
#[tokio::test]
async fn group_by_is_correct_over_a_partitioned_scan() {
    let db = chat().await;
    let alice = caller("alice", Role::User);
    // Use several statements, so that the sequence numbers are spread out.
    for n in 0..40 {
        let sql = format!(
            "INSERT INTO chat.notes (id, body, stars)
             SELECT value, 'n', value % 3 FROM generate_series({}, {})",
            100 + n * 50,
            149 + n * 50
        );
        db.run(&alice, &sql).await;
    }
    db.run(
        &alice,
        "DELETE FROM chat.notes WHERE id < 100 OR id % 7 = 0",
    )
    .await;
    let query = "SELECT stars, count(*), sum(id) FROM chat.notes GROUP BY stars ORDER BY stars";
    let plan = db.rows(&alice, &format!("EXPLAIN {query}")).await;
    assert!(
        plan.contains("partitions=2") && !plan.contains("RoundRobinBatch"),
        "{plan}"
    );
    let expected = |above: i64| {
        let groups = [0, 1, 2].map(|stars| {
            let ids = (above + 1..2_100).filter(|id| id % 3 == stars && id % 7 != 0);
            format!(
                r#"[{stars},"{}","{}"]"#,
                ids.clone().count(),
                ids.sum::<i64>()
            )
        });
        format!("[{}]", groups.join(","))
    };
    assert_eq!(db.rows(&alice, query).await, expected(99));
    let seq = db
        .rows(&alice, "SELECT _seq FROM chat.notes WHERE id = 1234")
        .await;
    let seq = seq.trim_matches(|c: char| !c.is_ascii_digit());
    let newer = query.replace("GROUP", &format!("WHERE _seq > {seq} GROUP"));
    assert_eq!(db.rows(&alice, &newer).await, expected(1_234));
    // A subplan that runs several times reads all rows each time.
    let counts = "WITH RECURSIVE r(n, notes) AS (
            SELECT 0 AS n, CAST(0 AS BIGINT) AS notes
            UNION ALL
            SELECT n + 1, c.notes FROM r CROSS JOIN (SELECT count(*) AS notes FROM chat.notes) c WHERE n < 3
        )
        SELECT min(notes), max(notes), count(*) FROM r WHERE n > 0";
    let notes = (100..2_100).filter(|id| id % 7 != 0).count();
    let counted = format!(r#"[["{notes}","{notes}","3"]]"#);
    assert_eq!(db.rows(&alice, counts).await, counted);
}

#[tokio::test]
async fn parameters_take_the_type_of_what_they_are_compared_with() {
    let db = chat().await;
    let alice = caller("alice", Role::User);
    let sql = "SELECT max(body) FROM chat.notes WHERE id = $1 AND price > $2";
    assert_eq!(
        db.rows_with(&alice, sql, &[json!("2"), json!("0.5")]).await,
        r#"[["alice 2"]]"#
    );
    assert_eq!(
        db.rows_with(&alice, sql, &[json!(2), json!(0.5)]).await,
        r#"[["alice 2"]]"#
    );
    assert_eq!(
        db.rows_with(
            &alice,
            "SELECT $1 + 1, $2, length($3)",
            &[json!(1), json!("x"), json!("abc")]
        )
        .await,
        r#"[["2","x",3]]"#
    );
    assert_eq!(
        db.rows_with(
            &alice,
            "SELECT count(*) FROM (SELECT id FROM chat.notes LIMIT $1)",
            &[json!(2)]
        )
        .await,
        r#"[["2"]]"#
    );
    assert_eq!(
        db.rows_with(
            &alice,
            "SELECT count(*) FROM chat.notes WHERE body IN ($1, $2)",
            &[json!("alice 1"), json!(null)]
        )
        .await,
        r#"[["1"]]"#
    );
    for (params, why) in [
        (vec![json!(1)], "missing"),
        (vec![json!("x"), json!(1)], "malformed"),
        (vec![json!(1), json!(1), json!(1)], "superfluous"),
    ] {
        let error = db.try_run(&alice, sql, &params).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidParameter, "{why}: {error:?}");
    }
}

#[tokio::test]
async fn a_number_that_a_column_cannot_hold_is_compared_like_a_literal() {
    let db = Db::planning();
    let root = caller("root", Role::System);
    db.run(
        &root,
        "CREATE SHARED TABLE t (id INT PRIMARY KEY, s SMALLINT, b BIGINT, f REAL)",
    )
    .await;
    db.run(&root, "INSERT INTO t VALUES (1, 1, 1, 1), (2, 2, 2, 2)")
        .await;
    for (filter, param, expected) in [
        ("id > $1", json!(1.5), "[[2]]"),
        ("s <= $1", json!(1.5), "[[1]]"),
        ("b IN ($1, 2)", json!(1.5), "[[2]]"),
        ("id < $1", json!(3_000_000_000_i64), "[[1],[2]]"),
        ("s < $1", json!(-40_000), "[]"),
        ("b < $1", json!(u64::MAX), "[[1],[2]]"),
        ("f < $1", json!(1e300), "[[1],[2]]"),
    ] {
        let sql = format!("SELECT id FROM t WHERE {filter} ORDER BY id");
        let literal = sql.replace("$1", &param.to_string());
        assert_eq!(db.rows(&root, &literal).await, expected, "{literal}");
        let rows = db
            .rows_with(&root, &sql, std::slice::from_ref(&param))
            .await;
        assert_eq!(rows, expected, "{sql} with {param}");
    }
}

#[tokio::test]
async fn overflow_is_an_error() {
    let db = chat().await;
    let alice = caller("alice", Role::User);
    for sql in [
        "SELECT max(id + 9223372036854775807) FROM chat.notes",
        "SELECT max(-9223372036854775807 - id * 2) FROM chat.notes",
        "SELECT max(id * 9223372036854775807) FROM chat.notes WHERE id > 1",
        "SELECT max(1 / (id - id)) FROM chat.notes",
        "SELECT sum(id * 4000000000000000000) FROM chat.notes WHERE id < 3",
        "SELECT stars, sum(9223372036854775807 - id) FROM chat.notes GROUP BY stars",
        "SELECT sum(9223372036854775807 - id) OVER (ORDER BY id) FROM chat.notes",
        "SELECT max(CAST(body AS INT)) FROM chat.notes",
        "SELECT sum(CAST('90000000000000000000000000000000000000' AS DECIMAL(38,0))) FROM chat.notes",
        "SELECT stars, sum(CAST('90000000000000000000000000000000000000' AS DECIMAL(38,0))) FROM chat.notes GROUP BY stars",
    ] {
        let error = db.error(&alice, sql).await;
        assert_eq!(error.code, ErrorCode::SqlExecutionError, "{sql}: {error:?}");
    }
    let sum = "SELECT sum(CAST(price AS DECIMAL(38,2))), sum(DISTINCT CAST(stars AS DECIMAL(38,0))) FROM chat.notes";
    assert_eq!(db.rows(&alice, sum).await, r#"[["6.75","1"]]"#);
    let reply = db
        .try_run(
            &alice,
            "SELECT max(id + 1), -id FROM chat.notes WHERE id = 1 GROUP BY id",
            &[],
        )
        .await
        .unwrap();
    assert_eq!(
        (reply.names, reply.rows.as_str()),
        (
            vec!["max(id + 1)".to_owned(), "-id".to_owned()],
            r#"[["2","-1"]]"#
        )
    );
}

#[tokio::test]
async fn errors_are_reported_in_plain_words() {
    let db = chat().await;
    let alice = caller("alice", Role::User);
    for (sql, code) in [
        (
            "SELECT bady FROM chat.notes GROUP BY 1",
            ErrorCode::InvalidSql,
        ),
        ("SELECT nothing_like_it(1)", ErrorCode::InvalidSql),
        (
            "SELECT max(id) FROM chat.notes GROUP BY body HAVING stars > 1",
            ErrorCode::InvalidSql,
        ),
        (
            "SELECT * FROM generate_series(1, 1e10)",
            ErrorCode::Unsupported,
        ),
        (
            "SELECT * FROM read_csv('/etc/passwd')",
            ErrorCode::Unsupported,
        ),
        (
            "SELECT id FROM chat.notes WHERE body",
            ErrorCode::InvalidSql,
        ),
        ("SELECT * FROM a.b.c", ErrorCode::InvalidSql),
    ] {
        let error = db.error(&alice, sql).await;
        assert_eq!(error.code, code, "{sql}: {error:?}");
    }
    let error = db.error(&alice, "SELECT max(bady) FROM chat.notes").await;
    assert_eq!(error.message, "column not found: `bady` in `chat.notes`");
    assert_eq!(error.hint.as_deref(), Some("did you mean `body`?"));
}

#[tokio::test]
async fn explain_analyze_verbose_shows_metrics_per_partition() {
    let db = chat().await;
    let alice = caller("alice", Role::User);
    for (form, is_full) in [("ANALYZE", false), ("ANALYZE VERBOSE", true)] {
        let sql = format!("EXPLAIN {form} SELECT count(*) FROM chat.notes");
        let plan = db.rows(&alice, &sql).await;
        assert_eq!(plan.contains("Full Metrics"), is_full, "{sql}: {plan}");
    }
}

/// Creates four tables. `a` has the rows (1, 'a'), (2, NULL) and (3, 'c'). `b` has a NULL, `c` has none, and `e` is
/// empty.
async fn with_nulls() -> Db {
    let db = Db::planning();
    let root = caller("root", Role::System);
    for table in ["a", "b", "c", "e"] {
        let sql = format!("CREATE SHARED TABLE {table} (id INT PRIMARY KEY, y TEXT)");
        db.run(&root, &sql).await;
    }
    db.run(
        &root,
        "INSERT INTO a VALUES (1, 'a'), (2, NULL), (3, 'c'); INSERT INTO b VALUES (1, 'a'), (5, NULL);
         INSERT INTO c VALUES (1, 'a'), (5, 'b')",
    )
    .await;
    db
}

#[tokio::test]
#[ignore = "slow"]
async fn in_subquery_is_unknown_if_a_null_could_match() {
    let db = with_nulls().await;
    let root = caller("root", Role::System);
    for (filter, ids) in [
        ("y NOT IN (SELECT y FROM b)", "[]"),
        ("y NOT IN (SELECT y FROM c)", "[[3]]"),
        ("y NOT IN (SELECT y FROM e)", "[[1],[2],[3]]"),
        ("y NOT IN (SELECT y FROM b) OR id = 1", "[[1]]"),
        ("y NOT IN (SELECT y FROM c) OR id = 1", "[[1],[3]]"),
        ("y NOT IN (SELECT y FROM e) OR id = 1", "[[1],[2],[3]]"),
        ("NOT (y IN (SELECT y FROM c) OR id = 3)", "[]"),
        ("NOT (y NOT IN (SELECT y FROM b) AND id > 0)", "[[1]]"),
        ("(y IN (SELECT y FROM b)) IS NULL", "[[2],[3]]"),
        ("(y IN (SELECT y FROM e)) IS NULL", "[]"),
        ("'z' NOT IN (SELECT y FROM b)", "[]"),
        ("'z' NOT IN (SELECT y FROM c)", "[[1],[2],[3]]"),
        ("NULL NOT IN (SELECT id FROM c)", "[]"),
        ("NULL NOT IN (SELECT id FROM e)", "[[1],[2],[3]]"),
        ("y NOT IN (SELECT max(y) FROM e) OR id = 2", "[[2]]"),
        (
            "y IN (SELECT max(y) FROM c GROUP BY id) OR id = 2",
            "[[1],[2]]",
        ),
        (
            "y NOT IN (SELECT y FROM b ORDER BY id LIMIT 1) OR id = 2",
            "[[2],[3]]",
        ),
        (
            "y NOT IN (SELECT y FROM c UNION SELECT y FROM b) OR id = 2",
            "[[2]]",
        ),
        (
            "y NOT IN (WITH w AS (SELECT y FROM b) SELECT y FROM w) OR id = 2",
            "[[2]]",
        ),
        ("y = ANY (SELECT y FROM a WHERE id = 1)", "[[1]]"),
        ("y <> ALL (SELECT y FROM a WHERE id < 3) OR id = 1", "[[1]]"),
    ] {
        let sql = format!("SELECT id FROM a WHERE {filter} ORDER BY id");
        assert_eq!(db.rows(&root, &sql).await, ids, "{filter}");
    }
}

#[tokio::test]
async fn in_subquery_can_be_correlated() {
    let db = with_nulls().await;
    let root = caller("root", Role::System);
    for (filter, ids) in [
        (
            "y NOT IN (SELECT b.y FROM b WHERE b.id < a.id)",
            "[[1],[3]]",
        ),
        (
            "y NOT IN (SELECT b.y FROM b WHERE b.id = a.id)",
            "[[2],[3]]",
        ),
        ("y NOT IN (SELECT b.y FROM b WHERE b.id >= a.id)", "[]"),
        (
            "y NOT IN (SELECT b.y FROM b WHERE b.id < a.id LIMIT 1)",
            "[[1],[3]]",
        ),
        (
            "id NOT IN (SELECT b.id FROM b WHERE b.y = a.y)",
            "[[2],[3]]",
        ),
        ("y NOT IN (SELECT o.y FROM a AS o WHERE o.id <> a.id)", "[]"),
        (
            "y NOT IN (SELECT DISTINCT b.y FROM b WHERE b.id > a.id)",
            "[]",
        ),
        ("y NOT IN (SELECT max(b.y) FROM b WHERE b.id = a.id)", "[]"),
        (
            "0 IN (SELECT count(*) FROM b WHERE b.id = a.id)",
            "[[2],[3]]",
        ),
    ] {
        let sql = format!("SELECT id FROM a WHERE {filter} ORDER BY id");
        assert_eq!(db.rows(&root, &sql).await, ids, "{filter}");
    }
}

#[tokio::test]
async fn in_subquery_becomes_a_single_join_where_possible() {
    let db = with_nulls().await;
    let root = caller("root", Role::System);
    for (filter, join) in [
        ("y IN (SELECT y FROM b)", "Semi"),
        ("id NOT IN (SELECT id FROM b)", "Anti"),
        ("y NOT IN (SELECT y FROM b)", "Anti"),
        ("NOT (id IN (SELECT id FROM b))", "Anti"),
    ] {
        let sql = format!("EXPLAIN SELECT id FROM a WHERE {filter}");
        let plan = db.rows(&root, &sql).await;
        let is_join = plan.contains("HashJoinExec") && plan.contains(join);
        assert!(is_join && !plan.contains("is_member"), "{filter}: {plan}");
    }
}

#[tokio::test]
async fn copies_of_subqueries_are_limited() {
    let db = with_nulls().await;
    let root = caller("root", Role::System);
    let nested = (0..6).fold(
        "SELECT y FROM b WHERE random() < 2".to_owned(),
        |inner, _| format!("SELECT y FROM a WHERE y NOT IN ({inner}) OR id = 1"),
    );
    let error = db.error(&root, &nested).await;
    let is_about_copies = error.message.contains("in IN subqueries");
    assert!(
        error.code == ErrorCode::InvalidSql && is_about_copies,
        "{error:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_conversion_of_a_result_keeps_its_order() {
    let (db, root) = (Db::planning(), caller("root", Role::System));
    db.run(&root, "CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t SELECT n FROM generate_series(1, 30000) n").await;
    for value in [
        "id * 1.0",
        "lead(id, 5, 99999.0) OVER (ORDER BY id)",
        "id * (SELECT 1.0)",
    ] {
        let rows = db
            .rows(&root, &format!("SELECT {value} FROM t ORDER BY id"))
            .await;
        let rows: Vec<[f64; 1]> = serde_json::from_str(&rows.replace('"', "")).unwrap();
        assert!(rows.len() == 30_000 && rows.is_sorted(), "{value}");
    }
}

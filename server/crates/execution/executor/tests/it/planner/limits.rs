//! Tests that queries which would exhaust time or memory fail with a specific error code, and that the server keeps
//! running.

use kalam_executor::Limits;
use kalam_link_core::{ErrorCode, Role};

use crate::support::database::{Db, caller};

fn open_with_low_limits() -> Db {
    Db::with_limits(Limits {
        statement_timeout_ms: 1_500,
        result_rows_max: 10_000,
        query_memory_bytes: 32 << 20,
        ..Limits::default()
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn i13_runaway_queries_end_with_a_typed_error() {
    let db = open_with_low_limits();
    let alice = caller("alice", Role::User);
    let doubling = (0..40).fold("SELECT repeat('x', 1000) AS a".to_owned(), |inner, _| {
        format!("SELECT a || a AS a FROM ({inner})")
    });
    for sql in [
        "SELECT count(*) FROM generate_series(1, 10000000000)",
        "SELECT * FROM generate_series(1, 10000000000)",
        "SELECT sum(a.value * b.value % 7) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b",
        "SELECT count(*) FROM generate_series(1, 100000000) a JOIN generate_series(1, 100000000) b ON a.value < b.value",
        "WITH RECURSIVE t AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM t) SELECT count(*) FROM t",
        "SELECT value FROM generate_series(1, 100000000) ORDER BY value DESC",
        "SELECT array_agg(value) FROM generate_series(1, 100000000)",
        "SELECT count(DISTINCT value) FROM generate_series(1, 1000000000)",
        "SELECT repeat('x', 1000000000)",
        "SELECT length(repeat(repeat('x', 1000000), 1000000))",
        "SELECT lpad('x', 2000000000)",
        "SELECT replace(repeat('a', 1000000), 'a', repeat('b', 1000000))",
        "SELECT range(1, 10000000000)",
        "SELECT array_repeat(1, 10000000000)",
        "SELECT levenshtein(repeat('a', 1000000), repeat('b', 1000000))",
        "SELECT count(*) FROM generate_series(1, 3000) a, generate_series(1, 3000) b, generate_series(1, 3000) c WHERE a.value + b.value > c.value",
        "SELECT sum(x) FROM (SELECT unnest(range(1, 1000000)) AS x FROM generate_series(1, 1000000))",
        &doubling,
    ] {
        let error = db.error(&alice, sql).await;
        let typed = matches!(
            error.code,
            ErrorCode::StatementTimeout | ErrorCode::ResultTooLarge | ErrorCode::SqlExecutionError
        );
        assert!(typed, "{sql:.80}: {error:?}");
        let after = db.try_run(&alice, "SELECT 1 + 1", &[]).await;
        assert!(after.is_ok(), "after {sql:.80}: {after:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn i13_large_statements_are_planned_or_rejected() {
    let db = Db::open();
    let root = caller("root", Role::System);
    db.run(&root, "CREATE NAMESPACE n").await;
    db.run(
        &root,
        "CREATE SHARED TABLE n.t (id INT PRIMARY KEY, a INT, b TEXT)",
    )
    .await;
    db.run(&root, "INSERT INTO n.t VALUES (1, 9999, 'x')").await;
    let ors = (0..10_000)
        .map(|n| format!("a = {n}"))
        .collect::<Vec<_>>()
        .join(" OR ");
    let mixed = (0..10_000)
        .map(|n| format!("(a = {n} AND b <> 'y{n}')"))
        .collect::<Vec<_>>()
        .join(" OR ");
    let list = (0..50_000)
        .map(|n| n.to_string())
        .collect::<Vec<_>>()
        .join(", ");
    let sum = (0..5_000).map(|_| "a").collect::<Vec<_>>().join(" + ");
    let unions = (0..500)
        .map(|n| format!("SELECT {n} AS n"))
        .collect::<Vec<_>>()
        .join(" UNION ALL ");
    let joins = (1..40)
        .map(|n| format!("JOIN n.t t{n} ON t{n}.id = t0.id"))
        .collect::<Vec<_>>()
        .join(" ");
    let nested = (0..100).fold("SELECT 1 AS x".to_owned(), |inner, _| {
        format!("SELECT x FROM ({inner})")
    });
    for sql in [
        format!("SELECT max(id) FROM n.t WHERE {ors}"),
        format!("SELECT max(id) FROM n.t WHERE {mixed}"),
        format!("SELECT max(id) FROM n.t WHERE a IN ({list})"),
        format!("SELECT max({sum}) FROM n.t"),
        format!("SELECT count(*) FROM ({unions})"),
        format!("SELECT count(*) FROM n.t t0 {joins}"),
        nested,
    ] {
        if let Err(error) = db.try_run(&root, &sql, &[]).await {
            assert!(error.code.http_status() < 500, "{sql:.60}: {error:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_stream_cancels_its_query() {
    use futures::StreamExt as _;
    use kalam_link_core::http::SqlRequest;
    let db = Db::open();
    let alice = caller("alice", Role::User);
    let request = SqlRequest {
        sql: "SELECT * FROM generate_series(1, 10000000000)".to_owned(),
        ..SqlRequest::default()
    };
    for _ in 0..20 {
        let mut rows = db
            .executor
            .stream(&alice, &request, kalam_executor::RequestMeta::default())
            .await
            .unwrap();
        assert!(rows.batches.next().await.unwrap().is_ok());
    }
    assert_eq!(db.rows(&alice, "SELECT 1").await, r#"[["1"]]"#);
}

#[tokio::test]
async fn nested_concatenation_doubles() {
    let db = Db::open();
    let alice = caller("alice", Role::User);
    for levels in [1, 2, 3, 5, 10, 16] {
        let sql = (0..levels).fold("SELECT repeat('x', 1000) AS a".to_owned(), |inner, _| {
            format!("SELECT a || a AS a FROM ({inner})")
        });
        let length = db
            .rows(&alice, &format!("SELECT length(a) FROM ({sql})"))
            .await;
        assert_eq!(length, format!("[[{}]]", 1000 << levels));
    }
}

/// Creates `n.large` with two small rows and one row that holds a 100 KB string.
async fn large() -> Db {
    let db = Db::open();
    let root = caller("root", Role::System);
    for sql in [
        "CREATE NAMESPACE n",
        "CREATE SHARED TABLE n.large (id INT PRIMARY KEY, x TEXT)",
        "INSERT INTO n.large SELECT 1, repeat('x', 100000)",
        "INSERT INTO n.large VALUES (2, 'y'), (3, 'z')",
    ] {
        db.run(&root, sql).await;
    }
    db
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn i13_repeating_a_large_row_does_not_create_oversized_batches() {
    use futures::StreamExt as _;
    use kalam_link_core::http::SqlRequest;
    let db = large().await;
    let root = caller("root", Role::System);
    let one = "(SELECT * FROM n.large WHERE id = 1)";
    let many = "(SELECT value, 1 AS k FROM generate_series(1, 2000))";
    for sql in [
        format!("SELECT a.x FROM {one} a JOIN {many} g ON a.id + g.value > 0"),
        format!("SELECT a.x FROM {many} g LEFT JOIN {one} a ON a.id + g.value > 0"),
        format!("SELECT a.x FROM {one} a CROSS JOIN {many} g"),
        format!("SELECT a.x FROM {one} a JOIN {many} g ON a.id = g.k"),
        format!("SELECT a.x FROM {many} g LEFT JOIN {one} a ON a.id = g.k"),
        format!(
            "SELECT a.x FROM {one} a FULL JOIN {many} g ON a.id = g.k WHERE a.id IS NULL OR g.value > 0"
        ),
        format!("SELECT x, unnest(range(0, 2000)) FROM {one}"),
        format!("SELECT (SELECT x FROM {one}) FROM {many}"),
    ] {
        let request = SqlRequest {
            sql: sql.clone(),
            ..SqlRequest::default()
        };
        let meta = kalam_executor::RequestMeta::default();
        let mut rows = db.executor.stream(&root, &request, meta).await.unwrap();
        let mut count = 0;
        while let Some(batch) = rows.batches.next().await {
            let batch = batch.unwrap();
            // Buffers grow by doubling.
            assert!(batch.get_array_memory_size() < 2 * (64 << 20), "{sql}");
            count += batch.num_rows();
        }
        assert_eq!(count, 2_000, "{sql}");
    }
}

/// Rows that do not fit into one batch move to later batches, and none is lost or duplicated.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn joins_return_the_same_results_for_large_and_small_rows() {
    let db = large().await;
    let root = caller("root", Role::System);
    db.run(&root, "CREATE SHARED TABLE n.few (id INT PRIMARY KEY)")
        .await;
    db.run(&root, "INSERT INTO n.few VALUES (6), (30000)").await;
    let many = "(SELECT value % 2 AS k, value FROM generate_series(1, 4000)) g";
    // Only the last of three batches has a large row.
    let late = "(SELECT value, CASE value WHEN 20000 THEN repeat('x', value * 5) ELSE 'y' END AS x FROM generate_series(1, 20000)) l";
    for (sql, rows) in [
        (
            format!(
                "SELECT count(*), count(k), max(length(x)) FROM n.large LEFT JOIN {many} ON id = k"
            ),
            r#"[["2002","2000",100000]]"#,
        ),
        (
            format!("SELECT count(*), count(k), count(x) FROM n.large FULL JOIN {many} ON id = k"),
            r#"[["4002","4000","2002"]]"#,
        ),
        (
            format!(
                "SELECT count(*), count(k) FROM n.large LEFT JOIN {many} ON id < 2 AND length(x) > value"
            ),
            r#"[["4002","4000"]]"#,
        ),
        (
            format!(
                "SELECT id, length(x) FROM n.large WHERE NOT EXISTS (SELECT 1 FROM {many} WHERE id = k) ORDER BY id"
            ),
            "[[2,1],[3,1]]",
        ),
        (
            format!(
                "SELECT count(*) FROM (SELECT x FROM n.large JOIN {many} ON id = k LIMIT 1500)"
            ),
            r#"[["1500"]]"#,
        ),
        (
            format!(
                "SELECT count(*), max(length(x)) FROM n.few FULL JOIN {late} ON id + value > 0"
            ),
            r#"[["40000",100000]]"#,
        ),
        (
            format!(
                "SELECT count(*), count(id), max(length(x)) FROM n.few FULL JOIN {late} ON id = value"
            ),
            r#"[["20001","2",100000]]"#,
        ),
    ] {
        assert_eq!(db.rows(&root, &sql).await, rows, "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn i13_window_functions_count_as_memory() {
    let db = Db::with_limits(Limits {
        direct_rows_max: 0,
        query_memory_bytes: 32 << 20,
        ..Limits::default()
    });
    let root = caller("root", Role::System);
    for sql in [
        "CREATE NAMESPACE n",
        "CREATE SHARED TABLE n.t (id INT PRIMARY KEY, x TEXT)",
        "INSERT INTO n.t SELECT 1, repeat('x', 100000)",
        "INSERT INTO n.t SELECT value, 'y' FROM generate_series(2, 3000)",
    ] {
        db.run(&root, sql).await;
    }
    let wide = "(SELECT value, repeat('x', 1000 + value % 2) AS x FROM generate_series(1, 100000))";
    for sql in [
        // One large string per row.
        "SELECT min(x) OVER (), id FROM n.t",
        "SELECT min(x) OVER (ORDER BY id) FROM n.t",
        "SELECT min(x) OVER (ORDER BY id ROWS BETWEEN 3000 PRECEDING AND CURRENT ROW) FROM n.t",
        "SELECT max(x) FILTER (WHERE id = 1) OVER () FROM n.t",
        "SELECT first_value(x) OVER (ORDER BY id) FROM n.t",
        "SELECT last_value(x) OVER (ORDER BY id DESC ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING) FROM n.t",
        "SELECT string_agg(x, ',') OVER () FROM n.t",
        "SELECT array_agg(x) OVER (ORDER BY id) FROM n.t",
        // One large constant per row.
        "SELECT lag(x, 3000, repeat('z', 100000)) OVER (ORDER BY id) FROM n.t",
        "SELECT min(coalesce(x, repeat('z', 100000))) OVER () FROM n.t",
        "SELECT count(*) FILTER (WHERE length(coalesce(x, repeat('z', 100000))) > 0) OVER () FROM n.t",
        // The input rows themselves are too large.
        "SELECT count(*) OVER () FROM generate_series(1, 100000000)",
        &format!("SELECT lead(value, 1000000000) OVER (), x FROM {wide}"),
        &format!("SELECT sum(value) OVER (ROWS 1000000000 PRECEDING), x FROM {wide}"),
    ] {
        let error = db.error(&root, sql).await;
        assert_eq!(error.code, ErrorCode::ResultTooLarge, "{sql}: {error:?}");
        assert!(error.message.contains("memory"), "{sql}: {error:?}");
    }
    // The total may exceed the memory limit if the memory is released along the way.
    for (sql, rows) in [
        (
            "SELECT count(*), max(length(a)) FROM (SELECT lag(x) OVER (ORDER BY id) AS a FROM n.t)",
            r#"[["3000",100000]]"#,
        ),
        (
            "SELECT count(*), max(length(a)) FROM (SELECT first_value(x) OVER (PARTITION BY id) AS a FROM n.t)",
            r#"[["3000",100000]]"#,
        ),
        (
            "SELECT max(a) = 1200000 FROM (SELECT row_number() OVER () AS a FROM generate_series(1, 1200000))",
            "[[true]]",
        ),
    ] {
        assert_eq!(db.rows(&root, sql).await, rows, "{sql}");
    }
}

/// Strings use a different code path from numbers, and must produce the same rows.
#[tokio::test(flavor = "multi_thread")]
async fn window_functions_treat_strings_like_numbers() {
    let db = Db::open();
    let root = caller("root", Role::System);
    for sql in [
        "CREATE NAMESPACE n",
        "CREATE SHARED TABLE n.t (id INT PRIMARY KEY, part INT, number INT, digits TEXT)",
        "INSERT INTO n.t SELECT value, value % 3, 10 + value * 37 % 90, CAST(10 + value * 37 % 90 AS TEXT) FROM generate_series(1, 50)",
        "INSERT INTO n.t (id, part) SELECT value, value % 3 FROM generate_series(51, 60)",
        "INSERT INTO n.t SELECT value, value % 3, 10 + value, CAST(10 + value AS TEXT) FROM generate_series(61, 70)",
    ] {
        db.run(&root, sql).await;
    }
    for function in [
        "first_value($)",
        "first_value($) IGNORE NULLS",
        "last_value($)",
        "last_value($) IGNORE NULLS",
        "nth_value($, 2)",
        "lag($)",
        "lead($, 3)",
        "min($)",
        "max($)",
        "max($) FILTER (WHERE number < 50)",
        "min($) FILTER (WHERE CASE part WHEN 1 THEN id > 20 ELSE number > 30 END)",
    ] {
        for window in [
            "ORDER BY id",
            "ORDER BY part, id DESC",
            "PARTITION BY part ORDER BY id",
            "PARTITION BY part ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING",
            "PARTITION BY part ORDER BY id ROWS BETWEEN 3 PRECEDING AND 2 PRECEDING",
            "ORDER BY id ROWS BETWEEN 1 PRECEDING AND 2 FOLLOWING",
            "ORDER BY id ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING",
        ] {
            let over = |column: &str| format!("{} OVER ({window})", function.replace('$', column));
            // Use separate queries, because in a single query both columns might use the code path for strings.
            let numbers = format!("SELECT id, {} AS v FROM n.t ORDER BY id", over("number"));
            let texts = format!(
                "SELECT id, CAST(v AS INT) AS v FROM (SELECT id, {} AS v FROM n.t) ORDER BY id",
                over("digits")
            );
            let expected = db.rows(&root, &numbers).await;
            assert_eq!(db.rows(&root, &texts).await, expected, "{}", over("digits"));
        }
    }
    let whole = "OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING)";
    let lists = format!(
        "SELECT string_agg(digits, '+') FILTER (WHERE id < 4) {whole}, array_to_string(array_agg(number) FILTER (WHERE lower(digits) < '50' OR id = 51) {whole}, '+', 'none') FROM n.t WHERE id IN (1, 2, 3, 51) LIMIT 1"
    );
    let expected = r#"[["47+84+31","47+31+none"]]"#;
    assert_eq!(db.rows(&root, &lists).await, expected);
}

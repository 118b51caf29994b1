//! Tests of the limits on result size, command size and execution time (I13).

use std::time::Duration;

use futures::StreamExt as _;
use kalam_executor::{Limits, RequestMeta, RowStream};
use kalam_link_core::ErrorCode;
use kalam_link_core::http::SqlRequest;
use kalam_model::{AuditRecord, Timestamp};
use serde_json::Value as Json;

use crate::executor::live_queries::TestConnection;
use crate::support::database::Db;
use crate::support::requests::{code, outcome_of, root, service};

async fn limited(limits: Limits) -> Db {
    let db = Db::with_limits(limits);
    db.run(
        &root(),
        "CREATE SHARED TABLE t (id INT PRIMARY KEY, x TEXT)",
    )
    .await;
    db
}

#[tokio::test]
async fn i13_a_result_over_the_limit_is_an_error() {
    let db = limited(Limits {
        result_rows_max: 10,
        result_bytes_max: 2_000,
        ..Limits::default()
    })
    .await;
    let root = root();
    db.run(
        &root,
        "INSERT INTO t SELECT value, 'x' FROM generate_series(1, 10)",
    )
    .await;
    assert_eq!(outcome_of(&db, &root, "SELECT * FROM t").await, Ok(()));
    db.run(&root, "INSERT INTO t VALUES (11, 'x')").await;
    for sql in ["SELECT * FROM t", "SELECT id FROM t WHERE x = 'x'"] {
        assert_eq!(
            code(&db, &root, sql).await,
            ErrorCode::ResultTooLarge,
            "{sql}"
        );
    }
    assert_eq!(
        outcome_of(&db, &root, "SELECT * FROM t LIMIT 10").await,
        Ok(())
    );
    // Rows that INSERT … SELECT copies do not count as a result.
    db.run(&root, "UPDATE t SET x = 'y' WHERE x = 'x'").await;
    db.run(&root, "UPDATE t SET x = repeat('z', 3000) WHERE id = 1")
        .await;
    for sql in [
        "SELECT x FROM t WHERE id = 1",
        "SELECT x FROM t WHERE length(x) > 5",
        "SELECT repeat('z', 3000)",
    ] {
        assert_eq!(
            code(&db, &root, sql).await,
            ErrorCode::ResultTooLarge,
            "{sql}"
        );
    }
}

#[tokio::test]
async fn i13_returning_has_the_same_limit() {
    let db = limited(Limits {
        result_bytes_max: 2_000,
        ..Limits::default()
    })
    .await;
    let root = root();
    for sql in [
        "INSERT INTO t SELECT value, repeat('x', 100) FROM generate_series(1, 100) RETURNING *",
        "INSERT INTO t VALUES (1, repeat('x', 3000)) RETURNING x",
    ] {
        assert_eq!(
            code(&db, &root, sql).await,
            ErrorCode::ResultTooLarge,
            "{sql}"
        );
    }
    assert_eq!(db.rows(&root, "SELECT * FROM t").await, "[]");
}

#[tokio::test]
async fn i13_a_command_has_a_limit() {
    let db = limited(Limits::default()).await;
    let service = service();
    let sql = "INSERT INTO t SELECT value, repeat('x', 1000000) FROM generate_series(1, 17)";
    assert_eq!(code(&db, &service, sql).await, ErrorCode::StatementTooLarge);
    let many: Vec<String> = (0..17)
        .map(|id| format!("INSERT INTO t SELECT {id}, repeat('x', 1000000)"))
        .collect();
    let transaction = format!("BEGIN; {}; COMMIT", many.join("; "));
    assert_eq!(
        code(&db, &service, &transaction).await,
        ErrorCode::StatementTooLarge
    );
    assert_eq!(
        db.rows(&service, "SELECT count(*) FROM t").await,
        r#"[["0"]]"#
    );
    db.run(&service, &many.join("; ")).await;
    assert_eq!(
        code(&db, &service, "UPDATE t SET x = x || 'y'").await,
        ErrorCode::StatementTooLarge
    );
    assert_eq!(
        db.rows(&service, "SELECT count(*), max(length(x)) FROM t")
            .await,
        r#"[["17",1000000]]"#
    );
    db.run(&service, "DELETE FROM t WHERE id >= 0").await;
}

#[tokio::test]
async fn i13_sql_text_has_a_limit() {
    let db = limited(Limits {
        sql_bytes_max: 1_000,
        ..Limits::default()
    })
    .await;
    let sql = format!("SELECT '{}'", "x".repeat(1_000));
    assert_eq!(code(&db, &root(), &sql).await, ErrorCode::StatementTooLarge);
}

/// A key lookup evaluates its filter on the server's threads. An expensive filter moves to the query threads.
#[tokio::test]
#[ignore = "slow"]
async fn expensive_filters_return_the_same_rows_in_a_key_lookup() {
    let db = limited(Limits::default()).await;
    let root = root();
    db.run(
        &root,
        "CREATE SHARED TABLE long (id INT PRIMARY KEY, body TEXT)",
    )
    .await;
    db.run(&root, "INSERT INTO long VALUES (1, repeat('a', 100000))")
        .await;
    let pattern = format!("%{}b%", "a_".repeat(100));
    let terms = vec!["body LIKE $1"; 20].join(" OR ");
    for (sql, expected) in [
        (
            format!("SELECT id FROM long WHERE id = 1 AND NOT ({terms})"),
            "[[1]]",
        ),
        (
            format!("UPDATE long SET body = NULL WHERE id = 1 AND ({terms}) RETURNING id"),
            "[]",
        ),
        (
            format!("DELETE FROM long WHERE id = 1 AND NOT ({terms}) RETURNING id"),
            "[[1]]",
        ),
    ] {
        let params = [Json::from(pattern.as_str())];
        assert_eq!(db.rows_with(&root, &sql, &params).await, expected, "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn i13_time_is_limited_per_statement() {
    let db = limited(Limits {
        statement_timeout_ms: 300,
        ..Limits::default()
    })
    .await;
    let root = root();
    let slow = "(SELECT count(*) FROM generate_series(1, 10000000000))";
    for sql in [
        format!("SELECT {slow}"),
        format!("INSERT INTO t SELECT {slow}, 'x'"),
        format!("INSERT INTO t VALUES (1, 'x'); UPDATE t SET x = 'late' WHERE id < {slow}"),
        format!("DELETE FROM t WHERE id < {slow}"),
        format!("BEGIN; INSERT INTO t VALUES (2, 'x'); SELECT {slow}; COMMIT"),
        format!("EXPLAIN ANALYZE SELECT {slow}"),
    ] {
        assert_eq!(
            code(&db, &root, &sql).await,
            ErrorCode::StatementTimeout,
            "{sql}"
        );
    }
    assert_eq!(db.rows(&root, "SELECT * FROM t").await, r#"[[1,"x"]]"#);
}

#[tokio::test]
async fn i13_the_results_of_a_request_share_one_limit() {
    let db = limited(Limits {
        result_bytes_max: 10_000,
        ..Limits::default()
    })
    .await;
    let root = root();
    db.run(&root, "INSERT INTO t SELECT 1, repeat('x', 3000)")
        .await;
    for one in ["SELECT repeat('x', 3000)", "SELECT x FROM t WHERE id = 1"] {
        for (count, expected) in [(3, Ok(())), (4, Err(ErrorCode::ResultTooLarge))] {
            let several = vec![one; count].join("; ");
            assert_eq!(
                outcome_of(&db, &root, &several).await,
                expected,
                "{several}"
            );
            let transaction = format!("BEGIN; {several}; COMMIT");
            assert_eq!(
                outcome_of(&db, &root, &transaction).await,
                expected,
                "{transaction}"
            );
        }
    }
}

#[tokio::test]
async fn i13_a_write_stops_at_the_first_row_over_the_limit() {
    let db = limited(Limits::default()).await;
    let service = service();
    db.run(
        &service,
        "INSERT INTO t SELECT value, 'x' FROM generate_series(1, 40)",
    )
    .await;
    let text = [serde_json::Value::from("x".repeat(1_000_000))];
    let keys = (1..=40).map(|id| id.to_string()).collect::<Vec<_>>();
    let rows = (100..140).map(|id| format!("({id}, CONCAT($1, 1 / (139 - {id})))"));
    // The last row divides by zero if it is ever evaluated.
    let new = "x = CONCAT($1, 1 / (40 - id))";
    for sql in [
        format!("UPDATE t SET {new} WHERE id IN ({})", keys.join(", ")),
        format!("UPDATE t SET {new} WHERE length(x) = 1"),
        format!(
            "INSERT INTO t VALUES {}",
            rows.collect::<Vec<_>>().join(", ")
        ),
        "INSERT INTO t SELECT CASE value WHEN 140 THEN 5000000000 ELSE value END, $1 FROM generate_series(101, 140)"
            .to_owned(),
    ] {
        let error = db.try_run(&service, &sql, &text).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::StatementTooLarge, "{sql:.80}: {error:?}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn i13_function_results_count_towards_the_memory_limit() {
    let db = limited(Limits {
        query_memory_bytes: 32 << 20,
        ..Limits::default()
    })
    .await;
    let root = root();
    let columns = |count: usize, length: &str| {
        let column = |n| format!("repeat('x', {n} + {length}) AS c{n}");
        (0..count).map(column).collect::<Vec<_>>().join(", ")
    };
    for sql in [
        format!(
            "SELECT {} FROM generate_series(1, 8000)",
            columns(60, "1000 + value % 2")
        ),
        format!("SELECT {}", columns(50, "1000000")),
    ] {
        let error = db.error(&root, &sql).await;
        assert_eq!(error.code, ErrorCode::ResultTooLarge, "{sql:.80}");
        assert!(error.message.contains("memory"), "{sql:.80}: {error:?}");
    }
    db.run(&root, "INSERT INTO t SELECT 1, repeat('x', 1000000)")
        .await;
    let copies = (1..=50).map(|n| format!("substr(x, {n}) AS c{n}"));
    let copies = copies.collect::<Vec<_>>().join(", ");
    let list = "(SELECT range(0, 1000000 + value) AS l FROM generate_series(1, 1))";
    for sql in [
        format!("SELECT {copies} FROM t"),
        format!("SELECT cardinality(l || l || l || l || l) FROM {list}"),
        format!("SELECT cardinality([l, l, l, l, l]) FROM {list}"),
    ] {
        let error = db.error(&root, &sql).await;
        assert!(error.message.contains("memory"), "{sql:.80}: {error:?}");
    }
    // The memory is released.
    for _ in 0..10 {
        let sql = format!("SELECT {}", columns(10, "1000000"));
        assert_eq!(outcome_of(&db, &root, &sql).await, Ok(()));
    }
    let param = [serde_json::Value::from("x".repeat(1_000_000))];
    let uses = vec!["length($1)"; 50].join(" + ");
    let error = db
        .try_run(&root, &format!("SELECT {uses}"), &param)
        .await
        .unwrap_err();
    assert_eq!(error.code, ErrorCode::ResultTooLarge);
}

#[tokio::test]
async fn i13_a_function_reserves_memory_before_it_builds_its_result() {
    let db = limited(Limits {
        query_memory_bytes: 32 << 20,
        ..Limits::default()
    })
    .await;
    let insert = "INSERT INTO t SELECT value, repeat('x', 1000000) FROM generate_series(1, 4)";
    db.run(&root(), insert).await;
    let joined =
        |sum: &str| format!("SELECT sum(length({sum}))::INT FROM t, generate_series(1, 4) s(v)");
    // Built completely, this result would reach the size limit of a function.
    let error = db.error(&root(), &joined("repeat(x, 30) || v::text")).await;
    assert_eq!(error.code, ErrorCode::ResultTooLarge, "{error:?}");
    assert!(error.message.contains("memory"), "{error:?}");
    assert_eq!(
        db.rows(&root(), &joined("x || v::text")).await,
        "[[16000016]]"
    );
}

#[tokio::test]
async fn the_size_limit_of_repeat_counts_the_bytes_of_its_result() {
    let db = limited(Limits::default()).await;
    let sql = "SELECT length(repeat('x', 9000000 + value))::INT FROM generate_series(1, 1)";
    assert_eq!(db.rows(&root(), sql).await, "[[9000001]]");
}

#[tokio::test]
async fn i13_repeated_matches_of_a_joined_write_take_no_memory() {
    let db = limited(Limits {
        query_memory_bytes: 4 << 20,
        ..Limits::default()
    })
    .await;
    db.run(&root(), "INSERT INTO t VALUES (1, 'a')").await;
    let sql = "DELETE FROM t USING generate_series(1, 100000) s RETURNING id";
    assert_eq!(db.rows(&root(), sql).await, "[[1]]");
}

#[tokio::test]
#[ignore = "slow"]
async fn i13_responses_count_as_memory_until_they_are_sent() {
    let db = limited(Limits {
        query_memory_bytes: 4 << 20,
        unsent_answers_bytes: 5 << 20,
        ..Limits::default()
    })
    .await;
    let root = root();
    for thousand in 0..6 {
        let sql = format!(
            "INSERT INTO t SELECT value, repeat('x', 1000) FROM generate_series({thousand}001, {thousand}999)"
        );
        db.run(&root, &sql).await;
    }
    let error = db.error(&root, "SELECT * FROM t").await;
    assert!(error.message.contains("memory"), "{error:?}");
    let run = async |sql: &str| {
        let request = SqlRequest {
            sql: sql.to_owned(),
            ..SqlRequest::default()
        };
        let meta = RequestMeta::default();
        db.executor.execute(&root, &request, meta).await
    };
    const LARGE: &str = "SELECT * FROM t WHERE id < 3000";
    for _ in 0..3 {
        let first = run(LARGE).await;
        assert_eq!(first.error, None);
        let second = run(LARGE).await;
        assert_eq!(second.error.unwrap().code, ErrorCode::ResultTooLarge);
        // Other statements still succeed: small results, queries that need working memory, and writes that return little.
        assert_eq!(run("SELECT * FROM t WHERE id = 1001").await.error, None);
        let groups = run("SELECT x, count(*) FROM t GROUP BY x").await;
        assert_eq!(groups.error, None);
        let written = run("UPDATE t SET x = x WHERE id < 3000 RETURNING id").await;
        assert_eq!(written.error, None);
        const WIDE: &str = "UPDATE t SET x = x WHERE id < 3000 RETURNING *";
        let rejected = run(WIDE).await.error.unwrap();
        assert_eq!(rejected.code, ErrorCode::RateLimitExceeded);
        drop(first);
        assert_eq!(run(WIDE).await.error, None);
    }
}

#[tokio::test]
async fn i13_wide_results_count_while_they_are_built() {
    let db = limited(Limits {
        unsent_answers_bytes: 1 << 20,
        result_bytes_max: 2_000_000,
        ..Limits::default()
    })
    .await;
    let root = root();
    db.run(&root, "INSERT INTO t VALUES (1, repeat('x', 100000))")
        .await;
    let copies = |count| Vec::from_iter((0..count).map(|n| format!("x AS x{n}"))).join(", ");
    let request = SqlRequest {
        sql: format!("SELECT {} FROM t", copies(5)),
        ..SqlRequest::default()
    };
    let meta = RequestMeta::default();
    let unread = db.executor.execute(&root, &request, meta).await;
    assert_eq!(unread.error, None);
    // These results would reach `result_bytes_max` if they were counted only at their end.
    let wide = copies(100);
    for source in ["t", "t WHERE id = 1", "t, generate_series(1, 2)"] {
        let sql = format!("SELECT {wide} FROM {source}");
        let error = db.error(&root, &sql).await;
        assert!(error.message.contains("waiting"), "{source}: {error:?}");
    }
    let delete = |count| format!("DELETE FROM t RETURNING {}", copies(count));
    let error = db.error(&root, &delete(10)).await;
    assert_eq!(error.code, ErrorCode::RateLimitExceeded);
    assert_eq!(db.rows(&root, "SELECT id FROM t").await, "[[1]]");
    drop(unread);
    db.run(&root, &delete(10)).await;
}

#[tokio::test]
async fn i13_a_replayed_response_must_fit_beside_the_unread_ones() {
    let db = limited(Limits {
        unsent_answers_bytes: 1 << 20,
        ..Limits::default()
    })
    .await;
    let root = root();
    let request = SqlRequest {
        sql: "INSERT INTO t VALUES (1, repeat('x', 500000)) RETURNING x".to_owned(),
        request_id: Some("once".to_owned()),
        ..SqlRequest::default()
    };
    let send = || db.executor.execute(&root, &request, RequestMeta::default());
    let unread = send().await;
    assert_eq!(unread.error, None);
    let code = send().await.error.map(|error| error.code);
    assert_eq!(code, Some(ErrorCode::RateLimitExceeded));
    drop(unread);
    assert_eq!(send().await.error, None);
    assert_eq!(db.rows(&root, "SELECT id FROM t").await, "[[1]]");
}

#[tokio::test]
#[ignore = "slow"]
async fn copying_functions_accept_batches_of_any_size() {
    let db = limited(Limits::default()).await;
    let root = root();
    db.run(
        &root,
        "INSERT INTO t SELECT value, repeat('X', 20000) FROM generate_series(1, 100)",
    )
    .await;
    // The join produces batches of 8,192 rows, each with 160 MB of strings.
    let sql = "SELECT max(length(lower(a.x))) FROM t a JOIN t b ON length(a.x) = length(b.x)";
    assert_eq!(db.rows(&root, sql).await, "[[20000]]");
}

#[tokio::test]
async fn i13_the_audit_log_may_be_larger_than_memory() {
    let db = limited(Limits {
        query_memory_bytes: 4 << 20,
        ..Limits::default()
    })
    .await;
    let root = root();
    let count = "SELECT count(*) FROM system.audit_log";
    for (number, fits) in [true, false].into_iter().enumerate() {
        let record = AuditRecord {
            at: Timestamp::now(),
            actor: root.user.clone(),
            as_user: None,
            action: "TEST".to_owned(),
            target: number.to_string(),
            result: "success".to_owned(),
            details: Some("x".repeat(3 << 20)),
            address: None,
            request_id: None,
        };
        db.engine.audit(record).await.unwrap();
        assert_eq!(outcome_of(&db, &root, count).await, Ok(()));
        // A live query holds all of its rows in memory.
        let mut viewer = TestConnection::connect(&db, &root);
        viewer.subscribe_to("log", "SELECT * FROM system.audit_log");
        let live = db.rows(&root, "SELECT count(*) FROM system.live").await;
        assert_eq!(live == r#"[["1"]]"#, fits, "{live}");
    }
}

async fn stream(db: &Db, sql: &str) -> RowStream {
    let request = SqlRequest {
        sql: sql.to_owned(),
        ..SqlRequest::default()
    };
    let meta = RequestMeta::default();
    db.executor.stream(&root(), &request, meta).await.unwrap()
}

#[tokio::test]
async fn large_constants_reduce_the_batch_size() {
    let db = limited(Limits::default()).await;
    let texts = vec![format!("'{}'", "x".repeat(1_000)); 20];
    let sql = format!(
        "SELECT {} FROM generate_series(1, 8192)",
        texts
            .iter()
            .enumerate()
            .map(|(n, text)| format!("{text} AS c{n}"))
            .collect::<Vec<_>>()
            .join(", ")
    );
    let mut rows = stream(&db, &sql).await;
    let mut count = 0;
    while let Some(batch) = rows.batches.next().await {
        let batch = batch.unwrap();
        assert!(batch.num_rows() * 20_000 <= 64 << 20);
        count += batch.num_rows();
    }
    assert_eq!(count, 8_192);
}

#[tokio::test]
#[ignore = "slow"]
async fn i13_an_unread_stream_ends_with_an_error() {
    let db = limited(Limits {
        statement_timeout_ms: 2_000,
        ..Limits::default()
    })
    .await;
    let mut rows = stream(&db, "SELECT value FROM generate_series(1, 10000000000)").await;
    let error = loop {
        match rows.batches.next().await {
            Some(Ok(_)) => tokio::time::sleep(Duration::from_millis(2_400)).await,
            Some(Err(error)) => break error,
            None => panic!("a truncated result looks like a complete one"),
        }
    };
    assert_eq!(error.code, ErrorCode::StatementTimeout);
    assert!(error.message.contains("not read"), "{error:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn repeatedly_referenced_views_are_resolved_once() {
    let db = Db::open();
    let root = root();
    // Five levels of 100 references have 10^10 paths. More levels are slow, because a replacement checks each view above it.
    for n in 0..=5 {
        db.run(&root, &format!("CREATE VIEW v{n} AS SELECT 1 AS a"))
            .await;
    }
    for n in (1..=5).rev() {
        let query = vec![format!("SELECT a FROM v{}", n - 1); 100].join(" UNION ALL ");
        db.run(&root, &format!("CREATE OR REPLACE VIEW v{n} AS {query}"))
            .await;
    }
    for (sql, why) in [
        ("CREATE VIEW top AS SELECT a FROM v5", "256"),
        (
            "CREATE OR REPLACE VIEW v0 AS SELECT a FROM v5",
            "cannot read itself",
        ),
    ] {
        let error = db.error(&root, sql).await;
        assert!(error.message.contains(why), "{error:?}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn tables_in_views_and_ctes_count_towards_the_table_limit() {
    let db = limited(Limits::default()).await;
    let root = root();
    db.run(&root, "CREATE VIEW v0 AS SELECT id FROM t").await;
    let doubled = |n: usize| {
        format!(
            "CREATE VIEW v{n} AS SELECT id FROM v{0} UNION ALL SELECT id FROM v{0}",
            n - 1
        )
    };
    for n in 1..=6 {
        db.run(&root, &doubled(n)).await;
    }
    assert_eq!(code(&db, &root, &doubled(7)).await, ErrorCode::InvalidSql);
    assert_eq!(outcome_of(&db, &root, "SELECT id FROM v3").await, Ok(()));
    for sql in [
        "SELECT 1 FROM v6 a, v6 b",
        "WITH c AS (SELECT id FROM v6) SELECT 1 FROM c a, c b, c d, c e, c f",
    ] {
        let error = db.error(&root, sql).await;
        assert_eq!(error.code, ErrorCode::InvalidSql, "{sql}");
        assert!(error.message.contains("256"), "{error:?}");
    }
}

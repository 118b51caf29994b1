//! Tests of concurrent writes to the same rows (I10).

use std::sync::Arc;

use futures::FutureExt as _;
use kalam_link_core::{ErrorCode, Role};
use kalam_model::ServerError;
use tokio::task::JoinSet;

use crate::support::database::{Db, caller};
use crate::support::requests::root;

async fn counter() -> Arc<Db> {
    let db = Arc::new(Db::open());
    let root = root();
    db.run(
        &root,
        "CREATE SHARED TABLE t (id INT PRIMARY KEY, name TEXT, n BIGINT)",
    )
    .await;
    db.run(&root, "INSERT INTO t VALUES (1, 'one', 0), (2, 'two', 0)")
        .await;
    db
}

/// Runs all statements concurrently and returns the row count or the error of each.
async fn race(
    db: &Arc<Db>,
    statements: impl Iterator<Item = String>,
) -> Vec<Result<u64, ServerError>> {
    let mut tasks = JoinSet::new();
    for sql in statements {
        let db = Arc::clone(db);
        tasks.spawn(async move {
            let reply = db.try_run(&root(), &sql, &[]).await;
            reply.map(|reply| reply.row_count)
        });
    }
    tasks.join_all().await
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_concurrent_updates_of_one_row_are_not_lost() {
    for filter in ["id = 1", "name = 'one'", "name LIKE 'o%' AND n >= 0"] {
        let db = counter().await;
        let sql = format!("UPDATE t SET n = n + 1 WHERE {filter}");
        let results = race(&db, std::iter::repeat_n(sql, 50)).await;
        for result in results {
            assert_eq!(result.unwrap(), 1, "{filter}");
        }
        let n = db.rows(&root(), "SELECT n FROM t ORDER BY id").await;
        assert_eq!(n, r#"[["50"],["0"]]"#, "{filter}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_joined_updates_and_writes_inside_with_are_retried_as_a_whole() {
    let db = counter().await;
    db.run(&root(), "CREATE SHARED TABLE log (n BIGINT PRIMARY KEY)")
        .await;
    let sql = "WITH bumped AS (
            UPDATE t SET n = t.n + other.id FROM t other WHERE t.id = 1 AND other.id = 2 RETURNING t.n
        ) INSERT INTO log SELECT n FROM bumped";
    for result in race(&db, std::iter::repeat_n(sql.to_owned(), 10)).await {
        assert_eq!(result.unwrap(), 1);
    }
    let log = db.rows(&root(), "SELECT count(*), max(n) FROM log").await;
    assert_eq!(log, r#"[["10","20"]]"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_updates_of_two_rows_in_any_order_do_not_block_each_other() {
    let db = counter().await;
    let statements = (0..40).map(|index| {
        match index % 4 {
            0 => "UPDATE t SET n = n + 1 WHERE id IN (1, 2)",
            1 => "UPDATE t SET n = n + 1 WHERE id IN (2, 1)",
            2 => "UPDATE t SET n = n + 1",
            _ => {
                "BEGIN; UPDATE t SET n = n + 1 WHERE id = 2; UPDATE t SET n = n + 1 WHERE id = 1; COMMIT"
            }
        }
        .to_owned()
    });
    for result in race(&db, statements).await {
        result.unwrap();
    }
    let n = db.rows(&root(), "SELECT n FROM t ORDER BY id").await;
    assert_eq!(n, r#"[["40"],["40"]]"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_concurrent_transfers_preserve_the_total() {
    let db = counter().await;
    let statements = (0..50).map(|index| {
        let (from, to) = if index % 2 == 0 { (1, 2) } else { (2, 1) };
        format!(
            "BEGIN; UPDATE t SET n = n - {index} WHERE id = {from}; UPDATE t SET n = n + {index} WHERE id = {to}; COMMIT"
        )
    });
    for result in race(&db, statements).await {
        result.unwrap();
    }
    let n = db.rows(&root(), "SELECT sum(n), max(n) FROM t").await;
    assert_eq!(n, r#"[["0","25"]]"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn i12_a_result_without_a_write_waits_for_the_writes_that_it_has_read() {
    for sql in [
        "UPDATE t SET n = n + 1 WHERE id = 1 AND n < 5",
        "UPDATE t SET n = n + 1 + 0 / (5 - n) WHERE id = 1",
    ] {
        let db = counter().await;
        for _ in 0..10 {
            let mut tasks = JoinSet::new();
            for _ in 0..12 {
                let db = Arc::clone(&db);
                tasks.spawn(async move {
                    let reply = db.try_run(&root(), sql, &[]).await;
                    let has_written = reply.is_ok_and(|reply| reply.row_count == 1);
                    let n = db.rows(&root(), "SELECT n FROM t WHERE id = 1").await;
                    assert!(has_written || n == r#"[["5"]]"#, "{sql}: {n}");
                    u64::from(has_written)
                });
            }
            assert_eq!(tasks.join_all().await.iter().sum::<u64>(), 5, "{sql}");
            db.run(&root(), "UPDATE t SET n = 0").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_concurrent_calls_keep_indexes_and_read_each_other_on_cold_rows() {
    let db = Arc::new(Db::on_disk());
    let setup = "CREATE SHARED TABLE t (id INT PRIMARY KEY, n BIGINT UNIQUE);
        CREATE SHARED TABLE log (n BIGINT PRIMARY KEY, other BIGINT);
        CREATE PROCEDURE advance(own INT) LANGUAGE plpgsql AS $$
        DECLARE new_n BIGINT; BEGIN
          UPDATE t SET n = (SELECT max(n) + 1 FROM t) WHERE id = own RETURNING n INTO new_n;
          INSERT INTO log SELECT new_n, n FROM t WHERE id = 3 - own;
        END $$;
        INSERT INTO t VALUES (1, -1), (2, 0); STORAGE FLUSH TABLE t";
    db.run(&root(), setup).await;
    let calls = (0..40).map(|index| format!("CALL advance({})", 1 + index % 4 / 3));
    for result in race(&db, calls).await {
        result.unwrap();
    }
    let log = "SELECT count(*), max(n), count(*) FILTER (WHERE other >= n) FROM log";
    assert_eq!(db.rows(&root(), log).await, r#"[["40","40","0"]]"#);
    assert_eq!(db.rows(&root(), "CHECK DATABASE").await, "[]");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_updates_that_keep_their_size_succeed_at_a_full_quota() {
    let (db, ann) = (Arc::new(Db::open()), caller("ann", Role::User));
    let setup = "CREATE USER ann WITH INTERNAL ROLE user; CREATE USER TABLE own (id INT PRIMARY KEY, n INT)";
    db.run(&root(), setup).await;
    db.run(&ann, "INSERT INTO own VALUES (1, 1)").await;
    db.run(&root(), "ALTER USER ann SET QUOTA 1").await;
    let mut tasks = JoinSet::new();
    for _ in 0..50 {
        let (db, ann) = (Arc::clone(&db), ann.clone());
        tasks.spawn(async move { db.run(&ann, "UPDATE own SET n = n + 1 WHERE id = 1").await });
    }
    tasks.join_all().await;
    assert_eq!(db.rows(&ann, "SELECT n FROM own").await, "[[51]]");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_concurrent_insert_of_a_key_succeeds() {
    let db = counter().await;
    let inserts = (0..50).map(|n| format!("INSERT INTO t VALUES (7, 'seven', {n})"));
    let (won, lost): (Vec<_>, Vec<_>) = race(&db, inserts)
        .await
        .into_iter()
        .partition(Result::is_ok);
    assert_eq!((won.len(), lost.len()), (1, 49));
    for result in lost {
        let error = result.unwrap_err();
        assert_eq!(error.code, ErrorCode::ConstraintViolation);
        assert!(error.message.contains("Primary key violation"), "{error:?}");
    }
    assert_eq!(
        db.rows(&root(), "SELECT count(*) FROM t WHERE id = 7")
            .await,
        r#"[["1"]]"#
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_concurrent_upserts_of_one_key_are_not_lost() {
    let db = counter().await;
    let upsert =
        "INSERT INTO t VALUES (9, 'nine', 1) ON CONFLICT (id) DO UPDATE SET n = t.n + excluded.n";
    for result in race(&db, std::iter::repeat_n(upsert.to_owned(), 50)).await {
        assert_eq!(result.unwrap(), 1);
    }
    assert_eq!(
        db.rows(&root(), "SELECT n FROM t WHERE id = 9").await,
        r#"[["50"]]"#
    );
    let nothing = "INSERT INTO t VALUES (10, 'ten', 1) ON CONFLICT DO NOTHING";
    let counts = race(&db, std::iter::repeat_n(nothing.to_owned(), 50)).await;
    let inserted: u64 = counts.into_iter().map(Result::unwrap).sum();
    assert_eq!(inserted, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_upserts_deletes_and_inserts_of_one_key_never_conflict() {
    let db = counter().await;
    let statements = (0..60).map(|index| {
        match index % 3 {
            0 => "INSERT INTO t VALUES (9, 'nine', 1) ON CONFLICT (id) DO UPDATE SET n = t.n + 1",
            1 => "DELETE FROM t WHERE name = 'nine'",
            _ => "INSERT INTO t VALUES (9, 'nine', 1)",
        }
        .to_owned()
    });
    for result in race(&db, statements).await {
        if let Err(error) = result {
            assert_eq!(error.code, ErrorCode::ConstraintViolation, "{error:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_alter_while_writing_loses_nothing() {
    let db = counter().await;
    let writes = (0..60).map(|index| match index % 3 {
        0 => "UPDATE t SET n = n + 1 WHERE id = 1".to_owned(),
        1 => "UPDATE t SET n = n + 1 WHERE name = 'one'".to_owned(),
        _ => format!(
            "INSERT INTO t (id, name, n) VALUES ({}, 'more', 0)",
            100 + index
        ),
    });
    let alters = (0..6).map(|index| match index % 3 {
        0 => format!("ALTER TABLE t ADD COLUMN c{index} TEXT DEFAULT 'x'"),
        1 => format!("ALTER TABLE t ADD COLUMN c{index} INT NOT NULL DEFAULT 7"),
        _ => "ALTER TABLE t ALTER COLUMN n SET NOT NULL".to_owned(),
    });
    let mut statements: Vec<String> = writes.collect();
    for (index, alter) in alters.enumerate() {
        statements.insert(index * 10, alter);
    }
    for result in race(&db, statements.into_iter()).await {
        result.unwrap();
    }
    let root = root();
    assert_eq!(
        db.rows(&root, "SELECT n FROM t WHERE id = 1").await,
        r#"[["40"]]"#
    );
    assert_eq!(
        db.rows(&root, "SELECT count(*), min(c1), max(c4), min(c0) FROM t")
            .await,
        r#"[["22",7,7,"x"]]"#
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn set_not_null_and_writes_of_null_exclude_each_other() {
    for _ in 0..10 {
        let db = counter().await;
        let mut statements = vec!["UPDATE t SET name = NULL WHERE id = 1".to_owned(); 4];
        statements.insert(2, "ALTER TABLE t ALTER COLUMN name SET NOT NULL".to_owned());
        for result in race(&db, statements.into_iter()).await {
            if let Err(error) = result {
                assert_eq!(error.code, ErrorCode::ConstraintViolation, "{error:?}");
            }
        }
        let root = root();
        let nullable = db
            .rows(&root, "SELECT is_nullable FROM information_schema.columns WHERE table_name = 't' AND column_name = 'name'")
            .await;
        let nulls = db
            .rows(&root, "SELECT count(*) FROM t WHERE name IS NULL")
            .await;
        let agree = (nullable == r#"[["NO"]]"#) == (nulls == r#"[["0"]]"#);
        assert!(agree, "{nullable} {nulls}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_table_while_writing_leaves_no_rows_behind() {
    let db = counter().await;
    let mut statements: Vec<String> = (100..160)
        .map(|id| format!("INSERT INTO t VALUES ({id}, 'x', 1)"))
        .collect();
    statements.insert(20, "DROP TABLE t".to_owned());
    for result in race(&db, statements.into_iter()).await {
        if let Err(error) = result {
            assert_eq!(error.code, ErrorCode::TableNotFound, "{error:?}");
        }
    }
    let root = root();
    db.run(
        &root,
        "CREATE SHARED TABLE t (id INT PRIMARY KEY, name TEXT, n BIGINT)",
    )
    .await;
    assert_eq!(db.rows(&root, "SELECT * FROM t").await, "[]");
}

#[tokio::test(flavor = "multi_thread")]
async fn set_not_null_sees_writes_whose_client_disconnected() {
    for id in 100..130 {
        let db = counter().await;
        let root = root();
        let insert = format!("INSERT INTO t VALUES ({id}, NULL, 0)");
        // Poll the future once, which submits the write, and then drop it.
        let _ = db.try_run(&root, &insert, &[]).now_or_never();
        let altered = db
            .try_run(&root, "ALTER TABLE t ALTER COLUMN name SET NOT NULL", &[])
            .await;
        let nulls = db
            .rows(&root, "SELECT count(*) FROM t WHERE name IS NULL")
            .await;
        assert_eq!(
            altered.is_ok(),
            nulls == r#"[["0"]]"#,
            "{altered:?} {nulls}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn key_lookups_decode_rows_during_schema_changes() {
    let db = counter().await;
    let writer = Arc::clone(&db);
    let altering = tokio::spawn(async move {
        for index in 0..60 {
            let alter = format!("ALTER TABLE t ADD COLUMN c{index} INT");
            writer.run(&root(), &alter).await;
            let write = format!("UPDATE t SET n = n + 1, c{index} = 1 WHERE id = 1");
            writer.run(&root(), &write).await;
        }
    });
    let mut readers = JoinSet::new();
    for sql in [
        "SELECT n FROM t WHERE id = 1",
        "SELECT n FROM t WHERE id IN (1, 2)",
        "BEGIN; SELECT n FROM t WHERE id = 1; ROLLBACK",
        "BEGIN; UPDATE t SET n = n + 1 WHERE id = 1; ROLLBACK",
    ] {
        let (db, altering) = (Arc::clone(&db), altering.abort_handle());
        readers.spawn(async move {
            while !altering.is_finished() {
                db.run(&root(), sql).await;
                // A key lookup never awaits, so without a yield this loop would occupy its thread.
                tokio::task::yield_now().await;
            }
        });
    }
    altering.await.unwrap();
    readers.join_all().await;
}

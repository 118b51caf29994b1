//! Tests that a cached plan runs with the permissions, rows, time and parameters of each execution (I8).

use kalam_executor::Limits;
use kalam_link_core::ErrorCode;
use serde_json::json;

use crate::support::database::Db;
use crate::support::requests::{alice, code, root};

async fn metric(db: &Db, name: &str) -> u64 {
    db.stat(&format!("plan_cache_{name}")).await
}

#[tokio::test]
async fn i8_a_cached_plan_holds_no_rows_user_time_or_parameter() {
    let db = Db::planning();
    db.run(
        &root(),
        "CREATE USER TABLE t (id INT PRIMARY KEY, made TIMESTAMP DEFAULT NOW())",
    )
    .await;
    db.run(
        &root(),
        "CREATE VIEW v AS SELECT id, CURRENT_USER() AS who FROM t WHERE made <= NOW()",
    )
    .await;
    let sql = "SELECT id, who, (SELECT CURRENT_USER()) AS asker FROM v WHERE id > $1";
    let hits = metric(&db, "hits").await;
    for (caller, id, above) in [
        (root(), 1, json!(0)),
        (alice(), 2, json!("0")),
        (root(), 3, json!(1.5)),
    ] {
        db.run(&caller, &format!("INSERT INTO t (id) VALUES ({id})"))
            .await;
        assert_eq!(
            db.rows_with(&caller, sql, &[above]).await,
            json!([[id, caller.user, caller.user]]).to_string()
        );
        let series = "SELECT count(*)::INT FROM generate_series(1, length(CURRENT_USER())::BIGINT)";
        assert_eq!(
            db.rows(&caller, series).await,
            json!([[caller.user.as_str().len()]]).to_string()
        );
    }
    assert_eq!(metric(&db, "hits").await, hits + 2);
}

#[tokio::test]
async fn i8_each_execution_uses_current_permissions_and_definitions() {
    for db in [Db::planning(), Db::open()] {
        let root = root();
        db.run(&root, "CREATE SHARED TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1); CREATE VIEW v AS SELECT id FROM t").await;
        for sql in [
            "SELECT * FROM t",
            "SELECT * FROM v",
            "SELECT * FROM t WHERE false",
        ] {
            db.run(&root, sql).await;
            assert_eq!(code(&db, &alice(), sql).await, ErrorCode::TableNotFound);
        }
        for (change, sql, rows) in [
            (
                "CREATE OR REPLACE VIEW v AS SELECT id + id AS id FROM t",
                "SELECT * FROM v",
                "[[2]]",
            ),
            (
                "ALTER TABLE t ADD COLUMN n INT DEFAULT 5",
                "SELECT * FROM t",
                "[[1,5]]",
            ),
            (
                "CREATE NAMESPACE other; CREATE TABLE other.t (id INT PRIMARY KEY)",
                "USE other; SELECT * FROM t",
                "[]",
            ),
            (
                "DROP VIEW v; DROP TABLE t; CREATE VIEW t AS SELECT 'view'",
                "SELECT * FROM t",
                r#"[["view"]]"#,
            ),
        ] {
            db.run(&root, change).await;
            assert_eq!(db.rows(&root, sql).await, rows, "{change}");
        }
    }
}

#[tokio::test]
async fn plans_are_bounded_in_bytes() {
    let db = Db::with_limits(Limits {
        plan_cache_bytes: 100_000,
        direct_rows_max: 0,
        ..Limits::default()
    });
    for number in 0..100 {
        db.run(
            &root(),
            &format!("SELECT {number}, '{}' AS long", "x".repeat(5_000)),
        )
        .await;
    }
    assert_eq!(metric(&db, "misses").await, 100);
    assert!((1..10).contains(&metric(&db, "entries").await));
    assert!(metric(&db, "bytes").await <= 100_000);
}

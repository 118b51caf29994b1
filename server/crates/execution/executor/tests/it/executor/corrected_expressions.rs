//! Tests that a definition keeps the results of the cluster level at which it was created.

use kalam_link_core::ErrorCode;

use crate::support::database::Db;
use crate::support::requests::{outcome_of, root};

fn create(table: &str) -> String {
    format!(
        "CREATE SHARED TABLE {table} (id INT PRIMARY KEY, s TEXT, doc JSON,
           tag TEXT DEFAULT concat(true, regexp_replace('ab', 'a|ab', '-'), to_hex(-1)),
           span TEXT DEFAULT INTERVAL '1 hour',
           code TEXT GENERATED ALWAYS AS (encode(convert_to(s, 'UTF8'), 'base64')) STORED,
           words TSVECTOR GENERATED ALWAYS AS (to_tsvector(doc)) STORED,
           word TEXT CHECK (regexp_substr(word, 'a|ab') = 'a'), x DOUBLE CHECK (1 / x > 0))"
    )
}

#[tokio::test]
async fn i11_only_a_definition_of_level_20_has_the_corrections() {
    let (db, root) = (Db::open(), root());
    db.set_cluster_level(19);
    db.run(&root, &create("older")).await;
    db.set_cluster_level(20);
    db.run(&root, &create("newer")).await;
    for (table, expected, accepts) in [
        (
            "older",
            "true-bffffffffffffffff PT1H YQ 'k':1 'orders.total_price':2",
            true,
        ),
        (
            "newer",
            "t-ffffffff 01:00:00 YQ== 'orders.total':1 'price':2",
            false,
        ),
    ] {
        let sql = format!(
            r#"ALTER TABLE {table} RENAME s TO name; INSERT INTO {table} (id, name, doc) VALUES (1, 'a', '{{"k": "orders.total_price"}}')"#
        );
        db.run(&root, &sql).await;
        let select = format!("SELECT concat_ws(' ', tag, span, code, words) FROM {table}");
        assert_eq!(
            db.rows(&root, &select).await,
            format!(r#"[["{expected}"]]"#)
        );
        for change in ["word = 'ab'", "x = 0"] {
            let outcome = outcome_of(&db, &root, &format!("UPDATE {table} SET {change}")).await;
            assert_eq!(outcome.is_ok(), accepts, "{table}: {change}");
        }
    }
}

#[tokio::test]
async fn i2_a_view_that_reads_a_setting_waits_for_the_cluster_level() {
    let (db, sql) = (
        Db::open(),
        "CREATE VIEW v AS SELECT current_setting('app.tenant', true) AS tenant",
    );
    db.set_cluster_level(19);
    assert_eq!(
        outcome_of(&db, &root(), sql).await,
        Err(ErrorCode::Unsupported)
    );
    db.set_cluster_level(20);
    db.run(&root(), sql).await;
    assert_eq!(db.rows(&root(), "SELECT * FROM v").await, "[[null]]");
}

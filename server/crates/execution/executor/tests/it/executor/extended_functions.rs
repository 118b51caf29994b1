//! Tests that a stored expression with a function that older servers lack needs a higher cluster level and storage format.
//! A new built-in function must not hide a routine either.

use kalam_link_core::ErrorCode;
use kalam_model::{DefinitionChange, RoutineDef, versioned_msgpack};
use kalam_store::{Family, Reader as _};

use crate::support::database::Db;
use crate::support::requests::{outcome_of, root};

const SETUP: &str = "CREATE SHARED TABLE t (id INT PRIMARY KEY, s TEXT, j JSON, a TIMESTAMP, b TIMESTAMP); CREATE TOPIC news";

const BASIC: [&str; 3] = [
    "ALTER TABLE t ALTER COLUMN a SET DEFAULT NOW() + INTERVAL '1 day' EDITION 3",
    "CREATE POLICY basic ON t FOR INSERT WITH CHECK (lower(s) <> '2026-01-31 18:30') EDITION 2",
    "ALTER TOPIC news ADD SOURCE t ON UPDATE WHERE j ->> 'a' = coalesce(s, '') AND CAST(id * 0.5 AS INT) > 1 EDITION 1",
];

const EXTENDED: [&str; 9] = [
    "ALTER TABLE t ALTER COLUMN s SET DEFAULT md5('a') EDITION 3",
    "CREATE TABLE u (id UUID PRIMARY KEY DEFAULT gen_random_uuid() EDITION 3)",
    "CREATE POLICY extended ON t FOR INSERT WITH CHECK (s ~ 'a') EDITION 2",
    "ALTER TOPIC news ADD SOURCE t ON INSERT WHERE j ? 'a' EDITION 1",
    "ALTER TOPIC news ADD SOURCE t ON INSERT WHERE mod(id, 2) = 0 EDITION 1",
    "ALTER TOPIC news ADD SOURCE t ON INSERT WHERE concat(a) = s EDITION 1",
    "ALTER TOPIC news ADD SOURCE t ON INSERT WHERE b - a > INTERVAL '1 hour' EDITION 1",
    "ALTER TOPIC news ADD SOURCE t ON INSERT WHERE a > '2026-01-31 18:30' EDITION 1",
    "ALTER TOPIC news ADD SOURCE t ON INSERT WHERE s::jsonb ->> 'a' = 'b' EDITION 1",
];

async fn with_basic_expressions() -> Db {
    let db = Db::open();
    db.run(&root(), SETUP).await;
    db.run(&root(), &BASIC.join("; ")).await;
    db
}

fn format_version(db: &Db) -> u32 {
    let record = db.engine.snapshot().get(Family::Meta, &[1]).unwrap();
    versioned_msgpack::decode(&record.unwrap()).unwrap()
}

#[tokio::test]
async fn i11_only_an_extended_function_raises_the_format() {
    for sql in EXTENDED {
        let db = with_basic_expressions().await;
        assert!(format_version(&db) < 8);
        db.run(&root(), sql).await;
        assert_eq!(format_version(&db), 8, "{sql}");
    }
}

async fn at_level(level: u32) -> Db {
    let db = Db::open();
    db.run(&root(), SETUP).await;
    db.set_cluster_level(level);
    db
}

#[tokio::test]
async fn i2_an_extended_function_waits_for_the_cluster_level() {
    let db = at_level(2).await;
    db.run(&root(), &BASIC.join("; ")).await;
    for sql in EXTENDED {
        let outcome = outcome_of(&db, &root(), sql).await;
        assert_eq!(outcome, Err(ErrorCode::Unsupported), "{sql}");
    }
}

#[tokio::test]
async fn i2_an_extended_routine_waits_for_the_cluster_level() {
    let db = at_level(16).await;
    db.run(
        &root(),
        "CREATE FUNCTION f() RETURNS INT LANGUAGE sql AS 'SELECT 1'",
    )
    .await;
    for sql in [
        "CREATE FUNCTION g(OUT n INT) LANGUAGE sql AS 'SELECT 1'",
        "CREATE PROCEDURE g() LANGUAGE plpgsql AS 'DECLARE n INT; BEGIN FOREACH n IN ARRAY ARRAY[1] LOOP END LOOP; END'",
    ] {
        let outcome = outcome_of(&db, &root(), sql).await;
        assert_eq!(outcome, Err(ErrorCode::Unsupported), "{sql}");
    }
}

#[tokio::test]
async fn i11_calls_for_each_row_and_newer_stored_forms_need_level_17_and_format_20() {
    const FUNCTION: &str = "CREATE FUNCTION f(n INT) RETURNS INT LANGUAGE sql AS 'SELECT n'";
    for sql in [
        "CREATE VIEW v AS SELECT f(id) FROM t",
        "CREATE FUNCTION g() RETURNS INT LANGUAGE sql AS 'SELECT max(f(id)) FROM t'",
        "ALTER TABLE t ADD CHECK (cardinality(string_to_array(s, ',')) < 3)",
        "ALTER TABLE t ADD CHECK (coalesce(b - a, '1 day') > INTERVAL '1 hour')",
        r"ALTER TABLE t ADD CHECK (s ~ '\ya')",
        "ALTER TABLE t ALTER COLUMN s SET DEFAULT CAST(random() AS VARCHAR(4))",
    ] {
        let db = at_level(16).await;
        db.run(&root(), FUNCTION).await;
        assert_eq!(
            outcome_of(&db, &root(), sql).await,
            Err(ErrorCode::Unsupported),
            "{sql}"
        );
        assert!(format_version(&db) < 20);
        db.set_cluster_level(17);
        db.run(&root(), sql).await;
        assert_eq!(format_version(&db), 20, "{sql}");
    }
}

#[tokio::test]
async fn i11_stored_calls_of_pgcrypto_need_level_20_and_format_22() {
    for sql in [
        "ALTER TABLE t ALTER s SET DEFAULT encode(extensions.gen_random_bytes(4), 'hex')",
        "ALTER TABLE t ADD CHECK (length(digest(s, 'sha1')) = 20)",
        "CREATE TABLE u (s TEXT PRIMARY KEY, hash BYTEA GENERATED ALWAYS AS (digest(s, 'md5')) STORED)",
    ] {
        let db = at_level(19).await;
        let outcome = outcome_of(&db, &root(), sql).await;
        assert_eq!(outcome, Err(ErrorCode::Unsupported), "{sql}");
        db.set_cluster_level(20);
        db.run(&root(), sql).await;
        assert_eq!(format_version(&db), 22, "{sql}");
    }
}

#[tokio::test]
async fn i2_policies_and_sources_reject_the_forms_of_level_17() {
    let db = at_level(17).await;
    for condition in [
        "string_to_array(s, ',') @> ARRAY['a']",
        "length(digest(s, 'sha1')) = id",
        "encode(convert_to(s, 'UTF8'), 'escape') = s",
    ] {
        for sql in [
            format!("ALTER TOPIC news ADD SOURCE t ON INSERT WHERE {condition}"),
            format!("CREATE POLICY p ON t USING ({condition})"),
        ] {
            assert_eq!(
                outcome_of(&db, &root(), &sql).await,
                Err(ErrorCode::Unsupported),
                "{sql}"
            );
        }
    }
}

#[tokio::test]
async fn i11_stored_uses_of_search_need_level_5_and_format_10() {
    for sql in [
        "CREATE INDEX ON t USING fulltext (s)",
        "ALTER TABLE t ADD COLUMN e EMBEDDING(2); CREATE INDEX ON t USING vector (e)",
        "CREATE TABLE u (s TEXT PRIMARY KEY CHECK (NOT TEXT_MATCH(s, 'spam')))",
        "ALTER TABLE t ALTER COLUMN j SET DEFAULT text_highlights('a', 'a')",
        "CREATE POLICY p ON t USING (id = 1 OR text_match(s, 'public'))",
    ] {
        assert_eq!(
            outcome_of(&at_level(4).await, &root(), sql).await,
            Err(ErrorCode::Unsupported),
            "{sql}"
        );
        let db = with_basic_expressions().await;
        db.set_cluster_level(5);
        db.run(&root(), sql).await;
        assert_eq!(format_version(&db), 10, "{sql}");
    }
}

#[tokio::test]
async fn i11_analyzer_version_2_needs_level_9_and_format_14() {
    let source = "ALTER TOPIC news ADD SOURCE t ON INSERT WHERE text_match(s, 'urgent') EDITION 2";
    assert_eq!(
        outcome_of(&at_level(8).await, &root(), source).await,
        Err(ErrorCode::Unsupported)
    );
    for sql in [source, "CREATE INDEX ON t USING fulltext (s)"] {
        let db = with_basic_expressions().await;
        db.run(&root(), sql).await;
        assert_eq!(format_version(&db), 14, "{sql}");
    }
}

#[tokio::test]
async fn i11_file_columns_need_level_6_and_format_11() {
    for sql in [
        "CREATE TABLE u (id INT PRIMARY KEY, f FILE)",
        "ALTER TABLE t ADD COLUMN f FILE",
    ] {
        assert_eq!(
            outcome_of(&at_level(5).await, &root(), sql).await,
            Err(ErrorCode::Unsupported),
            "{sql}"
        );
        let db = with_basic_expressions().await;
        db.run(&root(), sql).await;
        assert_eq!(format_version(&db), 11, "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_routine_keeps_its_callers_when_its_name_becomes_built_in() {
    let (db, root) = (Db::open(), root());
    let create = |name: &str, result: &str| {
        format!(
            "CREATE OR REPLACE FUNCTION {name}(word TEXT) RETURNS TEXT LANGUAGE sql AS $$ SELECT {result} $$"
        )
    };
    db.run(&root, &create("shout", "word || '!'")).await;
    let call = "SELECT unaccent('a')";
    assert_eq!(db.rows(&root, call).await, r#"[["a"]]"#);
    // Only an older release could create this routine with SQL.
    let mut old = RoutineDef::clone(db.engine.catalog().routines().next().unwrap());
    old.id.name = "unaccent".into();
    let qualified = format!(r#"SELECT "{}".unaccent('a')"#, old.id.namespace.as_str());
    let change = DefinitionChange {
        routines: vec![old],
        ..DefinitionChange::default()
    };
    db.engine.change_definitions(change).await.unwrap();
    db.run(&root, &create("relay", "unaccent(word)")).await;
    let per_row = "SELECT unaccent(w) FROM (SELECT 'a' AS w) words";
    for sql in [call, qualified.as_str(), per_row, "SELECT relay('a')"] {
        assert_eq!(db.rows(&root, sql).await, r#"[["a!"]]"#, "{sql}");
    }
    db.run(&root, &create("unaccent", "word || '?'")).await;
    assert_eq!(db.rows(&root, call).await, r#"[["a?"]]"#);
    db.run(&root, "DROP FUNCTION unaccent").await;
    assert_eq!(db.rows(&root, call).await, r#"[["a"]]"#);
}

//! Tests that a definition gets the newest edition that the cluster supports, and keeps it.

use kalam_link_core::http::SqlRequest;
use kalam_link_core::{ErrorCode, Role};

use crate::support::database::{Db, caller};
use crate::support::requests::{alice, outcome_of, root, send};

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

/// Runs statements as root, and returns their results as JSON.
async fn results(db: &Db, sql: &str) -> String {
    let request = SqlRequest {
        sql: sql.to_owned(),
        ..SqlRequest::default()
    };
    send(db, &root(), &request).await.unwrap()
}

const DOCS: &str = "CREATE SHARED TABLE docs (id INT PRIMARY KEY, code TEXT); CREATE TOPIC news";

/// A condition that holds for `YQ` before edition 5, and for `YQ==` in that edition.
const IS_A: &str = "code = encode('a', 'base64')";

#[tokio::test]
async fn i2_conditions_get_edition_5_at_level_21_and_a_notice_before() {
    for (level, id, has_notice) in [(20, 1, true), (21, 2, false)] {
        let db = Db::open();
        db.set_cluster_level(level);
        db.run(&root(), DOCS).await;
        for sql in [
            format!("CREATE POLICY p ON docs USING ({IS_A})"),
            format!("ALTER TOPIC news ADD SOURCE docs ON INSERT WHERE {IS_A}"),
            format!("CREATE UNIQUE INDEX ON docs (code) WHERE {IS_A}"),
        ] {
            let result = results(&db, &sql).await;
            assert_eq!(result.contains("has edition 2"), has_notice, "{result}");
        }
        let explicit = "CREATE POLICY q ON docs USING (false) EDITION 5";
        assert_eq!(
            outcome_of(&db, &root(), explicit).await.is_ok(),
            level == 21
        );

        db.set_cluster_level(21);
        db.run(
            &root(),
            "ALTER POLICY p ON docs RENAME TO r; INSERT INTO docs VALUES (1, 'YQ'), (2, 'YQ==')",
        )
        .await;
        assert_eq!(
            db.rows(&alice(), "SELECT id FROM docs").await,
            format!("[[{id}]]")
        );
        db.run(&root(), "CREATE USER 'ada' INTERNAL ROLE dba").await;
        let messages = db
            .rows(&caller("ada", Role::Dba), "CONSUME FROM news FROM EARLIEST")
            .await;
        for (own, code) in [(1, "YQ"), (2, "YQ==")] {
            assert_eq!(
                messages.contains(&format!(r#"{code}\""#)),
                own == id,
                "{messages}"
            );
            let duplicate = format!("INSERT INTO docs VALUES ({own} + 2, '{code}')");
            assert_eq!(
                outcome_of(&db, &root(), &duplicate).await.is_err(),
                own == id
            );
            let upsert = format!(
                "INSERT INTO docs VALUES ({own} + 4, '{code}') ON CONFLICT (code) WHERE {IS_A} DO NOTHING"
            );
            let inserted = db.try_run(&root(), &upsert, &[]).await.unwrap().row_count;
            assert_eq!(inserted, u64::from(own != id));
        }
    }
}

#[tokio::test]
async fn a_dump_has_the_edition_of_each_older_definition() {
    let (db, copy) = (Db::open(), Db::open());
    db.set_cluster_level(19);
    db.run(&root(), &create("older")).await;
    db.run(
        &root(),
        "ALTER TABLE older ADD CHECK (id > 0) NOT VALID; ALTER TABLE older ADD n INT DEFAULT 1",
    )
    .await;
    let show = "SHOW CREATE TABLE older";
    let dump = db.rows(&root(), show).await;
    let counts = ["EDITION 3", "EDITION 4"].map(|clause| dump.matches(clause).count());
    assert_eq!(counts, [5, 2], "{dump}");
    for [statement] in serde_json::from_str::<Vec<[String; 1]>>(&dump).unwrap() {
        copy.run(&root(), &statement).await;
    }
    assert_eq!(copy.rows(&root(), show).await, dump);
}

#[tokio::test]
async fn a_definition_that_the_newest_edition_rejects_gets_a_notice_or_an_error() {
    let db = Db::open();
    db.run(
        &root(),
        "CREATE SHARED TABLE t (id INT PRIMARY KEY, a INT[], n INT, u UUID, s TEXT); CREATE TOPIC news",
    )
    .await;
    // Before edition 4, `array_dims` returns an array, and one literal can be read as a UUID and as a string.
    for (sql, older) in [
        (
            "ALTER TABLE t ADD CHECK (cardinality(array_dims(a)) = 1)",
            3,
        ),
        (
            "ALTER TABLE t ALTER n SET DEFAULT cardinality(array_dims(ARRAY[1]))",
            3,
        ),
        (
            "CREATE POLICY p ON t USING ('A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11' IN (u, s))",
            2,
        ),
        (
            "ALTER TOPIC news ADD SOURCE t ON INSERT WHERE 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11' IN (u, s)",
            2,
        ),
    ] {
        let explicit = format!("{sql} EDITION 5");
        assert!(outcome_of(&db, &root(), &explicit).await.is_err(), "{sql}");
        let result = results(&db, sql).await;
        assert!(result.contains(&format!("has edition {older}")), "{result}");
        assert!(result.contains("edition 5 rejects it"), "{result}");
    }
}

#[tokio::test]
async fn a_dump_has_the_edition_and_the_options_of_a_source() {
    let db = Db::open();
    let clauses = "ON INSERT WHERE id > 0 EDITION 1 WITH (PAYLOAD='key', ORDERING_KEY='code')";
    db.run(
        &root(),
        &format!("{DOCS}; ALTER TOPIC news ADD SOURCE docs {clauses}"),
    )
    .await;
    let dump = db.rows(&root(), "SHOW CREATE NAMESPACE default").await;
    assert!(dump.contains(clauses), "{dump}");
}

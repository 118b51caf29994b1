//! Tests of ALTER TABLE with rows of older schema versions, and of DROP, namespaces and views.

use kalam_link_core::ErrorCode;

use crate::support::database::Db;
use crate::support::requests::{code, root};

async fn table() -> Db {
    let db = Db::open();
    let root = root();
    db.run(
        &root,
        "CREATE SHARED TABLE t (id INT PRIMARY KEY, s SMALLINT, f REAL, p DECIMAL(5,2), v VARCHAR(3), x TEXT)",
    )
    .await;
    db.run(
        &root,
        "INSERT INTO t VALUES (1, 1, 0.1, 123.45, 'abc', 'old'), (2, NULL, NULL, NULL, NULL, NULL)",
    )
    .await;
    db
}

/// Reads `columns` through the planner and by primary key, checks that the results are equal, and returns them.
async fn read_both_ways(db: &Db, columns: &str) -> String {
    let root = root();
    let planned = db
        .with_direct_rows(0)
        .rows(&root, &format!("SELECT {columns} FROM t ORDER BY id"))
        .await;
    let by_key = db
        .rows(
            &root,
            &format!("SELECT {columns} FROM t WHERE id IN (1, 2, 3, 4, 5) ORDER BY id"),
        )
        .await;
    assert_eq!(planned, by_key, "{columns}");
    planned
}

#[tokio::test]
async fn existing_rows_get_the_default_at_the_time_of_add_column() {
    let db = table().await;
    let root = root();
    db.run(&root, "ALTER TABLE t ADD COLUMN a INT DEFAULT 7")
        .await;
    db.run(
        &root,
        "ALTER TABLE t ADD COLUMN at TIMESTAMP NOT NULL DEFAULT NOW()",
    )
    .await;
    db.run(&root, "ALTER TABLE t ADD COLUMN b TEXT").await;
    let first = read_both_ways(&db, "a, at, b").await;
    db.run(&root, "ALTER TABLE t ALTER COLUMN a SET DEFAULT 8")
        .await;
    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    assert_eq!(read_both_ways(&db, "a, at, b").await, first);
    db.run(&root, "INSERT INTO t (id) VALUES (3)").await;
    db.run(&root, "ALTER TABLE t ALTER COLUMN a DROP DEFAULT")
        .await;
    db.run(&root, "INSERT INTO t (id) VALUES (4)").await;
    assert_eq!(read_both_ways(&db, "a").await, "[[7],[7],[8],[null]]");
    let later = db
        .rows(
            &root,
            "SELECT count(*) FROM t WHERE id > 2 AND at > (SELECT at FROM t WHERE id = 1)",
        )
        .await;
    assert_eq!(later, r#"[["2"]]"#);
    // An existing row keeps the value when it is updated.
    db.run(&root, "UPDATE t SET x = 'new' WHERE id = 1").await;
    assert_eq!(read_both_ways(&db, "a").await, "[[7],[7],[8],[null]]");
    let unchanged = db
        .rows(&root, "SELECT count(DISTINCT at) FROM t WHERE id < 3")
        .await;
    assert_eq!(unchanged, r#"[["1"]]"#);
}

#[tokio::test]
async fn a_renamed_column_keeps_its_values() {
    let db = table().await;
    let root = root();
    db.run(&root, "ALTER TABLE t RENAME COLUMN x TO y").await;
    db.run(&root, "ALTER TABLE t RENAME COLUMN v TO x").await;
    assert_eq!(
        read_both_ways(&db, "x, y").await,
        r#"[["abc","old"],[null,null]]"#
    );
    assert_eq!(
        code(&db, &root, "SELECT v FROM t").await,
        ErrorCode::InvalidSql
    );
    assert_eq!(
        code(&db, &root, "ALTER TABLE t RENAME COLUMN x TO y").await,
        ErrorCode::AlreadyExists
    );
    assert_eq!(
        code(&db, &root, "ALTER TABLE t RENAME COLUMN x TO _y").await,
        ErrorCode::InvalidInput
    );
    db.run(&root, "ALTER TABLE t RENAME COLUMN id TO key").await;
    let row = db.rows(&root, "SELECT y FROM t WHERE key = 1").await;
    assert_eq!(row, r#"[["old"]]"#);
}

#[tokio::test]
async fn re_adding_a_dropped_column_does_not_restore_its_values() {
    let db = table().await;
    let root = root();
    db.run(&root, "ALTER TABLE t DROP COLUMN x").await;
    assert_eq!(
        code(&db, &root, "SELECT x FROM t").await,
        ErrorCode::InvalidSql
    );
    db.run(&root, "ALTER TABLE t ADD COLUMN x INT").await;
    assert_eq!(read_both_ways(&db, "id, x").await, "[[1,null],[2,null]]");
    db.run(&root, "UPDATE t SET x = 5 WHERE id = 1").await;
    db.run(&root, "ALTER TABLE t DROP COLUMN x").await;
    db.run(&root, "ALTER TABLE t ADD COLUMN x INT DEFAULT 6")
        .await;
    assert_eq!(read_both_ways(&db, "id, x").await, "[[1,6],[2,6]]");
    assert_eq!(
        code(&db, &root, "ALTER TABLE t DROP COLUMN id").await,
        ErrorCode::InvalidSql
    );
    db.run(&root, "ALTER TABLE t DROP COLUMN IF EXISTS nope")
        .await;
    db.run(&root, "ALTER TABLE t ADD COLUMN IF NOT EXISTS x TEXT")
        .await;
    assert_eq!(
        code(&db, &root, "ALTER TABLE t ADD COLUMN x TEXT").await,
        ErrorCode::AlreadyExists
    );
}

#[tokio::test]
async fn modify_column_widens_a_type() {
    let db = table().await;
    let root = root();
    for (change, expected) in [
        ("s INT", "[[1],[null]]"),
        ("s BIGINT", r#"[["1"],[null]]"#),
        ("p DECIMAL(12,4)", r#"[["123.4500"],[null]]"#),
        ("v VARCHAR(10)", r#"[["abc"],[null]]"#),
        ("v TEXT", r#"[["abc"],[null]]"#),
    ] {
        db.run(&root, &format!("ALTER TABLE t MODIFY COLUMN {change}"))
            .await;
        let column = change.split(' ').next().unwrap();
        assert_eq!(read_both_ways(&db, column).await, expected, "{change}");
    }
    db.run(
        &root,
        "INSERT INTO t VALUES (3, 9223372036854775807, 0.1, 12345678.1234, 'longer than 10', NULL)",
    )
    .await;
    for filter in [
        "p = 123.45",
        "s = 1 AND id < 5",
        "v = 'abc'",
        "p < 124 AND p > 123",
        "p = 123.4500 AND id = 1",
    ] {
        let sql = format!("SELECT id FROM t WHERE {filter}");
        assert_eq!(db.rows(&root, &sql).await, "[[1]]", "{filter}");
    }
    assert_eq!(
        db.rows(&root, "SELECT max(s), max(p) FROM t").await,
        r#"[["9223372036854775807","12345678.1234"]]"#
    );
    db.run(&root, "ALTER TABLE t MODIFY COLUMN f DOUBLE").await;
    let f = db
        .rows(
            &root,
            "SELECT f > 0.0999 AND f < 0.1001 FROM t WHERE id = 1",
        )
        .await;
    assert_eq!(f, "[[true]]");
    for narrower in [
        "s INT",
        "p DECIMAL(12,2)",
        "p DECIMAL(11,4)",
        "p DECIMAL(12,5)",
        "v VARCHAR(10)",
        "f REAL",
        "x INT",
        "s TEXT",
        "x JSON",
    ] {
        let sql = format!("ALTER TABLE t MODIFY COLUMN {narrower}");
        assert_eq!(
            code(&db, &root, &sql).await,
            ErrorCode::InvalidInput,
            "{sql}"
        );
    }
    let key = code(&db, &root, "ALTER TABLE t MODIFY COLUMN id BIGINT").await;
    assert_eq!(key, ErrorCode::InvalidInput);
    // ALTER COLUMN … TYPE rewrites the table instead.
    db.run(&root, "ALTER TABLE t ALTER p TYPE DECIMAL(12,2), ALTER f TYPE REAL, ALTER s TYPE TEXT, ALTER id TYPE BIGINT").await;
    assert_eq!(
        db.rows(&root, "SELECT id, s, f, p FROM t WHERE id = 3")
            .await,
        r#"[["3","9223372036854775807",0.1,"12345678.12"]]"#
    );
}

#[tokio::test]
async fn not_null_is_checked_against_existing_rows() {
    let db = table().await;
    let root = root();
    for sql in [
        "ALTER TABLE t ALTER COLUMN x SET NOT NULL",
        "ALTER TABLE t MODIFY COLUMN x TEXT NOT NULL",
        "ALTER TABLE t ADD COLUMN c INT NOT NULL",
    ] {
        let error = db.error(&root, sql).await;
        assert_eq!(error.code, ErrorCode::ConstraintViolation, "{sql}");
        assert!(error.message.contains("cannot be null"), "{error:?}");
    }
    // Rows that are older than the column count as NULL too.
    db.run(&root, "ALTER TABLE t ADD COLUMN c INT").await;
    db.run(&root, "UPDATE t SET c = 1 WHERE id = 1").await;
    let error = code(&db, &root, "ALTER TABLE t ALTER COLUMN c SET NOT NULL").await;
    assert_eq!(error, ErrorCode::ConstraintViolation);
    db.run(&root, "UPDATE t SET c = 2, x = 'x' WHERE id = 2")
        .await;
    db.run(&root, "ALTER TABLE t ALTER COLUMN c SET NOT NULL")
        .await;
    db.run(&root, "ALTER TABLE t MODIFY COLUMN x TEXT NOT NULL")
        .await;
    for sql in [
        "INSERT INTO t (id, x) VALUES (3, 'x')",
        "INSERT INTO t (id, c) SELECT 3, 3",
        "UPDATE t SET c = NULL WHERE id = 1",
        "UPDATE t SET c = NULL WHERE x = 'old'",
        "INSERT INTO t (id, c, x) VALUES (1, 1, 'x') ON CONFLICT (id) DO UPDATE SET x = NULL",
    ] {
        let error = db.error(&root, sql).await;
        assert_eq!(error.code, ErrorCode::ConstraintViolation, "{sql}");
        assert!(error.message.contains("cannot be null"), "{error:?}");
    }
    db.run(&root, "ALTER TABLE t ALTER COLUMN c DROP NOT NULL")
        .await;
    db.run(&root, "UPDATE t SET c = NULL WHERE id = 1").await;
}

#[tokio::test]
async fn cached_statements_are_recompiled_after_a_schema_change() {
    let db = table().await;
    let root = root();
    let reads = [
        "SELECT * FROM t WHERE id = 1",
        "SELECT * FROM t ORDER BY id LIMIT 1",
    ];
    let insert = "INSERT INTO t VALUES (3, 1, 1, 1, 'a', 'b') ON CONFLICT (id) DO UPDATE SET x = excluded.x RETURNING *";
    for sql in reads {
        assert_eq!(
            db.rows(&root, sql).await,
            r#"[[1,1,0.1,"123.45","abc","old"]]"#
        );
    }
    db.run(&root, insert).await;
    db.run(&root, "ALTER TABLE t DROP COLUMN s").await;
    db.run(&root, "ALTER TABLE t ADD COLUMN z INT DEFAULT 5")
        .await;
    for sql in reads {
        assert_eq!(
            db.rows(&root, sql).await,
            r#"[[1,0.1,"123.45","abc","old",5]]"#
        );
    }
    let error = code(&db, &root, insert).await;
    assert_ne!(error, ErrorCode::InternalError);
    db.run(&root, "DROP TABLE t").await;
    for sql in reads {
        assert_eq!(code(&db, &root, sql).await, ErrorCode::TableNotFound);
    }
    db.run(&root, "CREATE SHARED TABLE t (x TEXT, id INT PRIMARY KEY)")
        .await;
    for sql in reads {
        assert_eq!(db.rows(&root, sql).await, "[]", "old rows");
    }
    db.run(&root, "INSERT INTO t VALUES ('n', 1)").await;
    for sql in reads {
        assert_eq!(db.rows(&root, sql).await, r#"[["n",1]]"#);
    }
}

#[tokio::test]
async fn dropping_a_namespace_drops_its_contents() {
    let db = Db::open();
    let root = root();
    for sql in [
        "CREATE NAMESPACE n",
        "CREATE SHARED TABLE n.t (id INT PRIMARY KEY)",
        "INSERT INTO n.t VALUES (1)",
        "CREATE VIEW n.v AS SELECT * FROM t",
        "CREATE VIEW n.w AS SELECT * FROM n.v",
    ] {
        db.run(&root, sql).await;
    }
    let error = db.error(&root, "DROP NAMESPACE n").await;
    assert!(error.hint.is_some_and(|hint| hint.contains("CASCADE")));
    assert_eq!(db.rows(&root, "SELECT * FROM n.w").await, "[[1]]");
    db.run(&root, "DROP NAMESPACE n CASCADE").await;
    for sql in [
        "SELECT * FROM n.t",
        "SELECT * FROM n.v",
        "INSERT INTO n.t VALUES (1)",
    ] {
        assert_eq!(
            code(&db, &root, sql).await,
            ErrorCode::TableNotFound,
            "{sql}"
        );
    }
    assert_eq!(
        code(&db, &root, "DROP NAMESPACE n").await,
        ErrorCode::NamespaceNotFound
    );
    let missing = code(&db, &root, "CREATE SHARED TABLE n.t (id INT PRIMARY KEY)").await;
    assert_eq!(missing, ErrorCode::NamespaceNotFound);
    db.run(&root, "CREATE NAMESPACE n").await;
    db.run(&root, "CREATE SHARED TABLE n.t (id INT PRIMARY KEY)")
        .await;
    assert_eq!(db.rows(&root, "SELECT * FROM n.t").await, "[]");
    assert_eq!(
        code(&db, &root, "SELECT * FROM n.v").await,
        ErrorCode::TableNotFound
    );
}

#[tokio::test]
async fn views_cannot_read_themselves() {
    let db = table().await;
    let root = root();
    db.run(&root, "CREATE VIEW a AS SELECT id FROM t").await;
    db.run(&root, "CREATE VIEW b AS SELECT id FROM a").await;
    for sql in [
        "CREATE OR REPLACE VIEW a AS SELECT id FROM b",
        "CREATE OR REPLACE VIEW a AS SELECT id FROM a",
        "CREATE OR REPLACE VIEW a AS SELECT id FROM t WHERE id IN (SELECT id FROM default.b)",
    ] {
        assert_eq!(
            code(&db, &root, sql).await,
            ErrorCode::InvalidInput,
            "{sql}"
        );
    }
    assert_eq!(
        code(&db, &root, "CREATE VIEW a AS SELECT 1 AS x").await,
        ErrorCode::AlreadyExists
    );
    assert_eq!(
        code(&db, &root, "CREATE VIEW t AS SELECT 1 AS x").await,
        ErrorCode::AlreadyExists
    );
    assert_eq!(
        code(&db, &root, "CREATE SHARED TABLE a (id INT PRIMARY KEY)").await,
        ErrorCode::AlreadyExists
    );
    assert_eq!(
        code(&db, &root, "CREATE VIEW c AS SELECT * FROM missing").await,
        ErrorCode::TableNotFound
    );
    assert_eq!(
        code(&db, &root, "DROP TABLE a").await,
        ErrorCode::InvalidSql
    );
    assert_eq!(
        db.rows(&root, "SELECT * FROM b ORDER BY id").await,
        "[[1],[2]]"
    );
    // Dropping and re-creating a view cannot introduce a cycle either.
    let orphan = "CREATE NAMESPACE n; CREATE VIEW n.a AS SELECT id FROM default.t;
        CREATE OR REPLACE VIEW b AS SELECT id FROM n.a; DROP NAMESPACE n CASCADE; CREATE NAMESPACE n";
    db.run(&root, orphan).await;
    let cycle = code(&db, &root, "CREATE VIEW n.a AS SELECT id FROM default.b").await;
    assert!(
        matches!(cycle, ErrorCode::InvalidInput | ErrorCode::TableNotFound),
        "{cycle:?}"
    );
}

#[tokio::test]
async fn changes_and_drops_are_in_the_audit_log() {
    let db = Db::open();
    let root = root();
    for sql in [
        "CREATE NAMESPACE n",
        "ALTER NAMESPACE n SET DESCRIPTION 'd'",
        "CREATE SHARED TABLE n.t (id INT PRIMARY KEY)",
        "ALTER TABLE n.t ADD COLUMN a INT",
        "CREATE OR REPLACE VIEW n.v AS SELECT id FROM n.t",
        "CREATE OR REPLACE VIEW n.v AS SELECT a FROM n.t",
        "DROP VIEW n.v",
        "DROP TABLE n.t",
        "DROP NAMESPACE n",
    ] {
        db.run(&root, sql).await;
    }
    let log = "SELECT action, target FROM system.audit_log ORDER BY timestamp";
    assert_eq!(
        db.rows(&root, log).await,
        r#"[["ALTER_NAMESPACE","n"],["ALTER_TABLE","n.t"],["ALTER_VIEW","n.v"],["DROP_VIEW","n.v"],["DROP_TABLE","n.t"],["DROP_NAMESPACE","n"]]"#
    );
}

#[tokio::test]
async fn a_stored_view_with_an_assertion_can_be_shown_but_not_read() {
    let (db, root) = (table().await, root());
    db.run(&root, "CREATE VIEW v AS SELECT id, true AS ok FROM t")
        .await;
    let id = kalam_model::TableId::new(kalam_model::Namespace::default_namespace(), "v").unwrap();
    let mut view = kalam_model::ViewDef::clone(db.engine.catalog().view(&id).unwrap());
    view.query = "SELECT id, assert_true(false) AS ok FROM t".to_owned();
    db.engine.put_view(view, true).await.unwrap();
    let error = db.error(&root, "SELECT id FROM v WHERE id = 1").await;
    assert_eq!(error.code, ErrorCode::Unsupported);
    for sql in ["SHOW CREATE VIEW v", "SHOW CREATE NAMESPACE default"] {
        let shown = db.rows(&root, sql).await;
        let warning = "view `default.v` is broken: `assert_true` in a view";
        assert!(shown.contains(warning), "{shown}");
        assert!(shown.contains("-- CREATE VIEW "), "{shown}");
    }
    db.run(&root, "DROP VIEW v").await;
}

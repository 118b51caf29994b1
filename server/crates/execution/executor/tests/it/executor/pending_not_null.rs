//! Tests of the pending column that an earlier release leaves behind if it crashes while it makes a column NOT NULL.

use std::sync::Arc;

use kalam_engine::Table;
use kalam_link_core::ErrorCode;
use kalam_model::{Namespace, TableDef, TableId};

use crate::support::database::Db;
use crate::support::requests::{code, root};

const SET_NOT_NULL: &str = "ALTER TABLE t ALTER COLUMN c SET NOT NULL";
const INSERT_NULL: &str = "INSERT INTO t (id) VALUES (9)";

fn table(db: &Db) -> Arc<Table> {
    let id = TableId::new(Namespace::default_namespace(), "t").unwrap();
    db.engine.catalog().table(&id).cloned().unwrap()
}

fn is_pending(db: &Db) -> bool {
    !table(db).def.options.pending_not_null.is_empty()
}

/// Returns a database in the state that such a crash leaves behind.
async fn interrupted(rows: &str) -> Db {
    let db = Db::open();
    let create = "CREATE SHARED TABLE t (id INT PRIMARY KEY, c INT)";
    db.run(&root(), &format!("{create}; {rows}")).await;
    let mut def = TableDef::clone(&table(&db).def);
    def.schema_version += 1;
    def.options.pending_not_null.insert(def.columns[1].id);
    db.engine.alter_table(def).await.unwrap();
    db
}

#[tokio::test]
async fn a_pending_column_rejects_null_and_set_not_null_finishes_it() {
    let db = interrupted("INSERT INTO t VALUES (1, 1)").await;
    for sql in [INSERT_NULL, "UPDATE t SET c = NULL WHERE id = 1"] {
        assert_eq!(
            code(&db, &root(), sql).await,
            ErrorCode::ConstraintViolation
        );
    }
    db.run(&root(), SET_NOT_NULL).await;
    assert!(!is_pending(&db) && !table(&db).def.columns[1].nullable);
}

#[tokio::test]
async fn a_pending_column_accepts_null_again_after_drop_not_null() {
    let db = interrupted("INSERT INTO t VALUES (1, 1), (2, NULL)").await;
    assert_eq!(
        code(&db, &root(), SET_NOT_NULL).await,
        ErrorCode::ConstraintViolation
    );
    db.run(&root(), "ALTER TABLE t ALTER COLUMN c DROP NOT NULL")
        .await;
    db.run(&root(), INSERT_NULL).await;
    let values = db.rows(&root(), "SELECT c FROM t ORDER BY id").await;
    assert_eq!(values, "[[1],[null],[null]]");
}

#[tokio::test]
async fn a_statement_that_existing_rows_violate_creates_no_version() {
    let db = Db::open();
    let create = "CREATE SHARED TABLE t (id INT PRIMARY KEY, c INT)";
    db.run(&root(), &format!("{create}; {INSERT_NULL}")).await;
    for sql in [SET_NOT_NULL, "ALTER TABLE t ADD COLUMN d INT NOT NULL"] {
        assert_eq!(
            code(&db, &root(), sql).await,
            ErrorCode::ConstraintViolation
        );
    }
    assert_eq!(table(&db).def.schema_version, 1);
}

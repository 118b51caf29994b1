//! Tests of the state between the two schema versions with which ALTER TABLE makes a column NOT NULL.

use std::sync::Arc;

use futures::FutureExt as _;
use kalam_engine::Table;
use kalam_link_core::ErrorCode;
use kalam_model::{Namespace, TableDef, TableId};

use crate::support::database::Db;
use crate::support::requests::{code, outcome_of, root};

const SET_NOT_NULL: &str = "ALTER TABLE t ALTER COLUMN c SET NOT NULL";
const ADD_NOT_NULL: &str = "ALTER TABLE t ADD COLUMN c INT NOT NULL";
const INSERT_NULL: &str = "INSERT INTO t (id) VALUES (9)";

fn table(db: &Db) -> Arc<Table> {
    let id = TableId::new(Namespace::default_namespace(), "t").unwrap();
    db.engine.catalog().table(&id).cloned().unwrap()
}

fn is_pending(db: &Db) -> bool {
    !table(db).def.options.pending_not_null.is_empty()
}

/// Returns a database in the state that a crash between the two versions leaves behind.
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
async fn a_pending_column_rejects_null_and_repeating_the_statement_finishes_it() {
    for statement in [SET_NOT_NULL, ADD_NOT_NULL] {
        let db = interrupted("INSERT INTO t VALUES (1, 1)").await;
        for sql in [INSERT_NULL, "UPDATE t SET c = NULL WHERE id = 1"] {
            assert_eq!(
                code(&db, &root(), sql).await,
                ErrorCode::ConstraintViolation
            );
        }
        let other_type = "ALTER TABLE t ADD COLUMN c TEXT NOT NULL";
        assert_eq!(
            code(&db, &root(), other_type).await,
            ErrorCode::AlreadyExists
        );
        db.run(&root(), statement).await;
        assert!(!is_pending(&db) && !table(&db).def.columns[1].nullable);
    }
}

#[tokio::test]
async fn a_pending_column_accepts_null_again_after_a_failed_check_or_drop_not_null() {
    for (statement, outcome) in [
        (SET_NOT_NULL, Err(ErrorCode::ConstraintViolation)),
        (ADD_NOT_NULL, Err(ErrorCode::ConstraintViolation)),
        ("ALTER TABLE t ALTER COLUMN c DROP NOT NULL", Ok(())),
    ] {
        let db = interrupted("INSERT INTO t VALUES (1, 1), (2, NULL)").await;
        assert_eq!(outcome_of(&db, &root(), statement).await, outcome);
        db.run(&root(), INSERT_NULL).await;
        let values = db.rows(&root(), "SELECT c FROM t ORDER BY id").await;
        assert_eq!(values, "[[1],[null],[null]]");
    }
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

#[tokio::test]
async fn a_disconnect_leaves_no_pending_column() {
    for (columns, statement) in [(", c INT", SET_NOT_NULL), ("", ADD_NOT_NULL)] {
        let (db, root) = (Db::open(), root());
        let create = format!("CREATE SHARED TABLE t (id INT PRIMARY KEY{columns})");
        db.run(&root, &create).await;
        let before = table(&db).def.columns.clone();
        let mut altering = Box::pin(db.run(&root, statement));
        while table(&db).def.schema_version == 1 && altering.as_mut().now_or_never().is_none() {
            tokio::task::yield_now().await;
        }
        drop(altering);
        while is_pending(&db) {
            tokio::task::yield_now().await;
        }
        // The statement may have got as far as its second version.
        let after = table(&db).def.columns.clone();
        assert!(
            after == before || (after.len() == 2 && !after[1].nullable),
            "{after:?}"
        );
    }
}

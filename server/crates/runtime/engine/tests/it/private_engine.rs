//! Tests of the private engine of a schema transaction: isolation, savepoints, locks and the commit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_engine::{COMMAND_BYTES_MAX, Engine, Error, LockHolder, SchemaTransaction, Table};
use kalam_model::{ApplyResult, Rejection, Row, TableKind, Timestamp, is_provisional};

use crate::support::{
    alice, altered, create, engine, insert, row, rows, table_write, update, user, write,
    write_rows, written,
};

fn later() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn holder(name: &str) -> LockHolder {
    LockHolder {
        user: user(name),
        session: Some("s1".to_owned()),
        is_preemptible: name == "service",
    }
}

async fn begin(engine: &Arc<Engine>, name: &str) -> SchemaTransaction {
    let begun = engine.begin_schema_transaction(holder(name), COMMAND_BYTES_MAX, later());
    begun.await.unwrap()
}

fn values(engine: &Engine, table: &Table) -> Vec<Row> {
    let found = rows(engine.store(), table, &alice());
    found.into_iter().map(|(_, row)| row).collect()
}

#[tokio::test]
async fn i26_changes_are_private_until_the_commit() {
    let engine = engine();
    let transaction = begin(&engine, "root").await;
    let private = transaction.engine();
    let table = create(private, "t", TableKind::User).await;
    let first = written(&write_rows(private, &table, vec![insert(1, "a")]).await).first_seq;
    assert!(is_provisional(first));
    written(&write_rows(private, &table, vec![update(first, 1, "b")]).await);
    assert_eq!(values(private, &table), [row(1, "b")]);
    assert!(engine.catalog().table(&table.def.id).is_none());
    assert!(values(&engine, &table).is_empty());

    transaction.commit().await.unwrap();
    let catalog = engine.catalog();
    assert!(catalog.schema_lock().is_none());
    assert_eq!(catalog.table(&table.def.id).unwrap().def, table.def);
    let committed = rows(engine.store(), &table, &alice());
    assert!(!is_provisional(committed[0].0));
    assert_eq!(values(&engine, &table), [row(1, "b")]);
    drop(transaction);
    written(&write_rows(&engine, &table, vec![insert(2, "c")]).await);
}

#[tokio::test]
async fn a_savepoint_restores_rows_and_definitions_but_repeats_no_catalog_version() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::User).await;
    let transaction = begin(&engine, "root").await;
    let private = transaction.engine();
    transaction.lock_tables([table.def.number]).await.unwrap();
    written(&write_rows(private, &table, vec![insert(1, "kept")]).await);
    let savepoint = transaction.savepoint();
    written(&write_rows(private, &table, vec![insert(2, "discarded")]).await);
    private.alter_table(altered(&table.def, "x")).await.unwrap();
    let discarded = private.catalog().version();

    transaction.rollback_to(&savepoint).await.unwrap();
    assert_eq!(values(private, &table), [row(1, "kept")]);
    private.alter_table(altered(&table.def, "y")).await.unwrap();
    assert_ne!(private.catalog().version(), discarded);
    transaction.commit().await.unwrap();
    let current = engine.catalog().table(&table.def.id).cloned().unwrap();
    assert_eq!(current.def.columns[2].name, "y");
    assert_eq!(values(&engine, &current).len(), 1);
}

#[tokio::test]
async fn locking_a_table_shows_its_newest_rows_and_stops_its_writers() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::User).await;
    let (number, transaction) = (table.def.number, begin(&engine, "root").await);
    written(&write_rows(&engine, &table, vec![insert(1, "before")]).await);
    assert!(values(transaction.engine(), &table).is_empty());
    assert!(transaction.lock_tables([number]).await.unwrap());
    assert_eq!(transaction.take_unlocked_tables(), [number]);
    assert!(!transaction.lock_tables([number]).await.unwrap());
    assert_eq!(values(transaction.engine(), &table), [row(1, "before")]);
    assert!(transaction.take_unlocked_tables().is_empty());

    let rejected = write_rows(&engine, &table, vec![insert(2, "during")]).await;
    let locked = Rejection::Locked {
        table: Some(number),
    };
    assert_eq!(rejected, ApplyResult::Rejected(locked));
    let timeout = engine.wait_for_table(number, Instant::now()).await;
    assert_eq!(
        timeout.unwrap_err().to_string(),
        "a schema change by user 'root' in session 's1' holds a lock that this statement needs"
    );
    drop(transaction);
    engine.wait_for_table(number, later()).await.unwrap();
    written(&write_rows(&engine, &table, vec![insert(2, "after")]).await);
}

#[tokio::test]
async fn other_definitions_wait_for_the_lock() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::User).await;
    let first = begin(&engine, "root").await;
    let altering = engine.alter_table(altered(&table.def, "x")).await;
    assert!(matches!(altering, Err(Error::Locked { .. })));
    let impatient = engine.begin_schema_transaction(holder("dba"), 0, Instant::now());
    assert!(matches!(impatient.await, Err(Error::Locked { .. })));

    let (second, ()) = tokio::join!(begin(&engine, "dba"), first.rollback());
    assert!(matches!(first.check_lock(), Err(Error::SchemaLockLost)));
    second.check_lock().unwrap();
}

#[tokio::test]
async fn an_administrator_takes_the_lock_from_a_service() {
    let engine = engine();
    let service = begin(&engine, "service").await;
    let table = create(service.engine(), "t", TableKind::User).await;
    let administrator = begin(&engine, "root").await;
    assert!(matches!(service.commit().await, Err(Error::SchemaLockLost)));
    administrator.check_lock().unwrap();
    assert!(engine.catalog().table(&table.def.id).is_none());
}

#[tokio::test]
async fn a_rejected_or_oversized_write_is_not_recorded() {
    let engine = engine();
    let begun = engine.begin_schema_transaction(holder("root"), 1_000, later());
    let transaction = begun.await.unwrap();
    let private = transaction.engine();
    let table = create(private, "t", TableKind::User).await;
    let text = "x".repeat(500);
    written(&write_rows(private, &table, vec![insert(1, &text)]).await);
    let duplicate = write_rows(private, &table, vec![insert(2, ""), insert(1, "")]).await;
    assert!(matches!(duplicate, ApplyResult::Rejected(_)));
    let second = table_write(table.def.number, &alice(), vec![insert(3, &text)]);
    let too_large = private.write(write(Timestamp::now(), vec![second])).await;
    assert!(matches!(too_large, Err(Error::StatementTooLarge { .. })));
    transaction.commit().await.unwrap();
    assert_eq!(values(&engine, &table), [row(1, &text)]);
}

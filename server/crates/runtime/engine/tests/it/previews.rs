//! Tests that the writers of one row can share a commit, and that only they see its writes before the fsync (I12).

use std::pin::pin;
use std::sync::Arc;

use futures::future::poll_immediate;
use kalam_engine::{Engine, Table};
use kalam_model::{Scope, SeqId, TableKind, TableNumber};
use kalam_store::{ReadLog, ReadTracking, Slice, Snapshot, Store, hot_tier};

use crate::support::{create, engine, insert, row_key, update, write_rows, written};

fn version(snapshot: &Snapshot, slice: &Slice) -> SeqId {
    let seq = hot_tier::live_seq(snapshot, slice, &row_key(1));
    seq.unwrap().unwrap()
}

/// Replaces the row as the executor does. Returns whether the replaced version was not committed yet.
async fn take_turn(engine: &Engine, table: &Table) -> bool {
    let slice = Slice::new(table.def.number, &Scope::Shared);
    let mut guard = engine.lock_keys([(&slice, &row_key(1))]).await;
    let mut preview = engine.preview_for(&guard).await;
    if preview.is_none() {
        guard.wait_for_previous_writes().await;
    }
    let committed = version(&engine.snapshot(), &slice);
    let old = (preview.as_ref()).map_or(committed, |preview| version(&preview.snapshot, &slice));
    let mut writing = pin!(write_rows(engine, table, vec![update(old, 1, "next")]));
    let applied = match poll_immediate(&mut writing).await {
        Some(applied) => applied,
        None => {
            guard.release_keys(preview.as_mut());
            writing.await
        }
    };
    assert!(version(&engine.snapshot(), &slice) >= written(&applied).last_seq);
    if let Some(preview) = preview {
        preview.wait_until_durable().await.unwrap();
    }
    old > committed
}

#[tokio::test(flavor = "multi_thread")]
async fn i12_a_writer_reads_a_version_that_other_readers_cannot_see_yet() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::Shared).await;
    write_rows(&engine, &table, vec![insert(1, "first")]).await;
    for _ in 0..1_000 {
        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..32 {
            let (engine, table) = (Arc::clone(&engine), Arc::clone(&table));
            tasks.spawn(async move { take_turn(&engine, &table).await });
        }
        if tasks.join_all().await.contains(&true) {
            return;
        }
    }
    panic!("no writer has shared a commit");
}

#[test]
fn i10_the_read_of_a_previewed_row_is_validated() {
    let store = Store::open_in_memory().unwrap();
    let (slice, mut batch) = (Slice::new(TableNumber(1), &Scope::Shared), store.batch());
    hot_tier::put_key(&mut batch, &slice, &row_key(1), SeqId(5));
    let log = ReadLog::new(ReadTracking::Memberships);
    log.track_everything();
    let preview = batch.preview().unwrap().with_read_log(&log);
    assert!(preview.has_pending_writes(&slice));
    assert_eq!(version(&preview, &slice), SeqId(5));
    assert_eq!(log.summarize(&preview).unwrap().len(), 1);
}

//! Tests of sequence numbers, conditional writes, idempotent requests and group commit on a running engine.

use std::sync::Arc;

use kalam_engine::{COMMAND_BYTES_MAX, Engine, Error, Table};
use kalam_model::{
    ApplyResult, ColumnId, Command, ErrorCode, GroupId, Rejection, RequestRecord, Scope, SeqId,
    TableKind, TableNumber, Timestamp, WriteCommand, slot_of,
};
use kalam_store::key_encoding::KEY_BYTES_MAX;
use kalam_store::{Direction, Slice, Store, StreamScan, hot_tier, system_records};

use crate::support::{
    Fixture, alice, at, create, delete, engine, engine_on, insert, put_setting, row, row_key, rows,
    table_write, update, user, write, write_rows, written,
};

#[test]
fn i1_seqs_are_consecutive_in_a_command_and_rise_when_the_clock_goes_back() {
    let (mut fixture, table) = Fixture::with_table(TableKind::User);
    let mut put = |time, ids: std::ops::Range<i64>| {
        let mutations = ids.map(|id| insert(id, "x")).collect();
        written(&fixture.write(write(
            at(time),
            vec![table_write(table.def.number, &alice(), mutations)],
        )))
    };
    let first = put(1_000, 0..3);
    assert_eq!(first.first_seq, SeqId::at_time(at(1_000).unix_ms()));
    assert_eq!((first.last_seq.0 - first.first_seq.0, first.rows), (2, 3));
    let second = put(400, 3..4);
    assert_eq!(second.first_seq.0, first.last_seq.0 + 1);
    let third = put(2_000, 4..5);
    assert_eq!(third.first_seq, SeqId::at_time(at(2_000).unix_ms()));
}

#[tokio::test]
async fn i1_seqs_never_go_back_after_a_restart() {
    let store = Store::open_in_memory().unwrap();
    let ahead = Timestamp::from_unix_ms(Timestamp::now().unix_ms() + 3_600_000);
    let put = async |engine: &Engine, id| {
        let table = engine.catalog().tables().next().cloned().unwrap();
        let part = table_write(table.def.number, &alice(), vec![insert(id, "x")]);
        written(
            &engine
                .write(write(
                    if id == 1 { ahead } else { Timestamp::now() },
                    vec![part],
                ))
                .await
                .unwrap(),
        )
    };
    let engine = engine_on(store.clone());
    create(&engine, "t", TableKind::User).await;
    let before = put(&engine, 1).await;
    engine.close();
    drop(engine);
    let engine = engine_on(store);
    assert_eq!(put(&engine, 2).await.first_seq.0, before.last_seq.0 + 1);
}

/// Each start writes a row with a new id, as `DEFAULT SNOWFLAKE_ID()` does.
#[tokio::test]
async fn ids_stay_unique_through_restarts_with_the_clock_behind() {
    let store = Store::open_in_memory().unwrap();
    let ahead = Timestamp::from_unix_ms(Timestamp::now().unix_ms() + 3_600_000);
    let mut ids = std::collections::BTreeSet::new();
    for start in 0..5 {
        let engine = engine_on(store.clone());
        if start == 0 {
            create(&engine, "t", TableKind::User).await;
        }
        let table = engine.catalog().tables().next().cloned().unwrap();
        let now = if start == 0 { ahead } else { Timestamp::now() };
        let id = engine.snowflakes().next(now);
        assert!(ids.insert(id), "start {start} generated {id} again");
        let part = table_write(table.def.number, &alice(), vec![insert(id, "x")]);
        written(&engine.write(write(now, vec![part])).await.unwrap());
        engine.close();
    }
}

#[tokio::test]
async fn the_snowflake_watermark_is_not_written_once_writes_are_rejected() {
    use kalam_store::system_records::{COUNTERS, SNOWFLAKE_COUNTER};

    let engine = engine();
    let table = create(&engine, "t", TableKind::User).await;
    let now = Timestamp::now();
    engine.snowflakes().next(now.plus_ms(3_600_000));
    engine.close();
    let part = table_write(table.def.number, &alice(), vec![insert(1, "x")]);
    assert!(engine.write(write(now, vec![part])).await.is_err());
    assert_eq!(
        COUNTERS.get(&engine.snapshot(), SNOWFLAKE_COUNTER).unwrap(),
        None
    );
}

/// Any user can generate ids fast enough to run ahead of the clock.
#[tokio::test]
async fn ids_that_run_ahead_do_not_advance_the_time_of_changes() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::User).await;
    let now = Timestamp::now();
    engine.snowflakes().next(now.plus_ms(3_600_000));
    let part = table_write(table.def.number, &alice(), vec![insert(1, "x")]);
    let change = written(&engine.write(write(now, vec![part])).await.unwrap());
    assert!(change.first_seq.unix_ms() < now.plus_ms(3_600_000).unix_ms());
}

#[tokio::test]
async fn i10_a_write_on_a_stale_version_is_rejected() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::User).await;
    let first = written(&write_rows(&engine, &table, vec![insert(1, "a")]).await).last_seq;
    let second = written(&write_rows(&engine, &table, vec![update(first, 1, "b")]).await).last_seq;
    let stale = ApplyResult::Rejected(Rejection::Stale);
    for mutation in [
        update(first, 1, "c"),
        delete(first),
        update(second, 2, "another key"),
        delete(SeqId(7)),
    ] {
        assert_eq!(write_rows(&engine, &table, vec![mutation]).await, stale);
    }
    written(&write_rows(&engine, &table, vec![delete(second)]).await);
    assert_eq!(
        write_rows(&engine, &table, vec![update(second, 1, "d")]).await,
        stale
    );
    assert_eq!(rows(engine.store(), &table, &alice()), []);
}

#[tokio::test]
async fn i10_a_write_on_another_schema_is_rejected() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::User).await;
    let part = table_write(table.def.number, &alice(), vec![insert(1, "a")]);
    let result = async |part| {
        engine
            .write(write(Timestamp::now(), vec![part]))
            .await
            .unwrap()
    };
    let mut other = part.clone();
    other.schema_version = 2;
    let changed = Rejection::SchemaChanged {
        table: table.def.number,
    };
    assert_eq!(result(other).await, ApplyResult::Rejected(changed));
    let mut other = part.clone();
    other.table = TableNumber(77);
    assert_eq!(
        result(other).await,
        ApplyResult::Rejected(Rejection::NoSuchTable {
            table: TableNumber(77)
        })
    );
    written(&result(part).await);
}

#[test]
fn a_delete_leaves_a_tombstone_with_its_own_seq() {
    let (mut fixture, table) = Fixture::with_table(TableKind::User);
    let mut put = |mutation| {
        written(&fixture.write(write(
            at(5),
            vec![table_write(table.def.number, &alice(), vec![mutation])],
        )))
        .last_seq
    };
    let old = put(insert(1, "a"));
    let removed = put(delete(old));
    let slice = Slice::new(table.def.number, &alice());
    let found = hot_tier::tombstones(&fixture.store.snapshot(), &slice, .., usize::MAX).unwrap();
    assert_eq!(found.len(), 1);
    assert_eq!(
        (found[0].seq, found[0].old_seq, &found[0].key),
        (removed, old, &row_key(1))
    );
    fixture.commit([Command::PurgeTombstones {
        table: table.def.number,
        below: SeqId(removed.0 + 1),
        scopes: vec![alice()],
    }]);
    assert_eq!(
        hot_tier::tombstones(&fixture.store.snapshot(), &slice, .., usize::MAX).unwrap(),
        []
    );
}

#[test]
fn a_purge_that_reaches_its_limit_reports_unfinished() {
    let (mut fixture, table) = Fixture::with_table(TableKind::User);
    let scopes = vec![alice(), Scope::User(user("bob"))];
    let slices = [0, 1].map(|index| Slice::new(table.def.number, &scopes[index]));
    let mut batch = fixture.store.batch();
    let deleted = hot_tier::PURGE_KEYS_MAX as u64 + 1;
    for seq in 0..deleted {
        let slice = &slices[usize::from(seq > 5)];
        hot_tier::put_tombstone(&mut batch, slice, SeqId(seq), SeqId(seq), &row_key(1));
    }
    batch.commit(kalam_store::Sync::No).unwrap();
    let purge = Command::PurgeTombstones {
        table: table.def.number,
        below: SeqId(deleted),
        scopes,
    };
    assert_eq!(fixture.commit([purge.clone()]), [ApplyResult::Unfinished]);
    assert_eq!(fixture.commit([purge]), [ApplyResult::Done]);
    let snapshot = fixture.store.snapshot();
    let left = slices.map(|slice| {
        hot_tier::tombstones(&snapshot, &slice, .., 1)
            .unwrap()
            .len()
    });
    assert_eq!(left, [0, 0]);
}

#[test]
fn i6_the_floor_of_purged_tombstones_never_decreases() {
    let (mut fixture, table) = Fixture::with_table(TableKind::User);
    let events = fixture.create_table(crate::support::table_def("events", TableKind::Stream));
    let floor_after = |fixture: &mut Fixture, table: &Table, deleted: u64, below: u64| {
        let number = table.def.number;
        let (slice, deleted) = (Slice::new(number, &alice()), SeqId(deleted));
        let mut batch = fixture.store.batch();
        hot_tier::put_tombstone(&mut batch, &slice, deleted, deleted, &row_key(1));
        batch.commit(kalam_store::Sync::No).unwrap();
        let below = SeqId(below);
        fixture.commit([Command::PurgeTombstones {
            table: number,
            below,
            scopes: vec![alice()],
        }]);
        let floors =
            system_records::TABLE_FLOORS.get(&fixture.store.snapshot(), &(GroupId::LOCAL, number));
        floors.unwrap().unwrap().tombstones
    };
    assert_eq!(floor_after(&mut fixture, &table, 1, 100), SeqId(100));
    assert_eq!(floor_after(&mut fixture, &table, 2, 50), SeqId(100));
    // A client that missed the delete of a STREAM row sees the row expire.
    assert_eq!(floor_after(&mut fixture, &events, 1, 100), SeqId::ZERO);
}

#[test]
fn a_key_that_is_too_long_is_rejected() {
    let (mut fixture, _) = Fixture::with_table(TableKind::User);
    let mut def = crate::support::table_def("by_body", TableKind::User);
    def.primary_key = vec![ColumnId(2)];
    let table = fixture.create_table(def).def.number;
    let mut put = |length: usize| {
        let row = insert(1, &"x".repeat(length));
        fixture.write(write(at(1), vec![table_write(table, &alice(), vec![row])]))
    };
    written(&put(KEY_BYTES_MAX - 2));
    let rejection = Rejection::KeyTooLong { table, mutation: 0 };
    assert_eq!(put(KEY_BYTES_MAX - 1), ApplyResult::Rejected(rejection));
}

fn request(id: &str, hash: u64) -> RequestRecord {
    let slot = slot_of(TableNumber(1), &alice());
    RequestRecord {
        expiring: None,
        on_behalf_of: Vec::new(),
        slot,
        user: user("alice"),
        id: id.to_owned(),
        hash,
        answer: b"answer".to_vec(),
    }
}

#[tokio::test]
async fn i3_a_repeated_request_returns_the_stored_response_and_is_not_applied_again() {
    let store = Store::open_in_memory().unwrap();
    let engine = engine_on(store.clone());
    let table = create(&engine, "t", TableKind::User).await;
    let command = |id, hash| WriteCommand {
        request: Some(request(id, hash)),
        ..write(
            Timestamp::now(),
            vec![table_write(
                table.def.number,
                &alice(),
                vec![insert(1, "a")],
            )],
        )
    };
    let outcome = written(&engine.write(command("r1", 1)).await.unwrap());
    let again = ApplyResult::Replayed {
        outcome,
        answer: b"answer".to_vec(),
    };
    assert_eq!(engine.write(command("r1", 1)).await.unwrap(), again);
    assert_eq!(
        engine.write(command("r1", 2)).await.unwrap(),
        ApplyResult::Rejected(Rejection::RequestMismatch)
    );
    assert!(matches!(
        engine.write(command("r2", 1)).await.unwrap(),
        ApplyResult::Rejected(Rejection::DuplicateKey { mutation: 0, .. })
    ));
    drop(engine);
    let engine = engine_on(store);
    assert_eq!(engine.write(command("r1", 1)).await.unwrap(), again);
    let purge = Command::PurgeRequests {
        before: Timestamp::from_unix_ms(Timestamp::now().unix_ms() + 1_000),
    };
    engine.propose(GroupId::LOCAL, purge).await.unwrap();
    assert!(matches!(
        engine.write(command("r1", 1)).await.unwrap(),
        ApplyResult::Rejected(_)
    ));
}

#[test]
fn i3_a_request_repeated_in_the_same_commit_is_applied_once() {
    let (mut fixture, table) = Fixture::with_table(TableKind::User);
    let command = Command::Write(WriteCommand {
        request: Some(request("r1", 1)),
        ..write(
            at(1),
            vec![table_write(
                table.def.number,
                &alice(),
                vec![insert(1, "a")],
            )],
        )
    });
    let applied = fixture.commit([command.clone(), command]);
    let outcome = written(&applied[0]);
    assert_eq!(
        applied[1],
        ApplyResult::Replayed {
            outcome,
            answer: b"answer".to_vec()
        }
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn i12_group_commit_returns_a_result_to_every_writer() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::Shared).await;
    let mut tasks = tokio::task::JoinSet::new();
    for writer in 0..16_i64 {
        let (engine, table) = (Arc::clone(&engine), Arc::clone(&table));
        tasks.spawn(async move {
            let mut wins = 0;
            for turn in 0..100 {
                // Two writers contend for half of the keys.
                let id =
                    (writer / 2) * 1_000 + turn * 2 + if turn % 2 == 0 { writer % 2 } else { 0 };
                match write_rows(&engine, &table, vec![insert(id, "x")]).await {
                    ApplyResult::Written(outcome) => wins += outcome.rows,
                    ApplyResult::Rejected(Rejection::DuplicateKey { .. }) => {}
                    other => panic!("{other:?}"),
                }
            }
            wins
        });
    }
    let wins = tasks.join_all().await.into_iter().sum::<u64>();
    assert_eq!(wins, 8 * 150);
    let stored = rows(engine.store(), &table, &Scope::Shared);
    assert_eq!(stored.len(), 8 * 150);
    assert!(stored.is_sorted_by(|a, b| a.0 < b.0));
}

#[tokio::test]
async fn i12_a_write_completes_when_its_caller_stops_waiting() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::User).await;
    let part = table_write(table.def.number, &alice(), vec![insert(1, "a")]);
    let proposal = engine.write(write(Timestamp::now(), vec![part]));
    let _ = tokio::time::timeout(std::time::Duration::ZERO, proposal).await;
    // Every later command sees the write.
    let applied = write_rows(&engine, &table, vec![insert(1, "b")]).await;
    assert!(matches!(
        applied,
        ApplyResult::Rejected(Rejection::DuplicateKey { .. })
    ));
}

#[tokio::test]
async fn a_command_over_the_limit_is_rejected() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::User).await;
    let body = "x".repeat(COMMAND_BYTES_MAX);
    let part = table_write(table.def.number, &alice(), vec![insert(1, &body)]);
    let rejected = engine
        .write(write(Timestamp::now(), vec![part]))
        .await
        .unwrap_err();
    assert_eq!(rejected.code(), ErrorCode::StatementTooLarge);
}

#[tokio::test]
async fn a_stream_takes_the_same_key_twice_and_loses_expired_rows() {
    let engine = engine();
    let table = create(&engine, "events", TableKind::Stream).await;
    let first = written(&write_rows(&engine, &table, vec![insert(1, "a"), insert(1, "b")]).await);
    assert_eq!(
        write_rows(&engine, &table, vec![update(first.last_seq, 1, "c")]).await,
        ApplyResult::Rejected(Rejection::Malformed {
            table: table.def.number
        })
    );
    written(&write_rows(&engine, &table, vec![delete(first.last_seq)]).await);
    let stale = ApplyResult::Rejected(Rejection::Stale);
    assert_eq!(
        write_rows(&engine, &table, vec![delete(first.last_seq)]).await,
        stale
    );
    let slice = Slice::new(table.def.number, &alice());
    let count = || {
        let snapshot = engine.snapshot();
        let mut scan = StreamScan::new(&snapshot, &slice, SeqId::ZERO, Direction::Forward).unwrap();
        std::iter::from_fn(|| scan.next().unwrap().map(|(seq, _)| seq)).count()
    };
    assert_eq!(count(), 1);
    let below = SeqId::at_time(Timestamp::now().unix_ms() + 120_000);
    engine
        .propose(
            GroupId::LOCAL,
            Command::ExpireStream {
                table: table.def.number,
                below,
            },
        )
        .await
        .unwrap();
    assert_eq!(count(), 0);
}

#[tokio::test]
async fn locked_keys_prevent_read_modify_write_conflicts() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::Shared).await;
    write_rows(&engine, &table, vec![insert(1, "0")]).await;
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let (engine, table) = (Arc::clone(&engine), Arc::clone(&table));
        tasks.spawn(async move {
            let slice = Slice::new(table.def.number, &Scope::Shared);
            for _ in 0..20 {
                let _guard = engine.lock_keys([(&slice, &row_key(1))]).await;
                let (seq, old) = rows(engine.store(), &table, &Scope::Shared).remove(0);
                let kalam_model::Value::Text(count) = &old.0[1] else {
                    panic!("{old:?}")
                };
                let count = count.parse::<u32>().unwrap() + 1;
                written(
                    &write_rows(&engine, &table, vec![update(seq, 1, &count.to_string())]).await,
                );
            }
        });
    }
    tasks.join_all().await;
    assert_eq!(
        rows(engine.store(), &table, &Scope::Shared)[0].1,
        row(1, "160")
    );
}

#[tokio::test]
async fn after_close_writes_are_rejected_and_earlier_writes_are_kept() {
    let store = Store::open_in_memory().unwrap();
    let engine = engine_on(store.clone());
    let table = create(&engine, "t", TableKind::User).await;
    write_rows(&engine, &table, vec![insert(1, "a")]).await;
    assert!(engine.is_accepting_writes());
    engine.close();
    engine.close();
    assert!(!engine.is_accepting_writes());
    let part = table_write(table.def.number, &alice(), vec![insert(2, "b")]);
    let rejected = engine.write(write(Timestamp::now(), vec![part])).await;
    assert!(matches!(rejected, Err(Error::ShuttingDown)));
    assert_eq!(rows(&store, &table, &alice()).len(), 1);
}

#[test]
fn i12_only_temporary_data_is_committed_without_an_fsync() {
    let (mut fixture, table) = Fixture::with_table(TableKind::User);
    let events = fixture.create_table(crate::support::table_def("events", TableKind::Stream));
    let mut staging = crate::support::table_def("staging", TableKind::User);
    staging.options.replaces = Some(table.def.number);
    let staging = fixture.create_table(staging);
    let mut needs_sync = |command| {
        let mut batch = fixture.store.batch();
        fixture.applier.apply(&mut batch, command).unwrap();
        let needs = fixture.applier.finish(&mut batch).needs_sync();
        batch.commit(kalam_store::Sync::No).unwrap();
        needs
    };
    let row_of = |table: TableNumber| {
        write(
            at(1),
            vec![table_write(table, &alice(), vec![insert(1, "a")])],
        )
    };
    assert!(needs_sync(Command::Write(row_of(table.def.number))));
    assert!(
        !needs_sync(Command::Write(row_of(table.def.number))),
        "a duplicate writes nothing"
    );
    assert!(!needs_sync(Command::Write(row_of(events.def.number))));
    assert!(!needs_sync(Command::Write(row_of(staging.def.number))));
    let idempotent = WriteCommand {
        request: Some(request("r1", 1)),
        ..row_of(events.def.number)
    };
    assert!(needs_sync(Command::Write(idempotent)));
    let mut both = row_of(events.def.number);
    both.writes.push(table_write(
        table.def.number,
        &alice(),
        vec![insert(2, "b")],
    ));
    assert!(needs_sync(Command::Write(both)));
    let below = SeqId::at_time(at(90_000).unix_ms());
    assert!(!needs_sync(Command::ExpireStream {
        table: events.def.number,
        below
    }));
    assert!(needs_sync(put_setting("a", "b")));
}

/// The writer thread never waits for tasks that wait for space in its queue, because their runtime may be the one that
/// is closing it.
#[tokio::test]
async fn closing_does_not_wait_for_blocked_writers() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::User).await;
    let mut tasks = tokio::task::JoinSet::new();
    for id in 0..3_000 {
        let (engine, table) = (Arc::clone(&engine), Arc::clone(&table));
        tasks.spawn(async move {
            let part = table_write(table.def.number, &alice(), vec![insert(id, "a")]);
            engine.write(write(Timestamp::now(), vec![part])).await
        });
    }
    tokio::task::yield_now().await;
    engine.close();
    let results = tasks.join_all().await;
    let accepted = results.iter().filter(|result| result.is_ok()).count();
    assert!(results.iter().all(|result| matches!(
        result,
        Ok(ApplyResult::Written(_)) | Err(Error::ShuttingDown)
    )));
    assert_eq!(rows(engine.store(), &table, &alice()).len(), accepted);
}

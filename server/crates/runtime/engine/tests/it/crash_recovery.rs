//! Tests of the state on disk after a process crash or a power failure.

use std::fs;
use std::path::Path;

use kalam_engine::{Durability, Engine, EngineOptions, Error, Table};
use kalam_model::{Command, GroupId, SeqId, SnowflakeGenerator, TableKind, Timestamp};
use kalam_store::{Store, StoreOptions, Sync, system_records};

use crate::support::{
    Random, alice, create, delete, dump, insert, put_setting, rows, update, user, write_rows,
    written,
};

fn open(dir: &Path, durability: Durability) -> std::sync::Arc<Engine> {
    let store = Store::open(dir, &StoreOptions::default()).unwrap();
    Engine::open(
        store,
        EngineOptions {
            durability,
            ..EngineOptions::default()
        },
    )
    .unwrap()
}

/// Copies the files of a running database, as a crashed process would leave them.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        if entry.file_name() != "LOCK" {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

fn log_of(dir: &Path) -> std::path::PathBuf {
    let logs = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    logs.filter(|path| path.extension().is_some_and(|end| end == "log"))
        .max()
        .unwrap()
}

#[tokio::test]
async fn i12_acknowledged_writes_survive_a_process_crash() {
    for durability in [Durability::Sync, Durability::Relaxed { window_ms: 60_000 }] {
        let dir = tempfile::tempdir().unwrap();
        let live = dir.path().join("live");
        let engine = open(&live, durability);
        let table = create(&engine, "t", TableKind::User).await;
        for id in 0..10 {
            written(&write_rows(&engine, &table, vec![insert(id, "a")]).await);
            let dead = dir.path().join(format!("dead{id}"));
            copy(&live, &dead);
            let again = open(&dead, durability);
            let found = rows(again.store(), &table, &alice());
            assert_eq!(found.len(), usize::try_from(id).unwrap() + 1);
            let next = written(&write_rows(&again, &table, vec![insert(99, "b")]).await);
            assert!(next.first_seq > found.last().unwrap().0);
        }
    }
}

/// Subscribers may have seen the commits that `relaxed` durability loses in a power failure.
#[tokio::test]
async fn i6_the_resume_floor_rises_after_an_unclean_relaxed_run() {
    let relaxed = Durability::Relaxed { window_ms: 60_000 };
    let dir = tempfile::tempdir().unwrap();
    let live = dir.path().join("live");
    let engine = open(&live, relaxed);
    let table = create(&engine, "t", TableKind::User).await;
    let first = written(&write_rows(&engine, &table, vec![insert(1, "a")]).await);
    assert_eq!(floor(&engine), SeqId::ZERO, "a first start");

    for next in [relaxed, Durability::Sync] {
        let dead = dir.path().join(format!("dead before {next:?}"));
        copy(&live, &dead);
        let again = open(&dead, next);
        let raised = floor(&again);
        assert!(raised > first.last_seq, "{next:?}: {raised}");
        let second = written(&write_rows(&again, &table, vec![insert(2, "b")]).await);
        assert!(second.first_seq > raised, "{next:?}");
        again.close();
        drop(again);
        let third = open(&dead, relaxed);
        assert_eq!(floor(&third), raised, "{next:?}: after a clean shutdown");
    }

    engine.close();
    drop(engine);
    assert_eq!(
        floor(&open(&live, relaxed)),
        SeqId::ZERO,
        "a clean shutdown"
    );
}

/// Every fsynced write survives, so clients that saw it can resume.
#[tokio::test]
async fn i6_the_resume_floor_stays_after_an_unclean_run_that_synced() {
    let dir = tempfile::tempdir().unwrap();
    let live = dir.path().join("live");
    let engine = open(&live, Durability::Sync);
    let table = create(&engine, "t", TableKind::User).await;
    written(&write_rows(&engine, &table, vec![insert(1, "a")]).await);
    let dead = dir.path().join("dead");
    copy(&live, &dead);
    assert_eq!(floor(&open(&dead, Durability::Sync)), SeqId::ZERO);
}

/// STREAM rows are not fsynced, so a marker is written before any subscriber sees the first one.
#[tokio::test]
async fn i6_the_floors_of_streams_rise_after_an_unclean_run_that_synced() {
    let dir = tempfile::tempdir().unwrap();
    let live = dir.path().join("live");
    let engine = open(&live, Durability::Sync);
    let table = create(&engine, "t", TableKind::User).await;
    let events = create(&engine, "events", TableKind::Stream).await;
    written(&write_rows(&engine, &table, vec![insert(1, "a")]).await);
    let event = written(&write_rows(&engine, &events, vec![insert(1, "a")]).await);
    let dead = dir.path().join("dead");
    copy(&live, &dead);

    let again = open(&dead, Durability::Sync);
    let raised = table_floor(&again, &events);
    assert!(raised > event.last_seq, "{raised}");
    assert_eq!(
        [floor(&again), table_floor(&again, &table)],
        [SeqId::ZERO; 2],
        "other table types lose nothing"
    );
    let next = written(&write_rows(&again, &events, vec![insert(2, "b")]).await);
    assert!(next.first_seq > raised);
    again.close();
    drop(again);
    let third = open(&dead, Durability::Sync);
    assert_eq!(
        table_floor(&third, &events),
        raised,
        "after a clean shutdown"
    );
}

fn table_floor(engine: &Engine, table: &Table) -> SeqId {
    system_records::TABLE_FLOORS
        .get(&engine.snapshot(), &(GroupId::LOCAL, table.def.number))
        .unwrap()
        .unwrap_or_default()
        .tombstones
}

/// The clock may have been set back across the restart.
#[tokio::test]
async fn ids_after_a_restart_are_greater_than_those_of_existing_rows() {
    let store = Store::open_in_memory().unwrap();
    let later = Timestamp::now().plus_ms(3_600_000);
    let mut batch = store.batch();
    let last_seq = SeqId::at_time(later.unix_ms());
    system_records::LAST_SEQ.put(&mut batch, &GroupId::LOCAL, &last_seq);
    batch.commit(Sync::No).unwrap();
    let before = SnowflakeGenerator::new(0, Timestamp(0)).next(later);
    let engine = Engine::open(store, EngineOptions::default()).unwrap();
    assert!(engine.snowflakes().next(Timestamp::now()) > before);
}

/// A machine without a hardware clock starts in the past, even after a power failure.
#[tokio::test]
async fn i6_lost_seqs_are_not_reused_after_the_clock_goes_back() {
    let store = Store::open_in_memory().unwrap();
    let last_ms = Timestamp::now().plus_ms(3_600_000).unix_ms();
    let mut batch = store.batch();
    system_records::LAST_SEQ.put(&mut batch, &GroupId::LOCAL, &SeqId::at_time(last_ms));
    system_records::AT_RISK.put(
        &mut batch,
        &system_records::EmptyKey,
        &system_records::AtRisk::Everything,
    );
    batch.commit(Sync::No).unwrap();
    let engine = Engine::open(store, EngineOptions::default()).unwrap();
    // Subscribers may have seen this seq within the longest `relaxed` window.
    let lost = SeqId::at_time(last_ms + 60_000);
    assert!(floor(&engine) > lost, "{}", floor(&engine));
    let table = create(&engine, "t", TableKind::User).await;
    let next = written(&write_rows(&engine, &table, vec![insert(1, "a")]).await);
    assert!(next.first_seq > lost);
}

fn floor(engine: &Engine) -> SeqId {
    system_records::RESUME_FLOOR
        .get(&engine.snapshot(), &GroupId::LOCAL)
        .unwrap()
        .unwrap_or_default()
}

#[tokio::test]
#[ignore = "slow"]
async fn i3_a_truncated_log_recovers_a_whole_number_of_commands() {
    let dir = tempfile::tempdir().unwrap();
    let live = dir.path().join("live");
    let engine = open(&live, Durability::Relaxed { window_ms: 60_000 });
    // The cold tier thread removes the file task of DROP TABLE at any time.
    let dump = |store: &Store| {
        let text = dump(store);
        Vec::from_iter(text.lines().filter(|line| !line.starts_with("meta 14"))).join("\n")
    };
    let mut states = vec![dump(engine.store())];
    let mut record_state = |engine: &Engine| states.push(dump(engine.store()));
    let users = create(&engine, "t", TableKind::User).await;
    record_state(&engine);
    let shared = create(&engine, "s", TableKind::Shared).await;
    record_state(&engine);
    for turn in 0..12 {
        let old = written(
            &write_rows(
                &engine,
                &users,
                vec![insert(turn, "a"), insert(turn + 100, "b")],
            )
            .await,
        );
        record_state(&engine);
        write_rows(
            &engine,
            &users,
            vec![update(old.first_seq, turn, "c"), delete(old.last_seq)],
        )
        .await;
        record_state(&engine);
        write_rows(&engine, &shared, vec![insert(turn, "d")]).await;
        record_state(&engine);
    }
    engine.audit(audit_record()).await.unwrap();
    record_state(&engine);
    engine.drop_table(&shared).await.unwrap();
    record_state(&engine);

    let log_bytes = fs::metadata(log_of(&live)).unwrap().len();
    let mut random = Random(3);
    let mut seen = std::collections::BTreeSet::new();
    for cut in 0..24 {
        let dead = dir.path().join(format!("dead{cut}"));
        copy(&live, &dead);
        let log = fs::OpenOptions::new()
            .write(true)
            .open(log_of(&dead))
            .unwrap();
        log.set_len(random.below(log_bytes)).unwrap();
        // The power may have failed at any point in the log, even before the first fsync was recorded.
        fs::remove_file(dead.join("SYNCED")).unwrap();
        let store = Store::open(&dead, &StoreOptions::default()).unwrap();
        let found = dump(&store);
        let state = states.iter().position(|state| *state == found);
        // Truncated during startup: only the format, the marker of `relaxed` durability and the first seq can be
        // present.
        let empty = found.lines().count() <= 4;
        assert!(
            state.is_some() || empty,
            "the state matches no whole number of commands:\n{found}"
        );
        seen.extend(state);
    }
    assert!(
        seen.len() > 5,
        "the truncations produced too few states: {seen:?}"
    );
}

fn audit_record() -> kalam_model::AuditRecord {
    kalam_model::AuditRecord {
        at: kalam_model::Timestamp::now(),
        actor: user("root"),
        as_user: None,
        action: "TEST".to_owned(),
        target: "t".to_owned(),
        result: "ok".to_owned(),
        details: None,
        request_id: None,
        address: None,
    }
}

/// A failed fsync stops the engine, and a missing one would leave the loss window open.
#[tokio::test]
async fn i12_relaxed_syncs_in_the_background() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), Durability::Relaxed { window_ms: 1 });
    let table = create(&engine, "t", TableKind::User).await;
    for id in 0..20 {
        written(&write_rows(&engine, &table, vec![insert(id, "a")]).await);
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
    engine.close();
    let rejected = engine
        .propose(GroupId::Meta, put_setting("a", "b"))
        .await
        .unwrap_err();
    assert!(matches!(rejected, Error::ShuttingDown), "{rejected:?}");
}

/// After a clean shutdown, rows that were fsynced in the background count as durable, so their loss is detected.
#[tokio::test]
async fn i12_a_clean_shutdown_with_relaxed_durability_leaves_nothing_at_risk() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), Durability::Relaxed { window_ms: 60_000 });
    let table = create(&engine, "t", TableKind::User).await;
    for id in 0..10 {
        let row = insert(id, &format!("row {id} of it"));
        written(&write_rows(&engine, &table, vec![row]).await);
    }
    engine.close();
    drop(engine);
    let log = log_of(dir.path());
    let mut bytes = fs::read(&log).unwrap();
    let damaged = b"row 5 of it";
    let offset = bytes
        .windows(damaged.len())
        .position(|part| part == damaged);
    bytes[offset.unwrap()] ^= 1;
    fs::write(&log, bytes).unwrap();
    let error = Store::open(dir.path(), &StoreOptions::default()).err();
    let is_detected = matches!(error, Some(kalam_store::Error::CorruptLog { .. }));
    assert!(is_detected, "{error:?}");
}

/// Returns whether each commit in a short log was fsynced. A synced commit starts with a marker.
fn synced(dir: &Path) -> Vec<bool> {
    // A record header has a checksum, length and type. A commit header has a sequence number and count.
    const RECORD_HEADER: usize = 4 + 2 + 1;
    const COMMIT_HEADER: usize = 8 + 4;
    const MARK: u8 = 3;
    let log = fs::read(log_of(dir)).unwrap();
    let (mut found, mut at) = (Vec::new(), 0);
    while at < log.len() {
        found.push(log[at + RECORD_HEADER + COMMIT_HEADER] == MARK);
        let length = u16::from_le_bytes([log[at + 4], log[at + 5]]);
        at += RECORD_HEADER + usize::from(length);
    }
    found
}

/// A power failure can leave holes in the unsynced part of the log. Until the marker is written, they would count as
/// corruption.
#[tokio::test]
async fn i12_removals_are_synced_unless_rows_of_streams_are_at_risk() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), Durability::Sync);
    let events = create(&engine, "events", TableKind::Stream).await;
    written(&write_rows(&engine, &events, vec![insert(1, "a")]).await);
    engine.close();
    drop(engine);

    let engine = open(dir.path(), Durability::Sync);
    // The job that reclaims disk space waits for older snapshots, so it adds no commits of its own to the log.
    let _snapshot = engine.store().snapshot();
    let later = Timestamp::now().plus_ms(3_600_000);
    let expire = Command::ExpireStream {
        table: events.def.number,
        below: SeqId::at_time(later.unix_ms()),
    };
    for _ in 0..2 {
        let applied = engine.propose(GroupId::LOCAL, expire.clone()).await;
        applied.unwrap();
        // The first commit is from startup.
        assert_eq!(
            synced(dir.path()),
            [true, true],
            "nothing is left for the second"
        );
    }
    written(&write_rows(&engine, &events, vec![insert(2, "a")]).await);
    engine.propose(GroupId::LOCAL, expire).await.unwrap();
    assert_eq!(synced(dir.path()), [true, true, true, false]);
}

#[tokio::test]
async fn a_closed_engine_releases_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    for turn in 0..3 {
        let engine = open(dir.path(), Durability::Sync);
        if turn == 0 {
            create(&engine, "t", TableKind::User).await;
        }
        let table = engine.catalog().tables().next().cloned().unwrap();
        written(&write_rows(&engine, &table, vec![insert(turn, "a")]).await);
        engine.close();
        drop(engine);
    }
    let engine = open(dir.path(), Durability::Sync);
    let table = engine.catalog().tables().next().cloned().unwrap();
    assert_eq!(rows(engine.store(), &table, &alice()).len(), 3);
}

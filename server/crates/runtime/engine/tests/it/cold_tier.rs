//! Tests of the cold tier: rejected segment commands, crash recovery and the deletion of files.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use kalam_engine::{
    Credential, Durability, Engine, EngineOptions, JobInfo, JobRequest, JobStatus, NewUser, Table,
};
use kalam_model::{
    ApplyResult, Command, ErrorCode, FileTask, GroupId, MetaCommand, Mutation, Rejection, Role,
    Row, Scope, SeqId, SeqRange, SliceDirectory, TableKind, Timestamp,
};
use kalam_segment::{FileOptions, block_on, file_names};
use kalam_store::cold_tier::{self, directories, rebuild_database};
use kalam_store::system_records::FILE_TASKS;
use kalam_store::{Slice, SliceReader, Store, StoreOptions};
use serde_json::json;

use crate::support::{
    Fixture, add_segment, alice, at, create, delete, dump, insert, row, row_key, rows, table_write,
    update, user, write, write_rows, written,
};

const DIRECTORY: &str = "user/alice/default.t";

/// Opens an engine with `relaxed` durability, to check that files never get ahead of a log that nothing else fsyncs.
fn open_with(
    data: &Path,
    keep_replaced_hours: u32,
    before_change: fn() -> io::Result<()>,
) -> Arc<Engine> {
    let files = FileOptions {
        local: Some(data.join("storage")),
        cache_bytes: 0,
        before_change,
        ..FileOptions::default()
    };
    let store = Store::open(&data.join("db"), &StoreOptions::default())
        .unwrap()
        .with_files(files);
    let options = EngineOptions {
        keep_replaced_hours,
        durability: Durability::Relaxed { window_ms: 60_000 },
        ..EngineOptions::default()
    };
    Engine::open(store, options).unwrap()
}

fn open(data: &Path) -> Arc<Engine> {
    open_with(data, 0, || Ok(()))
}

fn table(engine: &Engine) -> Arc<Table> {
    Arc::clone(engine.catalog().tables().next().unwrap())
}

fn content(engine: &Engine) -> Vec<Row> {
    rows(engine.store(), &table(engine), &alice())
        .into_iter()
        .map(|(_, row)| row)
        .collect()
}

async fn try_flush(engine: &Engine) -> JobInfo {
    engine
        .cold()
        .start_job(JobRequest::Flush, vec![table(engine).def.number], json!({}))
        .unwrap()
        .settled()
        .await
}

async fn flush(engine: &Engine) {
    let job = try_flush(engine).await;
    assert_eq!(job.status, JobStatus::Completed, "{job:?}");
}

/// Flushes three rows, then deletes one, updates one and inserts one.
async fn fill(engine: &Engine) {
    let table = create(engine, "t", TableKind::User).await;
    let first = written(
        &write_rows(
            engine,
            &table,
            vec![insert(1, "a"), insert(2, "a"), insert(3, "a")],
        )
        .await,
    )
    .first_seq;
    flush(engine).await;
    let mutations = vec![
        Mutation::Delete {
            old_seq: first,
            old: Some(row(1, "a")),
            key: Some(row_key(1)),
        },
        Mutation::Update {
            old_seq: SeqId(first.0 + 1),
            old: Some(row(2, "a")),
            row: row(2, "b"),
        },
        insert(4, "b"),
    ];
    written(&write_rows(engine, &table, mutations).await);
}

fn filled() -> [Row; 3] {
    [row(3, "a"), row(2, "b"), row(4, "b")]
}

/// Returns the files and empty directories of the storage.
fn files(data: &Path) -> BTreeSet<String> {
    let mut find = std::process::Command::new("find");
    let found = find
        .arg(data.join("storage"))
        .args([
            "-mindepth",
            "1",
            "(",
            "-type",
            "f",
            "-o",
            "-empty",
            ")",
            "-printf",
            "%P\\n",
        ])
        .output()
        .unwrap();
    String::from_utf8(found.stdout)
        .unwrap()
        .lines()
        .map(str::to_owned)
        .collect()
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until the storage contains exactly the files that the database lists.
async fn until_reconciled(engine: &Engine, data: &Path) {
    let slice = Slice::new(table(engine).def.number, &alice());
    until(|| {
        let segments = cold_tier::segments(&engine.snapshot(), &slice, SeqRange::ALL).unwrap();
        let listed = segments
            .iter()
            .map(|segment| file_names::path(&segment.place, segment.name));
        files(data)
            == listed
                .chain([format!("{DIRECTORY}/{}", file_names::MANIFEST)])
                .collect()
    })
    .await;
}

#[test]
fn i14_a_segment_or_a_write_that_does_not_fit_is_stale() {
    let run = || {
        let (mut fixture, table) = Fixture::with_table(TableKind::User);
        let change = |mutations| {
            Command::Write(write(
                at(1),
                vec![table_write(table.def.number, &alice(), mutations)],
            ))
        };
        let first =
            written(&fixture.commit([change((0..6).map(|id| insert(id, "a")).collect())])[0])
                .first_seq;
        let directory =
            directories::choose(&fixture.store.snapshot(), &table.def, &alice()).unwrap();
        let begin = |from, to| Command::BeginSegment {
            folder: directory.clone(),
            seqs: SeqRange::new(SeqId(first.0 + from), SeqId(first.0 + to)),
        };
        let [overtaken, added] = [(); 2].map(|()| match fixture.commit([begin(0, 2)]).remove(0) {
            ApplyResult::Begun(pending) => add_segment(&fixture.store.snapshot(), pending),
            other => panic!("{other:?}"),
        });
        let stale = ApplyResult::Rejected(Rejection::Stale);
        assert_eq!(
            fixture.commit([overtaken, added.clone()]),
            [stale.clone(), ApplyResult::Done]
        );

        let before = dump(&fixture.store);
        let of_another_key = Mutation::Delete {
            old_seq: first,
            old: Some(row(1, "a")),
            key: Some(row_key(1)),
        };
        let unaware = [delete(first), update(first, 0, "b"), of_another_key]
            .map(|mutation| change(vec![mutation]));
        for command in [added, begin(1, 4), begin(0, 1), begin(4, 5), begin(3, 99)]
            .into_iter()
            .chain(unaware)
        {
            assert_eq!(fixture.commit([command.clone()])[0], stale, "{command:?}");
        }
        assert_eq!(dump(&fixture.store), before);
        before
    };
    assert_eq!(run(), run(), "the same commands give the same bytes (I2)");
}

/// Writes one row and moves it into a segment in the given directory.
fn flush_one_row(fixture: &mut Fixture, directory: &SliceDirectory) {
    let rows = table_write(directory.table, &directory.scope, vec![insert(1, "a")]);
    let seq = written(&fixture.write(write(at(1), vec![rows]))).first_seq;
    let begin = Command::BeginSegment {
        folder: directory.clone(),
        seqs: SeqRange::new(seq, seq),
    };
    let ApplyResult::Begun(pending) = fixture.commit([begin]).remove(0) else {
        panic!("the segment was not started")
    };
    let add = add_segment(&fixture.store.snapshot(), pending);
    assert_eq!(fixture.commit([add]), [ApplyResult::Done]);
}

#[test]
fn i11_a_slice_keeps_its_directory_with_a_trailing_dot() {
    let (mut fixture, table) = Fixture::with_table(TableKind::User);
    let scope = Scope::User(user("ann."));
    let choose =
        |fixture: &Fixture| directories::choose(&fixture.store.snapshot(), &table.def, &scope);
    let mut directory = choose(&fixture).unwrap();
    assert_eq!(directory.place.folder, "user/ann%2E/default.t");
    "user/ann./default.t".clone_into(&mut directory.place.folder);
    flush_one_row(&mut fixture, &directory);
    assert_eq!(choose(&fixture).unwrap(), directory);
}

/// The cold tier thread reads a record, works on the files and then deletes the record. A request that arrives
/// meanwhile is lost unless it has its own key.
#[test]
fn file_work_that_is_requested_again_gets_a_new_key() {
    let (mut fixture, table) = Fixture::with_table(TableKind::User);
    let directory = directories::choose(&fixture.store.snapshot(), &table.def, &alice()).unwrap();
    flush_one_row(&mut fixture, &directory);
    let in_progress = FILE_TASKS.all(&fixture.store.snapshot()).unwrap();

    fixture.commit([Command::PurgeUser {
        user: user("alice"),
    }]);
    let mut left = FILE_TASKS.all(&fixture.store.snapshot()).unwrap();
    left.retain(|record| !in_progress.contains(record));
    let work = FileTask::Folder(directory);
    assert!(left.iter().any(|(left, _)| *left == work), "{left:?}");
}

/// The test runs itself in a child process that flushes twice and is killed before its n-th file operation. It
/// increases n until the child completes.
#[tokio::test]
#[ignore = "slow"]
async fn i14_a_crash_at_any_file_operation_loses_and_revives_nothing() {
    const NAME: &str = "cold_tier::i14_a_crash_at_any_file_operation_loses_and_revives_nothing";
    const OPERATIONS: &str = "KALAM_OPERATIONS_UNTIL_CRASH";
    if let Ok(operations) = std::env::var(OPERATIONS) {
        return flush_until_crash(operations.parse().unwrap()).await;
    }
    for operations in 0.. {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child
            .args([NAME, "--exact", "--include-ignored"])
            .env(OPERATIONS, operations.to_string())
            .current_dir(data)
            .stdout(Stdio::null());
        let status = child.status().unwrap();
        assert!(
            status.code().is_none_or(|code| code == 0),
            "{operations}: {status}"
        );

        let engine = open(data);
        let found = content(&engine);
        let is_initial =
            found == [1, 2, 3].map(|id| row(id, "a")) && !data.join("acknowledged").exists();
        assert!(is_initial || found == filled(), "{operations}: {found:?}");
        flush(&engine).await;
        until_reconciled(&engine, data).await;
        assert_eq!(content(&engine), found);
        drop(engine);

        std::fs::remove_dir_all(data.join("db")).unwrap();
        rebuild_database::rebuild(
            &data.join("db"),
            &data.join("storage"),
            "root",
            Timestamp::now(),
        )
        .unwrap();
        assert_eq!(
            content(&open(data)),
            found,
            "{operations}: from the files alone"
        );
        if status.success() {
            println!("a crash before each of {operations} operations");
            return assert!(operations > 30);
        }
    }
}

async fn flush_until_crash(operations: i64) {
    static LEFT: AtomicI64 = AtomicI64::new(0);
    LEFT.store(operations, Ordering::Relaxed);
    let data = Path::new(".");
    let engine = open_with(data, 0, || {
        if LEFT.fetch_sub(1, Ordering::Relaxed) == 0 {
            // SAFETY: the call kills this process and does not return.
            unsafe { libc::raise(libc::SIGKILL) };
        }
        Ok(())
    });
    fill(&engine).await;
    std::fs::write("acknowledged", "").unwrap();
    flush(&engine).await;
    until_reconciled(&engine, data).await;
}

#[tokio::test]
async fn a_flush_waits_for_disk_space_and_can_be_killed() {
    static IS_FULL: AtomicBool = AtomicBool::new(false);
    let data = tempfile::tempdir().unwrap();
    let engine = open_with(data.path(), 0, || {
        if IS_FULL.load(Ordering::Relaxed) {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    });
    fill(&engine).await;
    IS_FULL.store(true, Ordering::Relaxed);
    let (killed, waiting) = (try_flush(&engine).await, try_flush(&engine).await);
    assert_eq!(
        (waiting.status, waiting.error.unwrap().0),
        (JobStatus::Retrying, ErrorCode::DiskFull)
    );
    assert_eq!(content(&engine), filled());

    let jobs = engine.cold().jobs();
    jobs.kill(&killed.id).unwrap();
    IS_FULL.store(false, Ordering::Relaxed);
    let status = |id: &str| jobs.all().iter().find(|job| job.id == id).unwrap().status;
    until(|| status(&waiting.id) == JobStatus::Completed).await;
    assert_eq!(status(&killed.id), JobStatus::Cancelled);
    until_reconciled(&engine, data.path()).await;
    assert_eq!(content(&engine), filled());
}

#[tokio::test]
async fn i4_a_snapshot_keeps_the_files_of_a_dropped_table() {
    let data = tempfile::tempdir().unwrap();
    let engine = open(data.path());
    fill(&engine).await;
    flush(&engine).await;
    let table = table(&engine);
    let reader = SliceReader::new(
        &engine.snapshot(),
        &table.layouts,
        Slice::new(table.def.number, &alice()),
        at(0),
    );
    engine.drop_table(&table).await.unwrap();
    until(|| {
        files(data.path())
            .iter()
            .all(|file| file.starts_with(file_names::REPLACED))
    })
    .await;
    // The last maintenance pass at shutdown would remove the files.
    engine.close();
    let seq = reader.seq_of(&row_key(3)).unwrap().unwrap();
    assert_eq!(
        block_on(reader.rows_at(&[seq], usize::MAX))
            .unwrap()
            .unwrap(),
        [Some(row(3, "a"))]
    );
    drop((reader, engine));
    let _engine = open(data.path());
    until(|| files(data.path()).is_empty()).await;
}

#[tokio::test]
async fn a_purged_user_leaves_no_file_though_replaced_ones_are_kept() {
    let data = tempfile::tempdir().unwrap();
    let engine = open_with(data.path(), 72, || Ok(()));
    let id = user("alice");
    let account = NewUser {
        id: id.clone(),
        role: Role::User,
        email: None,
        credential: Credential::Internal,
    };
    engine
        .users()
        .create(account, Timestamp::now())
        .await
        .unwrap();
    fill(&engine).await;
    flush(&engine).await;
    engine.users().drop(&id, Timestamp::now()).await.unwrap();
    assert!(
        files(data.path())
            .iter()
            .any(|file| file.starts_with(file_names::REPLACED))
    );
    assert_eq!(content(&engine), filled());

    let revision = engine.users().get(&id).unwrap().unwrap().revision;
    let purge = MetaCommand::PurgeUser {
        id,
        revision,
        at: Timestamp::now(),
    };
    engine
        .propose(GroupId::Meta, Command::Meta(purge))
        .await
        .unwrap();
    assert_eq!(content(&engine), []);
    until(|| files(data.path()).is_empty()).await;
}

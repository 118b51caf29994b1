//! Kills a real server at each commit of its first start on an old data directory, and again at a seeded commit of the second.

use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use kalam_model::{IndexDef, SqlVersion};

use super::changed_results::{READ, check_index, replace_source};
use super::*;
use crate::harness::{compile_library, server_command};
use crate::text_generator::SeededRng;

const MIGRATION_WAIT_MAX: Duration = Duration::from_secs(60);

/// The fewest commits at which each fixture is killed, and the range of the second kill.
const KILL_POINTS_MIN: u64 = 3;

/// Returns whether the format is raised and the index `padded` is replaced. Returns `None` if a running server is in the way.
fn is_migrated(data: &Path) -> Option<bool> {
    let store = Store::open_read_only(&data.join("db"), &StoreOptions::default()).ok()?;
    let snapshot = store.snapshot();
    let format: u32 = versioned_msgpack::decode(&snapshot.get(Family::Meta, &[1]).ok()??).ok()?;
    let is_pending = |index: &IndexDef| {
        let version = index.declared.as_ref().map(|own| own.sql_version);
        index.name.ends_with("_upgrade")
            || (index.name == "padded" && version != Some(SqlVersion::CURRENT))
    };
    let indexes = system_records::INDEXES.all(&snapshot).ok()?;
    Some(format == 24 && !indexes.iter().any(is_pending))
}

/// Runs a server until SIGKILL ends it: at its `commit`-th synced commit, or else after the migration.
fn kill_at(commit: u64, library: &str, data: &Path) {
    let home = Path::new(library).parent().unwrap();
    let mut server = server_command(home)
        .current_dir(home)
        .args(["--port", "0", "--data-dir"])
        .arg(data)
        .env("LD_PRELOAD", library)
        .env("KILL_AT_SYNC", commit.to_string())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let deadline = Instant::now() + MIGRATION_WAIT_MAX;
    while matches!(server.try_wait(), Ok(None))
        && is_migrated(data) != Some(true)
        && Instant::now() < deadline
    {
        std::thread::sleep(Duration::from_millis(20));
    }
    let _ = server.kill();
    assert_eq!(server.wait().unwrap().signal(), Some(libc::SIGKILL));
    assert!(Instant::now() < deadline, "the migration has stalled");
}

/// Runs `check` after each pair of kills. Returns the number of first kills that left the migration unfinished.
async fn check_after_kills(fixture: &str, check: impl AsyncFn(&TestNode)) -> u64 {
    let home = tempfile::tempdir().unwrap();
    let library = compile_library("cold_tier/format_versions/kill_at_sync.c", home.path());
    let (mut random, mut interrupted) = (SeededRng::seeded(1), 0);
    for commit in 1..100 {
        let mut has_finished = false;
        let crash = |data: &Path| {
            unpack(fixture, data);
            kill_at(commit, &library, data);
            has_finished = is_migrated(data).unwrap();
            kill_at(1 + random.below(KILL_POINTS_MIN), &library, data);
        };
        let node = TestNode::start().await.restart_after(crash).await;
        check(&node).await;
        node.stop().await;
        interrupted += u64::from(!has_finished);
        if has_finished && commit >= KILL_POINTS_MIN {
            return interrupted;
        }
    }
    panic!("the migration of format {fixture} has never finished");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i11_a_kill_during_the_migration_loses_no_row() {
    let fresh = TestNode::start().await;
    let content = include_str!("../../../fixtures/content.sql");
    fresh.sql_ok("root", content).await;
    let expected = fresh.sql_ok("root", EVERYTHING).await["results"].take();
    fresh.stop().await;
    let check = async |node: &TestNode| {
        assert_eq!(node.sql_ok("root", EVERYTHING).await["results"], expected);
    };
    check_after_kills("7", check).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i11_a_kill_during_the_migration_loses_no_definition() {
    let check = async |node: &TestNode| {
        node.create_user("ann", "user").await;
        replace_source(node).await;
        check_index(node).await;
        let messages = run(node, &["CONSUME FROM news FROM EARLIEST"]).await;
        assert_eq!(messages.as_array().unwrap().len(), 1);
        error_message(node, READ, "PERMISSION_DENIED").await;
    };
    let interrupted = check_after_kills("22-editions", check).await;
    assert!(interrupted > 1, "{interrupted} kills hit the migration");
}

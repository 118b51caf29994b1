//! The cost of a read does not grow with the number of earlier deletes. The tests count the deletion markers that
//! RocksDB skips.

use kalam_engine::{Engine, EngineOptions};
use kalam_model::{ApplyResult, Command, GroupId, RowKey, Scope, SeqId, TableNumber};
use kalam_store::{Family, Reader as _, Reclaimer, Slice, Store, StoreOptions, Sync, hot_tier};
use serde_json::json;

use crate::harness::{ServerProcess, TestNode, eventually};

async fn skipped_total(server: &ServerProcess) -> u64 {
    let request = server.client().get(format!("{}/metrics", server.url()));
    let response = request.bearer_auth(server.token()).send().await.unwrap();
    let text = response.text().await.unwrap();
    let mut lines = text.lines();
    let value = lines.find_map(|line| line.strip_prefix("kalamdb_store_skipped_deletes_total "));
    value.unwrap().parse().unwrap()
}

/// Runs statements, and returns the number of markers that the server skipped meanwhile.
async fn skipped_by(server: &ServerProcess, sql: &str) -> u64 {
    let before = skipped_total(server).await;
    server.sql_ok(sql).await;
    skipped_total(server).await - before
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn reading_either_end_of_a_queue_stops_skipping_deleted_rows() {
    let server = ServerProcess::start(&[]).await;
    let create = "CREATE TABLE jobs (id INT PRIMARY KEY);
        INSERT INTO jobs SELECT value FROM generate_series(1, 10001)";
    server.sql_ok(create).await;
    for (deleted, order) in [("id <= 5000", "id"), ("id > 5001", "id DESC")] {
        let read = format!("SELECT id FROM jobs ORDER BY {order} LIMIT 1");
        let delete = format!("DELETE FROM jobs WHERE {deleted}");
        server.sql_ok(&delete).await;
        assert!(skipped_by(&server, &read).await >= 5_000, "{read}");
        // Nothing is written from here on.
        eventually("the markers to be compacted", async || {
            (skipped_by(&server, &read).await < 64).then_some(())
        })
        .await;
        let response = server.sql_ok(&read).await;
        assert_eq!(response["results"][0]["rows"], json!([[5_001]]));
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn reusing_a_unique_value_stops_skipping_its_earlier_rows() {
    const USES: u64 = 50;
    let server = ServerProcess::start(&[("KALAMDB_DURABILITY", "relaxed")]).await;
    let create = "CREATE TABLE locks (id INT PRIMARY KEY, name TEXT);
        CREATE UNIQUE INDEX ON locks (name)";
    server.sql_ok(create).await;
    let reuse =
        |id| format!("INSERT INTO locks VALUES ({id}, 'a'); DELETE FROM locks WHERE id = {id};");
    let (mut used, mut most) = (0, 0);
    eventually("the markers to be compacted", async || {
        let sql: String = (used..used + USES).map(reuse).collect();
        used += USES;
        let skipped = skipped_by(&server, &sql).await;
        most = skipped.max(most);
        (skipped < most / 2).then_some(())
    })
    .await;
    let twice = "INSERT INTO locks VALUES (-1, 'a'); INSERT INTO locks VALUES (-2, 'a')";
    assert_eq!(server.sql(twice).await["status"], "error");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_tombstone_purge_resumes_where_it_stopped() {
    // Each slice has too few tombstones for a range delete, so the purge leaves one marker per tombstone.
    const SLICES: u64 = 40;
    const TOMBSTONES: u64 = 1_000;
    let node = TestNode::start().await;
    node.sql_ok("root", "CREATE USER TABLE t (id INT PRIMARY KEY)")
        .await;
    let scope = |number| Scope::User(kalam_model::UserId::new(format!("u{number}")).unwrap());
    let scopes: Vec<Scope> = (0..SLICES).map(scope).collect();
    let purge = |data: &std::path::Path| {
        let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
        let store = store.with_files(kalam_segment::FileOptions::default());
        let engine = Engine::open(store.clone(), EngineOptions::default()).unwrap();
        let table = engine.catalog().tables().next().unwrap().def.number;
        let mut batch = store.batch();
        for scope in &scopes {
            let slice = Slice::new(table, scope);
            for seq in (1..=TOMBSTONES).map(SeqId) {
                hot_tier::put_tombstone(&mut batch, &slice, SeqId::ZERO, seq, &RowKey::default());
            }
        }
        batch.commit(Sync::Yes).unwrap();

        let command = Command::PurgeTombstones {
            table,
            below: SeqId(TOMBSTONES),
            scopes: scopes.clone(),
        };
        let propose = || kalam_segment::block_on(engine.propose(GroupId::LOCAL, command.clone()));
        let mut rounds = 1;
        while propose().unwrap() == ApplyResult::Unfinished {
            rounds += 1;
        }
        assert_eq!(rounds, 4);
        let skipped = store.statistics().skipped_deletes;
        assert!(skipped < TOMBSTONES, "{skipped}");
        for scope in &scopes {
            let left = hot_tier::tombstones(&store.snapshot(), &Slice::new(table, scope), .., 2);
            let left = Vec::from_iter(left.unwrap().iter().map(|tombstone| tombstone.seq));
            assert_eq!(left, [SeqId(TOMBSTONES)]);
        }
    };
    let node = node
        .restart_after(|data| tokio::task::block_in_place(|| purge(data)))
        .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn reads_stop_skipping_a_deleted_range_that_is_too_small_to_be_reclaimed() {
    let store = Store::open_in_memory().unwrap();
    let _reclaimer = Reclaimer::start(store.clone()).unwrap();
    let (slice, mut batch) = (Slice::new(TableNumber(1), &Scope::Shared), store.batch());
    for seq in 1..=2_000_u64 {
        let key = RowKey(seq.to_be_bytes().to_vec());
        hot_tier::insert(&mut batch, &slice, SeqId(seq), &key, Vec::new());
    }
    batch.commit(Sync::No).unwrap();
    let mut batch = store.batch();
    hot_tier::drop_slice(&mut batch, &slice).unwrap();
    batch.commit(Sync::No).unwrap();
    // Two hidden keys count as one marker.
    assert!(skipped_in_empty(&store) >= 1_000);
    wait_until_compacted(&store).await;
}

/// Reads a store without keys, and returns the number of markers skipped.
fn skipped_in_empty(store: &Store) -> u64 {
    let before = store.statistics().skipped_deletes;
    let first = store.snapshot().first(Family::Keys, &[0][..]..&[0xff][..]);
    assert_eq!(first.unwrap(), None);
    store.statistics().skipped_deletes - before
}

async fn wait_until_compacted(store: &Store) {
    eventually("the markers to be compacted", async || {
        (0..500).any(|_| skipped_in_empty(store) == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn frequent_flushes_do_not_pile_up_small_files() {
    const FLUSHES: u64 = 20;
    const ROWS: u64 = 1_000;
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), &StoreOptions::default()).unwrap();
    let _reclaimer = Reclaimer::start(store.clone()).unwrap();
    let slice = Slice::new(TableNumber(1), &Scope::Shared);
    for flush in 0..FLUSHES {
        let mut batch = store.batch();
        for seq in flush * ROWS..(flush + 1) * ROWS {
            let key = RowKey(seq.to_be_bytes().to_vec());
            hot_tier::remove(&mut batch, &slice, SeqId::ZERO, SeqId(seq), &key);
        }
        batch.commit(Sync::No).unwrap();
        wait_until_compacted(&store).await;
    }
    // Each flush has written a file of tombstones that overlaps no other.
    eventually("the files to be merged", async || {
        let paths = std::fs::read_dir(dir.path()).unwrap().flatten();
        let files = paths.filter(|entry| entry.path().extension().is_some_and(|end| end == "sst"));
        (files.count() < FLUSHES as usize).then_some(())
    })
    .await;
}

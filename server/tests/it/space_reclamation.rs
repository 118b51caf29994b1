//! Statements that remove many rows free their space in `db/`, without any further write.

use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hasher as _};
use std::path::Path;

use kalam_engine::{Engine, EngineOptions};
use kalam_segment::{FileOptions, block_on};
use kalam_store::{Store, StoreOptions};
use serde_json::json;

use crate::harness::{TestCluster, TestNode, eventually};

const CREATE: &str = "CREATE USER TABLE t (id INT PRIMARY KEY, body TEXT)";

/// The size of the values that `inserts` writes.
const BYTES: u64 = 2_000_000;

/// Returns four statements that insert rows which do not compress.
fn inserts() -> Vec<String> {
    let mut hasher = DefaultHasher::new();
    let mut row = |id: u32| {
        let mut body = String::new();
        for _ in 0..125 {
            hasher.write_u32(id);
            write!(body, "{:016x}", hasher.finish()).unwrap();
        }
        format!("({id}, '{body}')")
    };
    let rows = Vec::from_iter((0..1_000).map(&mut row));
    let insert = |rows: &[String]| format!("INSERT INTO t VALUES {}", rows.join(", "));
    rows.chunks(250).map(insert).collect()
}

fn database_bytes(data: &Path) -> u64 {
    let entries = std::fs::read_dir(data.join("db")).unwrap().flatten();
    let sizes = entries.filter_map(|entry| entry.metadata().ok());
    sizes.map(|metadata| metadata.len()).sum()
}

/// Waits until the database is smaller than `before` by three quarters of the inserted bytes.
async fn wait_for_space(data: &Path, before: u64) {
    eventually("the space to be reclaimed", async || {
        (database_bytes(data) + BYTES * 3 / 4 < before).then_some(())
    })
    .await;
}

async fn fill(node: &TestNode) {
    for insert in inserts() {
        node.sql_ok("root", &insert).await;
    }
}

async fn check_frees_space(node: &TestNode, sql: &str) {
    let before = database_bytes(&node.data());
    node.sql_ok("root", sql).await;
    wait_for_space(&node.data(), before).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn dropping_an_index_or_a_table_frees_its_files() {
    let node = TestNode::start().await;
    let kept = "CREATE TABLE kept (id INT PRIMARY KEY); INSERT INTO kept VALUES (7)";
    let create = format!("{CREATE}; CREATE INDEX by_body ON t (body); {kept}");
    node.sql_ok("root", &create).await;
    fill(&node).await;
    // The restart moves the rows from the write-ahead log to SST files.
    let node = node.restart().await;
    check_frees_space(&node, "DROP INDEX by_body").await;
    check_frees_space(&node, "DROP TABLE t").await;
    let response = node.sql_ok("root", "SELECT id FROM kept").await;
    assert_eq!(response["results"][0]["rows"], json!([[7]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn truncate_frees_the_space_of_a_few_large_rows_and_keeps_later_rows() {
    let node = TestNode::start().await;
    node.sql_ok("root", CREATE).await;
    fill(&node).await;
    check_frees_space(&node, "TRUNCATE t; INSERT INTO t VALUES (1, 'new')").await;
    let response = node.sql_ok("root", "SELECT body FROM t").await;
    assert_eq!(response["results"][0]["rows"], json!([["new"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropping_a_table_of_several_users_frees_the_write_ahead_log() {
    let node = TestNode::start().await;
    node.sql_ok("root", CREATE).await;
    for (user, insert) in ["ann", "bob", "cy", "dee"].into_iter().zip(inserts()) {
        node.create_user(user, "user").await;
        node.sql_ok(user, &insert).await;
    }
    check_frees_space(&node, "DROP TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn space_that_a_snapshot_keeps_until_shutdown_is_freed_after_the_restart() {
    let node = TestNode::start().await;
    node.sql_ok("root", CREATE).await;
    fill(&node).await;
    let mut before = 0;
    let mut drop_table = |data: &Path| {
        let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
        let store = store.with_files(FileOptions::default());
        let engine = Engine::open(store, EngineOptions::default()).unwrap();
        let (catalog, _snapshot) = (engine.catalog(), engine.snapshot());
        block_on(engine.drop_table(catalog.tables().next().unwrap())).unwrap();
        engine.close();
        before = database_bytes(data);
    };
    let node = node
        .restart_after(|data| tokio::task::block_in_place(|| drop_table(data)))
        .await;
    wait_for_space(&node.data(), before).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_member_frees_the_space_of_a_dropped_table() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let (leader, absent) = (cluster.leader().await, cluster.follower().await);
    cluster[leader].sql_ok(CREATE).await;
    for insert in inserts() {
        cluster[leader].sql_ok(&insert).await;
    }
    let mut sizes = Vec::new();
    for node in &cluster.nodes {
        assert_eq!(
            node.rows("SELECT count(*)::INT FROM t").await,
            json!([[1_000]])
        );
        sizes.push(database_bytes(&node.data()));
    }
    cluster[absent].kill();
    cluster[leader].sql_ok("DROP TABLE t").await;
    cluster[absent].start().await;
    for (node, before) in cluster.nodes.iter().zip(sizes) {
        wait_for_space(&node.data(), before).await;
    }
}

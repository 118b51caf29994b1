//! An index build waits while a storage is unavailable, and resumes where it stopped.

use std::fs;

use serde_json::json;

use super::mock_bucket::MockBucket;
use super::{FLUSH, TABLE, error_message, insert, run, until};
use crate::harness::TestNode;

const SETTINGS: [(&str, &str); 2] = [
    ("KALAMDB_STORAGE_SEGMENT_CACHE_BYTES", "0"),
    ("KALAMDB_STORAGE_ROW_CACHE_BYTES", "0"),
];

const CREATE: &str = "CREATE INDEX by_n ON t (n)";
const JOBS: &str =
    "SELECT status FROM system.jobs WHERE parameters ->> 'index' = 'by_n' ORDER BY created_at";

/// Starts a server whose table `t` has two segments on the storage `far`, which `create_storage` creates.
async fn start(create_storage: &str) -> TestNode {
    let node = TestNode::start_with(&SETTINGS).await;
    let table = format!("{TABLE} WITH (STORAGE_ID='far')");
    let fill = [&insert(1, 600), FLUSH, &insert(601, 610), FLUSH];
    run(&node, &[create_storage, &table, &fill.join("; ")]).await;
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i15_a_build_resumes_after_an_outage_of_its_bucket() {
    let bucket = MockBucket::start().await;
    let node = start(&bucket.create_storage("s3")).await;
    let second = bucket.segments("user/").remove(1);
    bucket.fail(move |_, key| (key == second).then_some(503));
    let message = error_message(&node, CREATE, "STORAGE_UNAVAILABLE").await;
    assert!(message.contains("will retry"), "{message}");
    let meanwhile = [
        "CREATE TABLE other (id INT PRIMARY KEY, n INT)",
        "CREATE INDEX ON other (n)",
        &insert(611, 611),
        JOBS,
    ];
    assert_eq!(run(&node, &meanwhile).await, json!([["retrying"]]));

    bucket.recover();
    run(&node, &["STORAGE CHECK far"]).await;
    until(&node, JOBS, json!([["completed"]])).await;
    let entries =
        "SELECT (result ->> 'entries')::INT FROM system.jobs WHERE parameters ->> 'index' = 'by_n'";
    assert_eq!(run(&node, &[entries]).await, json!([[611]]));
    let find = "SELECT id FROM t WHERE n = 1";
    let plan = run(&node, &[&format!("EXPLAIN {find}")]).await;
    assert!(plan.to_string().contains("by_n"), "{plan}");
    assert_eq!(run(&node, &[find]).await.as_array().unwrap().len(), 611);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_build_that_waits_for_its_disk_can_be_killed_dropped_or_finished() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, moved) = (dir.path().join("disk"), dir.path().join("away"));
    let path = disk.display();
    let node = start(&format!(
        "CREATE STORAGE far TYPE 'filesystem' PATH '{path}'"
    ))
    .await;
    fs::rename(&disk, &moved).unwrap();

    error_message(&node, CREATE, "STORAGE_UNAVAILABLE").await;
    let waiting = "SELECT job_id FROM system.jobs WHERE job_type = 'index'";
    let job = run(&node, &[waiting]).await;
    run(
        &node,
        &[&format!("KILL JOB '{}'", job[0][0].as_str().unwrap())],
    )
    .await;
    until(
        &node,
        "SELECT count(*)::INT FROM system.indexes WHERE index_name = 'by_n'",
        json!([[0]]),
    )
    .await;

    error_message(&node, CREATE, "STORAGE_UNAVAILABLE").await;
    run(&node, &["DROP INDEX by_n"]).await;
    until(&node, JOBS, json!([["cancelled"], ["cancelled"]])).await;

    error_message(&node, CREATE, "STORAGE_UNAVAILABLE").await;
    fs::rename(&moved, &disk).unwrap();
    let statuses = json!([["cancelled"], ["cancelled"], ["completed"]]);
    until(&node, JOBS, statuses).await;
    node.stop().await;
}

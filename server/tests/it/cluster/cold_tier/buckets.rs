//! A bucket holds one copy of its segments, which whichever node leads maintains.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use super::{DIRECTORY, FLUSH, NO_CACHE, TABLE, TOTALS, insert, run};
use crate::cold_tier::mock_bucket::{MockBucket, Operation};
use crate::harness::{ClusterProcess, TestCluster, eventually, unused_address};

/// The requests at which the leader is stopped: the operation, a part of the key, and the signal.
const STEPS: [(Operation, &str, libc::c_int); 6] = [
    (Operation::Put, "kalamdb.lease", libc::SIGSTOP),
    (Operation::Put, ".parquet", libc::SIGKILL),
    (Operation::List, DIRECTORY, libc::SIGSTOP),
    (Operation::Put, "manifest.json", libc::SIGKILL),
    (Operation::Copy, ".parquet", libc::SIGSTOP),
    (Operation::Delete, ".parquet", libc::SIGKILL),
];

/// Waits until the table's directory has exactly the files that its manifest lists, and the database has as many.
async fn wait_until_reconciled(bucket: &MockBucket, node: &ClusterProcess) {
    eventually("a reconciled directory", async || {
        let segments = run(node, &["SELECT segments::INT FROM system.manifest"]).await;
        let (manifest, _) = bucket
            .state()
            .objects
            .get(&format!("{DIRECTORY}/manifest.json"))?
            .clone();
        let manifest: Value = serde_json::from_slice(&manifest).unwrap();
        let path = |file: &Value| format!("{DIRECTORY}/{}", file["file"].as_str().unwrap());
        let mut listed = Vec::from_iter(manifest["files"].as_array().unwrap().iter().map(path));
        listed.sort();
        (listed == bucket.segments(DIRECTORY) && segments == json!([[listed.len()]])).then_some(())
    })
    .await;
}

/// Flushes until it succeeds. The time limit is shorter than a lease, so the flush cannot have waited for one to expire.
async fn flush(node: &ClusterProcess) {
    eventually("a flush", async || {
        (node.sql(FLUSH).await["status"] == "success").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i14_a_failover_at_each_step_of_a_flush_leaves_no_missing_or_orphaned_file() {
    let (bucket, mut cluster) = (
        MockBucket::start().await,
        TestCluster::start(3, NO_CACHE).await,
    );
    let create = format!("{TABLE} WITH (STORAGE_ID='far')");
    run(
        &cluster[0],
        &[&bucket.create_storage("s3"), &create, &insert(1, 10), FLUSH],
    )
    .await;

    let mut rows = 10;
    for (id, (step_operation, step_key, signal)) in (1..).zip(STEPS) {
        // The dead row makes the flush replace a file.
        run(
            &cluster[0],
            &[
                &format!("DELETE FROM t WHERE id = {id}"),
                &insert(id, rows + 1),
            ],
        )
        .await;
        let (leader, follower) = (cluster.leader().await, cluster.follower().await);
        let (pid, is_stopped) = (cluster[leader].pid(), Arc::new(AtomicBool::new(false)));
        let stopped = Arc::clone(&is_stopped);
        bucket.fail(move |operation, key| {
            if operation != step_operation
                || !key.contains(step_key)
                || stopped.load(Ordering::Acquire)
            {
                return None;
            }
            // SAFETY: the child is reaped only after this hook has run, so its pid cannot have been reused.
            unsafe { libc::kill(pid, signal) };
            stopped.store(true, Ordering::Release);
            // The leader repeats the listing when it continues, and then sees files that it does not know.
            (operation == Operation::List).then_some(500)
        });
        let session = cluster[leader].session();
        let interrupted = tokio::spawn(async move {
            // The check renews the lease.
            while session
                .try_sql(&format!("STORAGE CHECK far; {FLUSH}"), Value::Null)
                .await
                .is_some_and(|response| response["status"] != "success")
            {}
        });
        eventually("the step", async || {
            is_stopped.load(Ordering::Acquire).then_some(())
        })
        .await;
        interrupted.abort();

        rows += 2;
        run(&cluster[follower], &[&insert(rows, rows)]).await;
        flush(&cluster[follower]).await;
        if signal == libc::SIGSTOP {
            cluster[leader].signal(libc::SIGCONT);
        } else {
            cluster[leader].kill();
            cluster[leader].start().await;
        }
        // The check waits for the former leader's cold tier thread, which has then finished its interrupted work.
        eventually("access from every node", async || {
            let findings = run(&cluster[leader], &["STORAGE CHECK far"]).await;
            (findings.as_array()?.len() == 1 && findings[0][1] == "healthy").then_some(())
        })
        .await;
        for node in &cluster.nodes {
            assert_eq!(
                run(node, &[TOTALS]).await,
                json!([[rows, rows]]),
                "{step_operation:?} {step_key}"
            );
        }
        // A former leader may have overwritten the manifest with an older one.
        flush(&cluster[leader]).await;
        wait_until_reconciled(&bucket, &cluster[leader]).await;
    }

    // Only replaced files that have a record are removed.
    assert!(!bucket.segments(".replaced/").is_empty());
    run(
        &cluster[0],
        &["DROP TABLE IF EXISTS t", "DROP STORAGE IF EXISTS far"],
    )
    .await;
    assert_eq!(bucket.segments(""), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_lease_and_the_replaced_files_pass_from_a_single_node_to_its_cluster_and_back() {
    let (bucket, address) = (MockBucket::start().await, unused_address());
    let mut node = ClusterProcess::new(&address, std::slice::from_ref(&address), NO_CACHE);
    let member_settings = std::mem::take(&mut node.settings);
    node.start().await;
    let create = format!("{TABLE} WITH (STORAGE_ID='far')");
    run(
        &node,
        &[
            &bucket.create_storage("s3"),
            &create,
            &insert(1, 10),
            FLUSH,
            &insert(11, 20),
            FLUSH,
        ],
    )
    .await;
    node.stop().await;

    node.settings = member_settings;
    node.start().await;
    assert_eq!(
        run(&node, &[&insert(21, 40), FLUSH, TOTALS]).await,
        json!([[40, 40]])
    );
    assert_eq!(bucket.segments(".replaced/").len(), 2);
    node.stop().await;

    node.spawn(&["--recover-single"]);
    assert!(node.wait_for_exit().await.success());
    node.settings.clear();
    node.start().await;
    run(
        &node,
        &[
            "ALTER STORAGE far TAKE LEASE",
            "DROP TABLE t",
            "DROP STORAGE far",
        ],
    )
    .await;
    assert_eq!(
        Vec::from_iter(bucket.state().objects.keys().cloned()),
        [""; 0]
    );
}

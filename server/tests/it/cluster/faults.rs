//! Injects faults into a cluster under load, and checks that no acknowledged write is lost or applied twice, that no
//! read is stale and that no subscriber misses a row.
//!
//! The soak form kills the leader 50 times. Add `--nocapture` to see how long writes were blocked.

mod healing;
#[cfg(target_os = "linux")]
mod isolated_nodes;
mod moves;
mod rolling_upgrade;
mod subscriber;
mod workload;

use std::time::{Duration, Instant};

use crate::harness::TestCluster;
use kalam_testkit::by_form;
use workload::Workload;

/// Kills the leader and restarts it. Returns the time until writes resumed.
async fn kill_leader(cluster: &mut TestCluster, workload: &mut Workload) -> Duration {
    let leader = cluster.leader().await;
    cluster[leader].kill();
    let outage = workload.wait_for_progress().await;
    cluster[leader].start().await;
    workload.wait_for_progress().await;
    outage
}

/// Pauses the leader until another node has replaced it. Returns the time until writes resumed.
async fn pause_leader(cluster: &mut TestCluster, workload: &mut Workload) -> Duration {
    let leader = cluster.leader().await;
    cluster[leader].signal(libc::SIGSTOP);
    let outage = workload.wait_for_progress().await;
    cluster[leader].signal(libc::SIGCONT);
    workload.wait_for_progress().await;
    outage
}

fn print_outages(fault: &str, mut outages: Vec<Duration>) {
    outages.sort();
    let [min, median, max] =
        [0, outages.len() / 2, outages.len() - 1].map(|index| outages[index].as_millis());
    eprintln!(
        "{fault}, {} times: writes resumed after {min} ms (min), {median} ms (median), {max} ms (max)",
        outages.len()
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn i6_i12_a_workload_survives_crashes_a_pause_and_a_rolling_restart() {
    let kills = by_form(1, 5, 50);
    let mut cluster = TestCluster::start(3, &[]).await;
    let mut workload = Workload::start(&cluster).await;
    let mut outages = Vec::new();
    for _ in 0..kills {
        outages.push(kill_leader(&mut cluster, &mut workload).await);
    }
    print_outages("kill -9", outages);
    pause_leader(&mut cluster, &mut workload).await;
    for node in &mut cluster.nodes {
        node.stop().await;
        node.start().await;
        workload.wait_for_progress().await;
    }
    workload.finish().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn i6_i12_a_cluster_splits_under_load_and_then_survives_crashes_and_a_pause() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let mut workload = Workload::with_table_type(&cluster, "USER").await;
    let node = &cluster[cluster.follower().await];
    node.sql_ok("STORAGE FLUSH ALL").await;
    let started = Instant::now();
    node.sql_ok("CLUSTER SPLIT INTO 4 GROUPS").await;
    print_outages(
        "split",
        vec![started.elapsed() + workload.wait_for_progress().await],
    );
    let mut outages = Vec::new();
    for _ in 0..by_form(1, 5, 50) {
        outages.push(kill_leader(&mut cluster, &mut workload).await);
    }
    print_outages("kill -9", outages);
    pause_leader(&mut cluster, &mut workload).await;
    workload.finish().await;
    cluster[0].assert_replicas_agree(3).await;
}

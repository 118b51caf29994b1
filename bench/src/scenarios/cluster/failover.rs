//! C3: the time from stopping the leader until a follower acknowledges a write.

use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hdrhistogram::Histogram;
use serde_json::json;

use super::etcd::Etcd;
use super::kalamdb::KalamCluster;
use super::{Cluster, NODES};
use crate::Failure;
use crate::load_generator::LoadClient as _;
use crate::report::{Measurement, micros};
use crate::run_plan::RunPlan;

/// The number of writes that the leader acknowledges right before it is stopped.
const WRITES_BEFORE: u64 = 50;

/// The interval between new attempts. Earlier attempts keep waiting, because etcd drops those sent to a stopped leader
/// and KalamDB resends them.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(20);

/// The number of attempts after which the run fails. It is also the size of each round's range of ids for attempts.
const ATTEMPTS_MAX: u64 = 1_500;

/// Runs one round for every three seconds of the plan's duration, with each way of stopping.
pub(super) async fn run(
    plan: &RunPlan,
    ours: &mut KalamCluster,
    mut etcd: Option<&mut Etcd>,
) -> Result<(), Failure> {
    let mut first = 0;
    // A killed process closes its connections. A suspended one is silent, like a machine that has lost power.
    for (signal, name) in [
        (libc::SIGKILL, "leader killed"),
        (libc::SIGSTOP, "leader suspended"),
    ] {
        let (mut our_times, mut their_times) = (Histogram::new(3)?, Histogram::new(3)?);
        for _ in 0..plan.duration.as_secs().div_ceil(3) {
            our_times.record(micros(fail_over(ours, signal, first).await?))?;
            check_nothing_lost(ours, first).await?;
            if let Some(etcd) = &mut etcd {
                their_times.record(micros(fail_over(*etcd, signal, first).await?))?;
            }
            first += WRITES_BEFORE + ATTEMPTS_MAX;
        }
        let measurement = Measurement::new("C3", name).latency(&our_times);
        if their_times.is_empty() {
            plan.record(measurement);
            continue;
        }
        let ratio =
            our_times.value_at_quantile(0.5) as f64 / their_times.value_at_quantile(0.5) as f64;
        plan.record(measurement.metric("p50 / etcd", ratio));
        plan.record(
            Measurement::new("C3", format!("etcd: {name}"))
                .latency(&their_times)
                .into_reference(),
        );
    }
    Ok(())
}

/// Stops the leader, measures the time until the first acknowledged write, and restarts the old leader.
async fn fail_over(
    cluster: &mut impl Cluster,
    signal: libc::c_int,
    first: u64,
) -> Result<Duration, Failure> {
    let leader = cluster.leader().await?;
    let mut writer = cluster.writer(leader).await?;
    for n in first..first + WRITES_BEFORE {
        writer.operate(n).await?;
    }
    cluster.process(leader).signal(signal)?;
    let stopped = Instant::now();
    write_once(cluster, (leader + 1) % NODES, first + WRITES_BEFORE).await?;
    let took = stopped.elapsed();
    cluster.restart(leader).await?;
    Ok(took)
}

async fn write_once(cluster: &impl Cluster, node: usize, first: u64) -> Result<(), Failure> {
    let (mut ids, mut attempts) = (first..first + ATTEMPTS_MAX, FuturesUnordered::new());
    let mut ticks = tokio::time::interval(ATTEMPT_INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let n = ids.next().ok_or("the cluster accepted no write after its leader was stopped")?;
                attempts.push(async move { cluster.writer(node).await?.operate(n).await });
            }
            Some(attempt) = attempts.next() => if attempt.is_ok() {
                return Ok(());
            }
        }
    }
}

async fn check_nothing_lost(cluster: &KalamCluster, first: u64) -> Result<(), Failure> {
    let sql = format!(
        "SELECT id FROM bench.messages WHERE id >= {first} AND id < {}",
        first + WRITES_BEFORE
    );
    let response = cluster.client(0).await?.sql(&sql, json!([])).await?;
    let found = &response["results"][0]["row_count"];
    if *found == WRITES_BEFORE {
        Ok(())
    } else {
        Err(format!("only {found} of {WRITES_BEFORE} acknowledged rows survived a failover").into())
    }
}

//! Clusters of three nodes on loopback: durable writes (C1, C2), failover (C3), the cost of replication compared with a
//! single node (C4) and idle nodes (C5). With `--etcd`, a three-node etcd does the same work. `scale_out` has the
//! scenarios for split clusters.

mod etcd;
mod failover;
mod kalamdb;
mod scale_out;
mod single_node_comparison;

use std::time::Duration;

use kalam_cli_common::text::pluralize;

use self::etcd::Etcd;
use self::kalamdb::KalamCluster;
use crate::Failure;
use crate::compare_peers::{TURNS, with_peer_ratios};
use crate::load_generator::{LoadClient, LoadResult, generate_load};
use crate::report::Measurement;
use crate::run_plan::RunPlan;
use crate::server_process::Process;

const SCENARIOS: [&str; 5] = ["C1", "C2", "C3", "C4", "C5"];

const NODES: usize = 3;

/// A running cluster of [`NODES`] processes.
trait Cluster {
    /// A client whose n-th operation writes the n-th row or key.
    type Writer: LoadClient;

    fn process(&self, node: usize) -> &Process;

    /// Waits until a node leads, and returns it.
    async fn leader(&self) -> Result<usize, Failure>;

    /// Returns a client that writes new rows or keys.
    async fn writer(&self, node: usize) -> Result<Self::Writer, Failure>;

    /// Returns a client that changes the rows or keys that a [`Self::writer`] has written.
    async fn updater(&self, node: usize) -> Result<Self::Writer, Failure>;

    /// Kills a node if it is running, starts it again and waits until it is ready.
    async fn restart(&mut self, node: usize) -> Result<(), Failure>;

    /// Returns the CPU time of all nodes together.
    fn cpu(&self) -> Result<Duration, Failure> {
        (0..NODES).map(|node| self.process(node).cpu()).sum()
    }
}

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    scale_out::run(plan).await?;
    if !plan.includes_any(&SCENARIOS) {
        return Ok(());
    }
    let mut ours = KalamCluster::start(plan).await?;
    let mut etcd = match &plan.etcd {
        Some(binary) => Some(Etcd::start(plan, binary).await?),
        None => None,
    };
    if plan.includes("C5") {
        plan.record(idle(plan, &ours, "an idle node").await?);
        if let Some(etcd) = &etcd {
            plan.record(
                idle(plan, etcd, "etcd: an idle node")
                    .await?
                    .into_reference(),
            );
        }
    }
    if plan.includes("C3") {
        failover::run(plan, &mut ours, etcd.as_mut()).await?;
    }
    for (scenario, clients) in [("C1", 1), ("C2", 256)] {
        if plan.includes(scenario) {
            plan.durable(compare_writes(
                plan,
                scenario,
                clients,
                &ours,
                etcd.as_ref(),
            ))
            .await?;
        }
    }
    drop(etcd);
    if plan.includes("C4") {
        plan.durable(single_node_comparison::run(plan, &ours))
            .await?;
    }
    Ok(())
}

async fn compare_writes(
    plan: &RunPlan,
    scenario: &str,
    clients: usize,
    ours: &KalamCluster,
    etcd: Option<&Etcd>,
) -> Result<(), Failure> {
    let turns = etcd.map_or(1, |_| TURNS);
    let load = format!("three nodes, {}", pluralize(clients as u64, "client"));
    let (mut our_inserts, mut their_inserts) = (LoadResult::new()?, LoadResult::new()?);
    for _ in 0..turns {
        write_to_leader(plan, ours, clients, &mut our_inserts).await?;
        if let Some(etcd) = etcd {
            write_to_leader(plan, etcd, clients, &mut their_inserts).await?;
        }
    }
    let (name, theirs) = (format!("INSERT, {load}"), etcd.map(|_| &their_inserts));
    record(plan, scenario, &name, &our_inserts, theirs);
    let (mut our_updates, mut their_updates) = (LoadResult::new()?, LoadResult::new()?);
    for _ in 0..turns {
        update_on_leader(plan, ours, clients, &our_inserts, &mut our_updates).await?;
        if let Some(etcd) = etcd {
            update_on_leader(plan, etcd, clients, &their_inserts, &mut their_updates).await?;
        }
    }
    let (name, theirs) = (
        format!("UPDATE by key, {load}"),
        etcd.map(|_| &their_updates),
    );
    record(plan, scenario, &name, &our_updates, theirs);
    Ok(())
}

fn record(
    plan: &RunPlan,
    scenario: &str,
    name: &str,
    ours: &LoadResult,
    etcd: Option<&LoadResult>,
) {
    let measurement = ours.measurement(scenario, name);
    let Some(etcd) = etcd else {
        plan.record(measurement);
        return;
    };
    plan.record(with_peer_ratios(measurement, "etcd", ours, etcd));
    let reference = etcd.measurement(scenario, &format!("etcd: {name}"));
    plan.record(reference.into_reference());
}

/// Adds one run of inserts to `results`.
async fn write_to_leader(
    plan: &RunPlan,
    cluster: &(impl Cluster + Sync),
    clients: usize,
    results: &mut LoadResult,
) -> Result<(), Failure> {
    let (leader, mut writers) = (cluster.leader().await?, Vec::with_capacity(clients));
    for _ in 0..clients {
        writers.push(cluster.writer(leader).await?);
    }
    let first = first_id(clients) + results.operations();
    results.add(&generate_load(plan, writers, first, &|| cluster.cpu()).await?)
}

/// Adds one run of updates to `results`. It changes the rows of the runs in `inserts`.
async fn update_on_leader(
    plan: &RunPlan,
    cluster: &(impl Cluster + Sync),
    clients: usize,
    inserts: &LoadResult,
    results: &mut LoadResult,
) -> Result<(), Failure> {
    let (leader, mut updaters) = (cluster.leader().await?, Vec::with_capacity(clients));
    for _ in 0..clients {
        updaters.push(CyclingClient {
            client: cluster.updater(leader).await?,
            first: first_id(clients),
            rows: inserts.operations().max(1),
        });
    }
    let first = results.operations();
    results.add(&generate_load(plan, updaters, first, &|| cluster.cpu()).await?)
}

/// Gives each number of clients its own range of ids.
fn first_id(clients: usize) -> u64 {
    (clients as u64) << 40
}

/// A client that cycles through a range of ids, so that every update finds its row.
struct CyclingClient<C> {
    client: C,
    first: u64,
    rows: u64,
}

impl<C: LoadClient> LoadClient for CyclingClient<C> {
    async fn operate(&mut self, n: u64) -> Result<(), Failure> {
        self.client.operate(self.first + n % self.rows).await
    }
}

/// Runs C5, and reports the mean of the nodes.
async fn idle(plan: &RunPlan, cluster: &impl Cluster, name: &str) -> Result<Measurement, Failure> {
    /// The time in which a server returns the memory that its start has used.
    const SETTLE: Duration = Duration::from_secs(2);
    tokio::time::sleep(SETTLE).await;
    let busy = plan.idle_cpu_percent(|| cluster.cpu()).await?;
    let resident_kib = (0..NODES).map(|node| Ok(cluster.process(node).memory()?.resident_kib));
    let resident_kib = resident_kib.sum::<Result<f64, Failure>>()?;
    Ok(Measurement::new("C5", name)
        .metric("RSS [MiB]", resident_kib / 1_024.0 / NODES as f64)
        .metric("CPU [%]", busy / NODES as f64))
}

/// Calls `check` until it returns a value, for at most a minute.
async fn wait_for<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> Result<T, Failure> {
    let waiting = async {
        loop {
            if let Some(value) = check().await {
                return value;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let timed_out = |_| format!("timed out waiting for {what}").into();
    tokio::time::timeout(Duration::from_mins(1), waiting)
        .await
        .map_err(timed_out)
}

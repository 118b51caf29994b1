//! Split clusters: the cost of a write to each node (C6), a node without a replica (C7) and idle groups (C8).

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::kalamdb::KalamCluster;
use super::{Cluster as _, NODES};
use crate::Failure;
use crate::compare_peers::{TURNS, with_peer_ratios};
use crate::create_accounts::Accounts;
use crate::http_client::{Client, body};
use crate::load_generator::{ExpectedResponse, LoadResult, MakeBody, SqlLoadClient, generate_load};
use crate::report::Measurement;
use crate::run_plan::RunPlan;
use crate::scenarios::single_inserts::{insert, insert_clients};
use crate::table_setup::{load_rows, message};
use crate::websocket_client::Socket;

const SOCKETS: usize = 400;

/// The number of rows that the lookups choose from.
const ROWS: u64 = 1_000;

pub(super) async fn run(plan: &RunPlan) -> Result<(), Failure> {
    if plan.includes("C6") {
        plan.durable(compare_sizes(plan)).await?;
    }
    if plan.includes("C7") {
        plan.durable(compare_nodes(plan)).await?;
    }
    if plan.includes("C8") {
        compare_idle(plan).await?;
    }
    Ok(())
}

fn group_count(plan: &RunPlan) -> u16 {
    plan.unless_trial(32, 2)
}

fn writer_count(plan: &RunPlan) -> usize {
    plan.unless_trial(256, 8)
}

/// The users of one cluster, and the cost of their writes so far.
struct WriteLoad<'a> {
    cluster: &'a KalamCluster,
    /// The token of each user, and the port to which it writes.
    users: Vec<(String, u16)>,
    results: LoadResult,
    /// The growth of each of [`counters`].
    growth: [f64; 3],
}

/// Measures the clusters in turns, so that a change in the machine's speed affects all of them.
async fn compare_sizes(plan: &RunPlan) -> Result<(), Failure> {
    let whole = KalamCluster::start(plan).await?;
    let three = KalamCluster::with_groups(plan, NODES, group_count(plan)).await?;
    let six = KalamCluster::with_groups(plan, 2 * NODES, group_count(plan)).await?;
    let ([whole, _], [three, three_hinted], [six, six_hinted]) = (
        WriteLoad::prepare(plan, &whole).await?,
        WriteLoad::prepare(plan, &three).await?,
        WriteLoad::prepare(plan, &six).await?,
    );
    let mut loads = [whole, three_hinted, six_hinted, three, six];
    for (turn, index) in (0..plan.unless_trial(TURNS, 1))
        .flat_map(|_| 0..5)
        .enumerate()
    {
        loads[index].run(plan, (turn as u64) << 40).await?;
    }
    let [whole, split @ ..] = &loads;
    plan.record(whole.measurement("three nodes, not split").into_reference());
    for (name, [three, six]) in ["to leaders", "to any node"]
        .into_iter()
        .zip(split.as_chunks().0)
    {
        plan.record(three.measurement(&format!("three nodes, {name}")).metric(
            "CPU / not split",
            three.cpu_per_node() / whole.cpu_per_node(),
        ));
        plan.record(
            six.measurement(&format!("six nodes, {name}"))
                .metric(
                    "CPU / three nodes",
                    six.cpu_per_node() / three.cpu_per_node(),
                )
                .metric(
                    "disk / three nodes",
                    six.written_per_node() / three.written_per_node(),
                ),
        );
    }
    Ok(())
}

impl<'a> WriteLoad<'a> {
    /// Creates the users. Returns a load that spreads them as a load balancer would, and one that follows the leader hints.
    async fn prepare(plan: &RunPlan, cluster: &'a KalamCluster) -> Result<[Self; 2], Failure> {
        let accounts = Accounts::from_root(&cluster.root)?
            .create(&mut cluster.client(0).await?, writer_count(plan))
            .await?;
        let (mut spread, mut hinted) = (Vec::new(), Vec::new());
        for (authorization, server) in accounts.into_iter().zip(cluster.servers.iter().cycle()) {
            let mut client = Client::connect(server.port).await?;
            client.authorize(&authorization);
            client.sql("SELECT 1", json!([])).await?;
            hinted.push((
                authorization.clone(),
                client.leader_port.unwrap_or(server.port),
            ));
            spread.push((authorization, server.port));
        }
        let load = |users| {
            LoadResult::new().map(|results| Self {
                cluster,
                users,
                results,
                growth: [0.0; 3],
            })
        };
        Ok([load(spread)?, load(hinted)?])
    }

    async fn run(&mut self, plan: &RunPlan, first: u64) -> Result<(), Failure> {
        let (cluster, mut writers) = (self.cluster, Vec::new());
        let mut client = cluster.client(0).await?;
        for (authorization, port) in &self.users {
            client.authorize(authorization);
            writers.extend(insert_clients(*port, &client, 1).await?);
        }
        let before = counters(cluster).await?;
        self.results
            .add(&generate_load(plan, writers, first, &|| cluster.cpu()).await?)?;
        let after = counters(cluster).await?;
        self.growth = [0, 1, 2].map(|index| self.growth[index] + after[index] - before[index]);
        Ok(())
    }

    fn cpu_per_node(&self) -> f64 {
        self.results.cpu_per_operation() / self.cluster.servers.len() as f64
    }

    fn written_per_node(&self) -> f64 {
        self.growth[0] / self.results.operations() as f64 / self.cluster.servers.len() as f64
    }

    fn measurement(&self, name: &str) -> Measurement {
        let (writes, [_, entries, segments]) = (self.results.operations() as f64, self.growth);
        self.results
            .measurement("C6", &format!("INSERT, {} users, {name}", self.users.len()))
            .metric("CPU per node [µs]", self.cpu_per_node())
            .metric("written per node [B]", self.written_per_node())
            .metric("writes per log entry", writes / entries)
            .metric("TCP segments", segments / writes)
    }
}

/// Returns the numbers of written bytes, log entries and TCP segments.
async fn counters(cluster: &KalamCluster) -> Result<[f64; 3], Failure> {
    const ENTRIES: &str = "SELECT sum(n)::DOUBLE FROM (SELECT max(last_log_index) AS n FROM system.cluster_groups GROUP BY group_id)";
    let written = cluster
        .servers
        .iter()
        .map(|server| server.process.written_bytes())
        .sum::<Result<u64, Failure>>()?;
    let response = cluster.client(0).await?.sql(ENTRIES, json!([])).await?;
    let entries = response["results"][0]["rows"][0][0]
        .as_f64()
        .ok_or("no node has reported its log")?;
    Ok([written as f64, entries, sent_tcp_segments()?])
}

/// Returns the number of segments that the machine has sent, including those of the clients.
fn sent_tcp_segments() -> Result<f64, Failure> {
    let counters = std::fs::read_to_string("/proc/net/snmp")?;
    let mut lines = counters
        .lines()
        .filter(|line| line.starts_with("Tcp:"))
        .map(str::split_whitespace);
    let (names, values) = lines
        .next()
        .zip(lines.next())
        .ok_or("no TCP counters in /proc")?;
    let (_, count) = names
        .zip(values)
        .find(|(name, _)| *name == "OutSegs")
        .ok_or("no OutSegs in /proc")?;
    Ok(count.parse()?)
}

async fn compare_nodes(plan: &RunPlan) -> Result<(), Failure> {
    const NODES_BY_ROLE: &str = "SELECT split_part(api_addr, ':', 3)::INT FROM system.cluster c
        LEFT JOIN system.cluster_groups g ON g.node_id = c.node_id AND group_id = 1 ORDER BY state DESC NULLS LAST";
    let cluster = KalamCluster::with_groups(plan, NODES + 1, 1).await?;
    let mut root = cluster.client(0).await?;
    load_rows(&mut root, "bench.big", ROWS, message).await?;
    let [[leader], [follower], _, [other]]: [[u16; 1]; 4] = serde_json::from_value(
        root.sql(NODES_BY_ROLE, json!([])).await?["results"][0]["rows"].take(),
    )?;
    let select: MakeBody =
        Arc::new(|n| body("SELECT * FROM bench.big WHERE id = $1", json!([n % ROWS])));
    for (name, make) in [("by key", select), ("INSERT", Arc::new(insert))] {
        let mut results = [LoadResult::new()?, LoadResult::new()?, LoadResult::new()?];
        for _ in 0..plan.unless_trial(TURNS, 1) {
            for (port, results) in [leader, follower, other].into_iter().zip(&mut results) {
                let client =
                    SqlLoadClient::connect(port, &root, 1, &make, ExpectedResponse::Rows(1))
                        .await?;
                let first = (u64::from(port) << 40) + results.operations();
                results.add(&generate_load(plan, client, first, &|| cluster.cpu()).await?)?;
            }
        }
        let [on_leader, on_follower, routed] = &results;
        let measurement = routed.measurement("C7", &format!("{name}, 1 client, no replica"));
        plan.record(with_peer_ratios(
            with_peer_ratios(measurement, "follower", routed, on_follower),
            "leader",
            routed,
            on_leader,
        ));
    }
    let memory_kib = || {
        cluster
            .servers
            .iter()
            .map(|server| Ok(server.memory()?.anonymous_kib))
            .sum::<Result<f64, Failure>>()
    };
    let mut sockets = Vec::new();
    for (name, port) in [
        ("an idle socket on a replica", follower),
        ("an idle relayed socket", other),
    ] {
        // The servers return the memory that they have freed.
        tokio::time::sleep(plan.duration).await;
        let before = memory_kib()?;
        for _ in 0..SOCKETS {
            sockets.push(Socket::connect(port, root.authorization()).await?);
        }
        tokio::time::sleep(plan.duration).await;
        plan.record(
            Measurement::new("C7", name)
                .metric(
                    "memory of all nodes [KiB]",
                    (memory_kib()? - before) / SOCKETS as f64,
                )
                .into_reference(),
        );
    }
    Ok(())
}

async fn compare_idle(plan: &RunPlan) -> Result<(), Failure> {
    /// The time in which the outboxes are confirmed.
    const SETTLE: Duration = Duration::from_secs(3);
    let (whole, split) = (
        KalamCluster::start(plan).await?,
        KalamCluster::with_groups(plan, NODES, group_count(plan)).await?,
    );
    tokio::time::sleep(SETTLE).await;
    let before = (whole.cpu()?, split.cpu()?);
    tokio::time::sleep(plan.duration).await;
    let [one, all] = [whole.cpu()? - before.0, split.cpu()? - before.1]
        .map(|cpu| 100.0 * cpu.div_duration_f64(plan.duration) / NODES as f64);
    let measurement = Measurement::new(
        "C8",
        format!("an idle node with {} groups", group_count(plan)),
    );
    plan.record(
        measurement
            .metric("CPU [%]", all)
            .metric("CPU / one group", all / one)
            .metric("RSS [MiB]", split.servers[0].memory_mib()?),
    );
    Ok(())
}

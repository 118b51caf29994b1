//! Split clusters: the cost of a write to each node (C6), a node without a replica (C7) and idle groups (C8).

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::kalamdb::KalamCluster;
use super::{Cluster as _, NODES};
use crate::Failure;
use crate::compare_peers::{TURNS, with_peer_ratios};
use crate::create_accounts::Accounts;
use crate::http_client::body;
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

/// The cost of one write.
struct WriteCost {
    results: LoadResult,
    cpu_per_node_us: f64,
    written_bytes_per_node: f64,
    log_entries: f64,
    tcp_segments: f64,
}

/// The node to which a user sends its writes.
#[derive(Clone, Copy)]
enum Routing {
    /// Any node, as behind a load balancer.
    AnyNode,
    /// The node that the server's hint names, as an SDK with the URLs of all nodes does.
    Leader,
}

async fn compare_sizes(plan: &RunPlan) -> Result<(), Failure> {
    let describe = |name: String, cost: &WriteCost| {
        let measurement = cost.results.measurement(
            "C6",
            &format!("INSERT, {} users, {name}", writer_count(plan)),
        );
        measurement
            .metric("CPU per node [µs]", cost.cpu_per_node_us)
            .metric("written per node [B]", cost.written_bytes_per_node)
            .metric("writes per log entry", 1.0 / cost.log_entries)
            .metric("TCP segments", cost.tcp_segments)
    };
    let [whole] = write_costs(plan, NODES, 0, [Routing::AnyNode]).await?;
    plan.record(describe("three nodes, not split".to_owned(), &whole).into_reference());
    let routings = [Routing::Leader, Routing::AnyNode];
    let (three, six) = (
        write_costs(plan, NODES, group_count(plan), routings).await?,
        write_costs(plan, 2 * NODES, group_count(plan), routings).await?,
    );
    for (name, (three, six)) in ["to leaders", "to any node"]
        .into_iter()
        .zip(three.iter().zip(&six))
    {
        plan.record(describe(format!("three nodes, {name}"), three).metric(
            "CPU / not split",
            three.cpu_per_node_us / whole.cpu_per_node_us,
        ));
        plan.record(
            describe(format!("six nodes, {name}"), six)
                .metric(
                    "CPU / three nodes",
                    six.cpu_per_node_us / three.cpu_per_node_us,
                )
                .metric(
                    "disk / three nodes",
                    six.written_bytes_per_node / three.written_bytes_per_node,
                ),
        );
    }
    Ok(())
}

async fn write_costs<const N: usize>(
    plan: &RunPlan,
    nodes: usize,
    groups: u16,
    routings: [Routing; N],
) -> Result<[WriteCost; N], Failure> {
    const LOG_ENTRIES: &str =
        "SELECT sum(last_log_index)::DOUBLE FROM system.cluster_groups WHERE state = 'leader'";
    let cluster = KalamCluster::with_groups(plan, nodes, groups).await?;
    let (mut root, mut costs) = (cluster.client(0).await?, Vec::new());
    let users = Accounts::from_root(&cluster.root)?
        .create(&mut root, writer_count(plan))
        .await?;
    let mut counters = async || -> Result<[f64; 3], Failure> {
        let written = cluster
            .servers
            .iter()
            .map(|server| server.process.written_bytes())
            .sum::<Result<u64, Failure>>()?;
        let entries = root.sql(LOG_ENTRIES, json!([])).await?["results"][0]["rows"][0][0]
            .as_f64()
            .ok_or("a group has no leader")?;
        Ok([written as f64, entries, sent_tcp_segments()?])
    };
    for routing in routings {
        let mut writers = Vec::new();
        for (authorization, node) in users.iter().zip((0..nodes).cycle()) {
            let mut client = cluster.client(node).await?;
            client.authorize(authorization);
            client.sql("SELECT 1", json!([])).await?;
            let hint = client
                .leader_port
                .filter(|_| matches!(routing, Routing::Leader));
            writers.extend(
                insert_clients(hint.unwrap_or(cluster.servers[node].port), &client, 1).await?,
            );
        }
        let before = counters().await?;
        let results =
            generate_load(plan, writers, (costs.len() as u64) << 40, &|| cluster.cpu()).await?;
        let after = counters().await?;
        let [written, log_entries, tcp_segments] =
            [0, 1, 2].map(|index| (after[index] - before[index]) / results.operations() as f64);
        costs.push(WriteCost {
            cpu_per_node_us: results.cpu_per_operation() / nodes as f64,
            written_bytes_per_node: written / nodes as f64,
            log_entries,
            tcp_segments,
            results,
        });
    }
    costs
        .try_into()
        .map_err(|_| "a routing has no result".into())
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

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

/// The cost of one write to the average node.
struct WriteCost {
    results: LoadResult,
    cpu_us: f64,
    written_bytes: f64,
}

async fn compare_sizes(plan: &RunPlan) -> Result<(), Failure> {
    let describe = |name: &str, cost: &WriteCost| {
        let measurement = cost.results.measurement(
            "C6",
            &format!("INSERT, {} users, {name}", writer_count(plan)),
        );
        measurement
            .metric("CPU per node [µs]", cost.cpu_us)
            .metric("written per node [B]", cost.written_bytes)
    };
    plan.record(
        describe("three nodes, not split", &write_cost(plan, NODES, 0).await?).into_reference(),
    );
    let (three, six) = (
        write_cost(plan, NODES, group_count(plan)).await?,
        write_cost(plan, 2 * NODES, group_count(plan)).await?,
    );
    plan.record(describe("three nodes", &three).into_reference());
    plan.record(
        describe("six nodes", &six)
            .metric("CPU / three nodes", six.cpu_us / three.cpu_us)
            .metric(
                "disk / three nodes",
                six.written_bytes / three.written_bytes,
            ),
    );
    Ok(())
}

/// Spreads the users over the nodes as a load balancer would, whichever nodes have their rows.
async fn write_cost(plan: &RunPlan, nodes: usize, groups: u16) -> Result<WriteCost, Failure> {
    let cluster = KalamCluster::with_groups(plan, nodes, groups).await?;
    let (mut client, mut writers) = (cluster.client(0).await?, Vec::new());
    let users = Accounts::from_root(&cluster.root)?
        .create(&mut client, writer_count(plan))
        .await?;
    for (authorization, server) in users.iter().zip(cluster.servers.iter().cycle()) {
        client.authorize(authorization);
        writers.extend(insert_clients(server.port, &client, 1).await?);
    }
    let written = || {
        cluster
            .servers
            .iter()
            .map(|server| server.process.written_bytes())
            .sum::<Result<u64, Failure>>()
    };
    let before = written()?;
    let results = generate_load(plan, writers, 0, &|| cluster.cpu()).await?;
    Ok(WriteCost {
        cpu_us: results.cpu_per_operation() / nodes as f64,
        written_bytes: (written()? - before) as f64 / results.operations() as f64 / nodes as f64,
        results,
    })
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

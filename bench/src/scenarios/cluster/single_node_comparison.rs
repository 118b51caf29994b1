//! C4: the workloads of W4 and R1 on a cluster's leader and on a follower, alternating with a single node.

use std::sync::Arc;

use serde_json::json;

use super::kalamdb::KalamCluster;
use super::{Cluster as _, NODES};
use crate::Failure;
use crate::compare_peers::{TURNS, with_peer_ratios};
use crate::http_client::{Client, body};
use crate::load_generator::{
    Cpu, ExpectedResponse, LoadResult, MakeBody, SqlLoadClient, generate_load,
};
use crate::peer::spread;
use crate::run_plan::RunPlan;
use crate::scenarios::single_inserts::insert;
use crate::table_setup::{create_tables, load_rows, message};

const SELECT: &str = "SELECT * FROM bench.big WHERE id = $1";

/// A node that receives the load.
struct Side<'a> {
    name: &'static str,
    port: u16,
    root: &'a Client,
    /// The CPU time of the whole database.
    cpu: Cpu<'a>,
}

pub(super) async fn run(plan: &RunPlan, cluster: &KalamCluster) -> Result<(), Failure> {
    let rows = plan.rows;
    let (_directory, single, mut root) = plan.start_server("sync").await?;
    create_tables(&mut root).await?;
    load_rows(&mut root, "bench.big", rows, message).await?;
    load_rows(&mut cluster.client(0).await?, "bench.big", rows, message).await?;
    single.wait_until_idle().await?;
    let (leader, cluster_cpu) = (cluster.leader().await?, || cluster.cpu());
    let node = |name, node: usize| Side {
        name,
        port: cluster.servers[node].port,
        root: &cluster.root,
        cpu: &cluster_cpu,
    };
    let sides = [
        Side {
            name: "single node",
            port: single.port,
            root: &root,
            cpu: &|| single.cpu(),
        },
        node("leader", leader),
        node("follower", (leader + 1) % NODES),
    ];
    let select = Arc::new(move |n| body(SELECT, json!([spread(n, rows).to_string()])));
    compare(plan, &sides, "by key, 32 clients", 32, select).await?;
    compare(plan, &sides, "INSERT, 64 clients", 64, Arc::new(insert)).await
}

async fn compare(
    plan: &RunPlan,
    sides: &[Side<'_>; 3],
    name: &str,
    clients: usize,
    make: MakeBody,
) -> Result<(), Failure> {
    let mut results = [LoadResult::new()?, LoadResult::new()?, LoadResult::new()?];
    // The leader and the follower write to the same table, so no id is used twice.
    let mut first = (clients as u64) << 40;
    for _ in 0..TURNS {
        for (side, results) in sides.iter().zip(&mut results) {
            let clients = SqlLoadClient::connect(
                side.port,
                side.root,
                clients,
                &make,
                ExpectedResponse::Rows(1),
            )
            .await?;
            let run = generate_load(plan, clients, first, side.cpu).await?;
            first += run.operations();
            results.add(&run)?;
        }
    }
    let measurement =
        |index: usize| results[index].measurement("C4", &format!("{}: {name}", sides[index].name));
    for index in [1, 2] {
        plan.record(with_peer_ratios(
            measurement(index),
            "single node",
            &results[index],
            &results[0],
        ));
    }
    plan.record(measurement(0).into_reference());
    Ok(())
}

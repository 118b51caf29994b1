//! W5 measures bulk loading, D1 the disk usage per row, and W6 updates and deletes.

use std::sync::Arc;
use std::time::Instant;

use serde_json::json;

use crate::Failure;
use crate::compare_peers::Comparison;
use crate::http_client::{Client, body};
use crate::inspect_disk;
use crate::load_generator::{ExpectedResponse, MakeBody};
use crate::peer::{Change, RANGE, Workload, insert_or_delete, spread, spread_range};
use crate::report::Measurement;
use crate::row_marker::TEXT;
use crate::run_plan::RunPlan;
use crate::server_process::ServerProcess;
use crate::table_setup::{check_rows, create_tables, insert_of, load_rows, message};

const CLIENTS: usize = 32;

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    if !plan.includes_any(&["W5", "W6", "D1"]) {
        return Ok(());
    }
    let directory = plan.data_directory()?;
    let start = || ServerProcess::start(&plan.server, directory.path(), "relaxed");
    let mut server = start().await?;
    let mut root = Client::sign_in(server.port).await?;
    create_tables(&mut root).await?;
    bulk(plan, &server, &mut root).await?;
    if plan.includes("D1") {
        // A restart flushes the write-ahead log to data files.
        drop(server);
        server = start().await?;
        root = Client::sign_in(server.port).await?;
        server.wait_until_idle().await?;
        let each = inspect_disk::bytes_in(directory.path())? as f64 / plan.rows as f64;
        let hot = Measurement::new("D1", format!("{} rows with their key", plan.rows));
        plan.record(hot.metric("bytes a row", each));
    }
    if plan.includes("W6") {
        changes(plan, &server, &root).await?;
    }
    Ok(())
}

/// Runs W5: bulk-loads the large table, and does the same on the peers that support bulk loading.
async fn bulk(plan: &RunPlan, server: &ServerProcess, root: &mut Client) -> Result<(), Failure> {
    let (begun, cpu) = (Instant::now(), server.cpu()?);
    load_rows(root, "bench.big", plan.rows, message).await?;
    let (elapsed, cpu) = (begun.elapsed(), server.cpu()? - cpu);
    check_rows(root, "bench.big", plan.rows).await?;
    let memory = server.memory_mib()?;
    // Wait for compaction, so that it does not affect the next measurement or a peer.
    server.wait_until_idle().await?;
    if !plan.includes("W5") {
        return Ok(());
    }
    let mut measurement = Measurement::new("W5", "rows in requests of 1,000")
        .rate(plan.rows, elapsed)
        .cpu(cpu)
        .metric("RSS [MiB]", memory);
    let mut theirs = Vec::new();
    for peer in &plan.peers {
        let (begun, cpu) = (Instant::now(), peer.cpu()?);
        if peer.copy(plan.rows).await? {
            let copy = begun.elapsed();
            let ratio = copy.as_secs_f64() / elapsed.as_secs_f64();
            measurement = measurement.metric(&format!("rate / {}", peer.name()), ratio);
            let loaded = Measurement::new("W5", format!("{}: COPY", peer.name()));
            theirs.push(
                loaded
                    .into_reference()
                    .rate(plan.rows, copy)
                    .cpu(peer.cpu()?.saturating_sub(cpu)),
            );
        }
    }
    plan.record(measurement);
    theirs.into_iter().for_each(|loaded| plan.record(loaded));
    Ok(())
}

async fn changes(plan: &RunPlan, server: &ServerProcess, root: &Client) -> Result<(), Failure> {
    let rows = plan.rows;
    let update: MakeBody = Arc::new(move |n| {
        body(
            "UPDATE bench.big SET body = $2 WHERE id = $1",
            json!([spread(n, rows).to_string(), format!("{TEXT} {n}")]),
        )
    });
    let insert = insert_of("bench.big", 1);
    let insert_and_delete: MakeBody = Arc::new(move |n| match insert_or_delete(n, rows) {
        Change::Insert(id) => body(&insert, message(id).to_vec().into()),
        Change::Delete(id) => body(
            "DELETE FROM bench.big WHERE id = $1",
            json!([id.to_string()]),
        ),
    });
    let range: MakeBody = Arc::new(move |n| {
        let first = spread_range(n, rows);
        body(
            "UPDATE bench.big SET author = $3 WHERE id >= $1 AND id < $2",
            json!([
                first.to_string(),
                (first + RANGE).to_string(),
                format!("author-{n}")
            ]),
        )
    });
    let compare = async |name: &str, clients, workload: Workload, make_body| {
        let rows = workload.changes();
        let comparison = Comparison {
            scenario: "W6",
            name,
            clients,
            first: 0,
            rows,
            workload: Some(workload),
            make_body,
            expected: ExpectedResponse::Rows(rows),
        };
        comparison.run(plan, server, root).await
    };
    let name = "UPDATE by key, 32 clients";
    compare(name, CLIENTS, Workload::Update, update).await?;
    let name = "UPDATE of a range of 100, one client";
    compare(name, 1, Workload::UpdateRange, range).await?;
    // This workload must run last, because it deletes the rows that the others update.
    let name = "INSERT and DELETE by key, 32 clients";
    compare(name, CLIENTS, Workload::InsertAndDelete, insert_and_delete).await
}

//! W5 measures bulk loading, D1 the disk usage per row, and W6 updates and deletes.

use std::sync::Arc;
use std::time::Instant;

use serde_json::json;

use crate::Failure;
use crate::disk;
use crate::http_client::{Client, body};
use crate::load_generator::{Answer, MakeBody};
use crate::peer::{Change, RANGE, Work, come_or_go, spread, spread_range};
use crate::peer_comparison::Contest;
use crate::report::Measurement;
use crate::row_marker::TEXT;
use crate::run_plan::Plan;
use crate::server_process::ServerProcess;
use crate::table_setup::{check_rows, create_tables, insert_of, load_rows, message};

const CLIENTS: usize = 32;

pub async fn run(plan: &Plan) -> Result<(), Failure> {
    if !plan.wants_any(&["W5", "W6", "D1"]) {
        return Ok(());
    }
    let folder = plan.data_folder()?;
    let start = || ServerProcess::start(&plan.server, folder.path(), "relaxed");
    let mut server = start().await?;
    let mut root = Client::sign_in(server.port).await?;
    create_tables(&mut root).await?;
    bulk(plan, &server, &mut root).await?;
    if plan.wants("D1") {
        // A restart flushes the write-ahead log to data files.
        drop(server);
        server = start().await?;
        root = Client::sign_in(server.port).await?;
        server.settle().await?;
        let each = disk::bytes_in(folder.path())? as f64 / plan.rows as f64;
        let hot = Measurement::new("D1", format!("{} rows with their key", plan.rows));
        plan.record(hot.figure("bytes a row", each));
    }
    if plan.wants("W6") {
        changes(plan, &server, &root).await?;
    }
    Ok(())
}

/// Runs W5: bulk-loads the large table, and does the same on the peers that support bulk loading.
async fn bulk(plan: &Plan, server: &ServerProcess, root: &mut Client) -> Result<(), Failure> {
    let (begun, cpu) = (Instant::now(), server.cpu()?);
    load_rows(root, "bench.big", plan.rows, message).await?;
    let (elapsed, cpu) = (begun.elapsed(), server.cpu()? - cpu);
    check_rows(root, "bench.big", plan.rows).await?;
    let memory = server.memory_mib()?;
    // Wait for compaction, so that it does not affect the next measurement or a peer.
    server.settle().await?;
    if !plan.wants("W5") {
        return Ok(());
    }
    let mut measurement = Measurement::new("W5", "rows in requests of 1,000")
        .rate(plan.rows, elapsed)
        .cpu(cpu)
        .figure("RSS [MiB]", memory);
    let mut theirs = Vec::new();
    for peer in &plan.peers {
        let (begun, cpu) = (Instant::now(), peer.cpu()?);
        if peer.copy(plan.rows).await? {
            let copy = begun.elapsed();
            let ratio = copy.as_secs_f64() / elapsed.as_secs_f64();
            measurement = measurement.figure(&format!("rate / {}", peer.name()), ratio);
            let loaded = Measurement::new("W5", format!("{}: COPY", peer.name()));
            theirs.push(
                loaded
                    .beside()
                    .rate(plan.rows, copy)
                    .cpu(peer.cpu()?.saturating_sub(cpu)),
            );
        }
    }
    plan.record(measurement);
    theirs.into_iter().for_each(|loaded| plan.record(loaded));
    Ok(())
}

async fn changes(plan: &Plan, server: &ServerProcess, root: &Client) -> Result<(), Failure> {
    let rows = plan.rows;
    let update: MakeBody = Arc::new(move |n| {
        body(
            "UPDATE bench.big SET body = $2 WHERE id = $1",
            json!([spread(n, rows).to_string(), format!("{TEXT} {n}")]),
        )
    });
    let insert = insert_of("bench.big", 1);
    let come_and_go: MakeBody = Arc::new(move |n| match come_or_go(n, rows) {
        Change::Come(id) => body(&insert, message(id).to_vec().into()),
        Change::Go(id) => body(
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
    for (name, clients, rows, work, make) in [
        (
            "UPDATE by key, 32 clients",
            CLIENTS,
            1,
            Work::Update,
            update,
        ),
        (
            "UPDATE of a range of 100, one client",
            1,
            RANGE,
            Work::UpdateRange,
            range,
        ),
        // This workload must run last, because it deletes the rows that the others update.
        (
            "INSERT and DELETE by key, 32 clients",
            CLIENTS,
            1,
            Work::ComeAndGo,
            come_and_go,
        ),
    ] {
        let contest = Contest {
            scenario: "W6",
            name,
            clients,
            first: 0,
            rows,
            work: Some(work),
            make,
            answer: Answer::Rows(rows),
        };
        contest.run(plan, server, root).await?;
    }
    Ok(())
}

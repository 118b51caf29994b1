//! Single-row INSERTs over HTTP: relaxed (W1), with an index (W8), with constraints (W9) and durable (W3, W4). The HTTP
//! baseline is measured first, with the same requests.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use tempfile::TempDir;

use crate::Failure;
use crate::baseline;
use crate::compare_peers::{Comparison, TURNS};
use crate::http_client::{Client, body};
use crate::load_generator::{ExpectedResponse, LoadResult, MakeBody, SqlLoadClient, generate_load};
use crate::peer::{Durability, Workload};
use crate::run_plan::RunPlan;
use crate::server_process::{Process, ServerProcess, reserve_port};
use crate::table_setup::{create_tables, message};
use kalam_cli_common::text::pluralize;

const INSERT: &str =
    "INSERT INTO bench.messages (id, conversation_id, author, body) VALUES ($1, $2, $3, $4)";

/// The scenarios that add something to the plain table: their ids, their names and the statements that add it.
const VARIANTS: [(&str, &str, &str); 2] = [
    (
        "W8",
        "INSERT with an index, 32 clients",
        "CREATE INDEX ON bench.messages (conversation_id, created_at)",
    ),
    (
        "W9",
        "INSERT with a foreign key and a CHECK, 32 clients",
        "CREATE TABLE bench.conversations (id BIGINT PRIMARY KEY) WITH (TYPE='USER');
         INSERT INTO bench.conversations SELECT * FROM generate_series(0, 99);
         ALTER TABLE bench.messages ADD FOREIGN KEY (conversation_id) REFERENCES bench.conversations;
         ALTER TABLE bench.messages ADD CHECK (length(body) <= 4000)",
    ),
];

/// Returns the request that inserts the n-th message.
pub fn insert(n: u64) -> Bytes {
    body(INSERT, message(n).to_vec().into())
}

/// Opens connections that insert one message per operation, with the same credentials as `like`.
pub async fn insert_clients(
    port: u16,
    like: &Client,
    clients: usize,
) -> Result<Vec<SqlLoadClient>, Failure> {
    let make: MakeBody = Arc::new(insert);
    SqlLoadClient::connect(port, like, clients, &make, ExpectedResponse::Rows(1)).await
}

/// Runs the selected scenarios.
pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    if plan.includes_any(&["floor", "W1", "W3", "W4", "R1", "R2", "R4", "G1"]) {
        bare_endpoint(plan).await?;
    }
    if plan.includes("W1") {
        relaxed(plan).await?;
    }
    if plan.includes_any(&["W8", "W9"]) {
        compare_with_plain_table(plan).await?;
    }
    if plan.includes_any(&["W3", "W4"]) {
        synced(plan).await?;
    }
    Ok(())
}

async fn bare_endpoint(plan: &RunPlan) -> Result<(), Failure> {
    let (port, _reservation) = reserve_port()?;
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args([baseline::SUBCOMMAND, &port.to_string()])
        .stdout(Stdio::null());
    let process = Process::start(&mut command)?;
    let mut tries = 0;
    let first = loop {
        match Client::connect(port).await {
            Ok(client) => break client,
            Err(failure) if tries > 2_000 => return Err(failure),
            Err(_) => tries += 1,
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    };
    for clients in [1, 32] {
        let operators = insert_clients(port, &first, clients).await?;
        let measured = generate_load(plan, operators, 0, &|| process.cpu()).await?;
        let name = format!("bare endpoint, {}", pluralize(clients as u64, "client"));
        plan.record(measured.measurement("floor", &name).into_reference());
    }
    Ok(())
}

/// Runs W1: INSERTs with relaxed durability.
async fn relaxed(plan: &RunPlan) -> Result<(), Failure> {
    let (_directory, server, mut root) = plan.start_server("relaxed").await?;
    create_tables(&mut root).await?;
    let comparison = Comparison {
        scenario: "W1",
        name: "INSERT, 32 clients",
        clients: 32,
        first: 0,
        rows: 1,
        workload: Some(Workload::Insert(Durability::Relaxed)),
        make_body: Arc::new(insert),
        expected: ExpectedResponse::Rows(1),
    };
    comparison.run(plan, &server, &root).await
}

/// Runs W8 and W9, alternating between a server with a plain table and one for each scenario. The CPU time includes the
/// compaction that each run causes.
async fn compare_with_plain_table(plan: &RunPlan) -> Result<(), Failure> {
    let mut variants = VARIANTS.to_vec();
    variants.retain(|(scenario, ..)| plan.includes(scenario));
    let mut setups = vec![None];
    setups.extend(variants.iter().map(|(.., setup)| Some(*setup)));
    let mut sides = Vec::new();
    for setup in setups {
        let (directory, server, mut root) = plan.start_server("relaxed").await?;
        create_tables(&mut root).await?;
        if let Some(setup) = setup {
            root.sql(setup, json!(null)).await?;
        }
        sides.push(Side {
            cpu_before: server.cpu()?,
            server,
            root,
            measured: LoadResult::new()?,
            _directory: directory,
        });
    }
    let turns = plan.unless_trial(TURNS, 1);
    for _ in 0..turns {
        for Side {
            server,
            root,
            measured,
            ..
        } in &mut sides
        {
            let clients = insert_clients(server.port, root, 32).await?;
            measured.add(
                &generate_load(plan, clients, measured.operations(), &|| server.cpu()).await?,
            )?;
            server.wait_until_idle().await?;
        }
    }
    let plain = &sides[0];
    for ((scenario, name, _), side) in variants.into_iter().zip(&sides[1..]) {
        let time_ratio = plain.measured.per_second() / side.measured.per_second();
        let cpu_ratio = side.cpu_per_operation()? / plain.cpu_per_operation()?;
        plan.record(
            side.measured
                .measurement(scenario, name)
                .metric("time ratio", time_ratio)
                .metric("CPU ratio", cpu_ratio),
        );
        let reference = plain.measured.measurement(scenario, "the same without");
        plan.record(reference.into_reference());
    }
    Ok(())
}

/// One of the servers in W8 and W9.
struct Side {
    server: ServerProcess,
    root: Client,
    cpu_before: Duration,
    measured: LoadResult,
    _directory: TempDir,
}

impl Side {
    fn cpu_per_operation(&self) -> Result<f64, Failure> {
        Ok(
            (self.server.cpu()? - self.cpu_before).as_secs_f64()
                / self.measured.operations() as f64,
        )
    }
}

/// Runs W3 and W4: durable INSERTs.
async fn synced(plan: &RunPlan) -> Result<(), Failure> {
    let (_directory, server, mut root) = plan.start_server("sync").await?;
    create_tables(&mut root).await?;
    for (scenario, clients) in [("W3", 1), ("W4", 64), ("W4", 128)] {
        if plan.includes(scenario) {
            let comparison = Comparison {
                scenario,
                name: &format!("INSERT, sync, {}", pluralize(clients as u64, "client")),
                clients,
                // Use an id range that no other measurement uses.
                first: (clients as u64) << 40,
                rows: 1,
                workload: Some(Workload::Insert(Durability::Sync)),
                make_body: Arc::new(insert),
                expected: ExpectedResponse::Rows(1),
            };
            plan.durable(comparison.run(plan, &server, &root)).await?;
        }
    }
    Ok(())
}

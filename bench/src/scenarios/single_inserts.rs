//! Single-row INSERTs over HTTP: relaxed (W1), with an index (W8) and durable (W3, W4). The HTTP baseline is measured
//! first, with the same requests.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use tempfile::TempDir;

use crate::Failure;
use crate::baseline;
use crate::http_client::{Client, body};
use crate::load_generator::{Answer, MakeBody, Measured, Statements, drive};
use crate::peer::{Durability, Work};
use crate::peer_comparison::{Contest, TURNS};
use crate::run_plan::Plan;
use crate::server_process::{Process, ServerProcess, free_port};
use crate::table_setup::{create_tables, message};
use kalam_cli_common::text::counted;

const INSERT: &str =
    "INSERT INTO bench.messages (id, conversation_id, author, body) VALUES ($1, $2, $3, $4)";

fn insert(n: u64) -> Bytes {
    body(INSERT, message(n).to_vec().into())
}

/// Runs the selected scenarios.
pub async fn run(plan: &Plan) -> Result<(), Failure> {
    if plan.wants_any(&["floor", "W1", "W3", "W4", "R1", "R2", "R4", "G1"]) {
        bare_endpoint(plan).await?;
    }
    if plan.wants("W1") {
        relaxed(plan).await?;
    }
    if plan.wants("W8") {
        indexed(plan).await?;
    }
    if plan.wants_any(&["W3", "W4"]) {
        synced(plan).await?;
    }
    Ok(())
}

async fn bare_endpoint(plan: &Plan) -> Result<(), Failure> {
    let port = free_port()?;
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args([baseline::MODE, &port.to_string()])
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
        let make: MakeBody = Arc::new(insert);
        let operators = Statements::connect(port, &first, clients, &make, Answer::Rows(1)).await?;
        let measured = drive(plan, operators, 0, &|| process.cpu()).await?;
        let name = format!("bare endpoint, {}", counted(clients as u64, "client"));
        plan.record(measured.measurement("floor", &name).beside());
    }
    Ok(())
}

/// Runs W1: INSERTs with relaxed durability.
async fn relaxed(plan: &Plan) -> Result<(), Failure> {
    let folder = plan.data_folder()?;
    let server = ServerProcess::start(&plan.server, folder.path(), "relaxed").await?;
    let mut root = Client::sign_in(server.port).await?;
    create_tables(&mut root).await?;
    let contest = Contest {
        scenario: "W1",
        name: "INSERT, 32 clients",
        clients: 32,
        first: 0,
        rows: 1,
        work: Some(Work::Insert(Durability::Relaxed)),
        make: Arc::new(insert),
        answer: Answer::Rows(1),
    };
    contest.run(plan, &server, &root).await
}

/// Runs W8, alternating between a server with an index and one without. The CPU time includes the compaction that each
/// run causes.
async fn indexed(plan: &Plan) -> Result<(), Failure> {
    let mut sides = Vec::new();
    for index in [
        None,
        Some("CREATE INDEX ON bench.messages (conversation_id, created_at)"),
    ] {
        let folder = plan.data_folder()?;
        let server = ServerProcess::start(&plan.server, folder.path(), "relaxed").await?;
        let mut root = Client::sign_in(server.port).await?;
        create_tables(&mut root).await?;
        if let Some(index) = index {
            root.sql(index, json!([])).await?;
        }
        sides.push(Side {
            cpu_before: server.cpu()?,
            server,
            root,
            measured: Measured::new()?,
            _folder: folder,
        });
    }
    let make: MakeBody = Arc::new(insert);
    for _ in 0..TURNS {
        for Side {
            server,
            root,
            measured,
            ..
        } in &mut sides
        {
            let clients =
                Statements::connect(server.port, root, 32, &make, Answer::Rows(1)).await?;
            measured.add(&drive(plan, clients, measured.operations(), &|| server.cpu()).await?)?;
            server.settle().await?;
        }
    }
    let (without, with) = (&sides[0], &sides[1]);
    plan.record(
        with.measured
            .measurement("W8", "INSERT with an index, 32 clients")
            .figure(
                "time ratio",
                without.measured.per_second() / with.measured.per_second(),
            )
            .figure("CPU ratio", with.cpu_each()? / without.cpu_each()?),
    );
    plan.record(
        without
            .measured
            .measurement("W8", "the same without")
            .beside(),
    );
    Ok(())
}

/// One of the two servers in W8.
struct Side {
    server: ServerProcess,
    root: Client,
    cpu_before: Duration,
    measured: Measured,
    _folder: TempDir,
}

impl Side {
    fn cpu_each(&self) -> Result<f64, Failure> {
        Ok(
            (self.server.cpu()? - self.cpu_before).as_secs_f64()
                / self.measured.operations() as f64,
        )
    }
}

/// Runs W3 and W4: durable INSERTs.
async fn synced(plan: &Plan) -> Result<(), Failure> {
    let folder = plan.data_folder()?;
    let server = ServerProcess::start(&plan.server, folder.path(), "sync").await?;
    let mut root = Client::sign_in(server.port).await?;
    create_tables(&mut root).await?;
    for (scenario, clients) in [("W3", 1), ("W4", 64), ("W4", 128)] {
        if plan.wants(scenario) {
            let contest = Contest {
                scenario,
                name: &format!("INSERT, sync, {}", counted(clients as u64, "client")),
                clients,
                // Use an id range that no other measurement uses.
                first: (clients as u64) << 40,
                rows: 1,
                work: Some(Work::Insert(Durability::Sync)),
                make: Arc::new(insert),
                answer: Answer::Rows(1),
            };
            plan.durable(contest.run(plan, &server, &root)).await?;
        }
    }
    Ok(())
}

//! Durable transfers between two random accounts: as one request (T1) and as an interactive transaction (T2).

use std::sync::Arc;

use serde_json::{Value as Json, json};

use crate::Failure;
use crate::compare_peers::{TURNS, with_peer_ratios};
use crate::http_client::{Client, body};
use crate::load_generator::{
    ExpectedResponse, LoadClient, LoadResult, MakeBody, SqlLoadClient, generate_load,
};
use crate::peer::Peer;
use crate::row_marker::find;
use crate::run_plan::RunPlan;
use crate::server_process::ServerProcess;
use crate::table_setup::values;
use crate::transfer::{ATTEMPTS_MAX, Accounts, OPENING_BALANCE, TransferStyle};
use crate::websocket_client::Socket;

const CLIENTS: usize = 32;

/// Number of accounts that one request creates.
const LOAD_ROWS: u64 = 1_000;

const IN_ONE_REQUEST: &str = "BEGIN; UPDATE bench.accounts SET balance = balance + $2 WHERE id = $1; \
     UPDATE bench.accounts SET balance = balance + $4 WHERE id = $3; COMMIT";

/// Runs the selected scenarios.
pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    let (_directory, server, mut root) = plan.start_server("sync").await?;
    let accounts = Accounts::for_rows(plan.rows);
    create_accounts(&mut root, accounts).await?;
    for (scenario, style) in [
        ("T1", TransferStyle::OneRequest),
        ("T2", TransferStyle::Interactive),
    ] {
        if plan.includes(scenario) {
            plan.durable(compare(plan, scenario, style, &server, &root))
                .await?;
            let total = "SELECT sum(balance) FROM bench.accounts";
            let response = root.sql(total, json!([])).await?;
            let total = response["results"][0]["rows"][0][0].as_str();
            accounts.check_total(total.unwrap_or_default().parse()?)?;
        }
    }
    Ok(())
}

async fn create_accounts(root: &mut Client, accounts: Accounts) -> Result<(), Failure> {
    let schema = "CREATE NAMESPACE bench;
        CREATE TABLE bench.accounts (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL) WITH (TYPE='SHARED')";
    root.sql(schema, json!(null)).await?;
    for start in (0..accounts.count).step_by(usize::try_from(LOAD_ROWS)?) {
        let end = accounts.count.min(start + LOAD_ROWS);
        let sql = format!(
            "INSERT INTO bench.accounts (id, balance) {}",
            values(end - start, 2)
        );
        let cells: Vec<Json> = (start..end)
            .flat_map(|id| [json!(id), json!(OPENING_BALANCE)])
            .collect();
        root.sql(&sql, cells.into()).await?;
    }
    Ok(())
}

/// Alternates between KalamDB and PostgreSQL, if that is a peer, and records both.
async fn compare(
    plan: &RunPlan,
    scenario: &str,
    style: TransferStyle,
    server: &ServerProcess,
    root: &Client,
) -> Result<(), Failure> {
    let accounts = Accounts::for_rows(plan.rows);
    let name = match style {
        TransferStyle::OneRequest => "transfer in one request, sync, 32 clients",
        TransferStyle::Interactive => "interactive transfer, sync, 32 clients",
    };
    let mut ours = LoadResult::new()?;
    let Some((peer, postgres)) = plan.peers.iter().find_map(|peer| match peer {
        Peer::Postgres(postgres) => Some((peer, postgres)),
        Peer::Stack(_) | Peer::Redis(_) => None,
    }) else {
        ours.add(&load(plan, style, server, root, 0).await?)?;
        plan.record(ours.measurement(scenario, name));
        return Ok(());
    };
    postgres.create_accounts(accounts).await?;
    let mut theirs = LoadResult::new()?;
    for _ in 0..TURNS {
        ours.add(&load(plan, style, server, root, ours.operations()).await?)?;
        server.wait_until_idle().await?;
        let mut workers = Vec::new();
        for _ in 0..CLIENTS {
            workers.push(postgres.transfer_worker(style, accounts).await?);
        }
        theirs.add(&generate_load(plan, workers, theirs.operations(), &|| peer.cpu()).await?)?;
    }
    accounts.check_total(postgres.total_balance().await?)?;
    let measurement = ours.measurement(scenario, name);
    plan.record(with_peer_ratios(measurement, peer.name(), &ours, &theirs));
    let name = format!("{}: {name}", peer.name());
    plan.record(theirs.measurement(scenario, &name).into_reference());
    Ok(())
}

/// Runs the clients of KalamDB once.
async fn load(
    plan: &RunPlan,
    style: TransferStyle,
    server: &ServerProcess,
    root: &Client,
    first: u64,
) -> Result<LoadResult, Failure> {
    let accounts = Accounts::for_rows(plan.rows);
    let make: MakeBody = Arc::new(move |n| {
        let [(low, low_change), (high, high_change)] = accounts.transfer(n).changes();
        body(IN_ONE_REQUEST, json!([low, low_change, high, high_change]))
    });
    match style {
        TransferStyle::OneRequest => {
            let expected = ExpectedResponse::RowsInAll(2);
            let clients =
                SqlLoadClient::connect(server.port, root, CLIENTS, &make, expected).await?;
            generate_load(plan, clients, first, &|| server.cpu()).await
        }
        TransferStyle::Interactive => {
            let mut clients = Vec::new();
            for _ in 0..CLIENTS {
                let socket = Socket::connect(server.port, root.authorization()).await?;
                clients.push(InteractiveClient { socket, accounts });
            }
            generate_load(plan, clients, first, &|| server.cpu()).await
        }
    }
}

/// A client that waits for the response to each statement of a transaction.
struct InteractiveClient {
    socket: Socket,
    accounts: Accounts,
}

impl InteractiveClient {
    async fn send(&mut self, sql: &str, params: &str) -> Result<Vec<u8>, Failure> {
        let tail = format!(r#""transaction":"t","sql":"{sql}","params":[{params}]"#);
        self.socket.exchange(&tail).await
    }

    /// Runs a statement that must return or change this many rows.
    async fn run(&mut self, sql: &str, params: &str, rows: u64) -> Result<(), Failure> {
        let response = self.send(sql, params).await?;
        require_success(&response)?;
        ExpectedResponse::RowsInAll(rows).check(&response)
    }
}

impl LoadClient for InteractiveClient {
    async fn operate(&mut self, n: u64) -> Result<(), Failure> {
        const SELECT: &str = "SELECT balance FROM bench.accounts WHERE id = $1";
        const UPDATE: &str = "UPDATE bench.accounts SET balance = balance + $2 WHERE id = $1";
        let transfer = self.accounts.transfer(n);
        for _ in 0..ATTEMPTS_MAX {
            self.run("BEGIN ISOLATION LEVEL SERIALIZABLE", "", 0)
                .await?;
            self.run(SELECT, &transfer.from.to_string(), 1).await?;
            for (id, change) in transfer.changes() {
                self.run(UPDATE, &format!("{id},{change}"), 1).await?;
            }
            let response = self.send("COMMIT", "").await?;
            if find(&response, br#""code":"CONFLICT""#).is_none() {
                return require_success(&response);
            }
        }
        Err("a transfer conflicted in every attempt".into())
    }
}

fn require_success(response: &[u8]) -> Result<(), Failure> {
    match find(response, br#""status":"success""#) {
        Some(_) => Ok(()),
        None => Err(format!("statement failed: {}", String::from_utf8_lossy(response)).into()),
    }
}

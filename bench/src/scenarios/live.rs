//! Runs the live query scenarios, and provides their shared server setup.

mod chat;
mod connection_setup;
mod fan_out;
mod memory;
mod pipelined_inserts;
mod routing;
mod row_level_security;
mod unread_counters;
mod writers;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use serde_json::json;
use tempfile::TempDir;

use crate::Failure;
use crate::baseline::sockets::{BaselineCommand, SocketBaseline};
use crate::create_accounts::Accounts;
use crate::http_client::{Client, body};
use crate::row_marker::Marker;
use crate::run_plan::RunPlan;
use crate::server_process::ServerProcess;
use crate::subscribers::{MakeMessage, OpenResult, Start, SubscriberScript, subscribe};

/// Number of times that KalamDB and the baseline alternate, so that a slowdown of the machine affects both equally.
const TURNS: u32 = 2;

/// Default number of sockets that connect concurrently: as fast as possible without building a queue.
const PENDING_MAX: usize = 64;

/// The column definitions of every table. The primary key's columns must be appended.
const COLUMNS: &str = "id BIGINT, conversation_id BIGINT, author TEXT, body TEXT, \
     created_at TIMESTAMP DEFAULT NOW(), PRIMARY KEY";

type Scenario = fn(&RunPlan) -> LocalBoxFuture<'_, Result<(), Failure>>;

const SCENARIOS: [(&str, Scenario); 14] = [
    ("S1", |plan| Box::pin(fan_out::one_subscriber(plan))),
    ("S2", |plan| {
        Box::pin(fan_out::hundreds_of_subscribers(plan))
    }),
    ("S3", |plan| {
        Box::pin(fan_out::thousands_of_subscribers(plan))
    }),
    ("S4", |plan| Box::pin(routing::users(plan))),
    ("S5", |plan| Box::pin(routing::conversations(plan))),
    ("S6", |plan| Box::pin(connection_setup::connect(plan))),
    ("S7", |plan| Box::pin(connection_setup::reconnect(plan))),
    ("S8", |plan| Box::pin(row_level_security::run(plan))),
    ("S9", |plan| Box::pin(unread_counters::run(plan))),
    ("M1", |plan| Box::pin(memory::sockets(plan))),
    ("M2", |plan| Box::pin(memory::subscriptions(plan))),
    ("M3", |plan| Box::pin(memory::plateau(plan))),
    ("X1", |plan| Box::pin(chat::run(plan))),
    ("W2", |plan| Box::pin(pipelined_inserts::run(plan))),
];

/// Runs the selected scenarios.
pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    for (name, scenario) in SCENARIOS {
        if !plan.includes(name) {
            continue;
        }
        if plan.live_writes_are_durable() {
            plan.durable(scenario(plan)).await?;
        } else {
            scenario(plan).await?;
        }
    }
    Ok(())
}

/// A table that the scenarios subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Table {
    /// A shared table that every user reads in full.
    Feed,
    /// A user table, in which each user has private rows.
    Inbox,
    /// A shared table that every user reads and writes, by conversation.
    Chat,
    /// Chat rooms without row-level security.
    Open,
    /// Chat rooms that only their members can read and write.
    Private,
}

impl Table {
    const fn insert(self) -> &'static str {
        match self {
            Self::Feed => {
                "INSERT INTO bench.feed (id, conversation_id, author, body) VALUES ($1, $2, $3, $4)"
            }
            Self::Inbox => {
                "INSERT INTO bench.inbox (id, conversation_id, author, body) VALUES ($1, $2, $3, $4)"
            }
            Self::Chat => {
                "INSERT INTO bench.chat (id, conversation_id, author, body) VALUES ($1, $2, $3, $4)"
            }
            Self::Open => {
                "INSERT INTO bench.open (id, conversation_id, author, body) VALUES ($1, $2, $3, $4)"
            }
            Self::Private => {
                "INSERT INTO bench.private (id, conversation_id, author, body) VALUES ($1, $2, $3, $4)"
            }
        }
    }
}

/// Returns the INSERT parameters for a row that carries `marker`.
fn row(id: u64, marker: Marker) -> serde_json::Value {
    json!([
        id.to_string(),
        marker.target.to_string(),
        format!("author-{}", id % 50),
        marker.text()
    ])
}

/// A shared counter of unused row ids.
#[derive(Clone, Default)]
struct Ids(Arc<AtomicU64>);

impl Ids {
    fn starting_at(first: u64) -> Self {
        Self(Arc::new(AtomicU64::new(first)))
    }

    fn next(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

/// A running server with the tables of the live query scenarios.
struct LiveFixture {
    server: ServerProcess,
    root: Client,
    accounts: Accounts,
    ids: Ids,
    /// The data directory. It is the last field, so that it is removed after the server has exited.
    _directory: TempDir,
}

impl LiveFixture {
    async fn start(plan: &RunPlan) -> Result<Self, Failure> {
        // The highest number of file descriptors that the benchmark expects a process to have.
        const CONNECTIONS_MAX: &str = "20000";
        // More than any scenario opens on one socket.
        const SUBSCRIPTIONS_MAX: &str = "1000000";
        let directory = plan.data_directory()?;
        let settings = [
            ("KALAMDB_SERVER_CONNECTIONS_MAX", CONNECTIONS_MAX),
            ("KALAMDB_WEBSOCKET_SUBSCRIPTIONS_MAX", SUBSCRIPTIONS_MAX),
            // A few accounts stand for all users.
            ("KALAMDB_LIMITS_CONNECTIONS_PER_USER", "0"),
            ("KALAMDB_LIMITS_LIVE_MEMORY_PER_USER_BYTES", "0"),
            ("KALAMDB_LIMITS_LIVE_TIME_PER_USER_MS", "0"),
        ];
        let server =
            ServerProcess::start_with(&plan.server, directory.path(), &plan.durability, &settings)
                .await?;
        let mut root = Client::sign_in(server.port).await?;
        for sql in [
            "CREATE NAMESPACE bench",
            &format!(
                "CREATE TABLE bench.feed ({COLUMNS} (id)) WITH (TYPE='SHARED', ACCESS_LEVEL='PUBLIC')"
            ),
            &format!("CREATE TABLE bench.inbox ({COLUMNS} (id)) WITH (TYPE='USER')"),
            &format!(
                "CREATE TABLE bench.chat ({COLUMNS} (conversation_id, id))
                 WITH (TYPE='SHARED', ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='PUBLIC')"
            ),
        ] {
            root.sql(sql, json!(null)).await?;
        }
        Ok(Self {
            accounts: Accounts::from_root(&root)?,
            server,
            root,
            ids: Ids::default(),
            _directory: directory,
        })
    }

    /// Creates `users` accounts and returns the script for their sockets.
    async fn script(
        &mut self,
        users: usize,
        message: MakeMessage,
    ) -> Result<SubscriberScript, Failure> {
        let authorizations = self.accounts.create(&mut self.root, users).await?;
        Ok(SubscriberScript {
            port: self.server.port,
            authorizations: authorizations.into(),
            subscriptions: 1,
            message,
        })
    }

    /// Creates `users` accounts and returns the script for sockets that subscribe to the feed's new rows.
    async fn feed_script(&mut self, users: usize) -> Result<SubscriberScript, Failure> {
        let message = feed(Start::Nothing);
        self.script(users, Arc::new(move |_, _| message.clone()))
            .await
    }

    /// Opens a new connection, because the server closes connections that are idle for too long.
    async fn client(&self) -> Result<Client, Failure> {
        self.root.connect_again(self.server.port).await
    }

    /// Inserts rows into the feed table, one per request.
    async fn insert(&self, rows: u64) -> Result<(), Failure> {
        let mut client = self.client().await?;
        for _ in 0..rows {
            let body = row_body(Table::Feed, self.ids.next(), Marker::now(0));
            client.sql_body(body).await?;
        }
        Ok(())
    }
}

fn row_body(table: Table, id: u64, marker: Marker) -> Bytes {
    body(table.insert(), row(id, marker))
}

/// Returns the message that subscribes to the whole feed.
fn feed(start: Start) -> String {
    subscribe("feed", "SELECT * FROM bench.feed", start)
}

/// Starts a baseline that replays the responses recorded from the real server, and returns the script for its sockets.
async fn start_baseline(
    script: &SubscriberScript,
    opened: &OpenResult,
) -> Result<(SocketBaseline, SubscriberScript), Failure> {
    let [upgrade, subscribe] = opened.responses.each_ref().map(Vec::as_slice);
    let process = SocketBaseline::start(&[
        (BaselineCommand::SetUpgradeResponse, upgrade),
        (BaselineCommand::SetSubscribeResponse, subscribe),
    ])
    .await?;
    let mut script = script.clone();
    script.port = process.port;
    Ok((process, script))
}

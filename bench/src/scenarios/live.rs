//! The scenarios with live queries: what they have in common.

mod chat;
mod connection_setup;
mod fan_out;
mod memory;
mod pipelined_inserts;
mod routing;
mod row_level_security;
mod writers;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use serde_json::json;
use tempfile::TempDir;

use crate::Failure;
use crate::accounts::Accounts;
use crate::baseline::sockets::Order;
use crate::http_client::{Client, body};
use crate::row_marker::{Marker, now_ns};
use crate::run_plan::Plan;
use crate::server_process::ServerProcess;
use crate::subscribers::{MakeMessage, Opened, Script};

/// Ours and the floor take turns, so that a machine that becomes slower does it to both.
const TURNS: u32 = 2;

/// Sockets that are on their way at the same time where nothing else is said: as fast as it goes, without a queue.
const PENDING_MAX: usize = 64;

/// Of every table; the columns of its key follow.
const COLUMNS: &str = "id BIGINT, conversation_id BIGINT, author TEXT, body TEXT, \
     created_at TIMESTAMP DEFAULT NOW(), PRIMARY KEY";

type Scenario = fn(&Plan) -> LocalBoxFuture<'_, Result<(), Failure>>;

const SCENARIOS: [(&str, Scenario); 13] = [
    ("S1", |plan| Box::pin(fan_out::one(plan))),
    ("S2", |plan| Box::pin(fan_out::many(plan))),
    ("S3", |plan| Box::pin(fan_out::crowd(plan))),
    ("S4", |plan| Box::pin(routing::users(plan))),
    ("S5", |plan| Box::pin(routing::conversations(plan))),
    ("S6", |plan| Box::pin(connection_setup::first(plan))),
    ("S7", |plan| Box::pin(connection_setup::again(plan))),
    ("S8", |plan| Box::pin(row_level_security::run(plan))),
    ("M1", |plan| Box::pin(memory::sockets(plan))),
    ("M2", |plan| Box::pin(memory::subscriptions(plan))),
    ("M3", |plan| Box::pin(memory::plateau(plan))),
    ("X1", |plan| Box::pin(chat::run(plan))),
    ("W2", |plan| Box::pin(pipelined_inserts::run(plan))),
];

/// Runs the wanted scenarios.
pub async fn run(plan: &Plan) -> Result<(), Failure> {
    for (name, scenario) in SCENARIOS {
        if !plan.wants(name) {
            continue;
        }
        if plan.live_are_durable() {
            plan.durable(scenario(plan)).await?;
        } else {
            scenario(plan).await?;
        }
    }
    Ok(())
}

/// The tables that are subscribed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Table {
    /// Everybody reads all of it.
    Feed,
    /// Everybody has rows of their own.
    Inbox,
    /// Everybody reads and writes it, by conversation.
    Chat,
    /// Rooms that everybody reads and writes.
    Open,
    /// The same for their members only.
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

/// Parameters of a row that is sent to whom it is for at this moment.
fn row(id: u64, marker: Marker) -> serde_json::Value {
    json!([
        id.to_string(),
        marker.target.to_string(),
        format!("author-{}", id % 50),
        marker.text()
    ])
}

/// Numbers that no row has yet.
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

/// A server with the tables.
struct Stage {
    server: ServerProcess,
    root: Client,
    accounts: Accounts,
    ids: Ids,
    /// Removed when the server has ended.
    _folder: TempDir,
}

impl Stage {
    async fn start(plan: &Plan) -> Result<Self, Failure> {
        // As many descriptors as a process may have here.
        const CONNECTIONS_MAX: &str = "20000";
        // More than one scenario puts on a socket.
        const SUBSCRIPTIONS_MAX: &str = "1000000";
        let folder = plan.data_folder()?;
        let settings = [
            ("KALAMDB_SERVER_CONNECTIONS_MAX", CONNECTIONS_MAX),
            ("KALAMDB_WEBSOCKET_SUBSCRIPTIONS_MAX", SUBSCRIPTIONS_MAX),
        ];
        let server =
            ServerProcess::start_with(&plan.server, folder.path(), &plan.durability, &settings)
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
            accounts: Accounts::of(&root)?,
            server,
            root,
            ids: Ids::default(),
            _folder: folder,
        })
    }

    /// What sockets say that belong to as many users.
    async fn script(
        &mut self,
        users: usize,
        subscriptions: usize,
        message: MakeMessage,
    ) -> Result<Script, Failure> {
        let authorizations = self.accounts.create(&mut self.root, users).await?;
        Ok(Script {
            port: self.server.port,
            authorizations: authorizations.into(),
            subscriptions,
            message,
        })
    }

    /// A fresh connection: the server closes those that say nothing for long.
    async fn client(&self) -> Result<Client, Failure> {
        self.root.another(self.server.port).await
    }

    /// Rows of the feed by one request each.
    async fn insert(&self, rows: u64, target: u64) -> Result<(), Failure> {
        let mut client = self.client().await?;
        for _ in 0..rows {
            let marker = Marker {
                sent_ns: now_ns(),
                target,
            };
            client
                .sql_body(row_body(Table::Feed, self.ids.next(), marker))
                .await?;
        }
        Ok(())
    }
}

fn row_body(table: Table, id: u64, marker: Marker) -> Bytes {
    body(table.insert(), row(id, marker))
}

/// What the floor answers so that its clients take it for the server that gave these answers.
fn floor_answers(opened: &Opened) -> [(Order, &[u8]); 2] {
    let [upgrade, subscribe] = &opened.answers;
    [
        (Order::AnswerUpgrade, upgrade),
        (Order::AnswerSubscribe, subscribe),
    ]
}

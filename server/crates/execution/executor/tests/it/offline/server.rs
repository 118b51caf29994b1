//! The simulated server: the real executor and connections, without sockets.

use std::collections::VecDeque;
use std::sync::Arc;

use kalam_engine::InjectedBug;
use kalam_engine::live::{Conn, ConnOptions, Identity, Output, Peer};
use kalam_executor::{NumberedWrite, RequestMeta, WriteBatch, WriteStatus, Writer};
use kalam_link_core::Role;
use kalam_link_core::codec::decode_client;
use kalam_link_core::message::Credentials;
use kalam_model::{Caller, Command, GroupId, Timestamp};
use serde_json::{Value as Json, json};

use super::ledger::{Ledger, Rows, TABLES, USERS, rows_of};
use crate::support::database::{Db, caller};
use crate::support::requests::root;

pub const POLICY: &str = "CREATE POLICY own ON app.board USING (owner = CURRENT_USER())";

/// An operation that changes the database.
#[derive(Clone)]
pub enum Operation {
    Batch {
        user: usize,
        body: Json,
    },
    Sql(String),
    /// Deletes the stored responses, as after some days.
    Expire,
}

/// The database, and the operations that have built it.
pub struct Server {
    db: Db,
    pub log: Vec<Operation>,
    /// A connection without subscriptions, whose `sync` waits for the router's thread.
    probe: Socket,
}

/// The server's end of a WebSocket.
pub struct Socket {
    conn: Conn,
    pub unread: VecDeque<String>,
    pub is_closed: bool,
}

fn user(name: &str) -> Caller {
    caller(name, Role::User)
}

fn identity(name: &str) -> Identity {
    Identity {
        caller: user(name),
        user_version: 1,
        expires_at: None,
    }
}

impl Server {
    /// Starts a database that has run `log`, which stands for a backup.
    pub async fn start(log: &[Operation], bug: Option<InjectedBug>, ledger: &mut Ledger) -> Self {
        let db = Db::open();
        bug.into_iter()
            .for_each(|bug| db.engine.injected_bugs().inject(bug));
        let columns = "owner TEXT DEFAULT CURRENT_USER(), id INT, log TEXT, extra INT, PRIMARY KEY (owner, id)";
        let schema = format!(
            "CREATE NAMESPACE app; CREATE USER TABLE app.notes ({columns}); CREATE SHARED TABLE app.board ({columns}); {POLICY}"
        );
        db.run(&root(), &schema).await;
        for (name, table) in USERS
            .iter()
            .flat_map(|name| TABLES.map(|table| (name, table)))
        {
            db.run(
                &user(name),
                &format!("INSERT INTO {table} (id, log) VALUES (0, ''), (1, '')"),
            )
            .await;
        }
        let mut probe = Socket::open(&db);
        probe.conn.upgraded(identity("probe"));
        let mut server = Self {
            db,
            log: Vec::new(),
            probe,
        };
        for operation in std::iter::once(&Operation::Expire).chain(log) {
            server.run(operation.clone(), ledger).await;
        }
        server
    }

    pub fn connect(&self) -> Socket {
        Socket::open(&self.db)
    }

    /// Runs an operation, and waits until its changes have reached all connections. Returns the response to a batch.
    pub async fn run(&mut self, operation: Operation, ledger: &mut Ledger) -> (u16, Json) {
        let (mut response, mut users, mut tokens) = ((200, Json::Null), 0..USERS.len(), Vec::new());
        match &operation {
            Operation::Batch { user, body } => {
                let batch = batch_of(body);
                tokens = Vec::from_iter(batch.writes.iter().map(|write| write.id.parse().unwrap()));
                (response, users) = (self.run_batch(*user, &batch).await, *user..user + 1);
            }
            Operation::Sql(sql) => drop(self.db.try_run(&root(), sql, &[]).await),
            Operation::Expire => {
                let before = Timestamp::from_unix_ms(Timestamp::now().unix_ms() + 1_000);
                let purge = Command::PurgeRequests { before };
                self.db.engine.propose(GroupId::LOCAL, purge).await.unwrap();
            }
        }
        self.log.push(operation);
        for user in users {
            for (table, rows) in self.tables(user).await.into_iter().enumerate() {
                ledger.record(user, table, rows, &tokens);
            }
        }
        self.settle().await;
        response
    }

    async fn run_batch(&self, index: usize, batch: &WriteBatch) -> (u16, Json) {
        let (executor, caller) = (&self.db.executor, user(USERS[index]));
        let outcome = match executor
            .execute_writes(&caller, batch, RequestMeta::default())
            .await
        {
            Ok(outcome) => outcome,
            Err(error) => return (error.code.http_status(), json!({"error": error})),
        };
        let outcomes =
            batch
                .writes
                .iter()
                .zip(outcome.outcomes)
                .map(|(write, status)| match status {
                    WriteStatus::Committed(results) => {
                        json!({"number": write.number, "status": "committed", "results": results})
                    }
                    WriteStatus::Rejected(error) => {
                        json!({"number": write.number, "status": "rejected", "error": error})
                    }
                    WriteStatus::Retry(error) => panic!("nothing runs concurrently, but {error:?}"),
                });
        (
            200,
            json!({"last": outcome.last, "outcomes": Vec::from_iter(outcomes)}),
        )
    }

    /// Returns the rows that a user sees in each table.
    pub async fn tables(&self, index: usize) -> Vec<Rows> {
        let mut tables = Vec::new();
        for table in TABLES {
            let rows = self
                .db
                .rows(&user(USERS[index]), &format!("SELECT id, log FROM {table}"))
                .await;
            let rows: Vec<(u64, String)> = serde_json::from_str(&rows).unwrap();
            let rows = Vec::from_iter(rows.iter().map(|(id, log)| json!({"id": id, "log": log})));
            tables.push(rows_of(&rows));
        }
        tables
    }

    async fn settle(&mut self) {
        let queue = Arc::clone(self.probe.conn.queue());
        self.probe.unread.clear();
        self.db.engine.live().send_marker(&queue, 1).await;
        loop {
            self.probe.poll_outputs();
            if self
                .probe
                .unread
                .iter()
                .any(|message| message.contains("synced"))
            {
                return;
            }
            queue.notified().await;
        }
    }

    /// Performs all work of a connection.
    pub async fn serve(&mut self, socket: &mut Socket) {
        while let Some(id) = socket.poll_outputs() {
            self.db
                .engine
                .live()
                .send_marker(socket.conn.queue(), id)
                .await;
            self.settle().await;
        }
    }
}

impl Socket {
    fn open(db: &Db) -> Self {
        let (peer, options) = (
            Peer {
                client_addr: None,
                transport: "websocket",
            },
            Arc::new(ConnOptions {
                batch_rows: 4,
                ..ConnOptions::default()
            }),
        );
        let conn = db.engine.live().connect(peer, &options, Timestamp::now());
        Self {
            conn,
            unread: VecDeque::new(),
            is_closed: false,
        }
    }

    pub fn receive(&mut self, frame: &str) {
        self.conn
            .handle_message(decode_client(frame).unwrap(), Timestamp::now());
        // A socket reads no further message until it has checked the credentials.
        if !self.conn.is_authenticated() {
            self.poll_outputs();
        }
    }

    /// Performs the outputs up to the next `sync`, and returns its id. A token is the name of its user.
    fn poll_outputs(&mut self) -> Option<u64> {
        let conn = &mut self.conn;
        loop {
            conn.take_events(Timestamp::now());
            match conn.poll_output()? {
                Output::Send(frame) => {
                    self.unread.push_back(frame);
                }
                Output::Authenticate(Credentials::Jwt { token }) => {
                    conn.authenticated(identity(&token))
                }
                Output::Recheck(user) => conn.rechecked(Some(identity(user.as_str()))),
                Output::Load(job) => conn.loaded(job.run(), Timestamp::now()),
                Output::Sync { id } => return Some(id),
                Output::Close { .. } => self.is_closed = true,
                _ => panic!("the tabs send no queries or passwords"),
            }
        }
    }
}

fn batch_of(body: &Json) -> WriteBatch {
    let write = |write: &Json| NumberedWrite {
        number: write["number"].as_u64().unwrap(),
        id: write["id"].as_str().unwrap().to_owned(),
        request: serde_json::from_value(json!({"sql": write["sql"]})).unwrap(),
        rounded: None,
        rejection: None,
    };
    let writer = &body["writer"];
    WriteBatch {
        writer: Some(Writer {
            id: writer["id"].as_str().unwrap().to_owned(),
            is_durable: writer["durable"] == true,
        }),
        writes: body["writes"]
            .as_array()
            .unwrap()
            .iter()
            .map(write)
            .collect(),
    }
}

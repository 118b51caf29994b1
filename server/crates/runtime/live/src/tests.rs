//! Tests of races between a connection, its load jobs and the writer. Each test controls the order of events.

mod policies;
mod resumes;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kalam_link_core::codec::decode_server;
use kalam_link_core::message::{ClientMessage, Credentials, ResyncReason, ServerMessage};
use kalam_link_core::{ErrorCode, Role, SeqId};
use kalam_model::{
    AccessLevel, ApplyResult, Caller, ColumnDef, ColumnId, Command, DataType, GroupId, MetaCommand,
    Mutation, Namespace, Row, Scope, ServerError, TableDef, TableId, TableKind, TableNumber,
    TableOptions, TableWrite, Timestamp, UserId, Value, WriteCommand,
};
use kalam_state::Applier;
use kalam_store::system_records::GAPS;
use kalam_store::{Store, Sync};
use serde_json::json;

use super::*;
use crate::feed::outbound_queue::Event;

const START: Timestamp = Timestamp::from_unix_ms(1_767_225_600_000);

/// A table `notes (id BIGINT PRIMARY KEY, n BIGINT, …)` and its writer.
pub(super) struct Fixture {
    store: Store,
    pub(super) applier: Applier,
    pub(super) live: Arc<Live>,
    pub(super) table: TableDef,
}

fn column(id: u16, name: &str) -> ColumnDef {
    ColumnDef {
        id: ColumnId(id.into()),
        name: name.to_owned(),
        data_type: DataType::BigInt,
        nullable: id > 1,
        default: None,
        max_chars: None,
        declared: None,
        sql_version: kalam_model::SqlVersion::V3,
        initial: Value::Null,
        comment: None,
    }
}

impl Fixture {
    pub(super) fn new() -> Self {
        let store = Store::open_in_memory().unwrap();
        let applier = Applier::load(&store).unwrap();
        let live = Live::detached(store.clone(), &applier);
        let table = TableDef {
            number: TableNumber(0),
            id: TableId::new(Namespace::default_namespace(), "notes").unwrap(),
            kind: TableKind::Shared,
            columns: vec![column(1, "id"), column(2, "n")],
            primary_key: vec![ColumnId(1)],
            options: TableOptions {
                access_level: AccessLevel::Public,
                ..TableOptions::default()
            },
            policies: None,
            triggers: Vec::new(),
            schema_version: 1,
            next_column: ColumnId(3),
            comment: None,
            created_at: START,
            updated_at: START,
            constraints: Vec::new(),
        };
        let mut fixture = Self {
            store,
            applier,
            live,
            table: table.clone(),
        };
        let (name, at) = (Namespace::default_namespace(), START);
        fixture.commit(vec![Command::Meta(MetaCommand::CreateNamespace {
            name,
            at,
        })]);
        fixture.define(MetaCommand::CreateTable { table });
        fixture
    }

    pub(super) fn commit(&mut self, commands: Vec<Command>) {
        let live = Arc::clone(&self.live);
        let _collecting = live.begin_commit(&mut self.applier);
        self.finish(commands);
    }

    /// Completes a commit that has already begun.
    pub(super) fn finish(&mut self, commands: Vec<Command>) {
        let mut batch = self.store.batch();
        for command in commands {
            let applied = self.applier.apply(&mut batch, command).unwrap();
            assert!(!matches!(applied, ApplyResult::Rejected(_)), "{applied:?}");
            if let ApplyResult::Table(table) = applied {
                self.table = table.clone();
                let follow_up = Command::PutSchema { table };
                self.applier.apply(&mut batch, follow_up).unwrap();
            }
        }
        let effects = self.applier.finish(&mut batch);
        batch.commit(Sync::No).unwrap();
        self.live.committed(effects);
    }

    fn define(&mut self, command: MetaCommand) {
        self.commit(vec![Command::Meta(command)]);
    }

    /// Returns a command that adds a column.
    pub(super) fn alteration(&self) -> Command {
        let mut table = self.table.clone();
        table.columns.push(column(3, "added"));
        table.next_column = ColumnId(4);
        table.schema_version += 1;
        Command::Meta(MetaCommand::AlterTable { table })
    }

    fn alter(&mut self) {
        let altered = self.alteration();
        self.commit(vec![altered]);
    }

    /// Adds a TEXT column.
    fn add_body(&mut self) {
        let Command::Meta(MetaCommand::AlterTable { mut table }) = self.alteration() else {
            unreachable!("the alteration is an ALTER TABLE");
        };
        table.columns[2].data_type = DataType::Text;
        self.define(MetaCommand::AlterTable { table });
    }

    /// Inserts a row for each id, in one commit.
    pub(super) fn insert(&mut self, ids: impl IntoIterator<Item = i64>) {
        let columns = self.table.columns.len();
        self.insert_rows(
            ids.into_iter()
                .map(|id| Row(vec![Value::BigInt(id); columns])),
        );
    }

    /// Inserts a row with a body of `length` bytes for each id, each in its own commit.
    fn insert_bodies(&mut self, ids: impl IntoIterator<Item = i64>, length: usize) {
        for id in ids {
            let id = Value::BigInt(id);
            let row = Row(vec![id.clone(), id, Value::Text("x".repeat(length))]);
            self.insert_rows([row]);
        }
    }

    fn insert_rows(&mut self, rows: impl IntoIterator<Item = Row>) {
        let mutations = rows.into_iter().map(|row| Mutation::Insert { row });
        self.write(mutations.collect());
    }

    fn write(&mut self, mutations: Vec<Mutation>) {
        let write = TableWrite {
            table: self.table.number,
            schema_version: self.table.schema_version,
            scope: Scope::Shared,
            omits_old_rows: false,
            authors: Vec::new(),
            mutations,
        };
        self.commit(vec![Command::Write(WriteCommand {
            time: START,
            writes: vec![write],
            ..WriteCommand::default()
        })]);
    }

    pub(super) fn client(&self) -> Client {
        self.client_with(ConnOptions::default())
    }

    fn client_with(&self, options: ConnOptions) -> Client {
        self.client_as(identity(), options)
    }

    fn client_as(&self, identity: Identity, options: ConnOptions) -> Client {
        let peer = Peer {
            client_addr: None,
            transport: "websocket",
        };
        let mut conn = self.live.connect(peer, &Arc::new(options), START);
        conn.upgraded(identity.clone());
        let mut client = Client {
            conn,
            identity,
            jobs: Vec::new(),
            sent: Vec::new(),
        };
        client.settle();
        client.sent.clear();
        client
    }
}

/// Returns an identity that may subscribe to every table.
fn identity() -> Identity {
    Identity {
        caller: Caller::new(UserId::new("alice").unwrap(), Role::Dba),
        user_version: 1,
        expires_at: None,
    }
}

/// The server side of a connection, and the messages that it has sent.
pub(super) struct Client {
    pub(super) conn: Conn,
    identity: Identity,
    pub(super) jobs: Vec<LoadJob>,
    sent: Vec<ServerMessage>,
}

impl Client {
    /// Sends a subscribe message. Its load job is queued but not run.
    pub(super) fn subscribe(&mut self, sql: &str, options: serde_json::Value) {
        self.request(json!({"id": "s", "sql": sql, "options": options}));
    }

    fn request(&mut self, subscription: serde_json::Value) {
        let message = json!({"type": "subscribe", "subscription": subscription});
        let message: ClientMessage = serde_json::from_value(message).unwrap();
        self.conn.handle_message(message, START);
        self.drain();
    }

    fn unsubscribe(&mut self) {
        let message = json!({"type": "unsubscribe", "subscription_id": "s"});
        let message: ClientMessage = serde_json::from_value(message).unwrap();
        self.conn.handle_message(message, START);
    }

    fn drain(&mut self) {
        while let Some(output) = self.conn.poll_output() {
            match output {
                Output::Send(frame) => match decode_server(&frame).unwrap() {
                    ServerMessage::Commit { .. } | ServerMessage::Progress { .. } => {}
                    ServerMessage::PartialChange(change) => {
                        self.sent.push(ServerMessage::Change(change))
                    }
                    message => self.sent.push(message),
                },
                Output::Load(job) => self.jobs.push(job),
                Output::Recheck(_) => self.conn.rechecked(Some(self.identity.clone())),
                _ => {}
            }
        }
    }

    pub(super) fn take_events(&mut self) {
        self.conn.take_events(START);
        self.drain();
    }

    /// Processes events and runs jobs until none are left.
    pub(super) fn settle(&mut self) {
        self.take_events();
        while !self.jobs.is_empty() {
            let loaded = self.jobs.remove(0).run();
            self.conn.loaded(loaded, START);
            self.take_events();
        }
    }

    /// Asserts the messages sent since the last call. Rows appear as their id, with a minus sign if removed, and other
    /// messages by name.
    #[track_caller]
    pub(super) fn assert_sent(&mut self, expected: &[&str]) {
        let mut sent = Vec::new();
        for message in self.sent.drain(..) {
            match message {
                ServerMessage::SubscriptionAck(_) => sent.push("ack".to_owned()),
                ServerMessage::InitialDataBatch { rows, .. } => sent.extend(rows.iter().map(id_of)),
                ServerMessage::Change(change) => {
                    let (sign, rows) = match change.rows {
                        Some(rows) => ("", rows),
                        None => ("-", change.old_values.unwrap_or_default()),
                    };
                    sent.extend(rows.iter().map(|row| format!("{sign}{}", id_of(row))));
                }
                ServerMessage::Resync { reason, .. } => sent.push(format!("{reason:?}")),
                ServerMessage::Error(error) => sent.push(format!("{:?}", error.code)),
                other => sent.push(format!("{other:?}")),
            }
        }
        assert_eq!(sent, expected);
    }
}

fn id_of(row: &kalam_link_core::message::Row) -> String {
    row.cells()["id"].as_str().unwrap().to_owned()
}

#[test]
fn i6_a_row_written_between_alter_and_the_resync_is_delivered() {
    for last_rows in [0, 1] {
        let mut fixture = Fixture::new();
        let mut client = fixture.client();
        client.subscribe("SELECT * FROM notes", json!({"last_rows": last_rows}));
        client.settle();
        fixture.insert([1]);
        client.settle();
        client.assert_sent(&["ack", "1"]);
        fixture.alter();
        client.take_events();
        fixture.insert([2, 3]);
        client.settle();
        client.assert_sent(&["SchemaChanged", "ack", "2", "3"]);
    }
}

#[test]
fn a_resync_keeps_the_parameters() {
    let mut fixture = Fixture::new();
    let mut client = fixture.client();
    let sql = "SELECT * FROM notes WHERE id = ANY($1) AND CURRENT_USER() <> $2";
    client.request(json!({"id": "s", "sql": sql, "params": [[1, 3], "\"]"]}));
    client.settle();
    client.assert_sent(&["ack"]);
    fixture.alter();
    client.take_events();
    fixture.insert([1, 2, 3]);
    client.settle();
    client.assert_sent(&["SchemaChanged", "ack", "1", "3"]);
}

#[test]
fn i6_a_resume_sends_deletes_only_for_keys_that_the_filter_allows() {
    let mut fixture = Fixture::new();
    let delete_new_row = |fixture: &mut Fixture, id| {
        fixture.insert([id]);
        let (old_seq, old, key) = (fixture.applier.last_seq(), None, None);
        fixture.write(vec![Mutation::Delete { old_seq, old, key }]);
    };
    fixture.insert([0]);
    let from = fixture.applier.last_seq();
    fixture.insert([1, 2, 3]);
    delete_new_row(&mut fixture, 4);
    delete_new_row(&mut fixture, 5);
    for (filter, sent) in [
        ("id = 1", &["ack", "1"][..]),
        ("id IN (1, 2, 4, NULL) AND n = 1", &["ack", "-2", "-4", "1"]),
        ("id = 1 OR n = 2", &["ack", "-3", "-4", "-5", "1", "2"]),
    ] {
        let mut client = fixture.client();
        let sql = format!("SELECT * FROM notes WHERE {filter}");
        client.subscribe(&sql, json!({"from": from}));
        client.settle();
        client.assert_sent(sent);
    }
}

#[test]
fn a_hint_skips_the_updates_that_change_no_selected_column() {
    let mut fixture = Fixture::new();
    fixture.insert([1]);
    let mut clients = ["id", "id, n"].map(|columns| {
        let mut client = fixture.client();
        let sql = format!("SELECT {columns} FROM notes WHERE n < 3;\n/* kalamdb:skip_unchanged */");
        client.subscribe(&sql, json!({}));
        client.settle();
        client
    });
    for n in [2, 3] {
        let (old_seq, old) = (fixture.applier.last_seq(), None);
        let row = Row(vec![Value::BigInt(1), Value::BigInt(n)]);
        fixture.write(vec![Mutation::Update { old_seq, old, row }]);
    }
    clients.iter_mut().for_each(Client::settle);
    clients[0].assert_sent(&["ack", "1", "-1"]);
    clients[1].assert_sent(&["ack", "1", "1", "-1"]);
}

/// Another copy of the data directory assigned the seq while this copy was not running.
#[test]
fn i6_a_seq_from_another_copy_cannot_be_resumed_from() {
    let mut fixture = Fixture::new();
    fixture.insert([1]);
    let later = START.plus_ms(60_000);
    seq_gaps::record_gap(&fixture.store, later).unwrap();
    for (seconds, sent) in [(30, &["AheadOfServer", "ack", "1"][..]), (60, &["ack"])] {
        let from = SeqId::at_time(START.plus_ms(seconds * 1_000).unix_ms());
        let mut client = fixture.client();
        client.subscribe("SELECT * FROM notes", json!({"from": from}));
        client.settle();
        client.assert_sent(sent);
    }
    // No gap is recorded while the clock is behind.
    seq_gaps::record_gap(&fixture.store, START).unwrap();
    let gaps = GAPS
        .get(&fixture.store.snapshot(), &GroupId::LOCAL)
        .unwrap();
    assert_eq!(gaps.unwrap().len(), 1);
}

/// Rows that were read with the old schema are not sent, whether the rows or the notification arrive first.
#[test]
fn i6_a_table_that_changes_before_the_first_rows_are_sent_is_read_again() {
    for notified_first in [true, false] {
        let mut fixture = Fixture::new();
        fixture.insert([1]);
        let mut client = fixture.client();
        client.subscribe("SELECT * FROM notes", json!({}));
        let loaded = client.jobs.remove(0).run();
        fixture.alter();
        if notified_first {
            client.take_events();
        }
        client.conn.loaded(loaded, START);
        client.settle();
        client.assert_sent(&["ack", "1"]);
        fixture.insert([2]);
        client.settle();
        client.assert_sent(&["2"]);
    }
}

/// The subscription joined the feed of the old table version, and then moved to the feed of the new one.
#[test]
fn closing_a_feed_does_not_affect_a_subscription_that_left_it() {
    let fixture = Fixture::new();
    let mut client = fixture.client();
    client.subscribe("SELECT * FROM notes", json!({}));
    client.settle();
    client.assert_sent(&["ack"]);
    client.conn.queue().push(Event::TableChanged { slot: 0 });
    client.settle();
    client.assert_sent(&[]);
}

#[test]
fn i6_a_window_that_is_refreshed_after_alter_resyncs() {
    let mut fixture = Fixture::new();
    let mut client = fixture.client_with(ConnOptions {
        queue_limits: QueueLimits {
            changes: 1,
            ..QueueLimits::default()
        },
        ..ConnOptions::default()
    });
    client.subscribe("SELECT * FROM notes ORDER BY id LIMIT 2", json!({}));
    client.settle();
    client.assert_sent(&["ack"]);
    // More changes than the queue holds.
    fixture.insert([3, 4]);
    client.take_events();
    let reading = client.jobs.remove(0);
    fixture.alter();
    fixture.insert([1]);
    client.conn.loaded(reading.run(), START);
    client.settle();
    let reason = format!("{:?}", ResyncReason::SchemaChanged);
    client.assert_sent(&[&reason, "ack", "1", "3"]);
}

/// Honouring `last_rows` would shrink the window to one row.
#[test]
fn a_window_ignores_last_rows() {
    let mut fixture = Fixture::new();
    fixture.insert(1..=5);
    let mut client = fixture.client();
    let sql = "SELECT * FROM notes ORDER BY id LIMIT 3";
    client.subscribe(sql, json!({"last_rows": 1}));
    client.settle();
    client.assert_sent(&["ack", "1", "2", "3"]);
}

/// The rows expire one by one. A window of two keeps 34 rows.
#[test]
fn a_window_of_events_is_read_again_when_too_few_are_left() {
    const TTL_SECONDS: u32 = 100;
    let second = |number: u32| START.plus_ms(u64::from(number) * 1_000);
    let mut fixture = Fixture::new();
    let mut table = fixture.table.clone();
    table.id = TableId::new(Namespace::default_namespace(), "events").unwrap();
    table.kind = TableKind::Stream;
    table.options.ttl_seconds = Some(TTL_SECONDS);
    fixture.define(MetaCommand::CreateTable { table });
    for id in 1..=40 {
        let row = Row(vec![Value::BigInt(id.into()), Value::Null]);
        let write = TableWrite {
            table: fixture.table.number,
            schema_version: fixture.table.schema_version,
            scope: Scope::Shared,
            omits_old_rows: false,
            authors: Vec::new(),
            mutations: vec![Mutation::Insert { row }],
        };
        fixture.commit(vec![Command::Write(WriteCommand {
            time: second(id),
            writes: vec![write],
            ..WriteCommand::default()
        })]);
    }
    let mut client = fixture.client();
    let sql = "SELECT * FROM events ORDER BY id LIMIT 2";
    client.subscribe(sql, json!({}));
    client.settle();
    client.assert_sent(&["ack", "1", "2"]);
    for id in 1..=33 {
        let expired_at = second(id + TTL_SECONDS).plus_ms(1);
        client.conn.frame_received(expired_at);
        client.conn.timer(expired_at);
        client.drain();
        assert_eq!(client.jobs.len(), usize::from(id == 33));
        client.settle();
        client.assert_sent(&[&format!("-{id}"), &(id + 2).to_string()]);
    }
}

#[test]
fn i6_unsubscribing_does_not_affect_other_subscribers() {
    let mut fixture = Fixture::new();
    let mut clients: Vec<Client> = (0..5).map(|_| fixture.client()).collect();
    for client in &mut clients {
        client.subscribe("SELECT * FROM notes", json!({"last_rows": 0}));
        client.settle();
        client.assert_sent(&["ack"]);
    }
    for (id, leaving) in [(1, 0), (2, 3), (3, 1)] {
        clients.remove(leaving);
        fixture.insert([id]);
        for client in &mut clients {
            client.settle();
            client.assert_sent(&[&id.to_string()]);
        }
        assert_eq!(fixture.live.subscriptions(), clients.len());
    }
    clients.clear();
    assert_eq!(fixture.live.subscriptions(), 0);
}

/// Otherwise the load would scan 10,000 rows for no subscriber.
#[test]
fn a_scan_is_cancelled_with_its_subscription() {
    const SQL: &str = "SELECT * FROM notes WHERE n < 0";
    let mut fixture = Fixture::new();
    fixture.insert(1..=10_000);
    let ends: [fn(Client) -> Option<Client>; 3] = [
        |_connection_is_gone| None,
        |mut client| {
            client.unsubscribe();
            Some(client)
        },
        |mut client| {
            client.subscribe(SQL, json!({}));
            Some(client)
        },
    ];
    for end in ends {
        for pauses_before in [0, 1] {
            let mut client = fixture.client();
            client.subscribe(SQL, json!({"last_rows": 1}));
            let job = client.jobs.remove(0);
            let client = Cell::new(Some(client));
            let end = || client.set(client.take().and_then(end));
            if pauses_before == 0 {
                end();
            }
            let pauses = Cell::new(0);
            let pause = |_: &mut dyn FnMut()| {
                pauses.set(pauses.get() + 1);
                end();
            };
            let loaded = job.run_with(&pause, &|| START);
            assert_eq!(pauses.get(), pauses_before);
            assert!(matches!(
                loaded.outcome,
                load_job::LoadOutcome::Failed { .. }
            ));
        }
    }
}

const BODY_BYTES: usize = 900_000;

/// Eighteen rows of this size fit into the limit.
#[test]
fn sorted_rows_have_a_memory_limit() {
    let mut fixture = Fixture::new();
    fixture.add_body();
    fixture.insert_bodies(1..=19, BODY_BYTES);
    let cases: [(&str, &[&str]); 4] = [
        ("added", &["SubscriptionFailed"]),
        // Only the sort columns are kept in memory.
        ("n DESC", &["ack", "19"]),
        ("id LIMIT 19", &["SubscriptionFailed"]),
        ("id LIMIT 18", &["ack", "1"]),
    ];
    for (order, expected) in cases {
        let mut client = fixture.client();
        let sql = format!("SELECT * FROM notes ORDER BY {order}");
        client.subscribe(&sql, json!({}));
        client.settle();
        client.assert_sent(expected);
    }
}

#[test]
fn a_window_that_grows_too_large_fails() {
    let mut fixture = Fixture::new();
    fixture.add_body();
    let mut client = fixture.client();
    client.subscribe("SELECT * FROM notes ORDER BY id LIMIT 19", json!({}));
    client.settle();
    client.assert_sent(&["ack"]);
    for id in 1..=18 {
        fixture.insert_bodies([id], BODY_BYTES);
        client.settle();
        client.assert_sent(&[&id.to_string()]);
    }
    fixture.insert_bodies([19], BODY_BYTES);
    client.settle();
    client.assert_sent(&["19", "SubscriptionFailed"]);
}

#[test]
fn subscribers_of_an_unreadable_system_table_get_an_error() {
    let fixture = Fixture::new();
    let is_broken = Arc::new(AtomicBool::new(false));
    let table = LiveSystemTable {
        name: "things",
        columns: &[("id", DataType::BigInt)],
        key: &["id"],
    };
    let broken = Arc::clone(&is_broken);
    let read: ReadRows = Box::new(move |_, _| {
        if broken.load(Ordering::Relaxed) {
            return Err(ServerError::new(ErrorCode::InternalError, "broken"));
        }
        Ok(vec![Row(vec![Value::BigInt(1)])])
    });
    fixture.live.register_system_tables([table], read).unwrap();
    let mut client = fixture.client();
    client.subscribe("SELECT * FROM system.things", json!({}));
    client.settle();
    client.assert_sent(&["ack", "1"]);
    is_broken.store(true, Ordering::Relaxed);
    while client.sent.is_empty() {
        std::thread::sleep(Duration::from_millis(1));
        client.settle();
    }
    client.assert_sent(&["SubscriptionFailed"]);
}

/// Credentials that arrived in time do not time out because the server is slow.
#[test]
fn credentials_that_are_being_checked_have_no_deadline() {
    let fixture = Fixture::new();
    let options = Arc::new(ConnOptions::default());
    let peer = Peer {
        client_addr: None,
        transport: "websocket",
    };
    let mut conn = fixture.live.connect(peer, &options, START);
    let credentials = Credentials::Basic {
        username: "alice".into(),
        password: "secret".into(),
    };
    let message = json!({"type": "authenticate", "method": "basic", "username": "alice", "password": "secret"});
    conn.handle_message(serde_json::from_value(message).unwrap(), START);
    assert!(matches!(conn.poll_output(), Some(Output::Authenticate(sent)) if sent == credentials));
    let late = START.plus_ms(2 * options.auth_timeout_ms);
    conn.timer(late);
    assert!(conn.poll_output().is_none());
    conn.authenticated(identity());
    assert!(conn.is_authenticated());
}

/// A slow client pauses for longer than its snapshot is held.
#[test]
fn i7_an_ordered_load_continues_after_its_snapshot_was_released() {
    let mut fixture = Fixture::new();
    fixture.insert([1, 2, 3]);
    let mut client = fixture.client();
    let sql = "SELECT * FROM notes ORDER BY n DESC";
    client.subscribe(sql, json!({"batch_size": 1}));
    client.settle();
    client.assert_sent(&["ack", "3"]);
    let options = ConnOptions::default();
    client.conn.timer(START.plus_ms(options.load_timeout_ms));
    fixture.insert([4]);
    for expected in [&["2"][..], &["1", "4"]] {
        let next = json!({"type": "next_batch", "subscription_id": "s"});
        let next: ClientMessage = serde_json::from_value(next).unwrap();
        client.conn.handle_message(next, START);
        client.drain();
        client.settle();
        client.assert_sent(expected);
    }
    let info = &fixture.live.list()[0];
    assert_eq!(info.status, "live");
    assert!(info.last_seq > SeqId::ZERO);
}

/// The feeds are indexed by the constant, regardless of the rest of their query text.
#[test]
fn i6_every_filter_with_the_same_constant_receives_its_rows() {
    let filters = ["n = 7", "7 = n", "n = 7 AND id > 0", "n = 8"];
    for leaving in 0..3 {
        let mut fixture = Fixture::new();
        let mut clients: Vec<Client> = Vec::new();
        for filter in filters {
            let mut client = fixture.client();
            let sql = format!("SELECT * FROM notes WHERE {filter}");
            client.subscribe(&sql, json!({"last_rows": 0}));
            client.settle();
            client.assert_sent(&["ack"]);
            clients.push(client);
        }
        drop(clients.remove(leaving));
        fixture.insert([7]);
        for (number, client) in clients.iter_mut().enumerate() {
            client.settle();
            client.assert_sent(if number < 2 { &["7"] } else { &[] });
        }
    }
}

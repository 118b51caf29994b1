//! The simulated server: an in-memory database, and connections whose jobs and responses are randomly delayed.

mod segments;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_engine::Applier;
use kalam_engine::live::{
    Conn, ConnOptions, Identity, Live, LoadJob, LoadResult, Output, Peer, QueueLimits,
};
use kalam_link_core::Role;
use kalam_link_core::codec::{Frame, decode_client, decode_server, encode_json};
use kalam_link_core::message::{BatchStatus, ChangeReason, ChangeType, ServerMessage};
use kalam_link_core::session::ConnectionId;
use kalam_link_core::testing::{self, PeerOutput};
use kalam_link_core::time::Millis;
use kalam_model::{
    AccessLevel, ApplyResult, Caller, ColumnDef, ColumnId, Command, DataType, MetaCommand,
    Mutation, Namespace, PendingSegment, Row, Scope, SeqId, TableDef, TableKind, TableNumber,
    Timestamp, Value,
};
use kalam_store::{Snapshot, Store, Sync, stream_table};

use super::queries::{Item, SimulatedTable};
use crate::support::{
    Random, START_MS, alice, altered, ready_indexes, rows_at, table_def, table_write, user, write,
};

/// The TTL of the STREAM table.
const TTL_SECONDS: u32 = 5;

/// Limits that are small enough for a few writes to reach.
const OPTIONS: ConnOptions = ConnOptions {
    auth_timeout_ms: 3_000,
    subscriptions_max: 100,
    messages_per_second: None,
    ping_after_ms: 30_000,
    ping_timeout_ms: 10_000,
    load_timeout_ms: 2_000,
    batch_rows: 3,
    queue_limits: QueueLimits {
        changes: 8,
        bytes: 1 << 20,
        large_bytes: 256 << 20,
    },
};

/// A deliberately injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    PublishBeforeCommit,
    /// Deletes are omitted from the missed changes.
    LostDeleteOnResume,
    /// A load reports a seq that is one too high.
    SnapshotOffByOne,
    /// Changes that did not fit into the queue are not read from storage.
    DropOnOverflow,
    /// An update that moves a row out of the filter is not sent.
    NewRowOnly,
}

/// Whether rows are flushed into segments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tiers {
    Hot,
    HotAndCold,
}

/// A server that runs on the simulation's virtual clock.
pub struct SimulatedServer {
    tiers: Tiers,
    /// The expected contents of the USER table and the SHARED table.
    model: BTreeMap<SimulatedTable, BTreeMap<SeqId, Row>>,
    /// The segments that are being written, each with the snapshot from its start.
    pending_segments: BTreeMap<SimulatedTable, (PendingSegment, Snapshot)>,
    pub store: Store,
    applier: Applier,
    live: Arc<Live>,
    options: Arc<ConnOptions>,
    connections: BTreeMap<ConnectionId, Connection>,
    tables: BTreeMap<SimulatedTable, TableNumber>,
    /// The number of ALTERs and of tombstone purges per table.
    history: BTreeMap<SimulatedTable, (u64, u64)>,
    /// The server time at which the session's clock started.
    base: Timestamp,
    random: Random,
    bug: Option<Bug>,
    /// The maximum delay of a job.
    pub delay_ms_max: u64,
    pub overflows: u64,
}

struct Connection {
    conn: Conn,
    jobs: Vec<Job>,
    ready: Vec<PeerOutput>,
    /// The time until which the socket accepts no data.
    stalled_until: Millis,
    closed: bool,
}

struct Job {
    due: Millis,
    step: Step,
    by_overflow: bool,
}

enum Step {
    Run { job: LoadJob, took_ms: u64 },
    Deliver(LoadResult),
}

/// The input that caused an output.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Message,
    Events,
    Loaded { by_overflow: bool },
}

fn definition(name: &str, kind: TableKind) -> TableDef {
    let mut def = table_def(name, kind);
    def.columns[1].name = "room".to_owned();
    def.columns.push(ColumnDef {
        id: ColumnId(3),
        name: "n".to_owned(),
        data_type: DataType::BigInt,
        ..def.columns[1].clone()
    });
    def.next_column = ColumnId(4);
    if kind == TableKind::Shared {
        def.options.access_level = AccessLevel::Public;
    }
    if kind == TableKind::Stream {
        def.options.ttl_seconds = Some(TTL_SECONDS);
    }
    def
}

impl SimulatedServer {
    pub fn new(seed: u64, bug: Option<Bug>, tiers: Tiers) -> Self {
        let store = Store::open_in_memory().unwrap();
        let applier = Applier::load(&store).unwrap();
        let live = Live::detached(store.clone(), &applier);
        let mut server = Self {
            store,
            applier,
            tiers,
            model: [SimulatedTable::Notes, SimulatedTable::Board]
                .map(|name| (name, BTreeMap::new()))
                .into(),
            pending_segments: BTreeMap::new(),
            live,
            options: Arc::new(OPTIONS),
            connections: BTreeMap::new(),
            tables: BTreeMap::new(),
            history: BTreeMap::new(),
            base: Timestamp::from_unix_ms(START_MS),
            random: Random(seed),
            bug,
            delay_ms_max: 0,
            overflows: 0,
        };
        let name = Namespace::default_namespace();
        let at = server.base;
        server.commit(
            vec![Command::Meta(MetaCommand::CreateNamespace { name, at })],
            Millis(0),
        );
        for (name, text, kind) in [
            (SimulatedTable::Notes, "notes", TableKind::User),
            (SimulatedTable::Board, "board", TableKind::Shared),
            (SimulatedTable::Events, "events", TableKind::Stream),
        ] {
            let table = definition(text, kind);
            let created = Command::Meta(MetaCommand::CreateTable { table });
            let number = server.define(created);
            server.tables.insert(name, number);
            if seed % 2 == 1 && kind != TableKind::Stream {
                server.commit(vec![ready_indexes(number, &[&[2, 3], &[3]])], Millis(0));
            }
        }
        server
    }

    /// Starts a new session. Its clock starts at 0, while the server's clock continues.
    pub fn begin(&mut self, elapsed: Millis) {
        self.connections.clear();
        self.base = self.time(elapsed).plus_ms(1);
        self.delay_ms_max = self.random.below(30);
    }

    fn time(&self, now: Millis) -> Timestamp {
        self.base.plus_ms(now.0)
    }

    /// Applies a table definition to both groups in one commit.
    fn define(&mut self, command: Command) -> TableNumber {
        let live = Arc::clone(&self.live);
        let guard = live.begin_commit(&mut self.applier);
        let mut batch = self.store.batch();
        let applied = self.applier.apply(&mut batch, command).unwrap();
        let ApplyResult::Table(table) = applied else {
            panic!("not defined: {applied:?}")
        };
        let number = table.number;
        self.applier
            .apply(&mut batch, Command::PutSchema { table })
            .unwrap();
        let effects = self.applier.finish(&mut batch);
        batch.commit(Sync::No).unwrap();
        self.live.committed(effects);
        drop(guard);
        number
    }

    fn commit(&mut self, commands: Vec<Command>, now: Millis) {
        let live = Arc::clone(&self.live);
        let guard = live.begin_commit(&mut self.applier);
        let mut batch = self.store.batch();
        for command in commands {
            let applied = self.applier.apply(&mut batch, command).unwrap();
            assert!(!matches!(applied, ApplyResult::Rejected(_)), "{applied:?}");
        }
        let effects = self.applier.finish(&mut batch);
        if self.bug == Some(Bug::PublishBeforeCommit) {
            drop(guard);
            self.live.committed(effects);
            self.run_everything(now);
            batch.commit(Sync::No).unwrap();
            return;
        }
        batch.commit(Sync::No).unwrap();
        self.live.committed(effects);
    }

    /// Runs all pending jobs, regardless of when they are due.
    fn run_everything(&mut self, now: Millis) {
        let connections: Vec<ConnectionId> = self.connections.keys().copied().collect();
        for connection in connections {
            if let Some(link) = self.connections.get_mut(&connection) {
                for job in &mut link.jobs {
                    job.due = now;
                }
            }
            self.step(connection, now);
        }
    }

    fn table(&self, name: SimulatedTable) -> Arc<kalam_engine::Table> {
        let catalog = self.applier.catalog();
        Arc::clone(catalog.table_by_number(self.tables[&name]).unwrap())
    }

    fn scope(name: SimulatedTable) -> Scope {
        match name {
            SimulatedTable::Board => Scope::Shared,
            SimulatedTable::Notes | SimulatedTable::Events => alice(),
        }
    }

    /// Returns the rows in commit order that are visible to a clock that lags by `late_ms`.
    pub fn rows(&self, name: SimulatedTable, now: Millis, late_ms: u64) -> Vec<(SeqId, Item)> {
        if let Some(rows) = self.model.get(&name) {
            return rows.iter().map(|(seq, row)| (*seq, item(row))).collect();
        }
        let events = rows_at(
            &self.store,
            &self.table(name),
            &Self::scope(name),
            self.time(now).minus_ms(late_ms),
        );
        events.iter().map(|(seq, row)| (*seq, item(row))).collect()
    }

    /// Commits one command with a few changes to one table.
    pub fn write(&mut self, name: SimulatedTable, changes: u64, now: Millis) {
        let table = self.table(name);
        let present = self.rows(name, now, 0);
        let ids: BTreeSet<i64> = (0..changes)
            .map(|_| i64::try_from(self.random.below(9)).unwrap())
            .collect();
        let mut mutations = Vec::new();
        for id in ids {
            let row = self.row(id, table.def.columns.len());
            let mut old = present.iter().rev().filter(|(_, item)| item.id == id);
            mutations.push(match old.next() {
                Some((old_seq, _)) if self.random.below(3) == 0 => {
                    let (old_seq, old) = (*old_seq, None);
                    Mutation::Delete {
                        old_seq,
                        old,
                        key: None,
                    }
                }
                Some((old_seq, _)) if name != SimulatedTable::Events => {
                    let (old_seq, old) = (*old_seq, None);
                    Mutation::Update { old_seq, old, row }
                }
                _ => Mutation::Insert { row },
            });
        }
        let mut part = table_write(table.def.number, &Self::scope(name), mutations);
        part.schema_version = table.def.schema_version;
        self.prepare_write(name, &mut part, self.time(now));
        let command = write(self.time(now), vec![part]);
        self.commit(vec![Command::Write(command)], now);
    }

    fn row(&mut self, id: i64, columns: usize) -> Row {
        let room = match self.random.below(4) {
            0 => Value::Null,
            1 => Value::Text("b".to_owned()),
            _ => Value::Text("a".to_owned()),
        };
        let n = match self.random.below(12) {
            0 => Value::Null,
            n => Value::BigInt(i64::try_from(n).unwrap()),
        };
        let mut values = vec![Value::BigInt(id), room, n];
        values.resize(columns, Value::Null);
        Row(values)
    }

    /// Returns the number of ALTERs and of tombstone purges of a table.
    pub fn history(&self, name: SimulatedTable) -> (u64, u64) {
        self.history.get(&name).copied().unwrap_or_default()
    }

    /// Adds a column.
    pub fn alter(&mut self, name: SimulatedTable) {
        self.history.entry(name).or_default().0 += 1;
        let def = &self.table(name).def;
        let table = altered(def, &format!("extra{}", def.schema_version));
        for row in self
            .model
            .get_mut(&name)
            .into_iter()
            .flat_map(BTreeMap::values_mut)
        {
            row.0.push(table.columns.last().unwrap().initial.clone());
        }
        self.define(Command::Meta(MetaCommand::AlterTable { table }));
    }

    /// Purges all tombstones of a table. For the STREAM table, it purges only those that have expired even for a
    /// lagging clock.
    pub fn purge(&mut self, name: SimulatedTable, now: Millis, late_ms: u64) {
        self.history.entry(name).or_default().1 += 1;
        let below = match name {
            SimulatedTable::Events => {
                stream_table::visible_floor(TTL_SECONDS, self.time(now).minus_ms(late_ms))
            }
            SimulatedTable::Notes | SimulatedTable::Board => SeqId(self.applier.last_seq().0 + 1),
        };
        let purge = Command::PurgeTombstones {
            table: self.tables[&name],
            below,
            scopes: vec![Self::scope(name)],
        };
        self.commit(vec![purge], now);
    }

    /// Closes all connections and discards all in-memory state.
    pub fn restart(&mut self) {
        for link in self.connections.values_mut() {
            link.close(1_001, "restart");
            link.jobs.clear();
        }
        self.applier = Applier::load(&self.store).unwrap();
        self.live = Live::detached(self.store.clone(), &self.applier);
        self.connections.retain(|_, link| link.closed);
    }

    /// Makes all sockets accept no data until the given time.
    pub fn stall(&mut self, until: Millis) {
        for link in self.connections.values_mut() {
            link.stalled_until = until;
        }
    }

    pub fn is_busy(&self) -> bool {
        self.connections
            .values()
            .any(|link| !link.jobs.is_empty() || !link.ready.is_empty())
    }

    /// Runs the work that is due on one connection.
    fn step(&mut self, connection: ConnectionId, now: Millis) {
        let Some(link) = self.connections.get_mut(&connection) else {
            return;
        };
        if link.closed || link.stalled_until > now {
            return;
        }
        if let Some(at) = link.jobs.iter().position(|job| job.due <= now) {
            let job = link.jobs.remove(at);
            self.work(connection, job, now);
        }
        self.step_on(connection, now);
    }

    /// Advances one job.
    fn work(&mut self, connection: ConnectionId, job: Job, now: Millis) {
        let time = self.time(now);
        let Some(link) = self.connections.get_mut(&connection) else {
            return;
        };
        let by_overflow = job.by_overflow;
        match job.step {
            Step::Run { job, took_ms } => link.jobs.push(Job {
                due: now.plus_ms(took_ms),
                step: Step::Deliver(run(job, time)),
                by_overflow,
            }),
            Step::Deliver(loaded) => {
                link.conn.loaded(loaded, time);
                self.drain(connection, Cause::Loaded { by_overflow }, now);
            }
        }
    }

    fn step_on(&mut self, connection: ConnectionId, now: Millis) {
        let time = self.time(now);
        if let Some(link) = self.connections.get_mut(&connection) {
            // Extra reports meet subscriptions in every state.
            if !link.ready.is_empty() && now.0.is_multiple_of(4) {
                link.conn.report_progress(time);
            }
            link.conn.take_events(time);
            self.drain(connection, Cause::Events, now);
        }
        if let Some(link) = self.connections.get_mut(&connection)
            && link.conn.deadline().is_some_and(|due| due <= time)
        {
            link.conn.timer(time);
            self.drain(connection, Cause::Message, now);
        }
    }

    fn drain(&mut self, connection: ConnectionId, cause: Cause, now: Millis) {
        let (time, bug) = (self.time(now), self.bug);
        let Some(link) = self.connections.get_mut(&connection) else {
            return;
        };
        while let Some(output) = link.conn.poll_output() {
            match output {
                Output::Send(frame) => {
                    if let Some(frame) = distorted(frame, cause, bug) {
                        link.ready.push(PeerOutput::Frame(frame));
                    }
                }
                Output::Authenticate(_) => link.conn.authenticated(identity()),
                Output::Recheck(_) => link.conn.rechecked(Some(identity())),
                Output::Load(job) => {
                    let by_overflow = cause == Cause::Events;
                    self.overflows += u64::from(by_overflow);
                    let took_ms = self.random.below(self.delay_ms_max + 1);
                    link.jobs.push(Job {
                        due: now.plus_ms(self.random.below(self.delay_ms_max + 1)),
                        step: Step::Run { job, took_ms },
                        by_overflow,
                    });
                }
                Output::Query(query) | Output::RejectQuery { query, .. } => {
                    panic!("unexpected query: {query:?}")
                }
                Output::Sync { id } => panic!("unexpected sync: {id}"),
                // The client's socket responds to a ping without involving the client.
                Output::Ping => link.conn.frame_received(time),
                Output::Close { code, reason } => link.close(code, &reason),
            }
        }
    }
}

impl Connection {
    fn close(&mut self, code: u16, reason: &str) {
        if !self.closed {
            self.closed = true;
            let reason = reason.to_owned();
            self.ready.push(PeerOutput::Close { code, reason });
        }
    }
}

/// Runs a job on the path that a socket uses for it.
fn run(job: LoadJob, time: Timestamp) -> LoadResult {
    if !job.is_resume() {
        return job.run();
    }
    let (mut results, _) = LoadJob::run_together(vec![job], &|meanwhile| meanwhile(), &|| time);
    results.remove(0)
}

fn identity() -> Identity {
    Identity {
        caller: Caller::new(user("alice"), Role::User),
        user_version: 1,
        expires_at: None,
    }
}

fn item(row: &Row) -> Item {
    let number = |value: &Value| match value {
        Value::BigInt(number) => Some(*number),
        _ => None,
    };
    Item {
        id: number(&row.0[0]).unwrap(),
        room: match &row.0[1] {
            Value::Text(room) => Some(room.clone()),
            _ => None,
        },
        n: number(&row.0[2]),
    }
}

/// Returns the frame as a server with the injected bug would send it.
fn distorted(frame: Frame, cause: Cause, bug: Option<Bug>) -> Option<Frame> {
    let Some(bug) = bug else { return Some(frame) };
    let Ok(mut message) = decode_server(&frame) else {
        return Some(frame);
    };
    let loaded = matches!(cause, Cause::Loaded { .. });
    match (bug, &mut message) {
        (
            Bug::LostDeleteOnResume,
            ServerMessage::Change(change) | ServerMessage::PartialChange(change),
        ) if loaded => (change.change_type != ChangeType::Delete).then_some(frame),
        (Bug::DropOnOverflow, ServerMessage::Change(_) | ServerMessage::PartialChange(_)) => {
            (cause != Cause::Loaded { by_overflow: true }).then_some(frame)
        }
        (Bug::NewRowOnly, ServerMessage::Change(change) | ServerMessage::PartialChange(change)) => {
            (change.reason != Some(ChangeReason::LeftFilter)).then_some(frame)
        }
        (Bug::SnapshotOffByOne, ServerMessage::InitialDataBatch { batch_control, .. })
            if batch_control.status == BatchStatus::Ready =>
        {
            batch_control.last_seq_id = batch_control.last_seq_id.map(|seq| SeqId(seq.0 + 1));
            Some(encode_json(&message))
        }
        _ => Some(frame),
    }
}

impl testing::Peer for SimulatedServer {
    fn opened(&mut self, connection: ConnectionId, now: Millis) {
        let peer = Peer {
            client_addr: None,
            transport: "websocket",
        };
        let conn = self.live.connect(peer, &self.options, self.time(now));
        let link = Connection {
            conn,
            jobs: Vec::new(),
            ready: Vec::new(),
            stalled_until: now,
            closed: false,
        };
        self.connections.insert(connection, link);
    }

    fn frame(&mut self, connection: ConnectionId, frame: Frame, now: Millis) {
        let time = self.time(now);
        if let Some(link) = self.connections.get_mut(&connection)
            && !link.closed
        {
            link.conn.frame_received(time);
            let message = decode_client(&frame).unwrap();
            link.conn.handle_message(message, time);
            self.drain(connection, Cause::Message, now);
        }
    }

    fn closed(&mut self, connection: ConnectionId, _: Millis) {
        self.connections.remove(&connection);
    }

    fn poll(&mut self, connection: ConnectionId, now: Millis) -> Vec<PeerOutput> {
        self.step(connection, now);
        let Some(link) = self.connections.get_mut(&connection) else {
            return Vec::new();
        };
        if link.stalled_until > now && !link.closed {
            return Vec::new();
        }
        let ready = std::mem::take(&mut link.ready);
        if link.closed {
            self.connections.remove(&connection);
        }
        ready
    }

    fn deadline(&self) -> Option<Millis> {
        let of_conn = |link: &Connection| {
            let due = link.conn.deadline()?;
            Some(Millis(due.unix_ms().saturating_sub(self.base.unix_ms())))
        };
        let open = self.connections.values().filter(|link| !link.closed);
        open.filter_map(|link| {
            let due = link
                .jobs
                .iter()
                .map(|job| job.due)
                .chain(of_conn(link))
                .min();
            due.map(|due| due.max(link.stalled_until))
        })
        .min()
    }
}

//! Live queries on system tables (`system.*`). Their rows are computed instead of committed, so a table is polled while
//! it has subscribers, and the differences between two polls become changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_link_core::{DataType, SeqId, Value};
use kalam_model::object_name::{NameError, check_identifier};
use kalam_model::{
    Change, ChangeKind, ColumnDef, ColumnId, Namespace, Row, RowKey, Scope, ServerError, TableDef,
    TableId, TableKind, TableNumber, TableOptions, Timestamp,
};
use kalam_state::Table;
use kalam_store::worker::{Signal, Worker, Workers};
use parking_lot::Mutex;

use crate::feed::polled_rows::{FIRST_NUMBER, PolledRows};
use crate::routing::SubscriptionRegistry;

/// The minimum interval between two polls.
const INTERVAL: Duration = Duration::from_secs(1);

/// The minimum interval as a multiple of the last poll's duration, so that large tables are polled less often.
const PAUSE_PER_POLL: u32 = 10;

/// The definition of a system table that supports subscriptions.
#[derive(Clone, Copy, Debug)]
pub struct LiveSystemTable {
    pub name: &'static str,
    pub columns: &'static [(&'static str, DataType)],
    /// The columns that identify a row.
    pub key: &'static [&'static str],
}

/// A function that returns the rows of the named system table, as administrators see them.
pub type ReadRows = Box<dyn Fn(&str, Timestamp) -> Result<Vec<Row>, ServerError> + Send + Sync>;

/// The last poll of a table, with the seq of each key's row.
#[derive(Default)]
struct PolledTable {
    current: PolledRows,
    seqs: BTreeMap<RowKey, SeqId>,
}

impl PolledTable {
    /// Replaces the rows with a new poll, and returns the changes in order.
    fn update(&mut self, table: &Table, rows: Vec<Row>, now: Timestamp) -> Vec<Change> {
        let mut left = std::mem::take(&mut self.seqs);
        let known = Arc::make_mut(&mut self.current.rows);
        let mut changes = Vec::new();
        let mut changed = |kind| {
            let seq = self.current.seq.next(now.unix_ms());
            self.current.seq = seq;
            changes.push(Change {
                table: Arc::clone(&table.def),
                scope: Scope::Shared,
                seq,
                kind,
            });
            seq
        };
        for new in rows {
            let Some(key) = table.layouts.key_of(&new) else {
                continue;
            };
            let old_seq = left.remove(&key);
            let old = old_seq.and_then(|seq| known.get(&seq));
            let kind = match (old_seq, old) {
                (Some(seq), Some(old)) if *old == new => {
                    self.seqs.insert(key, seq);
                    continue;
                }
                (Some(old_seq), Some(old)) => ChangeKind::Update {
                    old_seq,
                    old: old.clone(),
                    new: new.clone(),
                },
                _ => ChangeKind::Insert { new: new.clone() },
            };
            if let Some(old_seq) = old_seq {
                known.remove(&old_seq);
            }
            let seq = changed(kind);
            known.insert(seq, new);
            self.seqs.insert(key, seq);
        }
        for old_seq in left.into_values() {
            if let Some(old) = known.remove(&old_seq) {
                changed(ChangeKind::Delete { old_seq, old });
            }
        }
        changes
    }
}

/// The system tables that support subscriptions, and the thread that polls them.
pub(crate) struct SystemTablePoller {
    registry: Arc<SubscriptionRegistry>,
    tables: BTreeMap<&'static str, Arc<Table>>,
    read: ReadRows,
    state: Mutex<PollerState>,
    workers: Workers,
}

/// The tables that currently have subscribers.
#[derive(Default)]
struct PollerState {
    tables: BTreeMap<TableNumber, PolledTable>,
    /// The polling thread, which runs only while there is a table to poll.
    thread: Option<Worker>,
    is_closed: bool,
}

impl SystemTablePoller {
    pub(crate) fn new(
        registry: &Arc<SubscriptionRegistry>,
        workers: &Workers,
        tables: impl IntoIterator<Item = LiveSystemTable>,
        read: ReadRows,
    ) -> Result<Arc<Self>, NameError> {
        let numbered = (FIRST_NUMBER..).zip(tables);
        let tables = numbered
            .map(|(number, table)| {
                let def = definition(TableNumber(number), &table)?;
                Ok((table.name, Arc::new(Table::of(def))))
            })
            .collect::<Result<_, _>>()?;
        Ok(Arc::new(Self {
            registry: Arc::clone(registry),
            tables,
            read,
            state: Mutex::default(),
            workers: workers.clone(),
        }))
    }

    pub(crate) fn table(&self, name: &str) -> Option<&Arc<Table>> {
        self.tables.get(name)
    }

    /// Polls a table and returns its rows. A subscriber that has already joined a feed of the table receives all later
    /// changes.
    pub(crate) fn current_rows(
        self: &Arc<Self>,
        table: &Table,
        now: Timestamp,
    ) -> Result<PolledRows, ServerError> {
        let mut state = self.state.lock();
        let known = state.tables.entry(table.def.number).or_default();
        self.poll(table, known, now)?;
        let reading = known.current.clone();
        self.ensure_thread(&mut state);
        Ok(reading)
    }

    /// Polls a table and routes its changes. The lock is held meanwhile, so that changes arrive in order.
    fn poll(
        &self,
        table: &Table,
        known: &mut PolledTable,
        now: Timestamp,
    ) -> Result<(), ServerError> {
        let rows = (self.read)(&table.def.id.name, now)?;
        self.registry.route_polled(known.update(table, rows, now));
        Ok(())
    }

    fn ensure_thread(self: &Arc<Self>, state: &mut PollerState) {
        if state.is_closed || state.thread.is_some() {
            return;
        }
        let poller = Arc::clone(self);
        let started = self
            .workers
            .spawn("served", Signal::default(), move |signal| {
                poller.run(signal)
            });
        match started {
            Ok(thread) => state.thread = Some(thread),
            Err(error) => {
                tracing::error!(%error, "could not start the thread that polls system tables")
            }
        }
    }

    fn run(&self, signal: &Signal) {
        let mut delay = INTERVAL;
        while signal.sleep(delay) {
            let mut state = self.state.lock();
            let started = Instant::now();
            let tables = &mut state.tables;
            tables.retain(|number, _| self.registry.has_feeds(*number));
            if tables.is_empty() {
                // The next subscription starts a new thread.
                state.thread = None;
                return;
            }
            for table in self.tables.values() {
                if let Some(known) = tables.get_mut(&table.def.number)
                    && let Err(error) = self.poll(table, known, Timestamp::now())
                {
                    tracing::warn!(%error, table = %table.def.id, "could not poll a system table");
                    // Its subscribers poll it themselves, and either resync or receive the error.
                    self.registry
                        .overflow_tables(&BTreeSet::from([table.def.number]));
                }
            }
            delay = INTERVAL.max(started.elapsed() * PAUSE_PER_POLL);
        }
    }

    /// Stops the thread.
    pub(crate) fn close(&self) {
        let thread = {
            let mut state = self.state.lock();
            state.is_closed = true;
            state.thread.take()
        };
        if let Some(thread) = thread {
            thread.close();
        }
    }
}

fn definition(number: TableNumber, table: &LiveSystemTable) -> Result<TableDef, NameError> {
    check_identifier(table.name)?;
    let columns = || (0..).map(ColumnId).zip(table.columns);
    let in_key = |(_, (name, _)): &(ColumnId, &(&str, DataType))| table.key.contains(name);
    Ok(TableDef {
        number,
        id: TableId::new(Namespace::new("system")?, table.name)?,
        kind: TableKind::Shared,
        columns: columns()
            .map(|(id, (name, data_type))| ColumnDef {
                id,
                name: (*name).to_owned(),
                data_type: *data_type,
                nullable: !table.key.contains(name),
                default: None,
                max_chars: None,
                declared: None,
                sql_version: kalam_model::SqlVersion::V3,
                initial: Value::Null,
                comment: None,
            })
            .collect(),
        primary_key: columns().filter(in_key).map(|(id, _)| id).collect(),
        options: TableOptions::default(),
        policies: None,
        triggers: Vec::new(),
        schema_version: 1,
        next_column: ColumnId(u32::try_from(table.columns.len()).unwrap_or(u32::MAX)),
        comment: None,
        created_at: Timestamp::default(),
        updated_at: Timestamp::default(),
        constraints: Vec::new(),
    })
}

#[cfg(test)]
mod tests;

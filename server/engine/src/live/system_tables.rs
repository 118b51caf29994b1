//! Live queries on system tables (`system.*`). Their rows are computed instead of committed, so a table is polled while
//! it has subscribers, and the differences between two polls become changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kalam_link_core::{DataType, SeqId, ServerError, Value};
use kalam_model::name::{NameError, check_identifier};
use kalam_model::{
    Change, ChangeKind, ColumnDef, ColumnId, Namespace, Row, RowKey, Scope, TableDef, TableId,
    TableKind, TableNumber, TableOptions, Timestamp,
};
use parking_lot::{Condvar, Mutex};

use super::routing::Hub;
use crate::catalog::Table;

/// The minimum interval between two polls.
const INTERVAL: Duration = Duration::from_secs(1);

/// The minimum interval as a multiple of the last poll's duration, so that large tables are polled less often.
const REST_PER_READING: u32 = 10;

/// The first table number of system tables.
const FIRST_NUMBER: u32 = u32::MAX - 0xffff;

/// The definition of a system table that supports subscriptions.
#[derive(Clone, Copy, Debug)]
pub struct ServedTable {
    pub name: &'static str,
    pub columns: &'static [(&'static str, DataType)],
    /// The columns that identify a row.
    pub key: &'static [&'static str],
}

/// A function that returns the rows of the named system table, as administrators see them.
pub type ReadRows = Box<dyn Fn(&str, Timestamp) -> Result<Vec<Row>, ServerError> + Send + Sync>;

/// Returns whether the number belongs to a system table.
pub(crate) const fn is_served(table: TableNumber) -> bool {
    table.0 >= FIRST_NUMBER
}

/// The rows of a system table as of one poll.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reading {
    /// The seq of the newest change.
    pub(crate) seq: SeqId,
    pub(crate) rows: Arc<BTreeMap<SeqId, Row>>,
}

/// The last poll of a table, with the seq of each key's row.
#[derive(Default)]
struct Known {
    reading: Reading,
    seqs: BTreeMap<RowKey, SeqId>,
}

impl Known {
    /// Replaces the rows with a new poll, and returns the changes in order.
    fn read(&mut self, table: &Table, rows: Vec<Row>, now: Timestamp) -> Vec<Change> {
        let mut left = std::mem::take(&mut self.seqs);
        let known = Arc::make_mut(&mut self.reading.rows);
        let mut changes = Vec::new();
        let mut changed = |kind| {
            let seq = self.reading.seq.next(now.unix_ms());
            self.reading.seq = seq;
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
pub(crate) struct Served {
    hub: Arc<Hub>,
    tables: BTreeMap<&'static str, Arc<Table>>,
    read: ReadRows,
    watched: Mutex<Watched>,
    /// The signal that wakes the thread early, to stop it.
    stop: Condvar,
}

/// The tables that currently have subscribers.
#[derive(Default)]
struct Watched {
    tables: BTreeMap<TableNumber, Known>,
    /// The polling thread, which runs only while there is a table to poll.
    thread: Option<JoinHandle<()>>,
    is_closed: bool,
}

impl Served {
    pub(crate) fn new(
        hub: &Arc<Hub>,
        tables: impl IntoIterator<Item = ServedTable>,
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
            hub: Arc::clone(hub),
            tables,
            read,
            watched: Mutex::default(),
            stop: Condvar::new(),
        }))
    }

    pub(crate) fn table(&self, name: &str) -> Option<&Arc<Table>> {
        self.tables.get(name)
    }

    /// Polls a table and returns its rows. A subscriber that has already joined a feed of the table receives all later
    /// changes.
    pub(crate) fn reading(
        self: &Arc<Self>,
        table: &Table,
        now: Timestamp,
    ) -> Result<Reading, ServerError> {
        let mut watched = self.watched.lock();
        let known = watched.tables.entry(table.def.number).or_default();
        self.read_again(table, known, now)?;
        let reading = known.reading.clone();
        self.keep_reading(&mut watched);
        Ok(reading)
    }

    /// Polls a table and routes its changes. The lock is held meanwhile, so that changes arrive in order.
    fn read_again(
        &self,
        table: &Table,
        known: &mut Known,
        now: Timestamp,
    ) -> Result<(), ServerError> {
        let rows = (self.read)(&table.def.id.name, now)?;
        self.hub.route_read(known.read(table, rows, now));
        Ok(())
    }

    fn keep_reading(self: &Arc<Self>, watched: &mut Watched) {
        if watched.is_closed || watched.thread.is_some() {
            return;
        }
        let served = Arc::clone(self);
        let started = std::thread::Builder::new()
            .name("kalam-served".to_owned())
            .spawn(move || served.run());
        match started {
            Ok(thread) => watched.thread = Some(thread),
            Err(error) => {
                tracing::error!(%error, "could not start the thread that polls system tables")
            }
        }
    }

    fn run(&self) {
        let mut watched = self.watched.lock();
        let mut rest = INTERVAL;
        while !watched.is_closed {
            self.stop.wait_for(&mut watched, rest);
            let began = Instant::now();
            let tables = &mut watched.tables;
            tables.retain(|number, _| self.hub.has_feeds(*number));
            if tables.is_empty() {
                // The next subscription starts a new thread.
                watched.thread = None;
                return;
            }
            for table in self.tables.values() {
                if let Some(known) = tables.get_mut(&table.def.number)
                    && let Err(error) = self.read_again(table, known, Timestamp::now())
                {
                    tracing::warn!(%error, table = %table.def.id, "could not poll a system table");
                    // Its subscribers poll it themselves, and either resync or receive the error.
                    self.hub
                        .overflow_tables(&BTreeSet::from([table.def.number]));
                }
            }
            rest = INTERVAL.max(began.elapsed() * REST_PER_READING);
        }
    }

    /// Stops the thread.
    pub(crate) fn close(&self) {
        let thread = {
            let mut watched = self.watched.lock();
            watched.is_closed = true;
            watched.thread.take()
        };
        self.stop.notify_all();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            tracing::error!("the thread that polls system tables panicked");
        }
    }
}

fn definition(number: TableNumber, table: &ServedTable) -> Result<TableDef, NameError> {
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
                initial: Value::Null,
                comment: None,
            })
            .collect(),
        primary_key: columns().filter(in_key).map(|(id, _)| id).collect(),
        options: TableOptions::default(),
        policies: None,
        schema_version: 1,
        next_column: ColumnId(u32::try_from(table.columns.len()).unwrap_or(u32::MAX)),
        comment: None,
        created_at: Timestamp::default(),
        updated_at: Timestamp::default(),
    })
}

#[cfg(test)]
mod tests;

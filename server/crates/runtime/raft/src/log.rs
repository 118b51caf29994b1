//! The Raft log and the vote, stored in the same RocksDB database as the rows.
//!
//! The changes of all groups go through one queue to the `kalam-log` thread, so votes and entries reach the disk in order. New
//! entries are also kept in memory, from where they can be replicated before their fsync has completed.

mod read_entries;
mod retention;
mod writer;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use kalam_model::RaftGroup;
use kalam_store::Store;
use kalam_store::raft_records::{self, RaftKey};
use openraft::LogState;
use openraft::storage::{IOFlushed, RaftLogStorage};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::environment::Environment;
use crate::records::{self, EntryRecord, Position, VoteRecord};
use crate::types::{Entry, LogId, Vote, entry_bytes};
use crate::watched::Watched;
use writer::{Change, Writer};

/// The total size of the synced entries that the main group keeps in memory, and that each user group keeps.
const RECENT_BYTES_MAX: usize = 4 << 20;
const USER_GROUP_RECENT_BYTES_MAX: usize = 256 << 10;

/// The capacity of the queue to the `kalam-log` thread.
const CHANGES_MAX: usize = 1_024;

/// A handle to one group's log. Cheap to clone.
pub(crate) struct Log<E: Environment> {
    environment: Arc<E>,
    store: Store,
    state: Arc<Mutex<State>>,
    changes: mpsc::Sender<QueuedChange<E>>,
    stored: Arc<StoredLog>,
}

/// The state of one group's log that the `kalam-log` thread updates.
struct StoredLog {
    group: RaftGroup,
    progress: Watched<Progress>,
    total_bytes: AtomicU64,
}

type QueuedChange<E> = (Arc<StoredLog>, Ticket, Change<E>);

/// The number of a change in the queue. Tickets count from 1.
type Ticket = u64;

/// The progress of the `kalam-log` thread.
#[derive(Clone, Default, PartialEq)]
struct Progress {
    /// The last change that is on disk.
    synced: Ticket,
    /// The error that has stopped the thread.
    failure: Option<Arc<str>>,
}

/// The state of the log, including the changes that are still queued.
#[derive(Default)]
struct State {
    vote: Option<Vote>,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// The end of the log by index, with the change that stores each entry. It includes every entry that is not synced.
    recent: BTreeMap<u64, (Entry, Ticket)>,
    recent_bytes: usize,
    recent_bytes_max: usize,
    last_ticket: Ticket,
}

/// An entry as this node stores it.
#[derive(Serialize, Deserialize)]
struct StoredEntry {
    /// The time at which this node stored the entry, in Unix milliseconds.
    stored_ms: u64,
    /// The total size of the entries that this node had stored by then, including this one.
    total_bytes: u64,
    entry: EntryRecord,
}

impl<E: Environment> Clone for Log<E> {
    fn clone(&self) -> Self {
        Self {
            environment: Arc::clone(&self.environment),
            store: self.store.clone(),
            state: Arc::clone(&self.state),
            changes: self.changes.clone(),
            stored: Arc::clone(&self.stored),
        }
    }
}

impl<E: Environment> Log<E> {
    /// Starts the `kalam-log` thread, and opens the main group's log.
    pub fn open(environment: &Arc<E>, store: &Store) -> io::Result<Self> {
        let (changes, queue) = mpsc::channel(CHANGES_MAX);
        let writer = Writer {
            environment: Arc::clone(environment),
            store: store.clone(),
        };
        environment.spawn_worker("kalam-log", writer.run(queue))?;
        Self::load(environment, store, changes, RaftGroup::MAIN)
    }

    /// Opens the log of another group, which shares this log's thread and fsyncs.
    pub fn open_other(&self, group: RaftGroup) -> io::Result<Self> {
        Self::load(&self.environment, &self.store, self.changes.clone(), group)
    }

    fn load(
        environment: &Arc<E>,
        store: &Store,
        changes: mpsc::Sender<QueuedChange<E>>,
        group: RaftGroup,
    ) -> io::Result<Self> {
        let snapshot = store.latest_snapshot();
        let purged =
            records::read::<Position>(&snapshot, RaftKey::Purged.of(group))?.map(LogId::from);
        let last = raft_records::last_entry(store, group).map_err(io::Error::other)?;
        let last = last
            .map(|bytes| records::decode::<StoredEntry>(&bytes))
            .transpose()?;
        let state = State {
            vote: records::read::<VoteRecord>(&snapshot, RaftKey::Vote.of(group))?.map(Vote::from),
            purged,
            last: last
                .as_ref()
                .map(|last| last.entry.position.into())
                .or(purged),
            recent_bytes_max: if group.is_main() {
                RECENT_BYTES_MAX
            } else {
                USER_GROUP_RECENT_BYTES_MAX
            },
            ..State::default()
        };
        let stored = Arc::new(StoredLog {
            group,
            progress: Watched::default(),
            total_bytes: last.map_or(0, |last| last.total_bytes).into(),
        });
        Ok(Self {
            environment: Arc::clone(environment),
            store: store.clone(),
            state: Arc::new(Mutex::new(state)),
            changes,
            stored,
        })
    }

    /// Waits until the entry at `index` is on this node's disk.
    pub async fn wait_until_synced(&self, index: u64) -> io::Result<()> {
        let ticket = self
            .state
            .lock()
            .recent
            .get(&index)
            .map(|(_, ticket)| *ticket);
        self.wait_for(ticket.unwrap_or_default()).await
    }

    /// Waits until all changes so far are on the disk.
    pub async fn flush(&self) -> io::Result<()> {
        let ticket = self.state.lock().last_ticket;
        self.wait_for(ticket).await
    }

    /// Returns the index of the last entry, which may not be on the disk yet.
    pub fn last_index(&self) -> Option<u64> {
        self.state.lock().last.map(|last| last.index)
    }

    async fn wait_for(&self, ticket: Ticket) -> io::Result<()> {
        let is_settled =
            |progress: &Progress| progress.synced >= ticket || progress.failure.is_some();
        match self.stored.progress.wait_until(is_settled).await.failure {
            Some(failure) => Err(io::Error::other(failure.to_string())),
            None => Ok(()),
        }
    }

    /// Applies a change to the state in memory and queues it for the disk. openraft makes one change at a time, so the
    /// queue is in ticket order.
    async fn submit(&self, change: Change<E>) -> io::Result<Ticket> {
        let ticket = self
            .state
            .lock()
            .record(&change, self.stored.progress.get().synced);
        let sent = self
            .changes
            .send((Arc::clone(&self.stored), ticket, change))
            .await;
        sent.map_err(|_| io::Error::other("the log thread has stopped"))?;
        Ok(ticket)
    }

    async fn write(&self, change: Change<E>) -> io::Result<()> {
        self.wait_for(self.submit(change).await?).await
    }
}

impl State {
    fn record<E: Environment>(&mut self, change: &Change<E>, synced: Ticket) -> Ticket {
        self.last_ticket += 1;
        match change {
            Change::Vote(vote) => self.vote = Some(*vote),
            Change::Append(entries, _) => entries.iter().for_each(|entry| self.push(entry)),
            Change::TruncateAfter(last) => {
                self.retain(|index| last.is_some_and(|last| index <= last.index));
                self.last = self.last.min(*last).max(self.purged);
            }
            Change::Purge(purged) => {
                self.retain(|index| index > purged.index);
                self.purged = Some(*purged);
                self.last = self
                    .last
                    .filter(|last| last.index > purged.index)
                    .or(self.purged);
            }
        }
        while self.recent_bytes > self.recent_bytes_max
            && let Some(oldest) = self.recent.first_entry()
            && oldest.get().1 <= synced
        {
            self.recent_bytes -= entry_bytes(&oldest.remove().0);
        }
        self.last_ticket
    }

    fn push(&mut self, entry: &Entry) {
        self.recent_bytes += entry_bytes(entry);
        let replaced = self
            .recent
            .insert(entry.log_id.index, (entry.clone(), self.last_ticket));
        self.recent_bytes -= replaced.map_or(0, |(entry, _)| entry_bytes(&entry));
        self.last = Some(entry.log_id);
    }

    fn retain(&mut self, is_kept: impl Fn(u64) -> bool) {
        self.recent.retain(|index, _| is_kept(*index));
        self.recent_bytes = self
            .recent
            .values()
            .map(|(entry, _)| entry_bytes(entry))
            .sum();
    }
}

impl<E: Environment> RaftLogStorage<E::Types> for Log<E> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<E::Types>> {
        let state = self.state.lock();
        Ok(LogState {
            last_purged_log_id: state.purged,
            last_log_id: state.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write(Change::Vote(*vote)).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<E::Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        self.submit(Change::Append(entries.into_iter().collect(), callback))
            .await
            .map(drop)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        self.write(Change::TruncateAfter(last_log_id)).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.write(Change::Purge(log_id)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Payload;

    #[test]
    fn i11_a_stored_entry_keeps_its_format() {
        let entry = Entry {
            log_id: Position {
                term: 2,
                leader: 3,
                index: 4,
            }
            .into(),
            payload: Payload::Blank,
        };
        let stored = StoredEntry {
            stored_ms: 5,
            total_bytes: 6,
            entry: (&entry).into(),
        };
        records::tests::check(stored, b"\x93\x05\x06\x92\x93\x02\x03\x04\xa5Blank");
    }
}

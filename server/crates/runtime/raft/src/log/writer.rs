//! The `kalam-log` thread, which writes all queued changes of all logs with one fsync (group commit).

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kalam_store::raft_records::{self, RaftKey};
use kalam_store::{Batch, Store};
use openraft::LogIdOptionExt as _;
use openraft::storage::IOFlushed;
use tokio::sync::mpsc;

use super::{CHANGES_MAX, Progress, QueuedChange, StoredEntry, StoredLog};
use crate::environment::Environment;
use crate::records::{self, Position, VoteRecord};
use crate::types::{Entry, LogId, Vote, entry_bytes};

/// A change to the log or the vote.
pub(super) enum Change<E: Environment> {
    Vote(Vote),
    /// New entries, and the callback that tells openraft that they are on disk.
    Append(Vec<Entry>, IOFlushed<E::Types>),
    TruncateAfter(Option<LogId>),
    Purge(LogId),
}

/// The state of the `kalam-log` thread.
pub(super) struct Writer<E> {
    pub environment: Arc<E>,
    pub store: Store,
}

impl<E: Environment> Writer<E> {
    /// Writes changes until the queue closes or a write fails. After a failed fsync the contents of the disk are
    /// unknown, so nothing more may be acknowledged (I12).
    pub async fn run(self, mut queue: mpsc::Receiver<QueuedChange<E>>) {
        let mut changes = Vec::new();
        while queue.recv_many(&mut changes, CHANGES_MAX).await > 0 {
            let failure = self
                .write(&mut changes)
                .await
                .err()
                .map(|error| Arc::<str>::from(error.to_string()));
            for (log, synced, change) in changes.drain(..) {
                log.progress.set(Progress {
                    synced,
                    failure: failure.clone(),
                });
                if let Change::Append(_, callback) = change {
                    callback.io_completed(
                        failure
                            .as_deref()
                            .map_or(Ok(()), |failure| Err(io::Error::other(failure))),
                    );
                }
            }
            if failure.is_some() {
                return;
            }
        }
    }

    async fn write(&self, changes: &mut [QueuedChange<E>]) -> io::Result<()> {
        let mut batch = self.store.batch();
        for (log, _, change) in changes {
            self.add(&mut batch, log, change)
                .map_err(io::Error::other)?;
        }
        self.environment.commit_synced(batch).await
    }

    fn add(
        &self,
        batch: &mut Batch,
        log: &StoredLog,
        change: &Change<E>,
    ) -> Result<(), kalam_store::Error> {
        let group = log.group;
        match change {
            Change::Vote(vote) => RaftKey::Vote
                .of(group)
                .put(batch, records::encode(&VoteRecord::from(*vote))),
            Change::Append(entries, _) => {
                let stored_ms = self.environment.now().unix_ms();
                for entry in entries {
                    let bytes = entry_bytes(entry) as u64;
                    let stored = StoredEntry {
                        stored_ms,
                        total_bytes: log.total_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes,
                        entry: entry.into(),
                    };
                    RaftKey::Entry(entry.log_id.index)
                        .of(group)
                        .put(batch, records::encode(&stored));
                }
            }
            Change::TruncateAfter(last) => {
                raft_records::delete_entries(batch, group, last.next_index()..u64::MAX)?
            }
            Change::Purge(purged) => {
                raft_records::delete_entries(batch, group, 0..purged.index + 1)?;
                RaftKey::Purged
                    .of(group)
                    .put(batch, records::encode(&Position::from(*purged)));
            }
        }
        Ok(())
    }
}

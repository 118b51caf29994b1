//! The `kalam-log` thread, which writes all queued changes of the log with one fsync (group commit).

use std::io;
use std::sync::Arc;

use kalam_store::raft_records::{self, RaftKey};
use kalam_store::{Batch, Store};
use openraft::LogIdOptionExt as _;
use openraft::storage::IOFlushed;
use tokio::sync::mpsc;

use super::{CHANGES_MAX, Progress, StoredEntry, Ticket};
use crate::environment::Environment;
use crate::records::{self, Position, VoteRecord};
use crate::types::{Entry, LogId, Vote, entry_bytes};
use crate::watched::Watched;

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
    pub progress: Arc<Watched<Progress>>,
    pub total_bytes: u64,
}

impl<E: Environment> Writer<E> {
    /// Writes changes until the queue closes or a write fails. After a failed fsync the contents of the disk are
    /// unknown, so nothing more may be acknowledged (I12).
    pub async fn run(mut self, mut queue: mpsc::Receiver<(Ticket, Change<E>)>) {
        let mut changes = Vec::new();
        while queue.recv_many(&mut changes, CHANGES_MAX).await > 0 {
            let synced = changes.last().map_or(0, |(ticket, _)| *ticket);
            let failure = self
                .write(&mut changes)
                .await
                .err()
                .map(|error| Arc::<str>::from(error.to_string()));
            self.progress.set(Progress {
                synced,
                failure: failure.clone(),
            });
            for (_, change) in changes.drain(..) {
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

    async fn write(&mut self, changes: &mut [(Ticket, Change<E>)]) -> io::Result<()> {
        let mut batch = self.store.batch();
        for (_, change) in changes {
            self.add(&mut batch, change).map_err(io::Error::other)?;
        }
        self.environment.commit_synced(batch).await
    }

    fn add(&mut self, batch: &mut Batch, change: &Change<E>) -> Result<(), kalam_store::Error> {
        match change {
            Change::Vote(vote) => {
                RaftKey::Vote.put(batch, records::encode(&VoteRecord::from(*vote)))
            }
            Change::Append(entries, _) => {
                let stored_ms = self.environment.now().unix_ms();
                for entry in entries {
                    self.total_bytes += entry_bytes(entry) as u64;
                    let stored = StoredEntry {
                        stored_ms,
                        total_bytes: self.total_bytes,
                        entry: entry.into(),
                    };
                    RaftKey::Entry(entry.log_id.index).put(batch, records::encode(&stored));
                }
            }
            Change::TruncateAfter(last) => {
                raft_records::delete_entries(batch, last.next_index()..u64::MAX)?
            }
            Change::Purge(purged) => {
                raft_records::delete_entries(batch, 0..purged.index + 1)?;
                RaftKey::Purged.put(batch, records::encode(&Position::from(*purged)));
            }
        }
        Ok(())
    }
}

//! Reads log entries from memory, or from the disk if they are older.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, ControlFlow, Range, RangeBounds};

use futures::{Stream, TryStreamExt as _, stream};
use kalam_model::RaftGroup;
use kalam_store::{Store, raft_records};
use openraft::{LogIdOptionExt as _, RaftLogReader};

use super::{Log, StoredEntry};
use crate::environment::Environment;
use crate::records;
use crate::types::{Entry, Vote, entry_bytes};

/// The size at which one read takes no further entry. openraft itself limits only the number of entries.
const READ_BYTES_MAX: usize = 4 << 20;

impl<E: Environment> Log<E> {
    /// Returns the first entries with these indexes, up to [`READ_BYTES_MAX`]. The result is empty only if the log has
    /// no such entry.
    async fn read_some(&self, indexes: Range<u64>) -> io::Result<Vec<Entry>> {
        let (on_disk, recent) = {
            let state = self.state.lock();
            let start = indexes.start.max(state.purged.next_index());
            let end = indexes.end.min(state.last.next_index()).max(start);
            let first_recent = state
                .recent
                .first_key_value()
                .map_or(end, |(index, _)| *index);
            let (mut recent, mut bytes) = (Vec::new(), 0);
            for (_, (entry, _)) in state.recent.range(start..end) {
                if bytes >= READ_BYTES_MAX {
                    break;
                }
                bytes += entry_bytes(entry);
                recent.push(entry.clone());
            }
            (start..end.min(first_recent), recent)
        };
        if on_disk.is_empty() {
            return Ok(recent);
        }
        let (store, group) = (self.store.clone(), self.stored.group);
        let stored = self
            .environment
            .run_blocking(move || read_stored(&store, group, on_disk))
            .await?;
        Ok(if stored.is_empty() { recent } else { stored })
    }

    fn stream(&self, indexes: Range<u64>) -> impl Stream<Item = io::Result<Entry>> + Send + '_ {
        let parts = stream::try_unfold(indexes, move |indexes| async move {
            let entries = self.read_some(indexes.clone()).await?;
            let rest = entries
                .last()
                .map(|last| last.log_id.index + 1..indexes.end);
            io::Result::Ok(rest.map(|rest| (stream::iter(entries.into_iter().map(Ok)), rest)))
        });
        parts.try_flatten()
    }
}

fn read_stored(store: &Store, group: RaftGroup, indexes: Range<u64>) -> io::Result<Vec<Entry>> {
    let (mut stored, mut bytes) = (Vec::new(), 0);
    raft_records::visit_entries(&store.latest_snapshot(), group, indexes, |value| {
        stored.push(records::decode::<StoredEntry>(value));
        bytes += value.len();
        Ok(if bytes < READ_BYTES_MAX {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    })
    .map_err(io::Error::other)?;
    stored
        .into_iter()
        .map(|stored| stored?.entry.try_into())
        .collect()
}

fn to_range(bounds: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match bounds.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match bounds.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl<E: Environment> RaftLogReader<E::Types> for Log<E> {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.stream(to_range(&range)).try_collect().await
    }

    /// The default would load the whole range into memory, however far the state machine is behind.
    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.stream(to_range(&range))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read_some(start..end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.state.lock().vote)
    }
}

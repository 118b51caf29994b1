//! Remote reads: a snapshot reads the keys of a user group that this node does not serve from a node that does (I22).
//!
//! ```text
//! Snapshot ─> RemoteView ─> RemoteSnapshot ── network ──> PinnedGroup ─> Snapshot
//! ```
//!
//! The code above a snapshot therefore works on any node, at the cost of round trips, during which its thread blocks.

mod cursor;
mod pinned_group;
mod read_cache;
mod view;

use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;
use kalam_model::RaftGroup;
use serde::{Deserialize, Serialize};

use crate::db::Family;
use crate::storage_usage::UsageRequest;

pub(crate) use cursor::RemoteCursors;
pub use pinned_group::PinnedGroup;
pub(crate) use view::{RemoteGroups, RemoteView};

/// The access to other nodes.
pub trait RemoteSource: Send + Sync {
    /// Pins a snapshot of a group that has every acknowledged write, and at least `definitions` records of the main group's
    /// outbox. Returns it with the number of those records that it has.
    fn pin(&self, group: RaftGroup, definitions: u64) -> RemoteResponse<(RemoteSnapshot, u64)>;
}

/// The response of another node, or a message for the client. The future needs no particular runtime.
pub type RemoteResponse<T> = BoxFuture<'static, Result<T, String>>;

/// A function that reads from a [`PinnedGroup`] on another node. Dropping it releases the pin.
pub type RemoteSnapshot = Box<dyn Fn(RemoteRead) -> RemoteResponse<Page> + Send + Sync>;

/// A request for keys of one group.
#[derive(Serialize, Deserialize)]
pub enum RemoteRead {
    /// Returns the keys that exist.
    Get { family: Family, keys: Vec<Bytes> },
    /// Returns keys from one end of a range, until the page has `bytes_max` bytes.
    Scan {
        family: Family,
        range: Range<Bytes>,
        is_reverse: bool,
        bytes_max: usize,
    },
    /// Returns the next of the group's [`Parts`](crate::replicated_keys::Parts) as the value of an empty key.
    NextPart,
    /// Returns a user's encoded [`StorageUsage`](crate::storage_usage::StorageUsage) as the value of an empty key.
    Usage(UsageRequest),
}

/// The response to a [`RemoteRead`].
#[derive(Default, Serialize, Deserialize)]
pub struct Page {
    pub entries: Vec<(Bytes, Bytes)>,
    /// Whether a scan has stopped at its limit.
    has_more: bool,
}

#[cfg(test)]
mod tests;

//! The side effects of a commit, which `apply` collects and the proposer publishes once the commit has succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_model::topic::TopicNumber;
use kalam_model::{Change, Scope, SeqId, TableNumber, UserId};
use kalam_store::Slice;

use super::membership_changes::MemberChange;
use crate::catalog::Catalog;

/// A slice by its parts.
pub(crate) type SliceName = (TableNumber, Scope);

/// What a commit means to others than readers of rows: to be published after it.
#[derive(Debug, Default)]
pub struct Effects {
    pub(crate) durable: bool,
    pub(crate) catalog: Option<Arc<Catalog>>,
    pub(crate) users: BTreeSet<UserId>,
    /// STREAM tables that got rows, with the newest sequence number.
    pub(crate) streams: BTreeMap<TableNumber, SeqId>,
    /// What happened to the rows of watched tables, in commit order.
    pub(crate) changes: Vec<Change>,
    /// Watched slices with changes that are missing there, since their old rows were cold and not sent.
    pub(crate) untold: BTreeSet<Slice>,
    /// Changes of the rows that policies read.
    pub(crate) members: Vec<MemberChange>,
    /// Hot rows that slices of tables with a flush policy have gained, or more.
    pub(crate) grown: Vec<(SliceName, u64)>,
    /// Topics whose messages or groups have changed.
    pub(crate) topics: BTreeSet<TopicNumber>,
    pub(crate) has_file_work: bool,
    /// An index is to be built or swept.
    pub(crate) has_index_work: bool,
}

impl Effects {
    /// Whether the commit must reach the disk before it is acknowledged (I12). What expires by itself need not.
    #[must_use]
    pub fn needs_sync(&self) -> bool {
        self.durable
    }

    pub(crate) fn has_stream_rows(&self) -> bool {
        !self.streams.is_empty()
    }
}

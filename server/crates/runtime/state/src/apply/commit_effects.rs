//! The side effects of a commit, which `apply` collects and the proposer publishes once the commit has succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_model::topic::TopicNumber;
use kalam_model::{Change, RaftGroup, Scope, SeqId, TableDef, TableNumber, UserId};
use kalam_store::Slice;

use super::bulk_insert::BulkInsert;
use super::membership_changes::MembershipChange;
use crate::catalog::Catalog;
use crate::usage_cache::UsageChange;

/// The table and scope that identify a slice.
pub type SliceName = (TableNumber, Scope);

/// The in-memory updates and notifications that must be published after a commit.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    pub group: RaftGroup,
    pub(crate) durable: bool,
    pub catalog: Option<Arc<Catalog>>,
    pub users: BTreeSet<UserId>,
    pub(crate) purged_users: BTreeSet<UserId>,
    /// STREAM tables that received rows, each with its newest sequence number.
    pub(crate) streams: BTreeMap<TableNumber, SeqId>,
    /// Whether the staging table of a rewrite received rows.
    pub(crate) has_staged_rows: bool,
    /// The row changes of watched tables, in commit order.
    pub changes: Vec<Change>,
    /// The bulk inserts into watched tables, in commit order. Their rows are not in `changes`.
    pub bulk_inserts: Vec<BulkInsert>,
    /// Watched slices whose changes are missing from `changes`, because they were truncated, or because their old rows
    /// are in the cold tier and the command did not include them.
    pub incomplete_slices: BTreeSet<Slice>,
    /// The watched slices whose changes a schema transaction has withheld, each with the schema version of those changes.
    pub(crate) withheld_slices: BTreeSet<(Slice, u32)>,
    /// Changes to the membership rows that policies read.
    pub membership_changes: Vec<MembershipChange>,
    /// An upper bound on the hot rows that each slice gained. Only tables with a flush policy are counted.
    pub(crate) added_hot_rows: Vec<(SliceName, u64)>,
    /// Topics whose messages or consumer groups changed.
    pub(crate) topics: BTreeSet<TopicNumber>,
    pub(crate) has_file_work: bool,
    /// The purged accounts whose data was deleted.
    pub(crate) erasure_candidates: BTreeSet<UserId>,
    /// Whether an index must be built, or swept of stale entries.
    pub(crate) has_index_work: bool,
    /// Whether a job of EXECUTE FOR ALL USERS was started, has advanced or has finished.
    pub(crate) has_changed_all_users_jobs: bool,
    pub(crate) has_changed_connectors: bool,
    /// The changes to the storage usage of users with a quota.
    pub(crate) usage_changes: Vec<UsageChange>,
    /// Whether rows were dropped, expired or flushed, or uploads released, which `usage_changes` does not report.
    pub(crate) may_lower_usage: bool,
    /// The data group's newest sequence number after the commit.
    pub(crate) last_seq: SeqId,
}

impl Effects {
    /// Returns whether the commit must be fsynced before it is acknowledged (I12). Data that expires on its own needs
    /// no fsync.
    #[must_use]
    #[inline]
    pub fn needs_sync(&self) -> bool {
        self.durable
    }

    /// Marks the slices of the changes that have an older schema version than `catalog`. A user group can write such rows
    /// after a subscriber has loaded the new version, and that subscriber must read them from storage (I6).
    pub fn mark_outdated_changes(&mut self, catalog: &Catalog) {
        let is_outdated = |table: TableNumber, version: u32| {
            (catalog.table_by_number(table)).is_some_and(|now| now.def.schema_version > version)
        };
        let bulk = self.bulk_inserts.iter();
        let bulk = bulk.map(|insert| (insert.layouts.current(), &insert.scope));
        let single = (self.changes.iter()).map(|change| (&change.table, &change.scope));
        for (table, scope) in single.chain(bulk) {
            if is_outdated(table.number, table.schema_version) {
                self.incomplete_slices
                    .insert(Slice::new(table.number, scope));
            }
        }
        for (slice, version) in &self.withheld_slices {
            if is_outdated(slice.table(), *version) {
                self.incomplete_slices.insert(slice.clone());
            }
        }
    }

    /// Returns the number of changes and of bulk inserts so far.
    #[inline]
    pub(super) fn position(&self) -> (usize, usize) {
        (self.changes.len(), self.bulk_inserts.len())
    }

    /// Removes the changes from a [`position`](Self::position) on whose tables were altered or dropped afterwards. Subscribers
    /// would get them under the old policies (I26), and reload anyway.
    pub(super) fn withhold_outdated_changes(
        &mut self,
        (changes, bulk_inserts): (usize, usize),
        version_of: impl Fn(TableNumber) -> Option<u32>,
    ) {
        let withheld = &mut self.withheld_slices;
        let mut withholds = |table: &TableDef, scope: &Scope| {
            let is_outdated = version_of(table.number) != Some(table.schema_version);
            if is_outdated {
                withheld.insert((Slice::new(table.number, scope), table.schema_version));
            }
            is_outdated
        };
        (self.changes)
            .extract_if(changes.., |change| withholds(&change.table, &change.scope))
            .for_each(drop);
        (self.bulk_inserts)
            .extract_if(bulk_inserts.., |insert| {
                withholds(insert.layouts.current(), &insert.scope)
            })
            .for_each(drop);
    }

    /// Returns whether the commit has rows that need no fsync.
    #[inline]
    pub fn has_temporary_rows(&self) -> bool {
        self.has_staged_rows || !self.streams.is_empty()
    }
}

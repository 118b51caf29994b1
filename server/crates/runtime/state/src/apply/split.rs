//! Splits a cluster into Raft groups, and limits each group's state machine to its own keys.
//!
//! The split moves no row. It gives each user group copies of the main group's definitions and sequence numbers, so that
//! subscriptions and open transactions continue. The main group keeps its copies of all definitions.

use std::ops::Range;
use std::sync::Arc;

use kalam_model::{
    ApplyResult, GroupId, GroupLayout, RaftGroup, Rejection, SLOTS, Scope, SeqId, TableNumber,
};
use kalam_store::all_users_jobs::user_group;
use kalam_store::system_records::{
    EmptyKey, INDEX_COPIES, LAST_SEQ, RESUME_FLOOR, SCHEMAS, STORAGES, TABLE_FLOORS,
};
use kalam_store::{Batch, Outbox, presence_records, purges, raft_groups, topic};

use super::{Applier, ApplyError};

/// The distance between the sequence numbers that only one group uses as names. It exceeds every group number.
const UNIQUE_SEQ_STRIDE: u64 = 256;

impl Applier {
    #[must_use]
    pub const fn group(&self) -> RaftGroup {
        self.group
    }

    /// Returns the layout as of the last command.
    #[must_use]
    pub const fn layout(&self) -> GroupLayout {
        self.layout
    }

    pub(super) fn split(
        &mut self,
        batch: &mut Batch,
        user_groups: u16,
    ) -> Result<ApplyResult, ApplyError> {
        let layout = GroupLayout::split_into(user_groups).ok_or(Rejection::Stale)?;
        let buckets = self.cluster_buckets.as_ref().ok_or(Rejection::Stale)?;
        if self.layout.is_split()
            || !STORAGES
                .all(batch)?
                .iter()
                .all(|def| def.templates.separate_scopes())
        {
            return Err(Rejection::Stale.into());
        }
        raft_groups::LAYOUT.put(batch, &EmptyKey, &layout);
        for group in layout.user_groups() {
            self.copy_state_to(batch, group.data())?;
            raft_groups::buckets(group).put(batch, &EmptyKey, buckets);
            Outbox::new(group, layout).write(batch);
        }
        presence_records::split(batch, layout)?;
        user_group::split(batch, layout)?;
        for user in purges::markers(self.group).all(batch)? {
            purges::markers(layout.group_of_user(&user)).put(batch, &user, &user);
        }
        self.layout = layout;
        self.outbox = Arc::new(Outbox::new(self.group, layout));
        self.outbox.write(batch);
        self.pending_segments
            .retain(|_, pending| pending.folder.scope == Scope::Shared);
        // A draft from before the split may write to a user's slice. A new catalog invalidates it.
        self.change_catalog();
        Ok(ApplyResult::Done)
    }

    fn copy_state_to(&self, batch: &mut Batch, group: GroupId) -> Result<(), ApplyError> {
        let main = self.group.data();
        LAST_SEQ.put(batch, &group, &self.last_seq);
        if let Some(floor) = RESUME_FLOOR.get(batch, &main)? {
            RESUME_FLOOR.put(batch, &group, &floor);
        }

        for &table in self
            .schemas
            .keys()
            .filter(|table| self.is_per_user(**table))
        {
            for def in SCHEMAS.under(batch, &(main, table))? {
                SCHEMAS.put(batch, &(group, table, def.schema_version), &def);
            }
            for index in self.indexes_of(table) {
                INDEX_COPIES.put(batch, &(group, table, index.number), index);
            }
            if let Some(floors) = TABLE_FLOORS.get(batch, &(main, table))? {
                TABLE_FLOORS.put(batch, &(group, table), &floors);
            }
        }
        for def in self.topic_sources.topics() {
            topic::COPIES.put(batch, &(group, def.number), def);
        }
        Ok(())
    }

    pub(super) fn is_per_user(&self, table: TableNumber) -> bool {
        self.schema_of(table)
            .is_some_and(|def| !def.has_one_scope())
    }

    /// Returns the slots in which this group owns the table's keys.
    pub(super) fn slots_of(&self, table: TableNumber) -> Range<u16> {
        if !self.is_per_user(table) {
            return 0..SLOTS;
        }
        let slots = self.layout.slots_of(self.group);
        slots.start..slots.end.min(SLOTS)
    }

    /// Returns the first sequence number from `seq` on that no other group can choose. Caches and file records identify a
    /// segment or task by such a number alone.
    pub(super) fn unique_seq_from(&self, seq: SeqId) -> SeqId {
        if !self.layout.is_split() {
            return seq;
        }
        SeqId(seq.0 + u64::from(self.group.0).wrapping_sub(seq.0) % UNIQUE_SEQ_STRIDE)
    }
}

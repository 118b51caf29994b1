//! Applies a write ahead of its commit, on a copy of the state machine, while the original applies other commands.
//!
//! The original adopts the resulting draft only if applying the write at that moment would give the same result (I2).

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_model::{ApplyResult, Command, Scope, SeqId, UserId, WriteCommand};
use kalam_store::system_records::PENDING_SEGMENTS;
use kalam_store::topic::encoded_messages::EncodedMessages;
use kalam_store::{Batch, ReadSet, Slice, Sync, WrittenKeys};

use super::Applier;
use super::topic_sources::DeferredMessages;
use crate::error::Error;

/// A write that was applied to a copy of the state machine, and is ready to be committed.
pub struct Draft {
    /// The copy after the write.
    copy: Applier,
    batch: Batch,
    messages: Vec<EncodedMessages>,
    result: ApplyResult,
    first_seq: SeqId,
    /// The slices that the write can change.
    slices: BTreeSet<Slice>,
    /// The owners of rows whose change in storage usage the draft has not collected.
    uncounted_users: Vec<UserId>,
    /// Whether it has collected the changes in the usage of owned rows.
    counts_owned_rows: bool,
}

impl Applier {
    /// Builds a draft from a copy that was cloned between two commits. Also returns the keys that the draft depends on.
    /// The draft's commit must use `sync`.
    ///
    /// Topic messages get their offsets only when the draft is adopted, so that other writes to the same topic do not
    /// conflict with it.
    pub(crate) fn into_draft(
        mut self,
        mut batch: Batch,
        command: WriteCommand,
        sync: Sync,
    ) -> Result<(Draft, ReadSet), Error> {
        let first_seq = self.last_seq.next(command.time.unix_ms());
        let slices = self.reachable_slices(&command);
        let owners = command
            .writes
            .iter()
            .filter_map(|write| match &write.scope {
                Scope::User(user) => Some(user.clone()),
                Scope::Shared => None,
            });
        let uncounted_users = Vec::from_iter(owners.filter(|user| !self.usage.contains(user)));
        let counts_owned_rows = self.usage.is_used();
        batch.record_reads();
        for slice in &slices {
            // The write uses the copy of this record in memory, so it must conflict with a change to the record.
            PENDING_SEGMENTS.get(&batch, slice)?;
        }
        self.deferred_messages = Some(DeferredMessages::new());
        let result = self.apply(&mut batch, Command::Write(command))?;
        // Rows of STREAM tables need no fsync, but the batch is encoded for `sync` regardless of its tables.
        self.durable |= sync == Sync::Yes && !batch.is_empty();
        let reads = batch.take_reads();
        batch.encode_ahead(sync);
        let messages = (self.deferred_messages.take().into_iter().flatten())
            .map(|(partition, messages)| EncodedMessages::new(partition, messages))
            .collect();
        let draft = Draft {
            copy: self,
            batch,
            messages,
            result,
            first_seq,
            slices,
            uncounted_users,
            counts_owned_rows,
        };
        Ok((draft, reads))
    }

    /// Returns the slices of a command, and those that its deletes can cascade to.
    fn reachable_slices(&self, command: &WriteCommand) -> BTreeSet<Slice> {
        let writes = command.writes.iter();
        let mut unvisited = Vec::from_iter(writes.map(|write| (write.table, &write.scope)));
        let mut slices = BTreeSet::new();
        while let Some((table, scope)) = unvisited.pop() {
            if slices.insert(Slice::new(table, scope)) {
                let links = self.foreign_keys.referencing(table).iter();
                unvisited.extend(links.map(|link| (link.child_number(), scope)));
            }
        }
        slices
    }

    /// Returns whether a draft is still valid. `written` has the keys of all commits since its copy was cloned.
    pub(crate) fn can_adopt(&self, draft: &Draft, reads: &ReadSet, written: &WrittenKeys) -> bool {
        // Schemas, indexes, policies and topic sources only change together with the catalog, or through a relay.
        Arc::ptr_eq(&self.catalog, &draft.copy.catalog)
            && self.definitions_received() == draft.copy.definitions_received()
            && self.cluster_buckets == draft.copy.cluster_buckets
            && self.has_purge_markers == draft.copy.has_purge_markers
            && self.usage.is_used() == draft.counts_owned_rows
            && self.last_seq < draft.first_seq
            && !draft
                .uncounted_users
                .iter()
                .any(|user| self.usage.contains(user))
            && !reads.conflicts_with(written)
    }

    /// Applies a valid draft as the only command of a commit, and returns its result and the batch to commit.
    pub fn adopt(&mut self, draft: Draft) -> Result<(ApplyResult, Batch), Error> {
        let Draft {
            copy,
            mut batch,
            messages,
            result,
            slices,
            ..
        } = draft;
        for of_partition in messages {
            of_partition.append(&mut batch)?;
        }
        self.last_seq = self.last_seq.max(copy.last_seq);
        self.durable = copy.durable;
        self.effects = copy.effects;
        self.outgoing = copy.outgoing;
        self.fill_outbox(&mut batch);
        for slice in slices {
            // A truncation abandons the pending segment.
            if !copy.pending_segments.contains_key(&slice) {
                self.pending_segments.remove(&slice);
            }
            // The draft collected no changes for a table that has gained its first subscriber since.
            if self.watched.contains(&slice.table()) && !copy.watched.contains(&slice.table()) {
                self.effects.incomplete_slices.insert(slice);
            }
        }
        Ok((result, batch))
    }
}

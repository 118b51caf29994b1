//! Applies inserts, updates, deletes and truncations. A command is atomic: the first mutation that fails rejects the
//! whole command.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::topic::{Author, Operation};
use kalam_model::{
    ApplyResult, Change, ChangeKind, FileTask, IndexDef, Mutation, PendingSegment, Rejection,
    RequestRecord, Row, RowKey, Scope, Segment, SeqId, SeqRange, SliceDirectory, TableKind,
    TableNumber, TableWrite, WriteCommand, WriteOutcome,
};
use kalam_store::key_encoding::KEY_BYTES_MAX;
use kalam_store::system_records::{SWEEPS, Sweep};
use kalam_store::{
    Batch, Layouts, Reader as _, Slice, cold_tier, hot_tier, idempotent_requests, presence_records,
    row_codec, stream_table,
};

use super::index::IndexWriter;
use super::membership_changes::MembershipChange;
use super::topic_sources::{BoundTopicSource, CapturedChange, MessageWriter};
use super::{Applier, ApplyError, truncate};
use crate::usage_cache::UsageChange;

/// The slice that a write modifies, and the state collected while its mutations are applied.
struct SliceWriter<'a> {
    layouts: &'a Layouts,
    number: TableNumber,
    slice: &'a Slice,
    index_defs: &'a [IndexDef],
    indexes: IndexWriter<'a>,
    /// Whether the current change is collected for subscribers, policies or topics. The stored bytes never depend on
    /// subscribers (I2).
    watched: bool,
    /// The slice's segment that is being written, if any.
    pending_segment: Option<&'a PendingSegment>,
    omits_old_rows: bool,
    /// The segments in which the write has marked rows dead, by their last seq.
    touched: BTreeMap<SeqId, Segment>,
    /// An upper bound on the hot rows that the slice has gained.
    gained: u64,
    /// Whether a change cannot be sent to subscribers because its old row is unavailable.
    has_incomplete_changes: bool,
    is_truncated: bool,
}

/// The side effects of a write, which take effect only if the whole command succeeds.
#[derive(Default)]
struct PendingEffects {
    directories: Vec<SliceDirectory>,
    incomplete_slices: Vec<Slice>,
    members: Vec<MembershipChange>,
    messages: MessageWriter,
    truncated: Vec<(TableNumber, Scope)>,
    usage: Vec<UsageChange>,
}

impl Applier {
    pub(super) fn write(
        &mut self,
        batch: &mut Batch,
        command: WriteCommand,
    ) -> Result<ApplyResult, ApplyError> {
        if let Some(request) = &command.request
            && let Some(earlier) =
                idempotent_requests::get(batch, request.slot, &request.user, &request.id)?
        {
            return replay(request, earlier);
        }
        let first = self.last_seq.next(command.time.unix_ms());
        let mut next = first;
        let mut durable = command.request.is_some();
        let mut streams = Vec::new();
        let mut pending = PendingEffects {
            messages: MessageWriter::new(command.time, self.deferred_messages.take()),
            ..PendingEffects::default()
        };
        for write in command.writes {
            let layouts = self.check_schema(&write)?;
            let usage = self.usage.change_of(batch, &layouts, &write)?;
            pending.usage.extend(usage);
            if layouts.current().kind == TableKind::Stream {
                streams.push(write.table);
            } else {
                durable = true;
            }
            let (table, first_change) = (write.table, self.effects.changes.len());
            next = self.write_slice(batch, write, &layouts, (first, next), &mut pending)?;
            self.collect_membership_changes(table, first_change, SeqId(next.0 - 1), &mut pending);
        }
        let outcome = outcome(first, next);
        if let Some(request) = &command.request {
            idempotent_requests::put(batch, request, command.time, outcome);
        }
        for table in streams {
            self.effects.streams.insert(table, outcome.last_seq);
        }
        self.last_seq = self.last_seq.max(outcome.last_seq);
        if !pending.truncated.is_empty() {
            self.remove_truncated_segments(batch, &pending.truncated)?;
            durable = true;
        }
        // Messages are fsynced even for STREAM tables, so that no consumer sees a message that a crash could undo
        // (I17).
        self.durable |= durable || !pending.messages.topics.is_empty();
        self.effects.topics.extend(pending.messages.topics);
        self.deferred_messages = pending.messages.deferred;
        self.effects.usage_changes.extend(pending.usage);
        self.effects
            .incomplete_slices
            .extend(pending.incomplete_slices);
        for change in pending.members {
            change.store(batch);
            self.effects.membership_changes.push(change);
        }
        for to_directory in pending.directories {
            self.request_file_work(batch, FileTask::Folder(to_directory));
        }
        Ok(ApplyResult::Written(outcome))
    }

    /// Applies the mutations of one slice. Takes the command's first seq and the next unused seq, and returns the next
    /// unused seq afterwards.
    fn write_slice(
        &mut self,
        batch: &mut Batch,
        write: TableWrite,
        layouts: &Layouts,
        (first, mut next): (SeqId, SeqId),
        pending: &mut PendingEffects,
    ) -> Result<SeqId, ApplyError> {
        let TableWrite {
            table,
            scope,
            omits_old_rows,
            mutations,
            authors,
            ..
        } = write;
        let slice = Slice::new(table, &scope);
        let indexes = self.indexes.get(&table).map_or(&[][..], Vec::as_slice);
        let watched = self.watched.contains(&table) || self.member_queries.contains_key(&table);
        let sources = self.topic_sources.of_table(table);
        let mut target = SliceWriter {
            layouts,
            number: table,
            watched,
            pending_segment: self.pending_segments.get(&slice),
            slice: &slice,
            index_defs: indexes,
            indexes: IndexWriter::new(layouts.current(), indexes, &slice, first),
            omits_old_rows,
            touched: BTreeMap::new(),
            gained: 0,
            has_incomplete_changes: false,
            is_truncated: false,
        };
        for (index, mutation) in mutations.into_iter().enumerate() {
            let author =
                Author::of(&authors, index).filter(|_| has_topic_source(sources, &mutation));
            target.watched = watched || author.is_some();
            let kind = apply_mutation(batch, &mut target, mutation, next, next.0 - first.0)?;
            if let Some(user) = author {
                // The old row is missing, because the write was prepared before the topic source existed.
                let kind = kind.as_ref().ok_or(Rejection::Stale)?;
                let (table, seq) = (&**layouts.current(), next);
                let change = CapturedChange {
                    table,
                    kind,
                    seq,
                    user,
                };
                pending.messages.write(batch, sources, &change)?;
            }
            if let Some(kind) = kind.filter(|_| watched) {
                self.effects
                    .changes
                    .push(change(&target, &scope, next, kind));
            }
            next.0 += 1;
        }
        if target.is_truncated && captures(sources, Operation::Delete) {
            // The write was prepared before the topic source existed, and the topic would miss the deletes (I17).
            return Err(Rejection::Stale.into());
        }
        target.indexes.check(batch)?;
        self.effects.has_index_work |= target.indexes.needs_sweep;
        if target.gained > 0 && layouts.current().options.flush_policy.is_some() {
            let slice = (table, scope.clone());
            self.effects.added_hot_rows.push((slice, target.gained));
        }
        pending.collect(batch, target, &scope, next);
        Ok(next)
    }

    /// Collects the membership changes caused by the row changes from index `first_change` on. `last` is the newest
    /// seq.
    fn collect_membership_changes(
        &self,
        table: TableNumber,
        first_change: usize,
        last: SeqId,
        pending: &mut PendingEffects,
    ) {
        let Some(queries) = self.member_queries.get(&table) else {
            return;
        };
        for change in &self.effects.changes[first_change..] {
            let of_query = |query| MembershipChange::from_row_change(change, query);
            pending.members.extend(queries.iter().flat_map(of_query));
        }
        if pending
            .incomplete_slices
            .iter()
            .any(|slice| slice.table() == table)
        {
            pending
                .members
                .push(MembershipChange::for_all_users(table, last));
        }
    }

    /// Checks the write against the data group's own copy of the schema, so that every replica decides the same way.
    fn check_schema(&self, write: &TableWrite) -> Result<Arc<Layouts>, Rejection> {
        let table = write.table;
        let layouts = self
            .schemas
            .get(&table)
            .ok_or(Rejection::NoSuchTable { table })?;
        if layouts.current().schema_version != write.schema_version {
            return Err(Rejection::SchemaChanged { table });
        }
        if write.authors.is_empty() && !self.topic_sources.of_table(table).is_empty() {
            return Err(Rejection::Stale);
        }
        Ok(Arc::clone(layouts))
    }
}

impl PendingEffects {
    /// Collects the follow-up work of one slice, whose mutations have seqs below `until`.
    fn collect(&mut self, batch: &mut Batch, target: SliceWriter<'_>, scope: &Scope, until: SeqId) {
        let table = target.number;
        if target.indexes.needs_sweep {
            let sweep = Sweep {
                table,
                scope: scope.clone(),
                until,
            };
            SWEEPS.put(batch, target.slice, &sweep);
        }
        let to_directory = |Segment {
                                place: location, ..
                            }| SliceDirectory {
            table,
            scope: scope.clone(),
            place: location,
        };
        self.directories
            .extend(target.touched.into_values().map(to_directory));
        self.truncated
            .extend(target.is_truncated.then(|| (table, scope.clone())));
        self.incomplete_slices
            .extend(target.has_incomplete_changes.then(|| target.slice.clone()));
    }
}

fn has_topic_source(sources: &[BoundTopicSource], mutation: &Mutation) -> bool {
    let operation = match mutation {
        Mutation::Insert { .. } => Operation::Insert,
        Mutation::Update { .. } => Operation::Update,
        Mutation::Delete { .. } => Operation::Delete,
        Mutation::Truncate => return false,
    };
    captures(sources, operation)
}

fn captures(sources: &[BoundTopicSource], operation: Operation) -> bool {
    sources.iter().any(|source| source.operation == operation)
}

fn change(target: &SliceWriter<'_>, scope: &Scope, seq: SeqId, kind: ChangeKind) -> Change {
    Change {
        table: Arc::clone(target.layouts.current()),
        scope: scope.clone(),
        seq,
        kind,
    }
}

fn replay(
    request: &RequestRecord,
    earlier: idempotent_requests::StoredRequest,
) -> Result<ApplyResult, ApplyError> {
    if earlier.hash != request.hash {
        return Err(Rejection::RequestMismatch.into());
    }
    Ok(ApplyResult::Replayed {
        outcome: earlier.outcome,
        answer: earlier.answer,
    })
}

fn outcome(first: SeqId, next: SeqId) -> WriteOutcome {
    match next.0 - first.0 {
        0 => WriteOutcome::default(),
        rows => WriteOutcome {
            first_seq: first,
            last_seq: SeqId(next.0 - 1),
            rows,
        },
    }
}

/// Applies one mutation. Returns the change if the table is watched.
fn apply_mutation(
    batch: &mut Batch,
    target: &mut SliceWriter<'_>,
    mutation: Mutation,
    seq: SeqId,
    index: u64,
) -> Result<Option<ChangeKind>, ApplyError> {
    let is_stream = target.layouts.current().kind == TableKind::Stream;
    match mutation {
        Mutation::Insert { row } if is_stream => {
            target.append(batch, &row, seq)?;
            Ok(target.watched.then_some(ChangeKind::Insert { new: row }))
        }
        Mutation::Insert { row } => {
            target.insert(batch, &row, seq, index)?;
            target.gained += 1;
            Ok(target.watched.then_some(ChangeKind::Insert { new: row }))
        }
        Mutation::Update { .. } if is_stream => Err(target.malformed()),
        Mutation::Update { old_seq, old, row } => target.update(batch, old_seq, old, row, seq),
        Mutation::Delete { old_seq, .. } if is_stream => {
            target.delete_stream_row(batch, old_seq, seq)
        }
        Mutation::Delete { old_seq, old, key } => target.delete(batch, old_seq, old, key, seq),
        Mutation::Truncate => {
            truncate::truncate(batch, target.slice, target.index_defs, seq)?;
            target.is_truncated = true;
            target.has_incomplete_changes |= target.watched;
            Ok(None)
        }
    }
}

impl SliceWriter<'_> {
    fn append(&self, batch: &mut Batch, row: &Row, seq: SeqId) -> Result<(), ApplyError> {
        let bytes = self.encode(row)?;
        stream_table::append(batch, self.slice, self.ttl_seconds(), seq, bytes);
        Ok(())
    }

    /// Inserts a row. A key has at most one live version (I5), so the second insert of a key in one commit is rejected.
    fn insert(
        &mut self,
        batch: &mut Batch,
        row: &Row,
        seq: SeqId,
        index: u64,
    ) -> Result<(), ApplyError> {
        let (table, mutation) = (self.number, index);
        let key = self.key(row)?;
        if key.0.len() > KEY_BYTES_MAX {
            return Err(Rejection::KeyTooLong { table, mutation }.into());
        }
        let bytes = self.encode(row)?;
        if hot_tier::insert_new(batch, self.slice, seq, &key, bytes)? {
            self.indexes.add(batch, &key, seq, row)
        } else {
            Err(Rejection::DuplicateKey { table, mutation }.into())
        }
    }

    /// Updates a row. `old_seq` must be the live version of the row's key (I10).
    fn update(
        &mut self,
        batch: &mut Batch,
        old_seq: SeqId,
        cold_row: Option<Row>,
        row: Row,
        seq: SeqId,
    ) -> Result<Option<ChangeKind>, ApplyError> {
        let key = self.key(&row)?;
        self.require_live(batch, &key, old_seq)?;
        let bytes = self.encode(&row)?;
        let old = if self.needs_old_rows() || batch.may_have_segments() {
            let stored = hot_tier::get(batch, self.slice, old_seq)?;
            self.gained += u64::from(stored.is_none());
            self.retire_version(batch, &key, old_seq, stored, cold_row)?
        } else {
            None
        };
        hot_tier::replace(batch, self.slice, old_seq, seq, &key, bytes);
        self.indexes.add(batch, &key, seq, &row)?;
        Ok(old.map(|old| ChangeKind::Update {
            old_seq,
            old,
            new: row,
        }))
    }

    /// Deletes a row if `old_seq` is still live (I10). A hot version is live if it is stored under its seq. A cold
    /// version is checked through its key.
    fn delete(
        &mut self,
        batch: &mut Batch,
        old_seq: SeqId,
        cold_row: Option<Row>,
        key: Option<RowKey>,
        seq: SeqId,
    ) -> Result<Option<ChangeKind>, ApplyError> {
        let stored = hot_tier::get(batch, self.slice, old_seq)?;
        let key = match &stored {
            Some(stored) => {
                row_codec::key_of(self.layouts, stored)?.ok_or_else(|| self.malformed())?
            }
            None => {
                let key = key.ok_or(Rejection::Stale)?;
                self.require_live(batch, &key, old_seq)?;
                key
            }
        };
        let old = self.retire_version(batch, &key, old_seq, stored, cold_row)?;
        hot_tier::remove(batch, self.slice, old_seq, seq, &key);
        Ok(old.map(|old| ChangeKind::Delete { old_seq, old }))
    }

    fn require_live(&self, batch: &Batch, key: &RowKey, seq: SeqId) -> Result<(), ApplyError> {
        if hot_tier::live_seq(batch, self.slice, key)? == Some(seq) {
            Ok(())
        } else {
            Err(Rejection::Stale.into())
        }
    }

    const fn needs_old_rows(&self) -> bool {
        self.watched || self.indexes.has_indexes()
    }

    /// Removes a live row version from the indexes, and marks it dead in the segment that contains it and in the
    /// pending segment that will contain it (I14).
    ///
    /// Returns the old row if the table is watched. A hot row is decoded from storage, and a cold row is the one that
    /// the command included.
    fn retire_version(
        &mut self,
        batch: &mut Batch,
        key: &RowKey,
        seq: SeqId,
        stored: Option<Vec<u8>>,
        cold_row: Option<Row>,
    ) -> Result<Option<Row>, ApplyError> {
        if let Some(segment) = self
            .pending_segment
            .filter(|segment| segment.seqs.contains(seq))
        {
            cold_tier::mark_dead(batch, self.slice, segment.name, seq);
        }
        let old = match stored {
            Some(stored) => self
                .needs_old_rows()
                .then(|| row_codec::decode(self.layouts, &stored))
                .transpose()?,
            None if cold_row.is_none() && !self.omits_old_rows => {
                return Err(Rejection::Stale.into());
            }
            None => {
                let columns = self.layouts.current().columns.len();
                if cold_row.as_ref().is_some_and(|row| row.0.len() != columns) {
                    return Err(self.malformed());
                }
                let name = self.segment_of(batch, seq)?;
                cold_tier::mark_dead(batch, self.slice, name, seq);
                cold_row
            }
        };
        self.indexes.remove(batch, key, old.as_ref());
        self.has_incomplete_changes |= self.watched && old.is_none();
        Ok(old.filter(|_| self.watched))
    }

    fn segment_of(&mut self, batch: &Batch, seq: SeqId) -> Result<SeqId, ApplyError> {
        if let Some((_, known)) = self.touched.range(seq..).next()
            && known.seqs.contains(seq)
        {
            return Ok(known.name);
        }
        let segment = cold_tier::segments(batch, self.slice, SeqRange::new(seq, seq))?
            .pop()
            .ok_or(Rejection::Stale)?;
        Ok(self
            .touched
            .entry(segment.seqs.last)
            .or_insert(segment)
            .name)
    }

    /// Deletes a row of a STREAM table. The tombstone is for subscribers that resume, and expires with the rows of the
    /// same age.
    fn delete_stream_row(
        &self,
        batch: &mut Batch,
        old_seq: SeqId,
        seq: SeqId,
    ) -> Result<Option<ChangeKind>, ApplyError> {
        let stored = stream_table::take(batch, self.slice, self.layouts.ttls(), old_seq)?;
        let stored = stored.ok_or(Rejection::Stale)?;
        let key = row_codec::key_of(self.layouts, &stored)?.unwrap_or_default();
        hot_tier::put_tombstone(batch, self.slice, old_seq, seq, &key);
        if self.layouts.current().options.deletes_on_disconnect {
            presence_records::delete_row(batch, self.number, old_seq)?;
        }
        self.removed(old_seq, &stored)
    }

    fn removed(&self, old_seq: SeqId, stored: &[u8]) -> Result<Option<ChangeKind>, ApplyError> {
        if !self.watched {
            return Ok(None);
        }
        let old = row_codec::decode(self.layouts, stored)?;
        Ok(Some(ChangeKind::Delete { old_seq, old }))
    }

    /// Returns the TTL. Every STREAM table has one, and a row without a TTL would never expire.
    fn ttl_seconds(&self) -> u32 {
        self.layouts.current().options.ttl_seconds.unwrap_or(1)
    }

    fn key(&self, row: &Row) -> Result<RowKey, ApplyError> {
        self.layouts.key_of(row).ok_or_else(|| self.malformed())
    }

    /// Encodes a row. A row that does not fit its table is rejected, because a failure would stop every cluster member.
    fn encode(&self, row: &Row) -> Result<Vec<u8>, ApplyError> {
        row_codec::encode(self.layouts, row).map_err(|_| self.malformed())
    }

    fn malformed(&self) -> ApplyError {
        Rejection::Malformed { table: self.number }.into()
    }
}

//! Applies inserts, updates, deletes and truncations. A command is atomic: the first mutation that fails rejects the
//! whole command.

use std::sync::Arc;

use kalam_model::topic::{Author, Operation};
use kalam_model::{
    ApplyResult, Change, ChangeKind, FileTask, Mutation, OutboxRecord, Rejection, Scope, Segment,
    SeqId, SliceDirectory, TableKind, TableNumber, TableWrite, WriteCommand,
};
use kalam_store::idempotent_requests::writer_records;
use kalam_store::index::request_sweep;
use kalam_store::{Batch, Layouts, Slice, hot_tier, idempotent_requests, row_codec};

use super::bulk_insert::BulkInsert;
use super::connectors::advance_source;
use super::foreign_keys::ReferenceChecks;
use super::index::PostingBudget;
use super::membership_changes::MembershipChange;
use super::rows::{SliceWriter, outcome};
use super::topic_sources::{BoundTopicSource, CapturedChange, DeferredMessages, MessageWriter};
use super::uploads::AttachmentWriter;
use super::{Applier, ApplyError, first_stale_read};
use crate::usage_cache::UsageChange;

/// The side effects of a write, which take effect only if the whole command succeeds.
#[derive(Default)]
struct PendingEffects {
    file_tasks: Vec<FileTask>,
    incomplete_slices: Vec<Slice>,
    members: Vec<MembershipChange>,
    messages: MessageWriter,
    packs_rows: bool,
    detects_appends: bool,
    postings: PostingBudget,
    truncated: Vec<(TableNumber, Scope)>,
    usage: Vec<UsageChange>,
}

impl Applier {
    pub(super) fn write(
        &mut self,
        batch: &mut Batch,
        mut command: WriteCommand,
    ) -> Result<ApplyResult, ApplyError> {
        if let Some(replayed) = check_request(batch, &command)? {
            return Ok(replayed);
        }
        if !self.record_progress(batch, &command)? {
            return Ok(ApplyResult::Done);
        }
        self.restore_prefixes(batch, &mut command)?;
        for write in &mut command.writes {
            self.check_encoded_rows(write, command.packs_rows)?;
        }
        self.check_purge_markers(batch, &command)?;
        if first_stale_read(batch, |_| command.as_of, &command.reads)?.is_some() {
            return Err(Rejection::Stale.into());
        }
        let first = self.last_seq.next(command.time.unix_ms());
        let mut next = first;
        let mut durable = command.request.is_some()
            || command.job_step.is_some()
            || command.source_step.is_some();
        let mut streams = Vec::new();
        let mut pending = self.begin_effects(&command);
        let (mut writes, mut references) =
            (command.writes.into_iter(), ReferenceChecks::new(first));
        while let Some(write) = match writes.next() {
            None => references.next_cascade(&*batch)?,
            write => write,
        } {
            let layouts = self.check_schema(&write)?;
            references.collect(&self.foreign_keys, &*batch, &write, next)?;
            (self.usage).collect_changes(batch, &layouts, &write, &mut pending.usage)?;
            if layouts.current().kind == TableKind::Stream {
                streams.push(write.table);
            } else if layouts.current().options.replaces.is_some() {
                // A crash drops the staging table, and the commit that puts it in place is fsynced.
                self.effects.has_staged_rows = true;
            } else {
                durable = true;
            }
            let (table, first_change) = (write.table, self.effects.changes.len());
            next = self.write_slice(batch, write, &layouts, (first, next), &mut pending)?;
            self.collect_membership_changes(table, first_change, SeqId(next.0 - 1), &mut pending);
        }
        references.verify(&*batch)?;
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
        self.finish_messages(pending.messages);
        self.effects.usage_changes.extend(pending.usage);
        self.effects
            .incomplete_slices
            .extend(pending.incomplete_slices);
        for change in pending.members {
            change.store(batch);
            self.effects.membership_changes.push(change);
        }
        for task in pending.file_tasks {
            self.request_file_work(batch, task);
        }
        Ok(ApplyResult::Written(outcome))
    }

    /// Completes the shortened updates, so that constraints, quotas, topics and subscribers see whole rows.
    pub(super) fn restore_prefixes(
        &self,
        batch: &Batch,
        command: &mut WriteCommand,
    ) -> Result<(), ApplyError> {
        for omitted in &command.omitted {
            let write = command
                .writes
                .get_mut(omitted.write)
                .ok_or(Rejection::Stale)?;
            let (table, layouts) = (write.table, self.check_schema(write)?);
            let slice = Slice::new(table, &write.scope);
            let Some(Mutation::Update { old_seq, row, .. }) =
                write.mutations.get_mut(omitted.mutation)
            else {
                return Err(Rejection::Malformed { table }.into());
            };
            let old = hot_tier::read(batch, &slice, *old_seq, |bytes| {
                row_codec::decode(&layouts, bytes)
            })?;
            old.and_then(|old| omitted.restore(row, &old))
                .ok_or(Rejection::Stale)?;
        }
        Ok(())
    }

    fn begin_effects(&mut self, command: &WriteCommand) -> PendingEffects {
        let relayed_messages = (!self.group.is_main()).then(DeferredMessages::new);
        PendingEffects {
            messages: MessageWriter::new(
                command,
                self.deferred_messages.take().or(relayed_messages),
            ),
            packs_rows: command.packs_rows,
            detects_appends: command.detects_appends,
            ..PendingEffects::default()
        }
    }

    /// Stores the progress of the job or the source that a write belongs to. Returns false if the write must not be applied.
    fn record_progress(
        &mut self,
        batch: &mut Batch,
        command: &WriteCommand,
    ) -> Result<bool, ApplyError> {
        match (&command.job_step, &command.source_step) {
            (Some(step), _) => self.begin_step(batch, step),
            (None, Some(step)) => advance_source(batch, step),
            (None, None) => Ok(true),
        }
    }

    /// Wakes the consumers of a write's messages, or sends the messages to the main group, which has the topics.
    fn finish_messages(&mut self, writer: MessageWriter) {
        if self.group.is_main() {
            self.effects.topics.extend(writer.topics);
            self.deferred_messages = writer.deferred;
        } else {
            let partitions = writer.deferred.into_iter().flatten();
            self.outgoing.extend(
                partitions.map(|(partition, messages)| OutboxRecord::Messages(partition, messages)),
            );
        }
    }

    /// Applies the mutations of one slice. Takes the command's first seq and the next unused seq, and returns the next
    /// unused seq afterwards.
    fn write_slice(
        &mut self,
        batch: &mut Batch,
        write: TableWrite,
        layouts: &Arc<Layouts>,
        (first, mut next): (SeqId, SeqId),
        pending: &mut PendingEffects,
    ) -> Result<SeqId, ApplyError> {
        let TableWrite {
            table,
            scope,
            omits_old_rows,
            mut mutations,
            authors,
            ..
        } = write;
        debug_assert!(
            self.layout.group_of(&scope) == self.group,
            "I2: a group writes the rows of another group"
        );
        let slice = Slice::new(table, &scope);
        let indexes = self.indexes.get(&table).map_or(&[][..], Vec::as_slice);
        let watched = self.watched.contains(&table) || self.member_queries.contains_key(&table);
        let sources = self.topic_sources.of_table(table);
        let mut target = SliceWriter::new(layouts, &slice, indexes, first);
        target.pending_segment = self.pending_segments.get(&slice);
        target.attachments = AttachmentWriter::new(layouts.current(), &scope, &slice);
        target.group = self.group;
        target.omits_old_rows = omits_old_rows;
        target.detects_appends = pending.detects_appends;
        target.indexes.postings = pending.postings;
        if pending.packs_rows {
            target.pack_rows();
        }
        if let [Mutation::InsertEncoded { rows }] = &mutations[..] {
            target.insert_encoded(batch, rows, next, next.0 - first.0)?;
            self.effects
                .bulk_inserts
                .extend(watched.then(|| BulkInsert {
                    layouts: Arc::clone(layouts),
                    scope: scope.clone(),
                    first_seq: next,
                    rows: rows.clone(),
                }));
            next.0 += rows.count();
            mutations.clear();
        }
        for (index, mutation) in mutations.into_iter().enumerate() {
            let author =
                Author::of(&authors, index).filter(|_| has_topic_source(sources, &mutation));
            target.watched = watched || author.is_some();
            let kind = target.apply(batch, mutation, next, next.0 - first.0)?;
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
                self.has_used_outdated_condition |= change.needs_outdated_condition(sources);
                pending.messages.write(batch, sources, &change)?;
            }
            if let Some(kind) = kind.filter(|_| watched) {
                self.effects
                    .changes
                    .push(change(&target, &scope, next, kind));
            }
            next.0 += 1;
        }
        target.flush(batch);
        if target.is_truncated && captures(sources, Operation::Delete) {
            // The write was prepared before the topic source existed, and the topic would miss the deletes (I17).
            return Err(Rejection::Stale.into());
        }
        target.indexes.check(batch)?;
        self.effects.has_index_work |= target.indexes.has_new_markers;
        if target.indexes.needs_sweep || target.indexes.deferred.is_some() {
            request_sweep(batch, &slice, &scope, next, target.indexes.deferred)?;
            self.effects.has_index_work = true;
        }
        if target.gained > 0 && layouts.current().options.flush_policy.is_some() {
            let slice = (table, scope.clone());
            self.effects.added_hot_rows.push((slice, target.gained));
        }
        pending.collect(target, &scope);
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
    pub(super) fn check_schema(&self, write: &TableWrite) -> Result<Arc<Layouts>, Rejection> {
        let table = write.table;
        self.check_unlocked(table)?;
        let layouts = self
            .schemas
            .get(&table)
            .ok_or(Rejection::NoSuchTable { table })?;
        let def = layouts.current();
        let is_frozen =
            (def.options.frozen_by).is_some_and(|staging| self.schemas.contains_key(&staging));
        if def.schema_version != write.schema_version || is_frozen {
            return Err(Rejection::SchemaChanged { table });
        }
        if write.authors.is_empty() && !self.topic_sources.of_table(table).is_empty() {
            return Err(Rejection::Stale);
        }
        Ok(Arc::clone(layouts))
    }
}

impl PendingEffects {
    /// Collects the follow-up work of one slice.
    fn collect(&mut self, target: SliceWriter<'_>, scope: &Scope) {
        let table = target.number;
        self.postings = target.indexes.postings;
        let to_directory = |Segment {
                                place: location, ..
                            }| SliceDirectory {
            table,
            scope: scope.clone(),
            place: location,
        };
        let directories = target.touched.into_values().map(to_directory);
        self.file_tasks.extend(directories.map(FileTask::Folder));
        if let Some(attachments) = target.attachments {
            self.file_tasks.extend(attachments.tasks);
            self.usage.extend(attachments.usage);
        }
        self.truncated
            .extend(target.is_truncated.then(|| (table, scope.clone())));
        self.incomplete_slices
            .extend(target.has_incomplete_changes.then(|| target.slice.clone()));
    }
}

fn has_topic_source(sources: &[BoundTopicSource], mutation: &Mutation) -> bool {
    let operation = match mutation {
        Mutation::Insert { .. } | Mutation::InsertEncoded { .. } => Operation::Insert,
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

/// Returns the stored result if the command repeats a request. Otherwise advances the command's writer, if it has one (I24).
fn check_request(
    batch: &mut Batch,
    command: &WriteCommand,
) -> Result<Option<ApplyResult>, ApplyError> {
    let Some(request) = &command.request else {
        return Ok(None);
    };
    let earlier = idempotent_requests::get(batch, request.slot, &request.user, &request.id)?;
    if let Some(step) = &command.writer_step {
        let is_new = match earlier {
            None => writer_records::advance(batch, step, request, command.time)?,
            Some(_) => {
                let record = writer_records::get(batch, step.slot, &request.user, &step.key.id)?;
                step.key.writes.iter().all(|write| write.0 > record.last)
            }
        };
        if !is_new {
            return Err(Rejection::WriteNumberUsed.into());
        }
    }
    match earlier {
        None => Ok(None),
        Some(earlier) if earlier.hash != request.hash => Err(Rejection::RequestMismatch.into()),
        Some(earlier) => Ok(Some(ApplyResult::Replayed {
            outcome: earlier.outcome,
            answer: earlier.into_answer(command.time),
        })),
    }
}

//! The state machine: applies a command to the current state, producing writes in a batch and a result.
//!
//! Applying is deterministic (I2). It reads no clock, uses no randomness, iterates over no unordered collection, and
//! touches only the keys of the command's own group. The meta group holds definitions and accounts, and the data group
//! holds rows and topic messages.
//!
//! Each command runs in a savepoint of the batch, so a rejected command leaves no trace (I3), and each command sees the
//! commands before it. In-memory state is changed last, after everything that can fail.

mod add_primary_key;
mod all_users_jobs;
mod api_key;
mod bulk_insert;
mod commit_effects;
mod connectors;
mod constraint_dependencies;
mod ddl;
mod definition_change;
mod draft;
mod follow_up;
mod foreign_keys;
mod index;
mod members;
pub mod membership_changes;
mod merge_groups;
mod meta_group;
mod overlay;
mod policy_dependencies;
mod presence;
mod private;
mod purges;
mod read_validation;
mod reconcile_schemas;
mod recover_group;
mod relay;
mod rename_table;
mod replace_table;
mod rows;
mod saved_queries_and_history;
mod schema_lock;
mod segments_and_storages;
mod serial_counters;
mod split;
mod stage;
mod topic;
mod topic_sources;
mod transaction;
mod truncate;
mod uploads;
mod users_and_refresh_tokens;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_model::{
    ApplyResult, Command, FileTask, GroupLayout, IndexDef, OutboxRecord, PendingSegment, RaftGroup,
    Rejection, SchemaLock, Scope, SeqId, TableDef, TableKind, TableNumber, UserId,
};
use kalam_store::all_users_jobs::user_group;
use kalam_store::system_records::{self as store_meta, EmptyKey, TableFloors};
use kalam_store::{
    Batch, Layouts, Outbox, Slice, Snapshot, Store, erased_users, hot_tier, idempotent_requests,
    presence_records, raft_groups, stream_table,
};

pub use bulk_insert::BulkInsert;
pub use commit_effects::Effects;
pub use commit_effects::SliceName;
pub use draft::Draft;
pub use follow_up::ApplyFailure;
use membership_changes::{MemberQueries, member_queries};
pub use merge_groups::merge_groups;
pub use overlay::{ConstraintChecks, Overlay};
pub use read_validation::first_stale_read;
pub use reconcile_schemas::reconcile_schemas;
pub use recover_group::{outdated_tables, recover_group, recovery_warnings};
pub use topic::partition_of;
use topic_sources::{DeferredMessages, TopicSources};

use crate::catalog::{Catalog, ForeignKeys};
use crate::error::Error;
use crate::usage_cache::{UsageCache, UsageChange};

/// The reason why a command was not applied. All of its writes to the batch are rolled back.
enum ApplyError {
    Rejected(Rejection),
    Failed(Error),
}

impl From<Rejection> for ApplyError {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<kalam_store::Error> for ApplyError {
    fn from(error: kalam_store::Error) -> Self {
        Self::Failed(Error::Store(error))
    }
}

/// The conversion for a command that is never rejected.
impl From<ApplyError> for Error {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Rejected(rejection) => {
                Self::UnexpectedResult(Box::new(ApplyResult::Rejected(rejection)))
            }
            ApplyError::Failed(error) => error,
        }
    }
}

/// The state machine of one Raft group. Its fields cache stored state, and can all be reloaded from the database.
#[derive(Clone)]
pub struct Applier {
    group: RaftGroup,
    layout: GroupLayout,
    outbox: Arc<Outbox>,
    /// The records that the current command adds to the outbox if it succeeds.
    outgoing: Vec<OutboxRecord>,
    /// The catalog that the next commit publishes. It is empty in a user group.
    catalog: Arc<Catalog>,
    catalog_changed: bool,
    /// The group's record of the schema lock.
    lock: Option<Arc<SchemaLock>>,
    /// The data group's copies of the schemas.
    schemas: BTreeMap<TableNumber, Arc<Layouts>>,
    /// The data group's copies of the index definitions, oldest first.
    indexes: BTreeMap<TableNumber, Vec<IndexDef>>,
    /// The membership subqueries of the policies in `schemas`.
    member_queries: MemberQueries,
    /// The foreign keys in `schemas`.
    foreign_keys: Arc<ForeignKeys>,
    /// The data group's copies of the topic definitions.
    topic_sources: TopicSources,
    /// Whether a command has evaluated an outdated topic condition.
    has_used_outdated_condition: bool,
    /// The segments that are being written, at most one per slice.
    pending_segments: BTreeMap<Slice, PendingSegment>,
    /// The ids of the storages that are buckets. `None` on a single node, which maintains all storages alike.
    cluster_buckets: Option<BTreeSet<String>>,
    /// The last tombstone that an unfinished purge has removed from each slice. The purge resumes there instead of
    /// skipping its own deletes. No result depends on it, because a slice never gets a tombstone with a lower seq.
    purged_until: BTreeMap<Slice, SeqId>,
    /// Whether the group has a purge marker. Until then, writes need not look for one.
    has_purge_markers: bool,
    /// The data group's newest sequence number (I1).
    last_seq: SeqId,
    last_seq_stored: SeqId,
    /// The last seq before the command that is being applied.
    seq_before_command: SeqId,
    /// Whether the batch contains a write that must survive a power failure.
    durable: bool,
    effects: Effects,
    /// Tables whose changes are collected in the effects.
    watched: Arc<BTreeSet<TableNumber>>,
    /// The topic messages of the write, if this is a copy that builds a [`Draft`].
    deferred_messages: Option<DeferredMessages>,
    /// The users whose changes in storage usage are collected in the effects.
    usage: Arc<UsageCache>,
}

impl Applier {
    /// Loads the state of a single node, or of a cluster's main group.
    pub fn load(store: &Store) -> Result<Self, Error> {
        Self::load_group(&store.snapshot(), RaftGroup::MAIN)
    }

    pub fn load_group(snapshot: &Snapshot, group: RaftGroup) -> Result<Self, Error> {
        let layout = raft_groups::layout(snapshot)?;
        let catalog = group
            .is_main()
            .then(|| Catalog::load(snapshot))
            .transpose()?;
        let mut versions = BTreeMap::<TableNumber, Vec<TableDef>>::new();
        for def in store_meta::SCHEMAS.under(snapshot, &group.data())? {
            versions.entry(def.number).or_default().push(def);
        }
        let mut indexes = BTreeMap::<TableNumber, Vec<IndexDef>>::new();
        for index in store_meta::INDEX_COPIES.under(snapshot, &group.data())? {
            indexes.entry(index.table).or_default().push(index);
        }
        let last_seq = store_meta::LAST_SEQ
            .get(snapshot, &group.data())?
            .unwrap_or_default();
        let schemas = versions
            .into_iter()
            .map(|(number, defs)| (number, Arc::new(Layouts::new(defs))))
            .collect();
        let topics = kalam_store::topic::COPIES.under(snapshot, &group.data())?;
        let lock = kalam_store::schema_lock::record(group).get(snapshot, &EmptyKey)?;
        let mut applier = Self {
            group,
            layout,
            outbox: Arc::new(Outbox::read(snapshot, group)?),
            outgoing: Vec::new(),
            catalog: Arc::new(catalog.unwrap_or_default()),
            catalog_changed: false,
            lock: lock.map(Arc::new),
            topic_sources: TopicSources::new(topics, &schemas),
            has_used_outdated_condition: false,
            member_queries: member_queries(&schemas),
            foreign_keys: Arc::default(),
            schemas,
            indexes,
            pending_segments: store_meta::PENDING_SEGMENTS
                .all(snapshot)?
                .into_iter()
                .filter(|pending| layout.group_of(&pending.folder.scope) == group)
                .map(|pending| (Slice::of(&pending.folder), pending))
                .collect(),
            cluster_buckets: segments_and_storages::cluster_buckets(snapshot, group)?,
            purged_until: BTreeMap::new(),
            has_purge_markers: purges::has_markers(snapshot, group)?,
            last_seq,
            last_seq_stored: last_seq,
            seq_before_command: last_seq,
            durable: false,
            effects: Effects::default(),
            watched: Arc::default(),
            deferred_messages: None,
            usage: Arc::default(),
        };
        applier.refresh_foreign_keys();
        Ok(applier)
    }

    /// Reloads the state after a Raft snapshot has replaced the database's contents. Returns effects that report
    /// everything as changed.
    pub fn reload(&mut self, snapshot: &Snapshot) -> Result<Effects, Error> {
        let loaded = Self::load_group(snapshot, self.group)?;
        let previous = std::mem::replace(self, loaded);
        Arc::make_mut(&mut self.catalog).succeed(&previous.catalog);
        self.usage = previous.usage;
        let streams = self
            .schemas
            .iter()
            .filter(|(_, layouts)| layouts.current().kind == TableKind::Stream);
        Ok(Effects {
            catalog: self.group.is_main().then(|| self.catalog()),
            streams: streams.map(|(table, _)| (*table, self.last_seq)).collect(),
            ..Effects::default()
        })
    }

    /// Returns whether a command in the uncommitted batch has changed the catalog.
    #[must_use]
    pub fn has_changed_catalog(&self) -> bool {
        self.catalog_changed
    }

    /// Returns whether a command since the last call has evaluated a topic condition for which an earlier release may have had
    /// another result.
    pub fn take_outdated_condition(&mut self) -> bool {
        std::mem::take(&mut self.has_used_outdated_condition)
    }

    /// Collects the row changes of `tables` in the effects, starting with the next command.
    pub fn watch(&mut self, tables: Arc<BTreeSet<TableNumber>>) {
        self.watched = tables;
    }

    /// Collects the changes in storage usage of the users that `usage` has cached.
    pub fn report_usage_to(&mut self, usage: Arc<UsageCache>) {
        self.usage = usage;
    }

    /// Returns the function that loads the user groups' state machines, which report to the same node as this one.
    pub fn user_group_loader(
        &self,
    ) -> impl Fn(&Snapshot, RaftGroup) -> Result<Self, Error> + use<> {
        let usage = Arc::clone(&self.usage);
        move |snapshot, group| {
            Ok(Self {
                usage: Arc::clone(&usage),
                ..Self::load_group(snapshot, group)?
            })
        }
    }

    /// Returns the catalog with all changes so far, including those of the uncommitted batch.
    #[must_use]
    pub fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog)
    }

    /// Returns the data group's newest sequence number.
    #[must_use]
    pub fn last_seq(&self) -> SeqId {
        self.last_seq
    }

    /// Applies one command on top of those that are already in the batch. An error means that a read failed, and leaves
    /// nothing of the command in the batch.
    pub fn apply(&mut self, batch: &mut Batch, command: Command) -> Result<ApplyResult, Error> {
        if self.layout.is_split() && !command.belongs_to(self.group, self.layout) {
            // The split has overtaken the command.
            return Ok(ApplyResult::Rejected(Rejection::Stale));
        }
        if self.lock.is_some()
            && let Err(rejection) = self.check_lock(&command)
        {
            return Ok(ApplyResult::Rejected(rejection));
        }
        batch.savepoint();
        let (changes_before, bulk_inserts_before) = self.effects.position();
        let outgoing_before = self.outgoing.len();
        let (seq_before, had_changed_catalog) = (self.last_seq, self.catalog_changed);
        let result = self.run(batch, command);
        debug_assert!(
            self.last_seq >= seq_before,
            "I1: the last seq has decreased"
        );
        debug_assert!(
            !matches!(result, Err(ApplyError::Rejected(_)))
                || (self.last_seq, self.catalog_changed) == (seq_before, had_changed_catalog),
            "I3: a rejected command has changed the state"
        );
        result.or_else(|refusal| {
            batch.rollback_to_savepoint();
            self.effects.changes.truncate(changes_before);
            self.effects.bulk_inserts.truncate(bulk_inserts_before);
            self.outgoing.truncate(outgoing_before);
            match refusal {
                ApplyError::Rejected(rejection) => Ok(ApplyResult::Rejected(rejection)),
                ApplyError::Failed(error) => Err(error),
            }
        })
    }

    /// Applies a command inside the caller's savepoint.
    #[inline]
    fn run(&mut self, batch: &mut Batch, command: Command) -> Result<ApplyResult, ApplyError> {
        self.seq_before_command = self.last_seq;
        self.effects.may_lower_usage |= matches!(
            command,
            Command::DropTable { .. } | Command::ExpireStream { .. } | Command::AddSegment { .. }
        );
        if self.changes_owners(&command) {
            self.effects.usage_changes.push(UsageChange::Owners);
        }
        self.dispatch(batch, command)
    }

    /// Returns whether a command can change an owner column, or the index through which quotas measure owned rows. So can the end
    /// of a rewrite, before which staged rows count for nobody.
    fn changes_owners(&self, command: &Command) -> bool {
        let owner_column = |table| self.schema_of(table)?.options.owner_column;
        match command {
            Command::PutSchema { table } => {
                let old = self.schema_of(table.number);
                owner_column(table.number) != table.options.owner_column
                    || old.is_some_and(|old| old.options.replaces != table.options.replaces)
            }
            Command::PutIndexes { table, .. } => owner_column(*table).is_some(),
            _ => false,
        }
    }

    fn dispatch(&mut self, batch: &mut Batch, command: Command) -> Result<ApplyResult, ApplyError> {
        match command {
            Command::Write(write) => self.write(batch, write),
            Command::PutSchema { table } => self.put_schema(batch, table),
            Command::DropTable { table } => self.drop_table_data(batch, table),
            Command::PurgeUser { user } => self.purge_user_data(batch, user),
            Command::MarkPurged { user } => self.mark_purged(batch, &user),
            Command::FinishPurges { users, blocked } => self.finish_purges(batch, users, blocked),
            Command::PurgeTombstones {
                table,
                below,
                scopes,
            } => self.purge_tombstones(batch, table, below, &scopes),
            Command::ExpireStream { table, below } => self.expire_stream(batch, table, below),
            Command::PurgeRequests { before } => {
                if self.group.is_main() {
                    all_users_jobs::purge(batch, before)?;
                }
                let slots = self.layout.slots_of(self.group);
                Ok(purge_result(idempotent_requests::purge(
                    batch, before, slots,
                )?))
            }
            Command::ExpireAnswers { before } => {
                let slots = self.layout.slots_of(self.group);
                Ok(idempotent_requests::expire_answers(batch, before, slots).map(purge_result)?)
            }
            Command::PurgeRequestsOfUsers { slot, users } => {
                self.purge_requests_of(batch, slot, &users)
            }
            Command::BeginSegment {
                folder: directory,
                seqs,
            } => self.begin_segment(batch, directory, seqs),
            Command::AddSegment {
                begun: pending,
                segment,
                row_sizes,
            } => self.add_segment(batch, &pending, segment.as_deref(), &row_sizes),
            Command::AbandonSegment { table, scope } => {
                let slice = Slice::new(table, &scope);
                self.abandon_segments(batch, |other| *other == slice)
            }
            Command::ForgetSegments { table, scopes } => {
                self.delete_segment_records(batch, table, &scopes)
            }
            Command::ChangeFileRecords { changes } => self.change_file_records(batch, &changes),
            Command::PutIndexes { table, indexes } => self.put_indexes(batch, table, indexes),
            Command::SettleEntries {
                table,
                index,
                slices,
            } => self.reconcile_entries(batch, table, index, slices),
            Command::EndSweep {
                table,
                scope,
                until,
            } => index::finish_sweep(batch, &Slice::new(table, &scope), until),
            Command::EndDeferredIndexing { table, scope, last } => {
                index::finish_deferred(batch, &Slice::new(table, &scope), last)
            }
            Command::IndexMarkedRows { table, scope, last } => self.index_marked_rows(
                batch,
                &Slice::new(table, &scope),
                last,
                index::COMMAND_WEIGHT_MAX,
            ),
            Command::Topic { topic, command } => self.apply_topic(batch, topic, command),
            Command::Presence(command) => self.apply_presence(batch, command),
            Command::Meta(command) => self.apply_meta(batch, command),
            Command::AllUsers { job, command } => self.apply_all_users(batch, &job, command),
            Command::Upload(command) => self.apply_upload(batch, command),
            Command::Relay(relay) => self.receive(batch, relay),
            Command::Connector(command) => self.apply_connector(batch, command),
            Command::Stage { lock, command } => self.stage(batch, lock, command),
            Command::SchemaLock { lock, command } => self.change_lock(batch, lock, &command),
            Command::Transaction(commit) => self.commit_transaction(batch, *commit),
            Command::Audited { record, command } => {
                // The record comes first, because the command changes in-memory state that no rollback restores.
                store_meta::append_audit(batch, &record)?;
                self.dispatch(batch, *command)
            }
        }
    }

    /// Completes a batch of one or more commands and returns its effects. The caller must then commit the batch, or
    /// reload the applier from the database.
    pub fn finish(&mut self, batch: &mut Batch) -> Effects {
        self.store_last_seq(batch);
        let mut effects = std::mem::take(&mut self.effects);
        debug_assert!(
            effects.changes.is_sorted_by(|one, next| one.seq < next.seq)
                && effects.changes.iter().all(|one| one.seq <= self.last_seq),
            "I6: the changes of a commit are not in the order of their seqs"
        );
        effects.durable = std::mem::take(&mut self.durable);
        effects.last_seq = self.last_seq;
        effects.group = self.group;
        if std::mem::take(&mut self.catalog_changed) {
            Arc::make_mut(&mut self.catalog).next_version();
            effects.catalog = Some(Arc::clone(&self.catalog));
        }
        effects
    }

    /// Adds the newest sequence number to the batch. Call it only between commands.
    pub fn store_last_seq(&mut self, batch: &mut Batch) {
        if self.last_seq != self.last_seq_stored {
            store_meta::LAST_SEQ.put(batch, &self.group.data(), &self.last_seq);
            self.last_seq_stored = self.last_seq;
        }
    }

    /// Stores the schema against which the data group validates writes to the table.
    fn put_schema(
        &mut self,
        batch: &mut Batch,
        table: TableDef,
    ) -> Result<ApplyResult, ApplyError> {
        let number = table.number;
        let layouts = match self.schemas.get(&number) {
            Some(known) if known.current().schema_version >= table.schema_version => {
                return Ok(ApplyResult::Done);
            }
            Some(known) => known.with(table.clone()),
            None => Layouts::new(vec![table.clone()]),
        };
        let drops_files = self
            .schema_of(number)
            .is_some_and(|old| old.file_columns().any(|(_, id)| table.column(id).is_none()));
        let key = (self.group.data(), number);
        let floors = store_meta::TABLE_FLOORS.get(batch, &key)?;
        self.follow_new_key(batch, &table)?;
        self.adopt_uploads(batch, &table)?;
        self.repeat_purges_for_new_owner(batch, &table)?;
        store_meta::SCHEMAS.put(batch, &(key.0, number, table.schema_version), &table);
        self.schemas.insert(number, Arc::new(layouts));
        self.refresh_foreign_keys();
        self.topic_sources.rebind_table(number, &self.schemas);
        // A schema change takes its own sequence number, so that a client that resumes from before it is told about the
        // new schema (I6).
        self.last_seq = SeqId(self.last_seq.0 + 1);
        let floors = TableFloors {
            schema: self.last_seq,
            ..floors.unwrap_or_default()
        };
        store_meta::TABLE_FLOORS.put(batch, &key, &floors);
        if table.policies.is_some() {
            self.refresh_member_queries(batch);
        }
        self.request_manifest_update(batch, number);
        if drops_files {
            self.request_file_work(batch, uploads::orphans_task(number, None));
        }
        self.durable = true;
        Ok(ApplyResult::Done)
    }

    fn drop_table_data(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
    ) -> Result<ApplyResult, ApplyError> {
        if !self.schemas.contains_key(&table) {
            return Ok(ApplyResult::Done);
        }
        self.store_indexes(batch, table, &[])?;
        if self.deletes_dropped_data() {
            hot_tier::drop_table(batch, table, &self.slots_of(table))?;
            self.delete_presence_records(batch, table, SeqId(u64::MAX))?;
            self.drop_staged_indexes(batch, table)?;
            raft_groups::delete_truncations(batch, table, self.slots_of(table))?;
        }
        store_meta::SCHEMAS.delete_under(batch, &(self.group.data(), table))?;
        store_meta::TABLE_FLOORS.delete(batch, &(self.group.data(), table));
        store_meta::MEMBER_CHANGES.delete_under(batch, &table)?;
        store_meta::LOOKUP_CHANGES.delete_under(batch, &table)?;
        if self.schema_of(table).is_some_and(TableDef::has_file_column) {
            self.request_file_work(batch, uploads::orphans_task(table, None));
        }
        self.request_file_work(batch, FileTask::DroppedTable(table));
        self.abandon_segments(batch, |slice| slice.table() == table)?;
        let schema = self.schemas.remove(&table);
        if schema.is_some_and(|schema| schema.current().policies.is_some()) {
            self.refresh_member_queries(batch);
        }
        self.indexes.remove(&table);
        self.refresh_foreign_keys();
        self.drop_source_copies(batch, table);
        self.durable = true;
        Ok(ApplyResult::Done)
    }

    fn purge_user_data(
        &mut self,
        batch: &mut Batch,
        user: UserId,
    ) -> Result<ApplyResult, ApplyError> {
        let scope = Scope::User(user.clone());
        self.effects.erasure_candidates.insert(user.clone());
        let is_owner = self.layout.group_of(&scope) == self.group;
        if self.group.is_main() {
            self.purge_messages_of(batch, &user)?;
            self.effects.purged_users.insert(user.clone());
        } else if is_owner {
            self.outbox.purge_messages_of(batch, &user)?;
            user_group::exclude(batch, self.group, &user)?;
            // The group may have reached this node after its erasure of the user.
            erased_users::mark_unerased(batch, &user);
        } else {
            return Ok(ApplyResult::Done);
        }
        for table in Vec::from_iter(self.schemas.keys().copied().filter(|_| is_owner)) {
            let slice = Slice::new(table, &scope);
            truncate::clear_slice(batch, &slice, self.indexes_of(table))?;
            self.clear_staged_entries(batch, &slice)?;
            truncate::delete_resume_floor(batch, slice)?;
            self.delete_slice_segments(batch, table, &scope)?;
        }
        presence_records::purge_user(batch, self.group, &user)?;
        for task in self.purge_uploads(batch, &user)? {
            self.request_file_work(batch, task);
        }
        self.request_file_work(batch, FileTask::PurgedUser(user));
        self.abandon_segments(batch, |slice| *slice == Slice::new(slice.table(), &scope))?;
        self.durable = true;
        Ok(ApplyResult::Done)
    }

    /// Removes tombstones and raises the table's resume floor. A client that resumes from before a removed tombstone
    /// would miss the delete, so it must resync (I6). STREAM tables need no floor, because their rows expire on every
    /// client before their tombstones do.
    fn purge_tombstones(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        below: SeqId,
        scopes: &[Scope],
    ) -> Result<ApplyResult, ApplyError> {
        let Some(schema) = self.schemas.get(&table) else {
            return Ok(ApplyResult::Done);
        };
        let (mut removed, mut reached) = (0, Vec::new());
        for scope in scopes {
            let slice = Slice::new(table, scope);
            let left = hot_tier::PURGE_KEYS_MAX - removed;
            let from = self.purged_until.get(&slice).map_or(0, |seq| seq.0 + 1);
            let seqs = hot_tier::purge_tombstones(batch, &slice, SeqId(from)..below, left)?;
            removed += seqs.len();
            reached.extend(seqs.last().map(|last| (slice, *last)));
            if removed == hot_tier::PURGE_KEYS_MAX {
                break;
            }
        }
        if removed > 0 && schema.current().kind != TableKind::Stream {
            let key = (self.group.data(), table);
            let floors = store_meta::TABLE_FLOORS
                .get(batch, &key)?
                .unwrap_or_default();
            // The purge of an account removes even the newest tombstone. No subscriber could resume if the floor were in the future.
            if self.has_purge_markers && below.0 == self.last_seq.0 + 1 {
                (self.last_seq, self.durable) = (below, true);
            }
            let floors = TableFloors {
                tombstones: below.max(floors.tombstones),
                ..floors
            };
            store_meta::TABLE_FLOORS.put(batch, &key, &floors);
        }
        let result = purge_result(removed);
        if result == ApplyResult::Done {
            self.purged_until.clear();
        } else {
            self.purged_until.extend(reached);
        }
        Ok(result)
    }

    /// Removes expired rows of a STREAM table. This needs no fsync: rows that reappear after a power failure expire
    /// again.
    fn expire_stream(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        below: SeqId,
    ) -> Result<ApplyResult, ApplyError> {
        if !self.schemas.contains_key(&table) {
            return Ok(ApplyResult::Done);
        }
        stream_table::expire(batch, table, below, &self.slots_of(table))?;
        self.delete_presence_records(batch, table, below)?;
        Ok(ApplyResult::Done)
    }

    /// Returns the next catalog for modification, and marks it as changed.
    fn change_catalog(&mut self) -> &mut Catalog {
        self.catalog_changed = true;
        Arc::make_mut(&mut self.catalog)
    }
}

/// Returns the result of a purge that removed `keys` keys. It is `Unfinished` if the purge reached its limit.
fn purge_result(keys: usize) -> ApplyResult {
    if keys < hot_tier::PURGE_KEYS_MAX {
        ApplyResult::Done
    } else {
        ApplyResult::Unfinished
    }
}

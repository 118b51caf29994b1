//! The state of a private engine, whose proposer applies each command to an overlay and records it for the commit (I26).
//!
//! [`schema_transaction`](super::schema_transaction) creates the engine, holds the lock and commits the commands.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::{
    ApplyResult, Command, GroupId, LockId, MetaCommand, PROVISIONAL_SEQ_MIN, RecordedCommand,
    RequestRecord, SchemaCommit, TableNumber, Timestamp,
};
use kalam_state::cluster::{BoxFuture, Cluster, JobResult, Term, UserRows};
use kalam_state::concurrency::run_blocking;
use kalam_state::usage_cache::Reservation;
use kalam_state::{Applier, Catalog, Error, PinSnapshots, Proposer, Proposing, Table};
use kalam_store::{Batch, PrivateStore, Slice, Snapshot, Store};
use parking_lot::Mutex;

use super::{COMMAND_BYTES_MAX, Engine};

/// The overlay and the recorded commands of a schema transaction.
pub struct PrivateState {
    node: Arc<Engine>,
    lock: LockId,
    /// The limit on the total size of the recorded writes.
    write_bytes_max: usize,
    /// It changes only while `recording` is locked, so that a snapshot and a catalog belong to the same command (I4).
    store: PrivateStore,
    recording: Mutex<Recording>,
    /// Held while a command is applied, so that each command builds on the one before it.
    turn: tokio::sync::Mutex<()>,
}

/// The result of the commands so far.
struct Recording {
    applier: Arc<Applier>,
    commands: Vec<RecordedCommand>,
    sizes: RecordedSizes,
    /// The idempotency record of the last write that had one.
    request: Option<Arc<RequestRecord>>,
    /// The quota of the recorded writes, whose rows count as used only after the commit.
    reservations: Vec<Reservation>,
    /// No rollback lowers it, because a discarded table or index can have staged data.
    next_number: u64,
    /// The tables that were locked before the overlay's snapshot was taken.
    locked: BTreeSet<TableNumber>,
    /// The tables that were used before they were locked.
    used_unlocked: BTreeSet<TableNumber>,
}

/// A state of a schema transaction to which it can return. Cheap to clone.
#[derive(Clone)]
pub struct SchemaSavepoint {
    applier: Arc<Applier>,
    written: Snapshot,
    commands: usize,
    sizes: RecordedSizes,
    request: Option<Arc<RequestRecord>>,
    reservations: usize,
}

/// The encoded sizes of recorded commands.
#[derive(Clone, Copy, Default)]
struct RecordedSizes {
    write_bytes: usize,
    /// The old rows that the writes include, which do not count towards their limit.
    cold_bytes: usize,
    /// All other commands.
    definition_bytes: usize,
}

impl PrivateState {
    /// Loads the committed state. The lock must be held.
    pub(super) async fn load(
        node: &Arc<Engine>,
        lock: LockId,
        write_bytes_max: usize,
    ) -> Result<Self, Error> {
        let store = PrivateStore::new(&node.store);
        let snapshot = store.handle().snapshot();
        let applier =
            run_blocking(move || Applier::load_private(&snapshot, PROVISIONAL_SEQ_MIN)).await?;
        Ok(Self {
            node: Arc::clone(node),
            lock,
            write_bytes_max: write_bytes_max.min(COMMAND_BYTES_MAX),
            store,
            recording: Mutex::new(Recording {
                applier: Arc::new(applier),
                commands: Vec::new(),
                sizes: RecordedSizes::default(),
                request: None,
                reservations: Vec::new(),
                next_number: 0,
                locked: BTreeSet::new(),
                used_unlocked: BTreeSet::new(),
            }),
            turn: tokio::sync::Mutex::default(),
        })
    }

    #[must_use]
    pub const fn lock(&self) -> LockId {
        self.lock
    }

    /// Returns the node's own engine, whose commands take effect immediately.
    #[must_use]
    pub const fn node(&self) -> &Arc<Engine> {
        &self.node
    }

    /// Returns the size of the recorded writes.
    #[must_use]
    pub fn recorded_bytes(&self) -> usize {
        self.recording.lock().sizes.write_bytes
    }

    /// Moves the overlay onto a snapshot that has the data which the transaction has staged so far.
    pub async fn refresh(&self) -> Result<(), Error> {
        let (catalog, committed) = (self.catalog(), self.node.catalog());
        let is_staged_by_users = |table: &Arc<Table>| {
            let number = table.def.number;
            !table.def.has_one_scope()
                && (committed.is_locked(number) || committed.table_by_number(number).is_none())
        };
        let rows = if catalog.tables().any(is_staged_by_users) {
            UserRows::All
        } else {
            UserRows::None
        };
        self.move_to_newest(rows, BTreeSet::new()).await
    }

    /// Moves the overlay onto a snapshot that has all acknowledged writes to `rows`, and to the tables that were just locked.
    pub(super) async fn move_to_newest(
        &self,
        rows: UserRows,
        locked: BTreeSet<TableNumber>,
    ) -> Result<(), Error> {
        let _turn = self.turn.lock().await;
        (self.node.catch_up_with(rows, Duration::ZERO)).await?;
        let used = self.unlocked(self.store.take_used_tables());
        let mut recording = self.recording.lock();
        self.store.refresh();
        recording.used_unlocked.extend(used);
        recording.locked.extend(locked);
        self.check_lock()
    }

    pub(super) fn check_lock(&self) -> Result<(), Error> {
        match self.node.catalog().schema_lock() {
            Some(held) if held.id == self.lock => Ok(()),
            _ => Err(Error::SchemaLockLost),
        }
    }

    pub(super) const fn store(&self) -> &Store {
        self.store.handle()
    }

    pub(super) fn catalog(&self) -> Arc<Catalog> {
        self.recording.lock().applier.catalog()
    }

    pub(crate) fn read_view(&self) -> (Snapshot, Arc<Catalog>) {
        let recording = self.recording.lock();
        (self.store().cluster_snapshot(), recording.applier.catalog())
    }

    /// Returns those of the tables that other sessions can write.
    pub(super) fn unlocked(&self, mut tables: BTreeSet<TableNumber>) -> BTreeSet<TableNumber> {
        let (committed, recording) = (self.node.catalog(), self.recording.lock());
        tables.retain(|table| {
            committed.table_by_number(*table).is_some() && !recording.locked.contains(table)
        });
        tables
    }

    pub(super) fn take_unlocked_tables(&self) -> BTreeSet<TableNumber> {
        let mut used = self.unlocked(self.store.take_used_tables());
        used.append(&mut self.recording.lock().used_unlocked);
        used
    }

    pub(super) fn keep_reservations(&self, reservations: Vec<Reservation>) {
        self.recording.lock().reservations.extend(reservations);
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let sizes = self.recording.lock().sizes;
        let recorded = sizes.write_bytes + sizes.cold_bytes + sizes.definition_bytes;
        recorded + self.store().snapshot().pending_bytes()
    }

    pub(super) fn savepoint(&self) -> SchemaSavepoint {
        let recording = self.recording.lock();
        SchemaSavepoint {
            applier: Arc::clone(&recording.applier),
            written: self.store().snapshot(),
            commands: recording.commands.len(),
            sizes: recording.sizes,
            request: recording.request.clone(),
            reservations: recording.reservations.len(),
        }
    }

    pub(super) async fn rollback_to(&self, savepoint: &SchemaSavepoint) -> Result<(), Error> {
        let turn = self.turn.lock().await;
        let discarded = self.restore(savepoint);
        drop(turn);
        // As in PostgreSQL, a rollback returns no serial number. A replayed statement also draws the same numbers again.
        for RecordedCommand { command, .. } in discarded {
            if matches!(command, Command::Meta(MetaCommand::ReserveSerials { .. })) {
                self.record(command).await?;
            }
        }
        Ok(())
    }

    /// Returns the commands that were recorded after the savepoint.
    fn restore(&self, savepoint: &SchemaSavepoint) -> Vec<RecordedCommand> {
        let mut recording = self.recording.lock();
        self.store.show_writes_of(&savepoint.written);
        recording.applier = Arc::clone(&savepoint.applier);
        recording.sizes = savepoint.sizes;
        recording.request.clone_from(&savepoint.request);
        recording.reservations.truncate(savepoint.reservations);
        // A commit has taken the commands.
        let kept = savepoint.commands.min(recording.commands.len());
        recording.commands.split_off(kept)
    }

    /// Returns the command that commits the transaction, and the quota that must stay reserved until it is applied.
    pub(super) fn take_commit(&self) -> (SchemaCommit, Vec<Reservation>) {
        let mut recording = self.recording.lock();
        let commit = SchemaCommit {
            lock: self.lock,
            time: Timestamp::now(),
            commands: std::mem::take(&mut recording.commands),
            request: recording.request.take().map(Arc::unwrap_or_clone),
        };
        (commit, std::mem::take(&mut recording.reservations))
    }

    /// Applies a command to the overlay, and records it unless it is rejected. It has no effect if the future is dropped.
    async fn record(&self, mut command: Command) -> Result<ApplyResult, Error> {
        let _turn = self.turn.lock().await;
        self.check_lock()?;
        let (request, slices) = match &mut command {
            Command::Write(write) => {
                let writes = write.writes.iter();
                let slices = writes.map(|write| Slice::new(write.table, &write.scope));
                (write.request.take(), Vec::from_iter(slices))
            }
            _ => (None, Vec::new()),
        };
        let (before, sizes, mut next_number) = {
            let recording = self.recording.lock();
            let applier = Arc::clone(&recording.applier);
            (applier, recording.sizes, recording.next_number)
        };
        let sizes = sizes.plus(&command, self.write_bytes_max)?;
        let snapshot = self.store().cluster_snapshot();
        for slice in &slices {
            snapshot.note_use_of(slice.table());
        }
        let (result, applied) = run_blocking(move || {
            let (mut applier, mut batch) = (Applier::clone(&before), Batch::over(&snapshot));
            let (result, recorded) = applier.record(&mut batch, command, &mut next_number)?;
            let applied = recorded.map(|recorded| {
                applier.finish(&mut batch);
                let written = batch.into_snapshot(slices);
                (recorded, Arc::new(applier), written, next_number)
            });
            Ok((result, applied))
        })
        .await?;
        if let Some((recorded, applier, written, next_number)) = applied {
            let mut recording = self.recording.lock();
            self.store.show_writes_of(&written);
            recording.applier = applier;
            recording.commands.push(recorded);
            recording.sizes = sizes;
            recording.next_number = next_number;
            if let Some(request) = request {
                recording.request = Some(Arc::new(request));
            }
        }
        Ok(result)
    }
}

impl RecordedSizes {
    /// Returns the sizes with a further command, unless they exceed a limit.
    fn plus(mut self, command: &Command, write_bytes_max: usize) -> Result<Self, Error> {
        let (bytes, bytes_max) = if let Command::Write(write) = command {
            let cold_bytes = write.cold_bytes();
            self.cold_bytes += cold_bytes;
            self.write_bytes += write.encoded_bytes() - cold_bytes;
            (self.write_bytes, write_bytes_max)
        } else {
            self.definition_bytes += command.encode().len();
            (self.definition_bytes, COMMAND_BYTES_MAX)
        };
        if bytes > bytes_max {
            return Err(Error::StatementTooLarge { bytes, bytes_max });
        }
        Ok(self)
    }
}

impl Proposer for PrivateState {
    fn propose(&self, group: GroupId, command: Command) -> Proposing<'_> {
        match command {
            // An impersonation or an attempt has happened even if the transaction is rolled back.
            Command::Meta(MetaCommand::Audit { .. }) => self.node.proposer.propose(group, command),
            _ => Box::pin(self.record(command)),
        }
    }

    fn leading_term(&self) -> Option<Term> {
        None
    }

    fn propose_as_leader(
        &self,
        _: Term,
        _: Vec<Command>,
        _: PinSnapshots,
    ) -> BoxFuture<'_, Result<Vec<JobResult>, Error>> {
        Box::pin(std::future::ready(Err(Error::NotLeader)))
    }

    fn cluster(&self) -> Option<&dyn Cluster> {
        None
    }

    fn sync(&self) -> Result<(), Error> {
        self.node.proposer.sync()
    }

    fn is_accepting(&self) -> bool {
        self.node.proposer.is_accepting()
    }

    fn is_out_of_space(&self) -> bool {
        self.node.proposer.is_out_of_space()
    }

    /// The overlay has no thread, and nothing to sync.
    fn close(&self) {}
}

//! Deletes the rows of tables with RETENTION_SECONDS, in one pass for each expired window.
//!
//! A pass finds the rows by their key entries, and reads no segment. It proposes ordinary deletes, which notify
//! subscribers and release uploads. The cold tier thread then drops the segments that have no live row.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_model::topic::Author;
use kalam_model::{
    ApplyResult, Command, GroupLayout, Mutation, RaftGroup, Rejection, RowKey, Scope, SeqId,
    SeqRange, TableDef, TableNumber, TableWrite, Timestamp, WriteCommand,
};
use kalam_state::{Catalog, Error, unexpected};
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::worker::Signal;
use kalam_store::{KeyRange, Slice, Snapshot, Store, cold_tier, hot_tier};

use super::{propose_until_done, purge_tombstones, windows};
use crate::job_proposer::JobProposer;

/// The time for which a pass runs before the job's other work gets a turn.
const TURN: Duration = Duration::from_secs(1);

/// The number of keys per page and per command. A key can be up to 4 KB long.
const PAGE_KEYS: usize = 1_024;

/// The number of commands per commit once the next window has expired too. Concurrent writers share a commit, so
/// one command per commit might never catch up with them.
const COMMANDS_WHEN_BEHIND: usize = 16;

/// The progress of each table in each group that this node leads.
#[derive(Default)]
pub(super) struct OldRows(BTreeMap<(RaftGroup, TableNumber), Progress>);

#[derive(Default)]
struct Progress {
    /// The cutoff of the last pass that left no row.
    deleted_below: SeqId,
    pass: Option<Pass>,
}

/// One search of a table's slices for the rows below `cutoff`.
struct Pass {
    /// The deletes carry this version, so none is applied after ALTER TABLE has extended the period.
    table: Arc<TableDef>,
    cutoff: SeqId,
    /// The slices that follow `current`, or `None` at the end.
    slices: Option<SliceLister>,
    /// The slice that is being searched, with its remaining keys.
    current: Option<(Scope, KeyRange)>,
    /// Whether a concurrent write has made a command fail, so that the pass must be repeated.
    has_left_rows: bool,
}

struct OldRow {
    scope: Scope,
    key: RowKey,
    seq: SeqId,
}

impl OldRows {
    /// Gives each due pass a turn. A pass that fails starts again at the next call.
    pub(super) fn run(
        &mut self,
        catalog: &Catalog,
        store: &Store,
        proposer: &JobProposer,
        signal: &Signal,
        now_ms: u64,
    ) {
        let (mut known, layout) = (std::mem::take(&mut self.0), proposer.layout());
        let tables = catalog.tables().map(|table| &table.def);
        for table in tables.filter(|def| def.options.retention_seconds.is_some()) {
            let cutoff = windows::cutoff(&table.options, now_ms);
            let has_rows =
                |group: &RaftGroup| !layout.is_split() || group.is_main() == table.has_one_scope();
            for group in layout.groups().filter(has_rows) {
                if !proposer.leads(group) || signal.is_stopped() {
                    continue;
                }
                let mut progress = known.remove(&(group, table.number)).unwrap_or_default();
                let is_locked = catalog.is_locked(table.number);
                progress
                    .pass
                    .take_if(|pass| is_locked || pass.table.schema_version != table.schema_version);
                if !is_locked && progress.pass.is_none() && progress.deleted_below < cutoff {
                    progress.pass = Some(Pass::new(table, cutoff, layout, group));
                }
                if let Err(error) = progress.take_turn(store, proposer, signal, cutoff) {
                    tracing::warn!(%error, table = %table.id, "deleting old rows failed and will be retried");
                }
                self.0.insert((group, table.number), progress);
            }
        }
    }

    pub(super) fn has_unfinished_pass(&self) -> bool {
        self.0.values().any(|progress| progress.pass.is_some())
    }
}

impl Progress {
    fn take_turn(
        &mut self,
        store: &Store,
        proposer: &JobProposer,
        signal: &Signal,
        cutoff: SeqId,
    ) -> Result<(), Error> {
        let Some(mut pass) = self.pass.take() else {
            return Ok(());
        };
        let commands = if pass.cutoff < cutoff {
            COMMANDS_WHEN_BEHIND
        } else {
            1
        };
        let deadline = Instant::now() + TURN;
        while !pass.is_done() {
            if Instant::now() >= deadline {
                self.pass = Some(pass);
                return Ok(());
            }
            let rows = pass.next_rows(&store.snapshot(), commands * PAGE_KEYS, deadline)?;
            pass.delete(proposer, &rows)?;
        }
        // Tombstones would outgrow the rows. A client that needs these has only expired rows, and can reload.
        for command in purge_tombstones(store, pass.table.number, self.deleted_below)? {
            propose_until_done(proposer, signal, &command)?;
        }
        if !pass.has_left_rows {
            self.deleted_below = pass.cutoff;
        }
        Ok(())
    }
}

impl Pass {
    fn new(table: &Arc<TableDef>, cutoff: SeqId, layout: GroupLayout, group: RaftGroup) -> Self {
        let mut slices = SliceLister::new(table.number, SlicesWith::Keys);
        if !table.has_one_scope() {
            slices = slices.within(&layout.slots_of(group));
        }
        Self {
            table: Arc::clone(table),
            cutoff,
            slices: Some(slices),
            current: None,
            has_left_rows: false,
        }
    }

    const fn is_done(&self) -> bool {
        self.slices.is_none()
    }

    /// Continues the search until it has found at least `count` rows.
    fn next_rows(
        &mut self,
        snapshot: &Snapshot,
        count: usize,
        deadline: Instant,
    ) -> Result<Vec<OldRow>, Error> {
        let mut rows = Vec::new();
        while rows.len() < count && !self.is_done() && Instant::now() < deadline {
            let Some((scope, mut keys)) = self.current.take() else {
                self.enter_next_slice(snapshot)?;
                continue;
            };
            // Newer keys count towards the page, which bounds the time that it takes.
            let slice = Slice::new(self.table.number, &scope);
            let page = hot_tier::keys_of_seqs(snapshot, &slice, &keys, SeqRange::ALL, PAGE_KEYS)?;
            if let Some((last, _)) = page.get(PAGE_KEYS - 1) {
                keys.above(last);
                self.current = Some((scope.clone(), keys));
            }
            for (key, seq) in page.into_iter().filter(|(_, seq)| *seq < self.cutoff) {
                let scope = scope.clone();
                rows.push(OldRow { scope, key, seq });
            }
        }
        Ok(rows)
    }

    /// Makes the next slice the current one, unless all its rows are newer than the cutoff.
    fn enter_next_slice(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        if let Some(mut slices) = self.slices.take()
            && let Some(scope) = slices.next_scope(snapshot)?
        {
            let slice = Slice::new(self.table.number, &scope);
            let expired = SeqRange::new(SeqId::ZERO, SeqId(self.cutoff.0 - 1));
            let has_old_rows = !cold_tier::segments(snapshot, &slice, expired)?.is_empty()
                || cold_tier::hot_rows(snapshot, &slice, expired, |_| true)?.is_some();
            self.current = has_old_rows.then(|| (scope, KeyRange::default()));
            self.slices = Some(slices);
        }
        Ok(())
    }

    fn delete(&mut self, proposer: &JobProposer, rows: &[OldRow]) -> Result<(), Error> {
        let of_slice = |rows: &[OldRow]| TableWrite {
            table: self.table.number,
            schema_version: self.table.schema_version,
            scope: rows[0].scope.clone(),
            omits_old_rows: true,
            mutations: Vec::from_iter(rows.iter().map(|row| Mutation::Delete {
                old_seq: row.seq,
                old: None,
                key: Some(row.key.clone()),
            })),
            // A change without an author produces no topic message.
            authors: Author::only(None),
        };
        let commands = rows.chunks(PAGE_KEYS).map(|rows| {
            Command::Write(WriteCommand {
                time: Timestamp::now(),
                writes: rows
                    .chunk_by(|a, b| a.scope == b.scope)
                    .map(of_slice)
                    .collect(),
                ..WriteCommand::default()
            })
        });
        for result in proposer.propose_all(commands.collect())? {
            match result {
                ApplyResult::Written(_) => {}
                ApplyResult::Rejected(
                    Rejection::Stale
                    | Rejection::Locked { .. }
                    | Rejection::SchemaChanged { .. }
                    | Rejection::NoSuchTable { .. },
                ) => self.has_left_rows = true,
                other => return Err(unexpected(other)),
            }
        }
        Ok(())
    }
}

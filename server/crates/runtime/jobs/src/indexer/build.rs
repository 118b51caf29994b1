//! Backfills a new index with the rows that existed before it. Later rows get their entries when they are written.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use kalam_model::{
    ApplyResult, Command, ErrorCode, IndexDef, IndexEntry, IndexState, MetaCommand, Placement,
    RaftGroup, Rejection, Scope, SeqRange, TableOptions, Timestamp,
};
use kalam_segment::Error::{Missing, Unavailable};
use kalam_segment::{block_on, storage_lease};
use kalam_state::{Error, Table};
use kalam_store::index::{VALUES_BYTES_MAX, stored_entries_of};
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::{Direction, Slice, SliceReader, Snapshot, cold_tier, raft_groups};

use super::{
    COMMAND_ENTRIES, IndexWorker, RETRY_AFTER, is_interruption, is_locked, mark_running,
    record_outcome,
};
use crate::registry::{Job, JobStatus};

/// The approximate size of an index entry without its values and primary key.
const ENTRY_OVERHEAD_BYTES: usize = 32;

/// The position of an index build, from which it resumes after a storage was unavailable.
pub(super) struct Build {
    pub job: Job,
    /// The time at which a failed rebuild starts over.
    pub restart_at: Option<Instant>,
    /// The placements of the user groups when the build started.
    placements: Vec<Placement>,
    lister: SliceLister,
    /// The remaining slices of the current page.
    scopes: VecDeque<Scope>,
    /// The remaining rows of the first of those slices.
    unread: SeqRange,
    /// Entries that were read and are not stored yet.
    pending: Vec<(Scope, Vec<IndexEntry>)>,
    pending_entries: usize,
    /// The number of rows that `pending` stands for. A row can have no entries.
    pending_rows: usize,
}

impl Build {
    fn new(job: Job, index: &IndexDef) -> Self {
        Self {
            job,
            restart_at: None,
            placements: Vec::new(),
            lister: SliceLister::new(index.table, SlicesWith::Keys),
            scopes: VecDeque::new(),
            unread: SeqRange::ALL,
            pending: Vec::new(),
            pending_entries: 0,
            pending_rows: 0,
        }
    }

    /// Returns to the first row, because a command's entries were not stored.
    fn restarted(self, index: &IndexDef) -> Self {
        Self {
            placements: self.placements,
            ..Self::new(self.job, index)
        }
    }

    fn add(&mut self, scope: &Scope, mut entry: IndexEntry) {
        // One byte over the limit is enough for `apply` to reject the entry, if the row is still live by then.
        entry.values.bytes.truncate(VALUES_BYTES_MAX + 1);
        entry.values.bytes.shrink_to(VALUES_BYTES_MAX + 1);
        match self.pending.last_mut() {
            Some((last, entries)) if last == scope => entries.push(entry),
            _ => self.pending.push((scope.clone(), vec![entry])),
        }
        self.pending_entries += 1;
    }
}

impl IndexWorker {
    pub(super) fn start_build(&self, table: &Table, def: &IndexDef) -> Result<Build, Error> {
        if self.proposer.layout().is_split() {
            // The build would miss the rows that a user group writes before it knows the index (I15).
            self.proposer.confirm_term(RaftGroup::MAIN)?;
        }
        let job = self.job_of(&table.def.id, def)?;
        mark_running(&job);
        Ok(Build {
            placements: raft_groups::placements(&self.store.snapshot())?,
            ..Build::new(job, def)
        })
    }

    /// Adds the entries of some rows of one slice.
    pub(super) fn index_rows(
        &self,
        job: &Job,
        index: &IndexDef,
        scope: &Scope,
        rows: SeqRange,
    ) -> Result<(), Error> {
        let mut build = Build::new(job.clone(), index);
        build.scopes.push_back(scope.clone());
        build.unread = rows;
        self.fill_slices(&mut build, index, &self.store.cluster_snapshot())
    }

    /// Runs an index build, and returns it if it has to wait for a storage or the schema lock. If the build fails or its job is killed,
    /// the index is dropped, so that no half-built index remains. An interrupted build keeps the index for the next
    /// leader. A failed rebuild keeps it too, and is returned.
    pub(super) fn build(&self, def: &IndexDef, mut build: Build) -> Result<Option<Build>, Error> {
        let (job, table, index) = (build.job.clone(), def.table, def.number);
        let mut filled = self.fill(&mut build, def);
        if let Err(error) = &filled
            && matches!(error.file_error(), Some(Missing { .. }))
        {
            // The disk may be mounted again by now. Only a file that is missing after this check is lost.
            if !self.is_storage_unavailable(error) {
                filled = self.fill(&mut build, def);
            } else if suspend(&job, error) {
                return Ok(Some(build));
            }
        }
        if let Err(error) = &filled
            && self.is_storage_unavailable(error)
            && suspend(&job, error)
        {
            return Ok(Some(build));
        }
        if filled.as_ref().is_err_and(is_locked) {
            return Ok(Some(build.restarted(def)));
        }
        let built = filled.and_then(|()| {
            self.propose(
                def,
                Command::Meta(MetaCommand::FinishIndex { table, index }),
            )
        });
        if built.as_ref().is_err_and(is_locked) {
            return Ok(Some(build));
        }
        // A job that was killed at the last moment also counts as failed, so its index is dropped.
        let built = built.and_then(|()| {
            job.finish(JobStatus::Completed, None)
                .then_some(())
                .ok_or_else(|| Error::JobFinished(job.info().id))
        });
        let mut dropped = Ok(());
        if let Err(error) = &built {
            self.check_open()?;
            if is_interruption(error) || job.was_interrupted() {
                job.fail(&Error::NotLeader);
                return Err(Error::NotLeader);
            }
            tracing::warn!(
                index = def.name,
                error = error.for_administrators(),
                "an index build failed"
            );
            if def.state == IndexState::Rebuilding {
                record_outcome(&job, &built);
                build.restart_at = Some(Instant::now() + RETRY_AFTER);
                return Ok(Some(build));
            }
            let command = Command::Meta(MetaCommand::DropIndex { table, index });
            match self.proposer.propose_blocking(command) {
                Ok(ApplyResult::Rejected(Rejection::Locked { .. })) => {
                    return Ok(Some(build.restarted(def)));
                }
                result => dropped = result.map(drop),
            }
        }
        record_outcome(&job, &built);
        dropped.map(|()| None)
    }

    /// Returns whether the error means that a storage is unavailable. An unmounted disk shows as a missing segment
    /// together with a missing lease file.
    fn is_storage_unavailable(&self, error: &Error) -> bool {
        match error.file_error() {
            Some(Unavailable { .. }) => true,
            Some(Missing { storage, .. }) if storage != TableOptions::LOCAL_STORAGE => {
                cold_tier::storage(&self.store.snapshot(), storage).is_ok_and(|storage| {
                    !matches!(block_on(storage.get(storage_lease::FILE)), Ok(Some(_)))
                })
            }
            _ => false,
        }
    }

    fn fill(&self, build: &mut Build, index: &IndexDef) -> Result<(), Error> {
        let is_shared = self
            .state
            .catalog()
            .table_by_number(index.table)
            .is_some_and(|table| table.def.has_one_scope());
        loop {
            // An index of a shared table must not depend on the user groups.
            let snapshot = if is_shared {
                self.store.snapshot()
            } else {
                self.store.cluster_snapshot()
            };
            if build.scopes.is_empty() {
                let page = build.lister.next_page(&snapshot)?;
                build.scopes = page.into_iter().map(|found| found.scope).collect();
            }
            let is_done = build.scopes.is_empty();
            self.fill_slices(build, index, &snapshot)?;
            if is_done {
                let placements = raft_groups::placements(&self.store.snapshot())?;
                if !placements
                    .iter()
                    .zip(&build.placements)
                    .any(|(now, earlier)| now.may_be_recovered_since(earlier))
                {
                    return Ok(());
                }
                // A recovered group may have lost entries of this build (I15).
                *build = Build {
                    placements,
                    ..Build::new(build.job.clone(), index)
                };
            }
            let progress = build.lister.progress();
            build.job.update(|info| info.progress = progress);
        }
    }

    fn fill_slices(
        &self,
        build: &mut Build,
        index: &IndexDef,
        snapshot: &Snapshot,
    ) -> Result<(), Error> {
        let layouts = cold_tier::layouts(snapshot, index.table)?
            .ok_or_else(|| Error::IndexNotFound(index.name.clone()))?;
        let table = layouts.current();
        let is_read = |position: &usize| {
            let id = table.columns[*position].id;
            index.has_column(id) || table.is_key(id)
        };
        let columns = Arc::from_iter((0..table.columns.len()).filter(is_read));
        while let Some(scope) = build.scopes.front().cloned() {
            let reader = SliceReader::new(
                snapshot,
                &layouts,
                Slice::new(index.table, &scope),
                Timestamp::now(),
            );
            let mut rows = reader
                .of_columns(Arc::clone(&columns))
                .rows(build.unread, Direction::Forward)?;
            while let Some((seq, row)) = block_on(rows.next())? {
                let key = layouts.key_of(&row).unwrap_or_default();
                for values in stored_entries_of(index, &layouts, &row)? {
                    build.add(
                        &scope,
                        IndexEntry {
                            values,
                            key: key.clone(),
                            seq,
                        },
                    );
                    if build.pending_entries >= COMMAND_ENTRIES {
                        self.store_pending(build, index)?;
                    }
                }
                build.unread = build.unread.after(seq);
                build.pending_rows += 1;
                if build.pending_rows >= COMMAND_ENTRIES {
                    self.store_pending(build, index)?;
                }
            }
            build.scopes.pop_front();
            build.unread = SeqRange::ALL;
        }
        self.store_pending(build, index)
    }

    fn store_pending(&self, build: &mut Build, index: &IndexDef) -> Result<(), Error> {
        (build.pending_entries, build.pending_rows) = (0, 0);
        let job = &build.job;
        job.update(|info| (info.status, info.error) = (JobStatus::Running, None));
        let entries = build.pending.iter().flat_map(|(_, entries)| entries);
        let bytes: usize = entries
            .map(|entry| {
                ENTRY_OVERHEAD_BYTES
                    + entry.values.bytes.len()
                    + entry.values.payload.len()
                    + entry.key.0.len()
            })
            .sum();
        // At the disk reserve the build fails, which drops a new index and frees its entries.
        let admitting = self
            .state
            .disk
            .admit(&self.store, self.proposer.cluster(), bytes);
        let _permit = (bytes > 0).then(|| block_on(admitting)).transpose()?;
        self.propose_entries(job, index, std::mem::take(&mut build.pending))
    }
}

/// Marks the job as waiting for its storage. Returns false if the job was killed.
fn suspend(job: &Job, error: &Error) -> bool {
    let cause = error.for_administrators();
    job.update(|info| {
        if info.status != JobStatus::Retrying {
            tracing::warn!(
                error = cause,
                "an index build is waiting for an unavailable storage"
            );
        }
        info.status = JobStatus::Retrying;
        info.error = Some((ErrorCode::StorageUnavailable, cause));
    })
}

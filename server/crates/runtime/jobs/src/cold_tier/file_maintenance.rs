//! Brings the files in storages in line with the database. It processes the file work that commands have recorded, such
//! as rewriting manifests, and deletes replaced segment files after their retention period.
//!
//! A record is deleted only after its work is done, so a crash or a storage failure only delays the work.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kalam_model::{
    Command, ErrorCode, FileRecordChange, FileTask, SeqId, StorageLocation, TableNumber, Timestamp,
    UserId,
};
use kalam_state::disk_reserve::room_bytes;
use kalam_state::{Error, SliceName};
use kalam_store::cold_tier;
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::list_slices::{SliceLister, SlicesWith};

use super::handles::{ColdTierHandles, keep_replaced_ms_min};
use super::reconcile::{CONCURRENCY, reconcile_slices, reconcile_slices_as, remove_files};
use super::{disk_room, purged_user_files, upload_tasks};

/// The time that one step may spend clearing the slices of a dropped table.
const CLEARING_TIME: Duration = Duration::from_secs(1);

/// Whether a pass includes buckets or leaves them to a later pass, because each bucket request costs money.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Buckets {
    Included,
    Skipped,
}

/// One incremental pass over all pending file work.
pub(super) struct MaintenancePass {
    buckets: Buckets,
    /// The roles whose work remains. The first is in progress.
    maintainers: &'static [Maintainer],
    /// The cutoff time. Files that were replaced at or before it are deleted.
    cutoff: Timestamp,
    stage: Stage,
    cursor: Vec<u8>,
    /// The first storage error.
    pub failure: Option<Error>,
    /// Whether a file that was due for deletion was kept because a snapshot may still read it.
    pub has_files_in_use: bool,
}

/// The phase of a pass for one role: first the recorded work, then the deletion of replaced files.
#[derive(PartialEq, Eq)]
enum Stage {
    RecordedWork,
    ReplacedFiles,
}

impl MaintenancePass {
    pub fn new(buckets: Buckets, maintainers: &'static [Maintainer]) -> Self {
        Self {
            buckets,
            maintainers,
            cutoff: Timestamp::default(),
            stage: Stage::RecordedWork,
            cursor: Vec::new(),
            failure: None,
            has_files_in_use: false,
        }
    }

    pub fn is_done(&self) -> bool {
        self.maintainers.is_empty()
    }

    /// Runs one step of the pass. Returns the slices whose directories it has reconciled.
    pub fn step(&mut self, handles: &mut ColdTierHandles) -> Result<Vec<SliceName>, Error> {
        let Some(&maintainer) = self.maintainers.first() else {
            return Ok(Vec::new());
        };
        if self.stage == Stage::ReplacedFiles {
            self.remove_replaced(handles, maintainer)?;
            return Ok(Vec::new());
        }
        let page = self.next_tasks(handles, maintainer)?;
        let (mut slices, mut purged, mut changes) = (BTreeSet::new(), Vec::new(), Vec::new());
        let lost = handles.proposer.lost_groups();
        for requested in page {
            let owner = (requested.0.directory()).map(|one| handles.layout.group_of(&one.scope));
            match &requested.0 {
                // The task stays until the group returns, and must not delay the tasks after it.
                _ if maintainer == Maintainer::Leader
                    && owner.is_some_and(|group| lost.contains(&group)) => {}
                FileTask::Folder(directory) => slices.extend(
                    self.includes_storage(handles, &directory.place.storage)
                        .then(|| (directory.table, directory.scope.clone())),
                ),
                FileTask::PurgedUser(user) => purged.push((user.clone(), requested.clone())),
                _ => match task_changes(handles, maintainer, requested) {
                    Err(error)
                        if !lost.is_empty() && error.code() == ErrorCode::ClusterUnavailable =>
                    {
                        self.failure.get_or_insert(error);
                    }
                    done => changes.extend(done?),
                },
            }
        }
        handles.commit(maintainer, &changes)?;
        self.expire_purged(handles, maintainer, purged)?;
        if changes
            .iter()
            .any(|change| matches!(change, FileRecordChange::PutTask(_)))
        {
            handles.state.cold_tier_inbox.notify(Vec::new(), true);
        }
        let failures = reconcile_slices_as(handles, maintainer, &slices)?;
        self.failure = self.failure.take().or(failures.into_values().next());
        Ok(slices.into_iter().collect())
    }

    /// Returns the next page of tasks. After the last, the pass continues with the replaced files.
    fn next_tasks(
        &mut self,
        handles: &ColdTierHandles,
        maintainer: Maintainer,
    ) -> Result<Vec<(FileTask, SeqId)>, Error> {
        let page = maintainer.tasks().next_page(
            &handles.store.snapshot(),
            &mut self.cursor,
            CONCURRENCY,
        )?;
        if page.is_empty() {
            (self.stage, self.cursor) = (Stage::ReplacedFiles, Vec::new());
            self.cutoff = Timestamp::now().minus_ms(handles.keep_replaced_ms(maintainer));
        } else {
            handles.catch_up_with_tasks(maintainer)?;
        }
        Ok(page)
    }

    /// Does the tasks of purged users, and deletes those that are complete.
    fn expire_purged(
        &mut self,
        handles: &mut ColdTierHandles,
        maintainer: Maintainer,
        tasks: Vec<(UserId, (FileTask, SeqId))>,
    ) -> Result<(), Error> {
        if tasks.is_empty() {
            return Ok(());
        }
        let users = tasks.iter().map(|(user, _)| user.clone()).collect();
        let recorded = purged_user_files::expire_recorded(handles, maintainer, &users)?;
        let awaits_drop =
            (handles.table_maintainer()).has_dropped_shared_segments(&handles.store.snapshot())?;
        let (failure, mut done) = (
            purged_user_files::expire_shared(handles, maintainer)?,
            Vec::new(),
        );
        for (user, requested) in tasks {
            let locations = recorded.iter().filter(|(owner, _)| *owner == user);
            let locations = locations.map(|(_, location)| location.clone());
            if self.expire_listed(handles, maintainer, &user, locations)?
                && failure.is_none()
                && !awaits_drop
            {
                done.push(FileRecordChange::DeleteTask(requested));
            }
        }
        self.failure = self.failure.take().or(failure);
        handles.commit(maintainer, &done)
    }

    /// Expires the replaced files in a purged user's directories. Returns false if a directory is left for a later
    /// pass.
    fn expire_listed(
        &mut self,
        handles: &ColdTierHandles,
        maintainer: Maintainer,
        user: &UserId,
        recorded: impl Iterator<Item = StorageLocation>,
    ) -> Result<bool, Error> {
        let mut locations = purged_user_files::current_locations(handles, user)?;
        locations.extend(recorded);
        let mut is_complete = true;
        for location in locations {
            if handles.maintainer_of(&location.storage)? != Some(maintainer) {
                continue;
            }
            if !self.includes_storage(handles, &location.storage) {
                is_complete = false;
            } else if let Err(error) =
                purged_user_files::expire_listed(handles, maintainer, user, &location)
            {
                self.failure.get_or_insert(error);
                is_complete = false;
            }
        }
        Ok(is_complete)
    }

    fn includes_storage(&self, handles: &ColdTierHandles, storage: &str) -> bool {
        self.buckets == Buckets::Included
            || handles
                .storage(storage)
                .is_ok_and(|storage| !storage.is_bucket())
    }

    fn remove_replaced(
        &mut self,
        handles: &mut ColdTierHandles,
        maintainer: Maintainer,
    ) -> Result<(), Error> {
        let mut page = maintainer.replaced().next_page(
            &handles.store.snapshot(),
            &mut self.cursor,
            CONCURRENCY,
        )?;
        // At the disk reserve, the oldest files are deleted early, so that dropping a table frees its space.
        let early_cutoff = Timestamp::now().minus_ms(keep_replaced_ms_min(maintainer));
        let is_short_of_space = room_bytes(&handles.store) == 0;
        page.retain(|file| {
            file.at <= self.cutoff || (is_short_of_space && file.at <= early_cutoff)
        });
        let is_last = page.len() < CONCURRENCY;
        page.retain(|file| {
            file.at <= self.cutoff
                || handles
                    .storage(&file.place.storage)
                    .is_ok_and(|storage| disk_room::is_at_reserve(&handles.store, &storage))
        });
        let mut unused = Vec::new();
        for file in page {
            // The record of a file in a cluster's bucket has no sequence number, so no snapshot protects that file.
            if handles.store.has_checkpoint() || handles.store.has_snapshot_before(file.sequence)? {
                self.has_files_in_use = true;
            } else if self.includes_storage(handles, &file.place.storage) {
                unused.push(file);
            }
        }
        self.failure = self
            .failure
            .take()
            .or(remove_files(handles, maintainer, &unused)?);
        if is_last {
            (self.stage, self.cursor, self.maintainers) =
                (Stage::RecordedWork, Vec::new(), &self.maintainers[1..]);
            if self.is_done()
                && let Some(error) = &self.failure
            {
                tracing::warn!(
                    error = error.for_administrators(),
                    "file maintenance failed and will be retried"
                );
            }
        }
        Ok(())
    }
}

/// Works on a task that is not batched with others, and returns the changes to commit. They delete the task if it is done.
fn task_changes(
    handles: &mut ColdTierHandles,
    maintainer: Maintainer,
    requested: (FileTask, SeqId),
) -> Result<Vec<FileRecordChange>, Error> {
    let mut changes = Vec::new();
    match &requested.0 {
        // Each page records more directory work, which triggers the next pass.
        FileTask::DroppedTable(table) => {
            if clear_dropped_slices(handles, *table)? != Clearing::Done {
                return Ok(changes);
            }
        }
        FileTask::AlteredTable(table) => {
            changes = one_manifest_tasks(handles, maintainer, *table, requested.1)?;
        }
        FileTask::RecheckFolder(directory) => {
            if requested.1 > handles.hour_old_seqs.of(&directory.scope) {
                return Ok(changes);
            }
            let task = FileTask::Folder(directory.clone());
            changes.push(FileRecordChange::PutTask((task, requested.1)));
        }
        FileTask::Upload(_) | FileTask::AbandonedUpload(_) | FileTask::OrphanedUploads { .. } => {
            return upload_tasks::step(handles, maintainer, requested);
        }
        FileTask::Folder(_) | FileTask::PurgedUser(_) => return Ok(changes),
    }
    changes.push(FileRecordChange::DeleteTask(requested));
    Ok(changes)
}

/// The progress of removing a dropped table's segments.
#[derive(PartialEq, Eq)]
enum Clearing {
    Unfinished,
    /// Only lost groups can have further segments.
    WaitsForGroup,
    Done,
}

/// Clears some directories of dropped tables. Returns true if no more can be cleared. Jobs wait for this, so that an export
/// contains no dropped table and a new table with the same name gets the same directories.
pub(super) fn clear_dropped_tables(handles: &mut ColdTierHandles) -> Result<bool, Error> {
    // Dropped tables sort before all other work.
    let maintainer = handles.table_maintainer();
    let first = maintainer
        .tasks()
        .page(&handles.store.snapshot(), None, 1)?;
    let [(FileTask::DroppedTable(table), position)] = first[..] else {
        return Ok(true);
    };
    handles.catch_up_with_tasks(maintainer)?;
    let clearing = clear_dropped_slices(handles, table)?;
    if clearing == Clearing::Done {
        handles.commit(
            maintainer,
            &[FileRecordChange::DeleteTask((
                FileTask::DroppedTable(table),
                position,
            ))],
        )?;
    }
    Ok(clearing == Clearing::WaitsForGroup)
}

/// Removes the segments of some slices of a dropped table, and empties their directories. A directory whose storage
/// fails keeps its record for a later pass.
fn clear_dropped_slices(
    handles: &mut ColdTierHandles,
    table: TableNumber,
) -> Result<Clearing, Error> {
    let lost = handles.proposer.lost_groups();
    let (mut lister, started) = (
        SliceLister::new(table, SlicesWith::Segments),
        Instant::now(),
    );
    loop {
        let page = lister.next_page(&handles.store.cluster_snapshot().without_remote(&lost))?;
        match (page.is_empty(), lost.is_empty()) {
            (true, true) => return Ok(Clearing::Done),
            (true, false) => return Ok(Clearing::WaitsForGroup),
            (false, _) => {}
        }
        let mut scopes: Vec<_> = page.into_iter().map(|found| found.scope).collect();
        scopes.retain(|scope| !lost.contains(&handles.layout.group_of(scope)));
        if scopes.is_empty() {
            continue;
        }
        let slices = scopes.iter().map(|scope| (table, scope.clone())).collect();
        handles
            .proposer
            .propose_blocking(Command::ForgetSegments { table, scopes })?;
        reconcile_slices(handles, &slices)?;
        if started.elapsed() > CLEARING_TIME {
            return handles.check_open().map(|()| Clearing::Unfinished);
        }
    }
}

/// Returns the tasks that rewrite the manifests of one slice of an altered table. Recovery uses the newest definition in
/// any manifest, so one is enough even with a million users.
fn one_manifest_tasks(
    handles: &ColdTierHandles,
    maintainer: Maintainer,
    table: TableNumber,
    position: SeqId,
) -> Result<Vec<FileRecordChange>, Error> {
    let (snapshot, mut tasks) = (handles.snapshot_for(maintainer), Vec::new());
    let Some(found) = SliceLister::new(table, SlicesWith::Segments)
        .next_page(&snapshot)?
        .pop()
    else {
        return Ok(tasks);
    };
    for directory in cold_tier::directories_of(&snapshot, table, &found.scope)? {
        if handles.maintainer_of(&directory.place.storage)? == Some(maintainer) {
            tasks.push(FileRecordChange::PutTask((
                FileTask::Folder(directory),
                position,
            )));
        }
    }
    Ok(tasks)
}

//! Brings the files in storages in line with the database. It processes the file work that commands have recorded, such
//! as rewriting manifests, and deletes replaced segment files after their retention period.
//!
//! A record is deleted only after its work is done, so a crash or a storage failure only delays the work.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use kalam_model::{
    Command, FileTask, SeqId, SliceDirectory, StorageLocation, TableNumber, Timestamp, UserId,
};
use kalam_segment::block_on_all;
use kalam_store::cold_tier::{self, directories};
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::system_records::{
    DIRECTORIES, EmptyKey, FILE_TASKS, FileTasksOf, REPLACED, ReplacedFile,
};
use kalam_store::{Slice, Sync};

use super::handles::ColdTierHandles;
use super::purged_user_files;
use crate::apply::SliceName;
use crate::error::Error;

/// The number of directories or files that are processed concurrently.
const CONCURRENCY: usize = 32;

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
    /// The cutoff time. Files that were replaced at or before it are deleted.
    cutoff: Timestamp,
    stage: Stage,
    cursor: Vec<u8>,
    /// The first storage error.
    failure: Option<Error>,
    /// Whether a file that was due for deletion was kept because a snapshot may still read it.
    pub has_files_in_use: bool,
}

/// The phase of a pass: first the recorded work, then the deletion of replaced files.
#[derive(PartialEq, Eq)]
enum Stage {
    RecordedWork,
    ReplacedFiles,
    Done,
}

impl MaintenancePass {
    pub fn new(buckets: Buckets) -> Self {
        Self {
            buckets,
            cutoff: Timestamp::default(),
            stage: Stage::RecordedWork,
            cursor: Vec::new(),
            failure: None,
            has_files_in_use: false,
        }
    }

    pub fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Runs one step of the pass. Returns the slices whose directories it has reconciled.
    pub fn step(
        &mut self,
        handles: &mut ColdTierHandles,
        keep_ms: u64,
    ) -> Result<Vec<SliceName>, Error> {
        if self.stage == Stage::ReplacedFiles {
            self.remove_replaced(handles)?;
            return Ok(Vec::new());
        }
        let page =
            FILE_TASKS.next_page(&handles.store.snapshot(), &mut self.cursor, CONCURRENCY)?;
        if page.is_empty() {
            (self.stage, self.cursor, self.cutoff) = (
                Stage::ReplacedFiles,
                Vec::new(),
                Timestamp::now().minus_ms(keep_ms),
            );
        }
        let (mut slices, mut purged, mut done) = (BTreeSet::new(), BTreeMap::new(), Vec::new());
        for requested in page {
            match &requested.0 {
                FileTask::Folder(directory) => {
                    slices.extend(
                        self.includes_storage(handles, &directory.place.storage)
                            .then(|| (directory.table, directory.scope.clone())),
                    );
                    continue;
                }
                // Each page records more directory work, which triggers the next pass.
                FileTask::DroppedTable(table) if !clear_dropped_slices(handles, *table)? => {
                    continue;
                }
                FileTask::DroppedTable(_) => {}
                FileTask::AlteredTable(table) => {
                    request_one_manifest(handles, *table, requested.1)?
                }
                FileTask::PurgedUser(user) => {
                    purged.insert(user.clone(), requested.clone());
                    continue;
                }
            }
            done.push(requested);
        }
        let recorded =
            purged_user_files::expire_recorded(handles, &purged.keys().cloned().collect())?;
        for (user, requested) in purged {
            let locations = recorded.iter().filter(|(owner, _)| *owner == user);
            if self.expire_listed(
                handles,
                &user,
                locations.map(|(_, location)| location.clone()),
            )? {
                done.push(requested);
            }
        }
        delete_work_records(handles, &done)?;
        let failures = reconcile_slices(handles, &slices)?;
        self.failure = self.failure.take().or(failures.into_values().next());
        Ok(slices.into_iter().collect())
    }

    /// Expires the replaced files in a purged user's directories. Returns false if a directory is left for a later
    /// pass.
    fn expire_listed(
        &mut self,
        handles: &ColdTierHandles,
        user: &UserId,
        recorded: impl Iterator<Item = StorageLocation>,
    ) -> Result<bool, Error> {
        let mut locations = purged_user_files::current_locations(handles, user)?;
        locations.extend(recorded);
        let mut is_complete = true;
        for location in locations {
            if !self.includes_storage(handles, &location.storage) {
                is_complete = false;
            } else if let Err(error) = purged_user_files::expire_listed(handles, user, &location) {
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

    fn remove_replaced(&mut self, handles: &mut ColdTierHandles) -> Result<(), Error> {
        let mut page =
            REPLACED.next_page(&handles.store.snapshot(), &mut self.cursor, CONCURRENCY)?;
        page.retain(|file| file.at <= self.cutoff);
        let is_last = page.len() < CONCURRENCY;
        let mut unused = Vec::new();
        for file in page {
            if file.is_in_use(&handles.store)? {
                self.has_files_in_use = true;
            } else if self.includes_storage(handles, &file.place.storage) {
                unused.push(file);
            }
        }
        self.failure = self.failure.take().or(remove_files(handles, &unused)?);
        if is_last {
            self.stage = Stage::Done;
            if let Some(error) = &self.failure {
                tracing::warn!(
                    error = error.for_administrators(),
                    "file maintenance failed and will be retried"
                );
            }
        }
        Ok(())
    }
}

/// Reconciles all directories of these slices, including those without recorded work, because a restored backup has no
/// record of the changes that followed it. Returns the failures by slice.
pub(super) fn reconcile_slices(
    handles: &mut ColdTierHandles,
    slices: &BTreeSet<SliceName>,
) -> Result<BTreeMap<Slice, Error>, Error> {
    let (mut requested, mut directories) = (Vec::new(), BTreeSet::new());
    for (table, scope) in slices {
        let snapshot = handles.store.snapshot();
        requested.extend(FILE_TASKS.under(&snapshot, &FileTasksOf(&Slice::new(*table, scope)))?);
        directories.extend(cold_tier::directories_of(&snapshot, *table, scope)?);
    }
    directories.extend(requested.iter().filter_map(directory_of).cloned());
    let directories = Vec::from_iter(directories);
    let failures = reconcile_directories(handles, &directories)?;
    requested.retain(|requested| {
        failures
            .iter()
            .all(|(failed, _)| directory_of(requested) != Some(failed))
    });
    delete_work_records(handles, &requested)?;
    Ok(failures
        .into_iter()
        .map(|(directory, error)| (Slice::of(directory), error))
        .collect())
}

fn directory_of((work, _): &(FileTask, SeqId)) -> Option<&SliceDirectory> {
    match work {
        FileTask::Folder(directory) => Some(directory),
        _ => None,
    }
}

/// Reconciles each directory with the database, and returns the failures. A directory that its slice no longer owns is
/// skipped, because it may belong to another slice by now.
pub(super) fn reconcile_directories<'a>(
    handles: &mut ColdTierHandles,
    all: &'a [SliceDirectory],
) -> Result<Vec<(&'a SliceDirectory, Error)>, Error> {
    let mut failures = Vec::new();
    for chunk in all.chunks(CONCURRENCY) {
        let (store, snapshot) = (&handles.store.clone(), &handles.durable_snapshot()?);
        let mut working = Vec::new();
        for directory in chunk {
            if DIRECTORIES.get(snapshot, &directory.place)?.as_ref() == Some(directory) {
                let storage = handles.writable(&directory.place.storage);
                let work = async move {
                    Ok(directories::reconcile(
                        store,
                        snapshot,
                        &*storage?,
                        directory,
                        Timestamp::now(),
                    )
                    .await?)
                };
                working
                    .push(async move { work.await.err().map(|error: Error| (directory, error)) });
            }
        }
        failures.extend(block_on_all(working).into_iter().flatten());
    }
    Ok(failures)
}

/// Deletes replaced files and their records. Returns the first storage error.
pub(super) fn remove_files(
    handles: &mut ColdTierHandles,
    files: &[ReplacedFile],
) -> Result<Option<Error>, Error> {
    let mut failure = None;
    for chunk in files.chunks(CONCURRENCY) {
        let removing = chunk.iter().map(|file| {
            let storage = handles.writable(&file.place.storage);
            async move { Ok::<_, Error>(file.remove(&*storage?).await?) }
        });
        let removed = block_on_all(removing);
        let mut batch = handles.store.batch();
        for (file, removed) in chunk.iter().zip(removed) {
            match removed {
                Ok(()) => REPLACED.delete(&mut batch, &(file.at, file.name)),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        batch.commit(Sync::Yes)?;
    }
    Ok(failure)
}

pub(super) fn replaced_files(
    handles: &ColdTierHandles,
    is_selected: impl Fn(&ReplacedFile) -> bool,
) -> Result<Vec<ReplacedFile>, Error> {
    let mut found = Vec::new();
    REPLACED.visit(&handles.store.snapshot(), &EmptyKey, |file| {
        found.extend(is_selected(&file).then_some(file));
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Clears some directories of dropped tables. Returns true if there were none. Jobs wait for this, so that an export
/// contains no dropped table and a new table with the same name gets the same directories.
pub(super) fn clear_dropped_tables(handles: &mut ColdTierHandles) -> Result<bool, Error> {
    // Dropped tables sort before all other work.
    let first = FILE_TASKS.page(&handles.store.snapshot(), None, 1)?;
    let [(FileTask::DroppedTable(table), _)] = first[..] else {
        return Ok(true);
    };
    if clear_dropped_slices(handles, table)? {
        delete_work_records(handles, &first)?;
    }
    Ok(false)
}

/// Removes the segments of some slices of a dropped table, and empties their directories. Returns true if none were
/// left. A directory whose storage fails keeps its record for a later pass.
fn clear_dropped_slices(handles: &mut ColdTierHandles, table: TableNumber) -> Result<bool, Error> {
    let (mut lister, started) = (
        SliceLister::new(table, SlicesWith::Segments),
        Instant::now(),
    );
    loop {
        let page = lister.next_page(&handles.store.snapshot())?;
        if page.is_empty() {
            return Ok(true);
        }
        let scopes: Vec<_> = page.into_iter().map(|found| found.scope).collect();
        let slices = scopes.iter().map(|scope| (table, scope.clone())).collect();
        handles
            .proposer
            .propose_blocking(Command::ForgetSegments { table, scopes })?;
        reconcile_slices(handles, &slices)?;
        if started.elapsed() > CLEARING_TIME {
            return handles.check_open().map(|()| false);
        }
    }
}

/// Requests a manifest rewrite for one slice of an altered table. Recovery uses the newest definition in any manifest,
/// so one is enough even with a million users.
fn request_one_manifest(
    handles: &ColdTierHandles,
    table: TableNumber,
    position: SeqId,
) -> Result<(), Error> {
    let snapshot = handles.store.snapshot();
    let Some(found) = SliceLister::new(table, SlicesWith::Segments)
        .next_page(&snapshot)?
        .pop()
    else {
        return Ok(());
    };
    let mut batch = handles.store.batch();
    for directory in cold_tier::directories_of(&snapshot, table, &found.scope)? {
        let requested = (FileTask::Folder(directory), position);
        FILE_TASKS.put(&mut batch, &requested, &requested);
    }
    batch.commit(Sync::Yes)?;
    handles.state.cold_tier_inbox.notify(Vec::new(), true);
    Ok(())
}

fn delete_work_records(handles: &ColdTierHandles, done: &[(FileTask, SeqId)]) -> Result<(), Error> {
    let mut batch = handles.store.batch();
    done.iter()
        .for_each(|requested| FILE_TASKS.delete(&mut batch, requested));
    Ok(batch.commit(Sync::Yes)?)
}

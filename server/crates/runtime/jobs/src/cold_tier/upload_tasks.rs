//! Does the queued work on uploaded files. Each task concerns one file, because listing a directory with a million
//! attachments after every delete would take too long.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use kalam_model::{
    Command, FileRecordChange, FileTask, ReplacedFile, Scope, SeqId, TableNumber, Timestamp,
    UploadCommand, UploadPlace, UploadState,
};
use kalam_segment::{block_on, uploaded_file};
use kalam_state::{Error, expect_done};
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::cold_tier::{self, directories};
use kalam_store::system_records::{EmptyKey, TABLES};
use kalam_store::uploads::{self, Selection};
use kalam_store::{Snapshot, raft_groups};

use super::handles::ColdTierHandles;
use super::upload_copies;

/// The time for which one step searches for orphans.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// Works on a task for uploads, and returns the changes to commit. They delete the task if it is done.
pub(super) fn step(
    handles: &mut ColdTierHandles,
    maintainer: Maintainer,
    mut task: (FileTask, SeqId),
) -> Result<Vec<FileRecordChange>, Error> {
    let mut changes = Vec::new();
    match &mut task.0 {
        FileTask::Upload(place)
            if maintainer == Maintainer::Member && is_foreign(handles, place) =>
        {
            if !remove_foreign(handles, place)? {
                return Ok(changes);
            }
        }
        FileTask::AbandonedUpload(place) => {
            changes = schedule_deletion(
                &handles.snapshot_for(maintainer),
                place,
                Timestamp::default(),
                0,
            )?
        }
        FileTask::Upload(place)
            if uploads::get_at(&handles.snapshot_for(maintainer), place)?.is_none() =>
        {
            let (snapshot, table) = (handles.snapshot_for(maintainer), place.directory.table);
            changes = match moved_upload(&snapshot, place)? {
                Some(place) => vec![FileRecordChange::PutTask((FileTask::Upload(place), task.1))],
                None => schedule_deletion(
                    &snapshot,
                    place,
                    handles.replaced_at(maintainer, table),
                    handles.replaced_sequence(maintainer),
                )?,
            };
        }
        FileTask::Upload(place) => {
            if let Some(peers) = &handles.peers
                && upload_copies::missing_file(&handles.store, place)?.is_some()
            {
                // The task stays until a later pass finds the copy.
                peers.upload_copies.request(place);
                return Ok(changes);
            }
        }
        FileTask::OrphanedUploads {
            table,
            scope,
            cursor,
        } => {
            if !release_orphans(handles, *table, scope.as_ref(), cursor)? {
                return Ok(vec![FileRecordChange::PutTask(task)]);
            }
        }
        _ => return Ok(changes),
    }
    changes.push(FileRecordChange::DeleteTask(task));
    Ok(changes)
}

/// Does one step of each task that `is_selected`. Returns true if there was none.
pub(super) fn step_all(
    handles: &mut ColdTierHandles,
    maintainer: Maintainer,
    is_selected: impl Fn(&FileTask) -> bool,
) -> Result<bool, Error> {
    let (mut tasks, mut changes) = (Vec::new(), Vec::new());
    maintainer
        .tasks()
        .visit(&handles.store.snapshot(), &EmptyKey, |task| {
            tasks.extend(is_selected(&task.0).then_some(task));
            ControlFlow::Continue(())
        })?;
    handles.catch_up_with_tasks(maintainer)?;
    let is_done = tasks.is_empty();
    for task in tasks {
        changes.extend(step(handles, maintainer, task)?);
    }
    handles.commit(maintainer, &changes).map(|()| is_done)
}

/// Queues tasks for the next uploads whose files this member lacks. Returns false after the last upload.
pub(super) fn queue_missing(
    handles: &ColdTierHandles,
    cursor: &mut Vec<u8>,
) -> Result<bool, Error> {
    let Some(missing) = upload_copies::next_missing(&handles.store, cursor)? else {
        return Ok(false);
    };
    if !missing.is_empty() {
        let put_task = |place| FileRecordChange::PutTask((FileTask::Upload(place), SeqId::ZERO));
        handles.commit(
            Maintainer::Member,
            &Vec::from_iter(missing.into_iter().map(put_task)),
        )?;
        handles.state.cold_tier_inbox.notify(Vec::new(), true);
    }
    Ok(true)
}

/// Returns whether this member does not serve the upload's group, or is still receiving the file.
fn is_foreign(handles: &ColdTierHandles, place: &UploadPlace) -> bool {
    matches!(&place.directory.scope, Scope::User(user) if handles.store.remote_group_of(user).is_some())
        || is_in_transit(handles, place)
}

fn is_in_transit(handles: &ColdTierHandles, place: &UploadPlace) -> bool {
    handles
        .peers
        .as_ref()
        .is_some_and(|peers| peers.upload_copies.in_transit.lock().contains(&place.id))
}

/// Deletes a file whose group is stored on other nodes. Returns false if that must wait, or if the group is arriving here.
fn remove_foreign(handles: &mut ColdTierHandles, place: &UploadPlace) -> Result<bool, Error> {
    if is_in_transit(handles, place)
        || !raft_groups::is_stored_elsewhere(&handles.store.snapshot(), &place.directory.scope)?
    {
        return Ok(false);
    }
    // A node that has missed the split still has the record.
    if uploads::get_at(&handles.store.snapshot(), place)?.is_some() {
        return Ok(false);
    }
    let location = &place.directory.place;
    if handles.maintainer_of(&location.storage)?.is_none() {
        return Ok(true);
    }
    let removed = handles.writable(&location.storage).and_then(|storage| {
        Ok(block_on(uploaded_file::remove(
            &storage, location, place.id,
        ))?)
    });
    Ok(removed
        .inspect_err(|error| {
            tracing::warn!(
                error = error.for_administrators(),
                "deleting an uploaded file failed and will be retried"
            )
        })
        .is_ok())
}

/// Returns the place of an upload's record in the table that has replaced its own.
fn moved_upload(snapshot: &Snapshot, place: &UploadPlace) -> Result<Option<UploadPlace>, Error> {
    if cold_tier::layouts(snapshot, place.directory.table)?.is_some() {
        return Ok(None);
    }
    let tables = TABLES.all(snapshot)?;
    let moved = uploads::find_in(snapshot, tables.iter(), &place.directory.scope, place.id)?;
    Ok(moved.map(|upload| upload.place))
}

fn schedule_deletion(
    snapshot: &Snapshot,
    place: &UploadPlace,
    released_at: Timestamp,
    sequence: u64,
) -> Result<Vec<FileRecordChange>, Error> {
    let names = [SeqId(place.id.0)];
    let records =
        directories::replaced_records(snapshot, &place.directory, &names, released_at, sequence)?;
    let records = records.into_iter().map(|file| ReplacedFile {
        is_upload: true,
        ..file
    });
    Ok(records.map(FileRecordChange::PutReplaced).collect())
}

/// Continues a search for orphans, and returns whether it is complete.
fn release_orphans(
    handles: &ColdTierHandles,
    table: TableNumber,
    scope: Option<&Scope>,
    cursor: &mut Vec<u8>,
) -> Result<bool, Error> {
    let selection = scope.map_or(Selection::Table(table), |scope| {
        Selection::Slice(table, scope)
    });
    let (snapshot, started) = (handles.store.cluster_snapshot(), Instant::now());
    let layouts = cold_tier::layouts(&snapshot, table)?;
    let def = layouts
        .as_ref()
        .map(|layouts| &**layouts.current())
        .filter(|def| def.has_file_column());
    while let Some(page) = uploads::next_page(&snapshot, selection, cursor)? {
        let mut places = Vec::new();
        for upload in page {
            let awaits_row =
                def.is_some() && matches!(upload.state, UploadState::Unattached { .. });
            if !awaits_row && uploads::row_of(&snapshot, def, &upload)?.is_none() {
                places.push(upload.place);
            }
        }
        if !places.is_empty() {
            expect_done(
                handles
                    .proposer
                    .propose_blocking(Command::Upload(UploadCommand::Release { places }))?,
            )?;
        }
        if started.elapsed() > SEARCH_TIME {
            return Ok(false);
        }
    }
    Ok(true)
}

//! Makes the replaced files with rows of a purged user due for deletion immediately, without the usual retention period.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use kalam_model::{
    FileRecordChange, FileTask, ReplacedFile, Scope, SeqId, StorageLocation, TableKind, Timestamp,
    UserId,
};
use kalam_segment::{block_on, file_names};
use kalam_state::Error;
use kalam_store::cold_tier::directories;
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::system_records::{DIRECTORIES, EmptyKey, STORAGES};

use super::handles::{ColdTierHandles, keep_replaced_ms_min};
use super::reconcile::{delete_record, reconcile_slices_as, replaced_files};
use super::upload_tasks;

/// Expires the replaced files that have a record. Returns their directories, by user.
pub(super) fn expire_recorded(
    handles: &ColdTierHandles,
    maintainer: Maintainer,
    users: &BTreeSet<UserId>,
) -> Result<BTreeSet<(UserId, StorageLocation)>, Error> {
    expire_selected(handles, maintainer, |user| users.contains(user))
}

/// Works like [`expire_recorded`], for the users that a function selects.
pub(super) fn expire_selected(
    handles: &ColdTierHandles,
    maintainer: Maintainer,
    is_selected: impl Fn(&UserId) -> bool,
) -> Result<BTreeSet<(UserId, StorageLocation)>, Error> {
    let is_purged = |file: &ReplacedFile| file.user.as_ref().is_some_and(&is_selected);
    let mut locations = BTreeSet::new();
    let mut changes = Vec::new();
    for file in replaced_files(handles, maintainer, is_purged)? {
        locations.extend(file.user.clone().map(|user| (user, file.place.clone())));
        changes.push(delete_record(&file));
        let file = ReplacedFile {
            at: Timestamp::default(),
            ..file
        };
        changes.push(FileRecordChange::PutReplaced(file));
    }
    handles.commit(maintainer, &changes)?;
    Ok(locations)
}

/// Returns the directories that the user's segments would be written to, under each name that their table has had.
pub(super) fn current_locations(
    handles: &ColdTierHandles,
    user: &UserId,
) -> Result<BTreeSet<StorageLocation>, Error> {
    let (snapshot, scope) = (handles.store.snapshot(), Scope::User(user.clone()));
    let catalog = handles.state.catalog();
    let tables = catalog
        .tables()
        .filter(|table| table.def.kind == TableKind::User);
    tables
        .flat_map(|table| table.history.chunk_by(|old, new| old.id == new.id))
        .filter_map(|versions| versions.last())
        .map(|def| Ok(directories::choose(&snapshot, def, &scope)?.place))
        .collect()
}

/// Expires every replaced file and upload of a directory. A database that was restored or recovered has no record of some
/// of these files, so the directory is listed.
pub(super) fn expire_listed(
    handles: &ColdTierHandles,
    maintainer: Maintainer,
    user: &UserId,
    location: &StorageLocation,
) -> Result<(), Error> {
    let storage = handles.storage(&location.storage)?;
    let files = block_on(storage.list(&file_names::replaced(&location.folder)))?;
    let uploads = if is_only_of(handles, user, location)? {
        block_on(storage.list(&format!("{}/{}", location.folder, file_names::UPLOADS)))?
    } else {
        Vec::new()
    };
    let segments = (files.iter()).filter_map(|file| Some((file_names::segment_of(file)?, false)));
    let uploads =
        (uploads.iter()).filter_map(|file| Some((SeqId(file_names::upload_of(file)?.0), true)));
    let mut changes = Vec::new();
    for (name, is_upload) in segments.chain(uploads) {
        let file = ReplacedFile {
            name,
            place: location.clone(),
            user: Some(user.clone()),
            at: Timestamp::default(),
            sequence: handles.replaced_sequence(maintainer),
            is_upload,
        };
        changes.push(FileRecordChange::PutReplaced(file));
    }
    handles.commit(maintainer, &changes)
}

/// Expires the replaced segments and released uploads of the shared tables that purges change, and of dropped ones. No record
/// says whose rows such a file has, so all of them expire. Returns the error of an unavailable storage.
pub(super) fn expire_shared(
    handles: &mut ColdTierHandles,
    maintainer: Maintainer,
) -> Result<Option<Error>, Error> {
    let catalog = handles.state.catalog();
    let tables = catalog.purged_tables();
    let is_affected = |table| tables.contains(&table) || catalog.table_by_number(table).is_none();
    let shared_table = |task: &FileTask| {
        let directory = task.directory().filter(|one| one.scope == Scope::Shared)?;
        Some(directory.table).filter(|table| is_affected(*table))
    };
    // The queued work comes first, because it records the files as replaced.
    upload_tasks::step_all(
        handles,
        maintainer,
        |task| matches!(task, FileTask::OrphanedUploads { table, .. } if is_affected(*table)),
    )?;
    upload_tasks::step_all(handles, maintainer, |task| {
        matches!(task, FileTask::Upload(_)) && shared_table(task).is_some()
    })?;
    let (snapshot, mut unsettled) = (handles.store.snapshot(), tables.clone());
    maintainer
        .tasks()
        .visit(&snapshot, &EmptyKey, |(task, _)| {
            unsettled.extend(shared_table(&task));
            ControlFlow::Continue(())
        })?;
    let slices = unsettled
        .iter()
        .map(|table| (*table, Scope::Shared))
        .collect();
    let failures = reconcile_slices_as(handles, maintainer, &slices)?;
    // The directories of the other shared tables, each with the time before which a dropped table may have used it.
    let (mut kept, mut affected) = (BTreeMap::new(), BTreeSet::new());
    let shared = catalog
        .tables()
        .filter(|table| table.def.kind == TableKind::Shared);
    for def in shared.flat_map(|table| &table.history) {
        let location = without_suffix(&directories::choose(&snapshot, def, &Scope::Shared)?.place);
        if is_affected(def.number) {
            affected.insert(location);
        } else {
            kept.insert(location, def.created_at.unix_ms());
        }
    }
    kept.retain(|location, _| !affected.contains(location));
    let at = match maintainer {
        // Statements on other nodes may still read the file.
        Maintainer::Leader => Timestamp::now()
            .minus_ms(handles.keep_replaced_ms(maintainer) - keep_replaced_ms_min(maintainer)),
        Maintainer::SingleNode | Maintainer::Member => Timestamp::default(),
    };
    let mut changes = Vec::new();
    for file in replaced_files(handles, maintainer, |file| {
        let created = kept.get(&without_suffix(&file.place));
        file.at > at
            && file.user.is_none()
            && created.is_none_or(|created| !file.is_upload && file.name.unix_ms() < *created)
    })? {
        changes.push(delete_record(&file));
        changes.push(FileRecordChange::PutReplaced(ReplacedFile { at, ..file }));
    }
    handles.commit(maintainer, &changes)?;
    Ok(failures.into_values().next())
}

/// Returns whether a directory of a user can have no files of other users or of shared tables.
fn is_only_of(
    handles: &ColdTierHandles,
    user: &UserId,
    location: &StorageLocation,
) -> Result<bool, Error> {
    let snapshot = handles.store.snapshot();
    let storage = STORAGES.get(&snapshot, &location.storage)?;
    let owner = DIRECTORIES.get(&snapshot, location)?;
    Ok(storage.is_none_or(|def| def.templates.separate_scopes())
        && owner.is_none_or(|owner| owner.scope == Scope::User(user.clone())))
}

/// Removes the table number that follows the name of a directory if that name was taken.
fn without_suffix(location: &StorageLocation) -> StorageLocation {
    StorageLocation {
        storage: location.storage.clone(),
        folder: location.folder.split('~').take(1).collect(),
    }
}

//! Administrative operations on a storage: probe it, drop it, or discard a damaged segment. They run on the cold tier
//! thread between rounds of jobs.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_model::topic::Author;
use kalam_model::{
    ApplyResult, Command, FileRecordChange, FileTask, MetaCommand, Mutation, RaftGroup, Rejection,
    SeqRange, SliceDirectory, StorageLocation, TableWrite, Timestamp, WriteCommand,
};
use kalam_segment::{Probe, block_on, file_names, storage_lease};
use kalam_state::{Error, expect_done, unexpected};
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::system_records::{self, DIRECTORIES, EmptyKey};
use kalam_store::uploads::{self, Selection};
use kalam_store::{KeyRange, Slice, cold_tier, hot_tier};

use super::handles::ColdTierHandles;
use super::worker::ColdTierWorker;
use super::{reconcile, upload_tasks};

/// The number of deletes per command. A key can be up to 4 KB long.
const DELETES_PER_COMMAND: usize = 2_048;

pub(super) fn probe(handles: &mut ColdTierHandles, id: &str) -> Result<Probe, Error> {
    let storage = match handles.storage(id) {
        Ok(storage) => storage,
        Err(error) => {
            return Ok(Probe {
                error: Some(storage_error(error)?),
                ..Probe::default()
            });
        }
    };
    storage.reset_circuit_breakers();
    handles.invalidate_lease(id);
    Ok(match handles.writable(id) {
        Ok(_) => block_on(storage.probe()),
        Err(error) => block_on(storage.probe_reads(storage_error(error)?)),
    })
}

/// Tests what a follower does with a storage: it changes its own copy of a directory, but only reads a bucket.
pub(super) fn probe_as_follower(worker: &mut ColdTierWorker, id: &str) -> Result<(), Error> {
    if worker.handles.require_maintainer(id)? == Maintainer::Member {
        return worker
            .probe(id)?
            .error
            .map_or(Ok(()), |error| Err(error.into()));
    }
    let storage = worker.handles.storage(id)?;
    storage.reset_circuit_breakers();
    block_on(storage.get_range(storage_lease::FILE, 0..1))?;
    Ok(())
}

/// Separates storage errors, which the probe reports in its result, from other errors, which fail the probe.
fn storage_error(error: Error) -> Result<kalam_segment::Error, Error> {
    match error {
        Error::Store(kalam_store::Error::Files(error)) => Ok(error),
        other => Err(other),
    }
}

/// Drops a storage. This also works if the storage is permanently unreachable, in which case the result says why its
/// files were left behind.
pub(super) fn remove(handles: &mut ColdTierHandles, id: &str) -> Result<Option<Error>, Error> {
    handles.proposer.confirm_term(RaftGroup::MAIN)?;
    if handles.state.catalog().schema_lock().is_some() {
        // The transaction may have created a table in the storage, which must not be cleared then.
        return Err(unexpected(ApplyResult::Rejected(Rejection::Locked {
            table: None,
        })));
    }
    check_unused(handles, id)?;
    let failure = clear(handles, id)?;
    match handles
        .proposer
        .propose_blocking(Command::Meta(MetaCommand::DropStorage {
            id: id.to_owned(),
        }))? {
        ApplyResult::Rejected(_) => Err(Error::Conflict),
        other => expect_done(other).map(|()| failure),
    }
}

/// Fails if something still refers to the storage.
pub(super) fn check_unused(handles: &ColdTierHandles, id: &str) -> Result<(), Error> {
    let directories = DIRECTORIES.under(&handles.store.cluster_snapshot(), &id)?;
    match find_reference(handles, id, &directories)? {
        Some(by) => Err(Error::StorageInUse {
            id: id.to_owned(),
            by,
        }),
        None => Ok(()),
    }
}

/// Describes a table, user or file that still refers to the storage, if there is one.
fn find_reference(
    handles: &ColdTierHandles,
    id: &str,
    directories: &[SliceDirectory],
) -> Result<Option<String>, Error> {
    let (snapshot, catalog) = (handles.store.cluster_snapshot(), handles.state.catalog());
    if let Some(table) = catalog
        .tables()
        .find(|table| table.def.options.storage_id == id)
    {
        return Ok(Some(format!("it is assigned to table `{}`", table.def.id)));
    }
    let mut found = None;
    system_records::USERS.visit(&snapshot, &EmptyKey, |user| {
        if user.storage_id.as_deref() != Some(id) || user.purged_at.is_some() {
            return ControlFlow::Continue(());
        }
        found = Some(format!("it is assigned to user '{}'", user.id));
        ControlFlow::Break(())
    })?;
    for directory in directories.iter().filter(|_| found.is_none()) {
        if let Some(table) = catalog.table_by_number(directory.table)
            && cold_tier::segments(&snapshot, &Slice::of(directory), SeqRange::ALL)?
                .iter()
                .any(|segment| segment.place == directory.place)
        {
            return Ok(Some(format!(
                "table `{0}` has files in it, which STORAGE COMPACT TABLE {0} can move",
                table.def.id
            )));
        }
    }
    let mut cursor = Vec::new();
    while found.is_none()
        && let Some(page) = uploads::next_page(&snapshot, Selection::All, &mut cursor)?
    {
        let directories = page.iter().map(|upload| &upload.place.directory);
        found = directories
            .filter(|directory| directory.place.storage == id)
            .find_map(|directory| catalog.table_by_number(directory.table))
            .map(|table| format!("table `{}` has uploaded files in it", table.def.id));
    }
    Ok(found)
}

/// Clears a follower's own copy of a storage that the leader is about to drop.
pub(super) fn clear_as_follower(handles: &mut ColdTierHandles, id: &str) -> Result<(), Error> {
    if handles.maintainer_of(id)? != Some(Maintainer::Member) {
        return Ok(());
    }
    clear(handles, id)?.map_or(Ok(()), Err)
}

/// Removes the unused files and the lease from a storage, and deletes their records. If files had to be left, returns
/// the reason.
fn clear(handles: &mut ColdTierHandles, id: &str) -> Result<Option<Error>, Error> {
    let maintainer = handles.require_maintainer(id)?;
    let snapshot = handles.snapshot_for(maintainer);
    upload_tasks::step_all(handles, maintainer, |task| match task {
        FileTask::Upload(place) | FileTask::AbandonedUpload(place) => {
            place.directory.place.storage == id
        }
        _ => false,
    })?;
    let mut directories = BTreeSet::from_iter(DIRECTORIES.under(&snapshot, &id)?);
    let mut changes = Vec::new();
    maintainer.tasks().visit(&snapshot, &EmptyKey, |task| {
        if let Some(directory) =
            reconcile::directory_of(&task).filter(|directory| directory.place.storage == id)
        {
            directories.insert(directory.clone());
            changes.push(FileRecordChange::DeleteTask(task));
        }
        ControlFlow::Continue(())
    })?;
    let directories = Vec::from_iter(directories);
    let was_written = maintainer.leases().get(&snapshot, id)?.is_some();
    let failure = was_written
        .then(|| remove_files(handles, maintainer, id, &directories).err())
        .flatten();

    changes.extend(
        directories
            .into_iter()
            .map(FileRecordChange::ReleaseDirectory),
    );
    let replaced = reconcile::replaced_files(handles, maintainer, |file| file.place.storage == id)?;
    changes.extend(replaced.iter().map(reconcile::delete_record));
    changes.push(FileRecordChange::DeleteLease {
        storage: id.to_owned(),
    });
    handles.commit(maintainer, &changes)?;
    handles.invalidate_lease(id);
    Ok(failure)
}

fn remove_files(
    handles: &mut ColdTierHandles,
    maintainer: Maintainer,
    id: &str,
    directories: &[SliceDirectory],
) -> Result<(), Error> {
    handles.invalidate_lease(id);
    let storage = handles.writable(id)?;
    if let Some((_, error)) =
        reconcile::reconcile_directories(handles, maintainer, directories)?.pop()
    {
        return Err(error);
    }
    let replaced = reconcile::replaced_files(handles, maintainer, |file| file.place.storage == id)?;
    reconcile::remove_files(handles, maintainer, &replaced)?.map_or(Ok(()), Err)?;
    Ok(block_on(storage.remove(storage_lease::FILE))?)
}

/// Discards a damaged segment. Its rows are removed with ordinary deletes, so that subscribers are notified, and then
/// the empty segment is removed.
pub(super) fn discard(
    handles: &mut ColdTierHandles,
    storage: String,
    path: &str,
) -> Result<u64, Error> {
    handles.proposer.confirm_term(RaftGroup::MAIN)?;
    let not_found = || Error::SegmentNotFound(path.to_owned());
    let location = StorageLocation {
        storage,
        folder: path.rsplit_once('/').ok_or_else(not_found)?.0.to_owned(),
    };
    let directory = DIRECTORIES
        .get(&handles.store.cluster_snapshot(), &location)?
        .ok_or_else(not_found)?;
    let segments = cold_tier::segments(
        &handles.store.cluster_snapshot(),
        &Slice::of(&directory),
        SeqRange::ALL,
    )?;
    let segment = segments
        .iter()
        .find(|segment| {
            segment.place == location && file_names::path(&location, segment.name) == path
        })
        .ok_or_else(not_found)?;
    // On an unmounted disk, every file is missing, including the lease. Checking the lease again detects that case.
    handles.invalidate_lease(&location.storage);
    // A member restores its copy instead, if another member has an intact one.
    match block_on(kalam_segment::restore(
        &*handles.writable(&location.storage)?,
        segment,
    )) {
        Ok(()) => {
            // This removes the restored copy if the group is on other nodes.
            reconcile::reconcile_directories(handles, Maintainer::Member, &[directory])?;
            return Err(Error::NotDamaged(path.to_owned()));
        }
        Err(error) if error.lost_file().is_none() => return Err(error.into()),
        Err(_) => {}
    }
    let deleted = delete_rows(handles, &directory, segment.seqs)?;
    match handles.proposer.propose_blocking(Command::BeginSegment {
        folder: directory,
        seqs: segment.seqs,
    })? {
        ApplyResult::Begun(pending) => {
            expect_done(handles.proposer.propose_blocking(Command::AddSegment {
                begun: pending,
                segment: None,
                row_sizes: Vec::new(),
            })?)?
        }
        _ => return Err(Error::Conflict),
    }
    Ok(deleted)
}

fn delete_rows(
    handles: &ColdTierHandles,
    directory: &SliceDirectory,
    seqs: SeqRange,
) -> Result<u64, Error> {
    let (mut left, mut deleted) = (KeyRange::default(), 0);
    loop {
        handles.check_open()?;
        let keys = hot_tier::keys_of_seqs(
            &handles.store.cluster_snapshot(),
            &Slice::of(directory),
            &left,
            seqs,
            DELETES_PER_COMMAND,
        )?;
        let Some((last, _)) = keys.last() else {
            return Ok(deleted);
        };
        left.at_least(last);
        let write = TableWrite {
            table: directory.table,
            schema_version: handles
                .state
                .catalog()
                .table_by_number(directory.table)
                .ok_or(Error::Conflict)?
                .def
                .schema_version,
            scope: directory.scope.clone(),
            omits_old_rows: true,
            authors: Author::only(None),
            mutations: keys
                .into_iter()
                .map(|(key, old_seq)| Mutation::Delete {
                    old_seq,
                    old: None,
                    key: Some(key),
                })
                .collect(),
        };
        let command = WriteCommand {
            time: Timestamp::now(),
            writes: vec![write],
            ..WriteCommand::default()
        };
        match handles.proposer.propose_blocking(Command::Write(command))? {
            ApplyResult::Written(outcome) => deleted += outcome.rows,
            ApplyResult::Rejected(
                Rejection::Stale | Rejection::SchemaChanged { .. } | Rejection::NoSuchTable { .. },
            ) => return Err(Error::Conflict),
            ApplyResult::Rejected(Rejection::ForeignKey {
                table, constraint, ..
            }) => {
                let catalog = handles.state.catalog();
                let child = catalog.table_by_number(table).ok_or(Error::Conflict)?;
                let table = child.def.id.clone();
                return Err(Error::NeededByConstraint { constraint, table });
            }
            other => return Err(unexpected(other)),
        }
    }
}

//! Reconciles storage directories with the database, and deletes the files that were replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use kalam_model::{
    FileRecordChange, FileTask, RaftGroup, ReplacedFile, SeqId, SliceDirectory, UploadId,
};
use kalam_segment::{block_on_all, file_names, uploaded_file};
use kalam_state::{Error, SliceName};
use kalam_store::Slice;
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::cold_tier::{self, directories};
use kalam_store::system_records::{DIRECTORIES, EmptyKey, FileTasksOf};

use super::handles::ColdTierHandles;

/// The number of directories or files that are processed concurrently.
pub(super) const CONCURRENCY: usize = 32;

/// Reconciles all directories of these slices that this node maintains. Returns the failures by slice.
pub(super) fn reconcile_slices(
    handles: &mut ColdTierHandles,
    slices: &BTreeSet<SliceName>,
) -> Result<BTreeMap<Slice, Error>, Error> {
    let mut failures = BTreeMap::new();
    for maintainer in handles.maintainers() {
        failures.extend(reconcile_slices_as(handles, *maintainer, slices)?);
    }
    Ok(failures)
}

/// Reconciles one maintainer's directories of these slices, including those without recorded work, because a restored
/// backup has no record of the changes that followed it. Returns the failures by slice.
pub(super) fn reconcile_slices_as(
    handles: &mut ColdTierHandles,
    maintainer: Maintainer,
    slices: &BTreeSet<SliceName>,
) -> Result<BTreeMap<Slice, Error>, Error> {
    let (mut requested, mut directories) = (Vec::new(), BTreeSet::new());
    let snapshot = handles.snapshot_for(maintainer);
    for (table, scope) in slices {
        requested.extend(
            maintainer
                .tasks()
                .under(&snapshot, &FileTasksOf(&Slice::new(*table, scope)))?,
        );
        directories.extend(cold_tier::directories_of(&snapshot, *table, scope)?);
    }
    drop(snapshot);
    directories.extend(requested.iter().filter_map(directory_of).cloned());
    let directories = Vec::from_iter(directories);
    let failures = reconcile_directories(handles, maintainer, &directories)?;
    requested.retain(|requested| {
        failures
            .iter()
            .all(|(failed, _)| directory_of(requested) != Some(failed))
    });
    let done = Vec::from_iter(requested.into_iter().map(FileRecordChange::DeleteTask));
    handles.commit(maintainer, &done)?;
    Ok(failures
        .into_iter()
        .map(|(directory, error)| (Slice::of(directory), error))
        .collect())
}

pub(super) fn directory_of((work, _): &(FileTask, SeqId)) -> Option<&SliceDirectory> {
    match work {
        FileTask::Folder(directory) => Some(directory),
        _ => None,
    }
}

/// Reconciles those of the directories that belong to a maintainer, and returns the failures.
pub(super) fn reconcile_directories<'a>(
    handles: &mut ColdTierHandles,
    maintainer: Maintainer,
    all: &'a [SliceDirectory],
) -> Result<Vec<(&'a SliceDirectory, Error)>, Error> {
    let (mut maintained, mut failures) = (Vec::new(), Vec::new());
    for directory in all {
        if handles.maintainer_of(&directory.place.storage)? == Some(maintainer) {
            maintained.push(directory);
        }
    }
    for chunk in maintained.chunks(CONCURRENCY) {
        failures.extend(reconcile_concurrently(handles, maintainer, chunk)?);
    }
    Ok(failures)
}

/// Writes the manifests, records the unlisted files, moves them to `.replaced/`, and releases the empty directories.
///
/// A directory that belongs to another slice by now is skipped. So is a released directory on a single node, which has
/// emptied it before. In a cluster, a released directory can still contain files.
fn reconcile_concurrently<'a>(
    handles: &mut ColdTierHandles,
    maintainer: Maintainer,
    chunk: &[&'a SliceDirectory],
) -> Result<Vec<(&'a SliceDirectory, Error)>, Error> {
    if maintainer == Maintainer::Leader {
        handles.proposer.confirm_term(RaftGroup::MAIN)?;
    }
    let snapshot = &handles.durable_snapshot(maintainer)?;
    let (mut writing, mut failures) = (Vec::new(), Vec::new());
    for &directory in chunk {
        let owner = DIRECTORIES.get(snapshot, &directory.place)?;
        if !owner.map_or(maintainer != Maintainer::SingleNode, |owner| {
            owner == *directory
        }) {
            continue;
        }
        match handles.writable(&directory.place.storage) {
            Ok(storage) => writing.push(async move {
                let written =
                    directories::write_manifest(snapshot, &storage, directory, maintainer).await;
                (directory, storage, written)
            }),
            Err(error) => failures.push((directory, error)),
        }
    }

    let (mut moving, mut replaced) = (Vec::new(), Vec::new());
    for (directory, storage, written) in block_on_all(writing) {
        let directories::Differences {
            unlisted,
            missing,
            is_unused,
        } = match written {
            Ok(differences) => differences,
            Err(error) => {
                failures.push((directory, error.into()));
                continue;
            }
        };
        if let (Maintainer::Member, Some(peers)) = (maintainer, &handles.peers) {
            peers.refill.lock().extend(missing);
        }
        let sequence = handles.replaced_sequence(maintainer);
        let records = directories::replaced_records(
            snapshot,
            directory,
            &unlisted,
            handles.replaced_at(maintainer, directory.table),
            sequence,
        )?;
        replaced.extend(records.into_iter().map(FileRecordChange::PutReplaced));
        moving.push(async move {
            let moved = directories::move_to_replaced(&storage, &directory.place, &unlisted).await;
            (directory, is_unused, moved)
        });
    }
    handles.commit(maintainer, &replaced)?;

    let mut released = Vec::new();
    for (directory, is_unused, moved) in block_on_all(moving) {
        match moved {
            Ok(()) => released
                .extend(is_unused.then(|| FileRecordChange::ReleaseDirectory(directory.clone()))),
            Err(error) => failures.push((directory, error.into())),
        }
    }
    handles.commit(maintainer, &released)?;
    Ok(failures)
}

/// Deletes replaced files and their records. Returns the first storage error.
pub(super) fn remove_files(
    handles: &mut ColdTierHandles,
    maintainer: Maintainer,
    files: &[ReplacedFile],
) -> Result<Option<Error>, Error> {
    let mut failure = None;
    for chunk in files.chunks(CONCURRENCY) {
        let (mut removing, mut removed) = (Vec::new(), Vec::new());
        for file in chunk {
            // A member that was unreachable during DROP STORAGE still has records of that storage.
            if handles.maintainer_of(&file.place.storage)? != Some(maintainer) {
                removed.push(delete_record(file));
                continue;
            }
            let storage = handles.writable(&file.place.storage);
            removing.push(async move {
                if file.is_upload {
                    uploaded_file::remove(&*storage?, &file.place, UploadId(file.name.0)).await?;
                } else {
                    let path = file_names::path(&file.place, file.name);
                    storage?.remove(&file_names::replaced(&path)).await?;
                }
                Ok::<_, Error>(delete_record(file))
            });
        }
        for result in block_on_all(removing) {
            match result {
                Ok(change) => removed.push(change),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        handles.commit(maintainer, &removed)?;
    }
    Ok(failure)
}

pub(super) const fn delete_record(file: &ReplacedFile) -> FileRecordChange {
    FileRecordChange::DeleteReplaced {
        at: file.at,
        name: file.name,
    }
}

pub(super) fn replaced_files(
    handles: &ColdTierHandles,
    maintainer: Maintainer,
    is_selected: impl Fn(&ReplacedFile) -> bool,
) -> Result<Vec<ReplacedFile>, Error> {
    let mut found = Vec::new();
    maintainer
        .replaced()
        .visit(&handles.store.snapshot(), &EmptyKey, |file| {
            found.extend(is_selected(&file).then_some(file));
            ControlFlow::Continue(())
        })?;
    Ok(found)
}

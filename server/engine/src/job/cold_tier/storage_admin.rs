//! Administrative operations on a storage: probe it, drop it, or discard a damaged segment. They run on the cold tier
//! thread between rounds of jobs.

use std::ops::ControlFlow;

use kalam_model::topic::Author;
use kalam_model::{
    ApplyResult, Command, MetaCommand, Mutation, Rejection, SeqRange, SliceDirectory,
    StorageLocation, TableWrite, Timestamp, WriteCommand,
};
use kalam_segment::{Probe, block_on, file_names, storage_lease};
use kalam_store::system_records::{self, DIRECTORIES, EmptyKey};
use kalam_store::{KeyRange, Slice, Sync, cold_tier, hot_tier};

use super::file_maintenance;
use super::handles::ColdTierHandles;
use crate::error::Error;
use crate::propose::{expect_done, unexpected};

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
    let directories = DIRECTORIES.under(&handles.store.snapshot(), &id)?;
    if let Some(by) = find_reference(handles, id, &directories)? {
        return Err(Error::StorageInUse {
            id: id.to_owned(),
            by,
        });
    }
    let was_written = system_records::LEASES
        .get(&handles.store.snapshot(), id)?
        .is_some();
    let failure = was_written
        .then(|| clear(handles, id, &directories).err())
        .flatten();

    let mut batch = handles.store.batch();
    directories
        .iter()
        .for_each(|directory| DIRECTORIES.delete(&mut batch, &directory.place));
    for file in file_maintenance::replaced_files(handles, |file| file.place.storage == id)? {
        system_records::REPLACED.delete(&mut batch, &(file.at, file.name));
    }
    system_records::LEASES.delete(&mut batch, id);
    cold_tier::storage_owner::remove(&mut batch, id);
    batch.commit(Sync::Yes)?;
    handles.invalidate_lease(id);
    match handles
        .proposer
        .propose_blocking(Command::Meta(MetaCommand::DropStorage {
            id: id.to_owned(),
        }))? {
        ApplyResult::Rejected(_) => Err(Error::Conflict),
        other => expect_done(other).map(|()| failure),
    }
}

/// Describes a table, user or file that still refers to the storage, if there is one.
fn find_reference(
    handles: &ColdTierHandles,
    id: &str,
    directories: &[SliceDirectory],
) -> Result<Option<String>, Error> {
    let (snapshot, catalog) = (handles.store.snapshot(), handles.state.catalog());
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
    Ok(found)
}

fn clear(
    handles: &mut ColdTierHandles,
    id: &str,
    directories: &[SliceDirectory],
) -> Result<(), Error> {
    handles.invalidate_lease(id);
    let storage = handles.writable(id)?;
    if let Some((_, error)) = file_maintenance::reconcile_directories(handles, directories)?.pop() {
        return Err(error);
    }
    let replaced = file_maintenance::replaced_files(handles, |file| file.place.storage == id)?;
    file_maintenance::remove_files(handles, &replaced)?.map_or(Ok(()), Err)?;
    Ok(block_on(storage.remove(storage_lease::FILE))?)
}

/// Discards a damaged segment. Its rows are removed with ordinary deletes, so that subscribers are notified, and then
/// the empty segment is removed.
pub(super) fn discard(
    handles: &mut ColdTierHandles,
    storage: String,
    path: &str,
) -> Result<u64, Error> {
    let not_found = || Error::SegmentNotFound(path.to_owned());
    let location = StorageLocation {
        storage,
        folder: path.rsplit_once('/').ok_or_else(not_found)?.0.to_owned(),
    };
    let directory = DIRECTORIES
        .get(&handles.store.snapshot(), &location)?
        .ok_or_else(not_found)?;
    let segments = cold_tier::segments(
        &handles.store.snapshot(),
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
    match block_on(kalam_segment::verify(
        &*handles.writable(&location.storage)?,
        segment,
    )) {
        Ok(()) => return Err(Error::NotDamaged(path.to_owned())),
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
            &handles.store.snapshot(),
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
            request: None,
        };
        match handles.proposer.propose_blocking(Command::Write(command))? {
            ApplyResult::Written(outcome) => deleted += outcome.rows,
            ApplyResult::Rejected(
                Rejection::Stale | Rejection::SchemaChanged { .. } | Rejection::NoSuchTable { .. },
            ) => return Err(Error::Conflict),
            other => return Err(unexpected(other)),
        }
    }
}

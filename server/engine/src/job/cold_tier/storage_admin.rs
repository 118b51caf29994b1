//! Administrative operations on a storage: probe it, drop it, or discard a damaged segment. They run on the cold tier
//! thread between rounds of jobs.

use std::ops::ControlFlow;

use kalam_model::topic::Author;
use kalam_model::{
    Applied, Command, MetaCommand, Mutation, Place, Rejection, SeqRange, SliceFolder, TableWrite,
    Timestamp, WriteCommand,
};
use kalam_segment::{Probe, lease, names, wait};
use kalam_store::meta::{self, FOLDERS, Whole};
use kalam_store::{KeyRange, Slice, Sync, cold, hot};

use super::file_maintenance;
use super::handles::Tools;
use crate::error::Error;
use crate::propose::{done, unexpected};

/// The number of deletes per command. A key can be up to 4 KB long.
const DISCARDED_AT_ONCE: usize = 2_048;

pub(super) fn probe(tools: &mut Tools, id: &str) -> Result<Probe, Error> {
    let storage = match tools.storage(id) {
        Ok(storage) => storage,
        Err(error) => {
            return Ok(Probe {
                error: Some(storage_error(error)?),
                ..Probe::default()
            });
        }
    };
    storage.forget_failures();
    tools.forget_lease(id);
    Ok(match tools.writable(id) {
        Ok(_) => wait(storage.probe()),
        Err(error) => wait(storage.probe_reads(storage_error(error)?)),
    })
}

/// An error of the storage is a finding of the probe. Any other error fails the probe.
fn storage_error(error: Error) -> Result<kalam_segment::Error, Error> {
    match error {
        Error::Store(kalam_store::Error::Files(error)) => Ok(error),
        other => Err(other),
    }
}

/// Drops a storage. This also works if the storage is permanently unreachable, in which case the result says why its
/// files were left behind.
pub(super) fn remove(tools: &mut Tools, id: &str) -> Result<Option<Error>, Error> {
    let folders = FOLDERS.under(&tools.store.snapshot(), &id)?;
    if let Some(by) = user_of(tools, id, &folders)? {
        return Err(Error::StorageInUse {
            id: id.to_owned(),
            by,
        });
    }
    let was_written = meta::LEASES.get(&tools.store.snapshot(), id)?.is_some();
    let failure = was_written
        .then(|| clear(tools, id, &folders).err())
        .flatten();

    let mut batch = tools.store.batch();
    folders
        .iter()
        .for_each(|folder| FOLDERS.delete(&mut batch, &folder.place));
    for file in file_maintenance::replaced_files(tools, |file| file.place.storage == id)? {
        meta::REPLACED.delete(&mut batch, &(file.at, file.name));
    }
    meta::LEASES.delete(&mut batch, id);
    cold::owner::forget(&mut batch, id);
    batch.commit(Sync::Yes)?;
    tools.forget_lease(id);
    match tools
        .proposer
        .propose_blocking(Command::Meta(MetaCommand::DropStorage {
            id: id.to_owned(),
        }))? {
        Applied::Rejected(_) => Err(Error::Conflict),
        other => done(other).map(|()| failure),
    }
}

/// Describes a table, user or file that still refers to the storage, if there is one.
fn user_of(tools: &Tools, id: &str, folders: &[SliceFolder]) -> Result<Option<String>, Error> {
    let (snapshot, catalog) = (tools.store.snapshot(), tools.published.catalog());
    if let Some(table) = catalog
        .tables()
        .find(|table| table.def.options.storage_id == id)
    {
        return Ok(Some(format!("it is assigned to table `{}`", table.def.id)));
    }
    let mut found = None;
    meta::USERS.visit(&snapshot, &Whole, |user| {
        if user.storage_id.as_deref() != Some(id) || user.purged_at.is_some() {
            return ControlFlow::Continue(());
        }
        found = Some(format!("it is assigned to user '{}'", user.id));
        ControlFlow::Break(())
    })?;
    for folder in folders.iter().filter(|_| found.is_none()) {
        if let Some(table) = catalog.table_by_number(folder.table)
            && cold::segments(&snapshot, &Slice::of(folder), SeqRange::ALL)?
                .iter()
                .any(|segment| segment.place == folder.place)
        {
            return Ok(Some(format!(
                "table `{0}` has files in it, which STORAGE COMPACT TABLE {0} can move",
                table.def.id
            )));
        }
    }
    Ok(found)
}

fn clear(tools: &mut Tools, id: &str, folders: &[SliceFolder]) -> Result<(), Error> {
    tools.forget_lease(id);
    let storage = tools.writable(id)?;
    if let Some((_, error)) = file_maintenance::put_in_order(tools, folders)?.pop() {
        return Err(error);
    }
    let replaced = file_maintenance::replaced_files(tools, |file| file.place.storage == id)?;
    file_maintenance::remove_files(tools, &replaced)?.map_or(Ok(()), Err)?;
    Ok(wait(storage.remove(lease::FILE))?)
}

/// Discards a damaged segment. Its rows are removed with ordinary deletes, so that subscribers are notified, and then
/// the empty segment is removed.
pub(super) fn discard(tools: &mut Tools, storage: String, path: &str) -> Result<u64, Error> {
    let not_found = || Error::SegmentNotFound(path.to_owned());
    let place = Place {
        storage,
        folder: path.rsplit_once('/').ok_or_else(not_found)?.0.to_owned(),
    };
    let folder = FOLDERS
        .get(&tools.store.snapshot(), &place)?
        .ok_or_else(not_found)?;
    let segments = cold::segments(&tools.store.snapshot(), &Slice::of(&folder), SeqRange::ALL)?;
    let segment = segments
        .iter()
        .find(|segment| segment.place == place && names::path(&place, segment.name) == path)
        .ok_or_else(not_found)?;
    // On an unmounted disk, every file is missing, including the lease. Checking the lease again detects that case.
    tools.forget_lease(&place.storage);
    match wait(kalam_segment::verify(
        &*tools.writable(&place.storage)?,
        segment,
    )) {
        Ok(()) => return Err(Error::NotDamaged(path.to_owned())),
        Err(error) if error.lost_file().is_none() => return Err(error.into()),
        Err(_) => {}
    }
    let deleted = delete_rows(tools, &folder, segment.seqs)?;
    match tools.proposer.propose_blocking(Command::BeginSegment {
        folder,
        seqs: segment.seqs,
    })? {
        Applied::Begun(begun) => done(tools.proposer.propose_blocking(Command::AddSegment {
            begun,
            segment: None,
        })?)?,
        _ => return Err(Error::Conflict),
    }
    Ok(deleted)
}

fn delete_rows(tools: &Tools, folder: &SliceFolder, seqs: SeqRange) -> Result<u64, Error> {
    let (mut left, mut deleted) = (KeyRange::default(), 0);
    loop {
        tools.check_open()?;
        let keys = hot::keys_of_seqs(
            &tools.store.snapshot(),
            &Slice::of(folder),
            &left,
            seqs,
            DISCARDED_AT_ONCE,
        )?;
        let Some((last, _)) = keys.last() else {
            return Ok(deleted);
        };
        left.at_least(last);
        let write = TableWrite {
            table: folder.table,
            schema_version: tools
                .published
                .catalog()
                .table_by_number(folder.table)
                .ok_or(Error::Conflict)?
                .def
                .schema_version,
            scope: folder.scope.clone(),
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
        match tools.proposer.propose_blocking(Command::Write(command))? {
            Applied::Written(outcome) => deleted += outcome.rows,
            Applied::Rejected(
                Rejection::Stale | Rejection::SchemaChanged { .. } | Rejection::NoSuchTable { .. },
            ) => return Err(Error::Conflict),
            other => return Err(unexpected(other)),
        }
    }
}

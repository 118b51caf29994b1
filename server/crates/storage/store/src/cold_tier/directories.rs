//! The storage directories of slices: choosing one for a slice, and reconciling its contents with the database.
//!
//! A single thread does this work and also builds all segments, so no file is being written while a directory is
//! reconciled. The exception is a cluster's bucket, to which the next leader may already be writing.

use std::collections::BTreeSet;

use kalam_model::{
    ReplacedFile, Scope, Segment, SeqId, SeqRange, SliceDirectory, StorageLocation, TableDef,
    TableNumber, Timestamp,
};
use kalam_segment::manifest::Manifest;
use kalam_segment::{Storage, file_names};

use super::file_records::Maintainer;
use super::read_segment::version_of;
use crate::error::Error;
use crate::key_encoding::Slice;
use crate::raft_groups;
use crate::row_layout::Layouts;
use crate::snapshot::Snapshot;
use crate::system_records::{self, DIRECTORIES};

/// Chooses the directory for a slice's new files. Pass the result to [`avoid_collision`], because the directory may be
/// taken.
pub fn choose(
    snapshot: &Snapshot,
    table: &TableDef,
    scope: &Scope,
) -> Result<SliceDirectory, Error> {
    let of_user = match scope {
        Scope::User(user) if table.options.use_user_storage => system_records::USERS
            .get(snapshot, user)?
            .and_then(|user| user.storage_id),
        _ => None,
    };
    let storage = of_user.unwrap_or_else(|| table.options.storage_id.clone());
    let templates = system_records::STORAGES
        .get(snapshot, &storage)?
        .map(|def| def.templates)
        .unwrap_or_default();
    let location = StorageLocation {
        storage,
        folder: file_names::directory(&templates, &table.id, scope),
    };
    let segments = super::segments(snapshot, &Slice::new(table.number, scope), SeqRange::ALL)?;
    let mut in_use = segments.into_iter().rev().map(|segment| segment.place);
    let older_name = file_names::directory_with_trailing_dots(&templates, &table.id, scope);
    let kept = in_use.find(|used| {
        let name = used.folder.trim_end_matches(&suffix(table.number));
        used.storage == location.storage && (name == location.folder || name == older_name)
    });
    Ok(SliceDirectory {
        table: table.number,
        scope: scope.clone(),
        place: kept.unwrap_or(location),
    })
}

/// Appends the table number to the directory's name until the directory is free.
///
/// A directory is taken if it belongs to another slice, such as one of a dropped table with the same name. It is also
/// taken if it has a manifest that this database does not know, because its files may be the only copy of their rows.
pub async fn avoid_collision(
    snapshot: &Snapshot,
    storage: &Storage,
    mut directory: SliceDirectory,
) -> Result<SliceDirectory, Error> {
    loop {
        match DIRECTORIES.get(snapshot, &directory.place)? {
            Some(owner) if owner == directory => return Ok(directory),
            Some(_) => {}
            None if storage
                .get(&manifest_path(&directory.place))
                .await?
                .is_none() =>
            {
                return Ok(directory);
            }
            None => {
                tracing::warn!(place = ?directory.place, "a directory contains segments that this database does not know; leaving it untouched")
            }
        }
        directory.place.folder += &suffix(directory.table);
    }
}

pub(crate) fn suffix(table: TableNumber) -> String {
    format!("~{}", table.0)
}

fn manifest_path(location: &StorageLocation) -> String {
    format!("{}/{}", location.folder, file_names::MANIFEST)
}

/// Returns whether a segment is in this directory and has the table's current columns.
pub fn is_current(
    layouts: &Layouts,
    directory: &SliceDirectory,
    segment: &Segment,
) -> Result<bool, Error> {
    let shape = |def: &TableDef| {
        Vec::from_iter(
            def.columns
                .iter()
                .map(|column| (column.id, column.name.clone(), column.data_type)),
        )
    };
    Ok(segment.place == directory.place
        && shape(version_of(layouts, segment)?) == shape(layouts.current()))
}

/// The differences between a directory and the database that [`write_manifest`] leaves to its caller.
pub struct Differences {
    /// The files that no segment refers to, nor ever will.
    pub unlisted: Vec<SeqId>,
    /// The segments whose files were not in the directory.
    pub missing: Vec<Segment>,
    /// Whether the slice has no segment in the directory.
    pub is_unused: bool,
}

/// Writes a directory's manifest, or removes it if the directory has no segments. This is the first step of reconciling
/// the directory. Unlisted files are moved afterwards, so that a crash never leaves a manifest without its files.
///
/// Everything in `snapshot` must be durable. On a single node, no segment may have been added since it was taken.
pub async fn write_manifest(
    snapshot: &Snapshot,
    storage: &Storage,
    directory: &SliceDirectory,
    maintainer: Maintainer,
) -> Result<Differences, Error> {
    let (location, slice) = (&directory.place, Slice::of(directory));
    let layouts = super::layouts(snapshot, directory.table)?;
    let mut segments = super::segments(snapshot, &slice, SeqRange::ALL)?;
    segments.retain(|segment| layouts.is_some() && segment.place == *location);
    let listed: BTreeSet<SeqId> = segments.iter().map(|segment| segment.name).collect();
    let files = storage.list(&location.folder).await?;
    let present: BTreeSet<SeqId> = files
        .iter()
        .filter_map(|file| file_names::segment_of(file))
        .collect();

    let is_missing = |segment: &&Segment| !present.contains(&segment.name);
    let missing = Vec::from_iter(segments.iter().filter(is_missing).cloned());

    // A restored backup can refer to files that were replaced after it was taken. Move them back. A leader must not,
    // because the next leader may have replaced them.
    if maintainer != Maintainer::Leader {
        for segment in &missing {
            let path = file_names::path(location, segment.name);
            storage.rename(&file_names::replaced(&path), &path).await?;
        }
    }
    match layouts.filter(|_| !listed.is_empty()) {
        Some(layouts) => {
            manifest(snapshot, &layouts, directory, segments)?
                .store(storage, &location.folder, &files)
                .await?;
        }
        None => Manifest::remove(storage, &location.folder, &files).await?,
    }
    for file in files
        .iter()
        .filter(|file| file.ends_with(file_names::UNFINISHED))
    {
        storage
            .remove(&format!("{}/{file}", location.folder))
            .await?;
    }

    let mut unlisted: Vec<SeqId> = present.difference(&listed).copied().collect();
    if maintainer != Maintainer::SingleNode
        && !raft_groups::is_stored_elsewhere(snapshot, &directory.scope)?
    {
        // Another node may still add a segment that is pending in the snapshot, or that was started after it.
        let last_seq = raft_groups::last_seq(snapshot, &slice)?;
        let pending = system_records::PENDING_SEGMENTS.get(snapshot, &slice)?;
        let pending = pending.map(|pending| pending.name);
        unlisted.retain(|name| *name <= last_seq && Some(*name) != pending);
    }
    Ok(Differences {
        unlisted,
        missing,
        is_unused: listed.is_empty(),
    })
}

/// Moves files to `.replaced/`. Commit their [`replaced_records`] first, so that a crash cannot orphan a file.
pub async fn move_to_replaced(
    storage: &Storage,
    location: &StorageLocation,
    files: &[SeqId],
) -> Result<(), Error> {
    for name in files {
        let path = file_names::path(location, *name);
        storage.rename(&path, &file_names::replaced(&path)).await?;
    }
    Ok(())
}

fn manifest(
    snapshot: &Snapshot,
    layouts: &Layouts,
    directory: &SliceDirectory,
    segments: Vec<Segment>,
) -> Result<Manifest, Error> {
    let slice = Slice::of(directory);
    let mut versions = vec![layouts.current()];
    let mut listed = Vec::with_capacity(segments.len());
    for segment in segments {
        versions.push(version_of(layouts, &segment)?);
        let dead = super::dead(snapshot, &slice, segment.name, segment.seqs)?;
        listed.push((segment, dead));
    }
    versions.sort_by_key(|def| def.schema_version);
    versions.dedup_by_key(|def| def.schema_version);
    Ok(Manifest {
        versions: versions
            .into_iter()
            .map(|def| TableDef::clone(def))
            .collect(),
        scope: directory.scope.clone(),
        segments: listed,
    })
}

/// Returns the records of files that are about to be replaced. A purged user's files get the time zero, which makes them
/// due for deletion immediately. So do the files of a group that has left this node.
pub fn replaced_records(
    snapshot: &Snapshot,
    directory: &SliceDirectory,
    files: &[SeqId],
    now: Timestamp,
    sequence: u64,
) -> Result<Vec<ReplacedFile>, Error> {
    let account = match &directory.scope {
        Scope::User(user) => system_records::USERS.get(snapshot, user)?,
        Scope::Shared => None,
    };
    let is_purged = account
        .as_ref()
        .is_some_and(|account| account.purged_at.is_some());
    let at = if is_purged || raft_groups::is_stored_elsewhere(snapshot, &directory.scope)? {
        Timestamp::default()
    } else {
        now
    };
    let user = account.map(|account| account.id);
    let record = |name: &SeqId| ReplacedFile {
        name: *name,
        place: directory.place.clone(),
        user: user.clone(),
        at,
        sequence,
        is_upload: false,
    };
    Ok(files.iter().map(record).collect())
}

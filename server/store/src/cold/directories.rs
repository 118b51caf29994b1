//! The folders of slices: which one a slice gets, and making it show what the database lists.
//!
//! One thread does all of this, and makes all segments: no file is under way while a folder is put in order.

use std::collections::BTreeSet;

use kalam_model::{
    Place, Scope, Segment, SeqId, SeqRange, SliceFolder, TableDef, TableNumber, Timestamp,
};
use kalam_segment::manifest::Manifest;
use kalam_segment::{Storage, names};

use super::file::version_of;
use crate::batch::Sync;
use crate::db::Store;
use crate::error::Error;
use crate::key::Slice;
use crate::layout::Layouts;
use crate::meta::{self, FOLDERS, REPLACED, Replaced};
use crate::snapshot::Snapshot;

/// Where new files of a slice go, unless [`avoid_others`] finds the folder taken.
pub fn choose(snapshot: &Snapshot, table: &TableDef, scope: &Scope) -> Result<SliceFolder, Error> {
    let of_user = match scope {
        Scope::User(user) if table.options.use_user_storage => meta::USERS
            .get(snapshot, user)?
            .and_then(|user| user.storage_id),
        _ => None,
    };
    let storage = of_user.unwrap_or_else(|| table.options.storage_id.clone());
    let templates = meta::STORAGES
        .get(snapshot, &storage)?
        .map(|def| def.templates)
        .unwrap_or_default();
    let place = Place {
        storage,
        folder: names::folder(&templates, &table.id, scope),
    };
    let segments = super::segments(snapshot, &Slice::new(table.number, scope), SeqRange::ALL)?;
    let mut in_use = segments.into_iter().rev().map(|segment| segment.place);
    let older_name = names::folder_with_trailing_dots(&templates, &table.id, scope);
    let kept = in_use.find(|used| {
        let name = used.folder.trim_end_matches(&suffix(table.number));
        used.storage == place.storage && (name == place.folder || name == older_name)
    });
    Ok(SliceFolder {
        table: table.number,
        scope: scope.clone(),
        place: kept.unwrap_or(place),
    })
}

/// Adds the table's number to the name while the folder is that of another slice, as of a dropped table of the same name, or
/// has a manifest that this database does not know: its files may be the only copy of their rows.
pub async fn avoid_others(
    snapshot: &Snapshot,
    storage: &Storage,
    mut folder: SliceFolder,
) -> Result<SliceFolder, Error> {
    loop {
        match FOLDERS.get(snapshot, &folder.place)? {
            Some(owner) if owner == folder => return Ok(folder),
            Some(_) => {}
            None if storage.get(&manifest_path(&folder.place)).await?.is_none() => {
                return Ok(folder);
            }
            None => {
                tracing::warn!(place = ?folder.place, "a folder has segments that this database does not list; it is left alone")
            }
        }
        folder.place.folder += &suffix(folder.table);
    }
}

fn suffix(table: TableNumber) -> String {
    format!("~{}", table.0)
}

fn manifest_path(place: &Place) -> String {
    format!("{}/{}", place.folder, names::MANIFEST)
}

/// Whether a segment is in that folder, and has the table's current columns.
pub fn is_current(
    layouts: &Layouts,
    folder: &SliceFolder,
    segment: &Segment,
) -> Result<bool, Error> {
    let shape = |def: &TableDef| {
        Vec::from_iter(
            def.columns
                .iter()
                .map(|column| (column.id, column.name.clone(), column.data_type)),
        )
    };
    Ok(segment.place == folder.place
        && shape(version_of(layouts, segment)?) == shape(layouts.current()))
}

/// Writes the manifest, then moves away each file that it does not list; a crash leaves no manifest without its files. A
/// folder without segments goes, and is free for others.
///
/// Everything in the snapshot is durable, and no segment was added since.
pub async fn put_in_order(
    store: &Store,
    snapshot: &Snapshot,
    storage: &Storage,
    folder: &SliceFolder,
    now: Timestamp,
) -> Result<(), Error> {
    let (place, slice) = (&folder.place, Slice::of(folder));
    let layouts = super::layouts(snapshot, folder.table)?;
    let mut segments = super::segments(snapshot, &slice, SeqRange::ALL)?;
    segments.retain(|segment| layouts.is_some() && segment.place == *place);
    let listed: BTreeSet<SeqId> = segments.iter().map(|segment| segment.name).collect();
    let files = storage.list(&place.folder).await?;
    let present: BTreeSet<SeqId> = files
        .iter()
        .filter_map(|file| names::segment_of(file))
        .collect();

    // A restored backup lists files that were replaced after it was made.
    for name in listed.difference(&present) {
        let path = names::path(place, *name);
        storage.rename(&names::replaced(&path), &path).await?;
    }
    let path = manifest_path(place);
    match layouts.filter(|_| !listed.is_empty()) {
        Some(layouts) => {
            let manifest = manifest(snapshot, &layouts, folder, segments)?.encode();
            if storage
                .get(&path)
                .await?
                .is_none_or(|stored| stored != manifest)
            {
                storage.put(&path, manifest.into()).await?;
            }
        }
        None => storage.remove(&path).await?,
    }
    for file in files
        .iter()
        .filter(|file| file.ends_with(names::UNFINISHED))
    {
        storage.remove(&format!("{}/{file}", place.folder)).await?;
    }

    let unlisted: Vec<SeqId> = present.difference(&listed).copied().collect();
    note_replaced(store, snapshot, folder, &unlisted, now)?;
    for name in unlisted {
        let path = names::path(place, name);
        storage.rename(&path, &names::replaced(&path)).await?;
    }
    if listed.is_empty() {
        let mut batch = store.batch();
        FOLDERS.delete(&mut batch, place);
        batch.commit(Sync::Yes)?;
    }
    Ok(())
}

fn manifest(
    snapshot: &Snapshot,
    layouts: &Layouts,
    folder: &SliceFolder,
    segments: Vec<Segment>,
) -> Result<Manifest, Error> {
    let slice = Slice::of(folder);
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
        scope: folder.scope.clone(),
        segments: listed,
    })
}

/// Before the files are moved, so that none is forgotten. Those of a purged user count as replaced long ago.
fn note_replaced(
    store: &Store,
    snapshot: &Snapshot,
    folder: &SliceFolder,
    files: &[SeqId],
    now: Timestamp,
) -> Result<(), Error> {
    let account = match &folder.scope {
        Scope::User(user) => meta::USERS.get(snapshot, user)?,
        Scope::Shared => None,
    };
    let is_purged = account
        .as_ref()
        .is_some_and(|account| account.purged_at.is_some());
    let at = if is_purged { Timestamp::default() } else { now };
    let user = account.map(|account| account.id);
    let mut batch = store.batch();
    for &name in files {
        let replaced = Replaced {
            name,
            place: folder.place.clone(),
            user: user.clone(),
            at,
            sequence: store.sequence(),
        };
        REPLACED.put(&mut batch, &(at, name), &replaced);
    }
    batch.commit(Sync::Yes)
}

impl Replaced {
    /// Whether a snapshot that may list the file is still read.
    pub fn is_in_use(&self, store: &Store) -> Result<bool, Error> {
        store.has_snapshot_before(self.sequence)
    }

    pub async fn remove(&self, storage: &Storage) -> Result<(), Error> {
        Ok(storage
            .remove(&names::replaced(&names::path(&self.place, self.name)))
            .await?)
    }
}

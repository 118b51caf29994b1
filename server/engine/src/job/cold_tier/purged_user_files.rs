//! Makes all replaced segments of a purged user due for removal, without the usual waiting time.

use std::collections::BTreeSet;

use kalam_model::{Place, Scope, TableKind, Timestamp, UserId};
use kalam_segment::{names, wait};
use kalam_store::Sync;
use kalam_store::cold::directories;
use kalam_store::meta::{REPLACED, Replaced};

use super::file_maintenance::replaced_files;
use super::handles::Tools;
use crate::error::Error;

/// Expires the replaced files that have a record. Returns their directories, by user.
pub(super) fn expire_recorded(
    tools: &Tools,
    users: &BTreeSet<UserId>,
) -> Result<BTreeSet<(UserId, Place)>, Error> {
    let mut places = BTreeSet::new();
    if users.is_empty() {
        return Ok(places);
    }
    let is_purged = |file: &Replaced| file.user.as_ref().is_some_and(|user| users.contains(user));
    let mut batch = tools.store.batch();
    for file in replaced_files(tools, is_purged)? {
        places.extend(file.user.clone().map(|user| (user, file.place.clone())));
        REPLACED.delete(&mut batch, &(file.at, file.name));
        let file = Replaced {
            at: Timestamp::default(),
            ..file
        };
        REPLACED.put(&mut batch, &(file.at, file.name), &file);
    }
    batch.commit(Sync::Yes)?;
    Ok(places)
}

/// Returns the directories that the user's segments would be written to.
pub(super) fn current_places(tools: &Tools, user: &UserId) -> Result<BTreeSet<Place>, Error> {
    let (snapshot, scope) = (tools.store.snapshot(), Scope::User(user.clone()));
    let catalog = tools.published.catalog();
    let tables = catalog
        .tables()
        .filter(|table| table.def.kind == TableKind::User);
    tables
        .map(|table| Ok(directories::choose(&snapshot, &table.def, &scope)?.place))
        .collect()
}

/// Expires every replaced file of a directory. A database that was restored from a backup has no record of the files
/// that were replaced after the backup, so the directory is listed.
pub(super) fn expire_listed(tools: &Tools, user: &UserId, place: &Place) -> Result<(), Error> {
    let storage = tools.storage(&place.storage)?;
    let files = wait(storage.list(&names::replaced(&place.folder)))?;
    let mut batch = tools.store.batch();
    for name in files.iter().filter_map(|file| names::segment_of(file)) {
        let file = Replaced {
            name,
            place: place.clone(),
            user: Some(user.clone()),
            at: Timestamp::default(),
            sequence: tools.store.sequence(),
        };
        REPLACED.put(&mut batch, &(file.at, name), &file);
    }
    if !batch.is_empty() {
        batch.commit(Sync::Yes)?;
    }
    Ok(())
}

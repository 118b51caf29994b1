//! Keeps the segment files in directories from using up the disk reserve. Buckets need no check, so a flush to a bucket
//! continues on a full disk.

use kalam_model::StorageLocation;
use kalam_segment::Storage;
use kalam_state::Error;
use kalam_store::Store;

/// The reason why a segment file is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FilePurpose {
    /// A flush of hot rows, which must leave the whole reserve free.
    Flush,
    /// A rewrite that replaces larger files, or a member's copy of a file. It may use half of the reserve.
    Upkeep,
}

/// Fails as a full storage does, so that the job waits and retries, unless the storage has room for `bytes`.
pub(super) fn check(
    store: &Store,
    storage: &Storage,
    place: &StorageLocation,
    bytes: u64,
    purpose: FilePurpose,
) -> Result<(), Error> {
    let Some(directory) = storage.directory() else {
        return Ok(());
    };
    let checked = match purpose {
        FilePurpose::Flush => store.check_room(directory, bytes),
        FilePurpose::Upkeep => store.check_room_for_upkeep(directory, bytes),
    };
    checked.map_err(|_| {
        Error::from(kalam_segment::Error::Full {
            storage: place.storage.clone(),
            path: place.folder.clone(),
        })
    })
}

/// Returns whether the storage is a directory whose disk has only its reserve left.
pub(super) fn is_at_reserve(store: &Store, storage: &Storage) -> bool {
    storage
        .directory()
        .is_some_and(|directory| store.check_room(directory, 0).is_err())
}

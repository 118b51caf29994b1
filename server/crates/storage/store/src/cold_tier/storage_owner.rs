//! Records the data directory that owns each storage. Only the owner may take the storage's lease.
//!
//! A copy of the data directory has the same bytes as the original, so nothing inside a file can tell the two apart.
//! The identity is therefore the inode number and birth time of the database directory, which the file system assigns.
//! Both survive a restart, a rename and a mount in another container. The device number, the path and the host name do
//! not.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::db::{Store, directory_error};
use crate::error::Error;
use crate::system_records::{STORAGE_OWNERS, STORAGES};
use crate::write_batch::{Batch, Sync};

/// The file system's identity of a database directory. The default stands for a database in memory.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DirectoryId {
    inode: u64,
    /// The birth time since the Unix epoch. It distinguishes the directory from an earlier one with the same inode
    /// number. Some file systems do not record it.
    born: Option<Duration>,
}

impl DirectoryId {
    pub fn of(store: &Store) -> Result<Self, Error> {
        let Some(directory) = store.directory() else {
            return Ok(Self::default());
        };
        Self::read(directory).map_err(|source| directory_error(directory, source))
    }

    fn read(directory: &Path) -> io::Result<Self> {
        let metadata = std::fs::metadata(directory)?;
        let created = metadata.created().ok();
        Ok(Self {
            inode: metadata.ino(),
            born: created.and_then(|time| time.duration_since(UNIX_EPOCH).ok()),
        })
    }

    /// Compares birth times only if both are known, because their availability also depends on the kernel and the
    /// container runtime, which may change.
    #[must_use]
    pub fn matches(self, other: Self) -> bool {
        self.inode == other.inode && self.born.zip(other.born).is_none_or(|(a, b)| a == b)
    }
}

/// Returns whether this data directory is a copy of the one that owns the storage.
pub fn is_copy(store: &Store, storage: &str) -> Result<bool, Error> {
    match STORAGE_OWNERS.get(&store.snapshot(), storage)? {
        Some(owner) => Ok(!owner.matches(DirectoryId::of(store)?)),
        None => Ok(false),
    }
}

/// Makes this data directory the owner of the storage.
pub fn take(store: &Store, storage: &str) -> Result<(), Error> {
    let mut batch = store.batch();
    STORAGE_OWNERS.put(&mut batch, storage, &DirectoryId::of(store)?);
    batch.commit(Sync::Yes)
}

/// Takes the storages that have no owner, because an older version of the server created them.
pub fn take_unowned(store: &Store) -> Result<(), Error> {
    let snapshot = store.snapshot();
    for def in STORAGES.all(&snapshot)? {
        if STORAGE_OWNERS.get(&snapshot, &def.id)?.is_none() {
            take(store, &def.id)?;
        }
    }
    Ok(())
}

/// Deletes the owner record of a storage that is being dropped.
pub fn remove(batch: &mut Batch, storage: &str) {
    STORAGE_OWNERS.delete(batch, storage);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn birth_times_are_compared_where_both_are_known() {
        let id = |inode, seconds: Option<u64>| DirectoryId {
            inode,
            born: seconds.map(Duration::from_secs),
        };
        assert!(id(7, Some(1)).matches(id(7, Some(1))));
        assert!(id(7, Some(1)).matches(id(7, None)));
        assert!(!id(7, Some(1)).matches(id(7, Some(2))));
        assert!(!id(7, Some(1)).matches(id(8, Some(1))));
        assert!(!id(7, None).matches(id(8, None)));
    }
}

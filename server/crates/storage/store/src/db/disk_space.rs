//! Measures free disk space, and defines the *reserve*: the space that new data must leave free, so that deletes,
//! sign-ins and RocksDB's own flushes and compactions keep working.

use std::ffi::CString;
use std::io;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{MutexGuard, PoisonError};

use super::{Store, StoreState};
use crate::error::Error;

/// The bounds of the default reserve. RocksDB needs the lower one to flush its memtables and start a new log. The upper
/// one keeps a large disk usable when it is nearly full.
const DEFAULT_RESERVE_BYTES_MIN: u64 = 64 << 20;
const DEFAULT_RESERVE_BYTES_MAX: u64 = 256 << 20;

/// The space that the default reserve leaves even on a tiny disk. RocksDB allocates half of it for an empty log.
const USABLE_BYTES_MIN: u64 = 32 << 20;

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub total_bytes: u64,
    /// The space that an unprivileged process can use, including the reserve.
    pub free_bytes: u64,
    pub reserve_bytes: u64,
}

impl DiskSpace {
    /// Returns the space that is available for new data.
    #[must_use]
    pub const fn room_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes)
    }
}

impl Store {
    /// Replaces the default reserve. Only the first call has an effect.
    pub fn set_reserve(&self, bytes: u64) {
        self.inner.reserve_bytes.get_or_init(|| bytes);
    }

    /// Measures the file system of the database. Returns `None` for an in-memory database, and if the file system does
    /// not report its size.
    #[must_use]
    pub fn disk_space(&self) -> Option<DiskSpace> {
        self.disk_space_at(self.directory()?)
    }

    /// Fails unless `bytes` can be written to `path` without using the reserve. The path need not exist yet. Only the
    /// file system of the database has a reserve.
    pub fn check_room(&self, path: &Path, bytes: u64) -> Result<(), Error> {
        require_room(self.disk_space_at(path), bytes)
    }

    /// Works like [`check_room`](Self::check_room), but allows half of the reserve. It is for files that let the server
    /// free space, or that it cannot do without.
    pub fn check_room_for_upkeep(&self, path: &Path, bytes: u64) -> Result<(), Error> {
        let halve = |space: DiskSpace| DiskSpace {
            reserve_bytes: space.reserve_bytes / 2,
            ..space
        };
        require_room(self.disk_space_at(path).map(halve), bytes)
    }

    /// Returns whether the memtables fit on the disk. A flush that runs out of space stops all writes.
    #[must_use]
    pub fn has_room_to_flush(&self) -> bool {
        self.disk_space()
            .is_none_or(|space| space.free_bytes > self.statistics().memtable_bytes)
    }

    /// Returns whether the last commit or fsync failed because the disk is full.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        self.inner.check_has_space().is_err()
    }

    fn disk_space_at(&self, path: &Path) -> Option<DiskSpace> {
        let device_of = |path: &Path| Some(path.metadata().ok()?.dev());
        let path = std::path::absolute(path).ok()?;
        let (existing, device) = path
            .ancestors()
            .find_map(|ancestor| Some((ancestor, device_of(ancestor)?)))?;
        // Some FUSE file systems report a size of zero.
        let (total_bytes, free_bytes) = total_and_free_bytes(existing)
            .ok()
            .filter(|(total_bytes, _)| *total_bytes > 0)?;
        let reserve_bytes = if self.directory().and_then(device_of) == Some(device) {
            let configured = self.inner.reserve_bytes.get().copied();
            configured.unwrap_or_else(|| default_reserve_bytes(total_bytes))
        } else {
            0
        };
        Some(DiskSpace {
            total_bytes,
            free_bytes,
            reserve_bytes,
        })
    }
}

impl StoreState {
    /// Runs a commit or an fsync, and records whether it failed because the disk is full.
    pub(crate) fn track_space(
        &self,
        write: impl FnOnce() -> Result<(), rocksdb::Error>,
    ) -> Result<(), Error> {
        let was_out_of_space = self.space_error().is_some();
        let result = write().map_err(Error::from_write);
        match &result {
            Err(Error::DiskFull(source)) => *self.space_error() = Some(source.clone()),
            Ok(()) if was_out_of_space => *self.space_error() = None,
            _ => {}
        }
        result
    }

    pub(super) fn check_has_space(&self) -> Result<(), Error> {
        let source = self.space_error().clone();
        source.map_or(Ok(()), |source| Err(Error::DiskFull(source)))
    }

    fn space_error(&self) -> MutexGuard<'_, Option<rocksdb::Error>> {
        self.out_of_space
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

fn require_room(space: Option<DiskSpace>, bytes: u64) -> Result<(), Error> {
    match space {
        Some(space) if space.room_bytes() < bytes.max(1) => Err(Error::NoRoom {
            bytes,
            free_bytes: space.free_bytes,
            reserve_bytes: space.reserve_bytes,
        }),
        // If a path cannot be measured, the write itself reports what is wrong with it.
        _ => Ok(()),
    }
}

fn default_reserve_bytes(total_bytes: u64) -> u64 {
    (total_bytes / 20)
        .clamp(DEFAULT_RESERVE_BYTES_MIN, DEFAULT_RESERVE_BYTES_MAX)
        .min(total_bytes / 2)
        .min(total_bytes.saturating_sub(USABLE_BYTES_MIN))
}

#[allow(clippy::unnecessary_cast)] // the types of the fields differ between platforms
fn total_and_free_bytes(path: &Path) -> io::Result<(u64, u64)> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut stats = MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: the path is a C string, and a successful call initialises the struct.
    let stats = unsafe {
        if libc::statvfs(path.as_ptr(), stats.as_mut_ptr()) != 0 {
            return Err(io::Error::last_os_error());
        }
        stats.assume_init()
    };
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize as u64);
    Ok((bytes(stats.f_blocks as u64), bytes(stats.f_bavail as u64)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_reserve_is_small_on_small_and_large_disks() {
        let reserve_mib = |total_mib: u64| default_reserve_bytes(total_mib << 20) >> 20;
        assert_eq!(
            [32, 64, 1_000, 2_000, 4_000_000].map(reserve_mib),
            [0, 32, 64, 100, 256]
        );
    }
}

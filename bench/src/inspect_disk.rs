//! Inspects the directory that the servers under test write to.

use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use crate::Failure;

/// Returns the total size of all files under a directory.
pub fn bytes_in(directory: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let size = entry.metadata().and_then(|metadata| {
            if metadata.is_dir() {
                bytes_in(&entry.path())
            } else {
                Ok(metadata.len())
            }
        });
        bytes += match size {
            // The server deletes files after a compaction, and a directory after a backup.
            Err(error) if error.kind() == ErrorKind::NotFound => 0,
            size => size?,
        };
    }
    Ok(bytes)
}

/// Returns whether a directory is on tmpfs, where acknowledged writes are not durable.
pub fn is_in_memory(directory: &Path) -> Result<bool, Failure> {
    let name = directory.display();
    let directory = std::fs::File::open(directory).map_err(|error| format!("{name}: {error}"))?;
    let mut metadata = MaybeUninit::<libc::statfs>::uninit();
    // SAFETY: the descriptor is open, and the pointer is valid for writing a `statfs`.
    if unsafe { libc::fstatfs(directory.as_raw_fd(), metadata.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error().into());
    }
    // SAFETY: the call succeeded, so it initialised the whole structure.
    let metadata = unsafe { metadata.assume_init() };
    Ok(metadata.f_type == libc::TMPFS_MAGIC)
}

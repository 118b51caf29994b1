//! Inspects the directory that the servers under test write to.

use std::io::ErrorKind;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use crate::Failure;

/// Returns the total size of all files under a directory.
pub fn bytes_in(directory: &Path) -> Result<u64, Failure> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        bytes += match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => bytes_in(&entry.path())?,
            Ok(metadata) => metadata.len(),
            // The server may have deleted the file after a compaction.
            Err(error) if error.kind() == ErrorKind::NotFound => 0,
            Err(error) => return Err(error.into()),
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
        return Err(std::io::Error::last_os_error().into());
    }
    // SAFETY: the call succeeded, so it initialised the whole structure.
    let metadata = unsafe { metadata.assume_init() };
    Ok(metadata.f_type == libc::TMPFS_MAGIC)
}

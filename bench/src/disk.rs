//! The disk that the servers under test write to.

use std::io::ErrorKind;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use crate::Failure;

/// Bytes of all files in `folder` and below.
pub fn bytes_in(folder: &Path) -> Result<u64, Failure> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        bytes += match entry.metadata() {
            Ok(about) if about.is_dir() => bytes_in(&entry.path())?,
            Ok(about) => about.len(),
            // The server removes files that it has merged into others.
            Err(error) if error.kind() == ErrorKind::NotFound => 0,
            Err(error) => return Err(error.into()),
        };
    }
    Ok(bytes)
}

/// Whether files in `folder` are only in memory, where nothing that is acknowledged is durable.
pub fn is_in_memory(folder: &Path) -> Result<bool, Failure> {
    let name = folder.display();
    let folder = std::fs::File::open(folder).map_err(|error| format!("{name}: {error}"))?;
    let mut about = MaybeUninit::<libc::statfs>::uninit();
    // SAFETY: the descriptor is open, and there is room for what the call writes.
    if unsafe { libc::fstatfs(folder.as_raw_fd(), about.as_mut_ptr()) } != 0 {
        return Err(std::io::Error::last_os_error().into());
    }
    // SAFETY: the call succeeded, so it has written all of it.
    let about = unsafe { about.assume_init() };
    Ok(about.f_type == libc::TMPFS_MAGIC)
}

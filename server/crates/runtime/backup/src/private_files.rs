//! File operations for backups and data directories. Both hold every user's rows and the server's keys, so only their
//! owner may access what is created here.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use kalam_store::Sync;

use crate::error::{Error, at};

/// The suffix of a file that is still being written.
pub(crate) const UNFINISHED: &str = ".tmp";

/// Creates a directory and its parents, unless they exist. Each new directory is durable.
pub(crate) fn create_directory(path: &Path) -> Result<(), Error> {
    let changed = create_directory_unsynced(path)?;
    changed.iter().try_for_each(|directory| sync(directory))
}

/// Creates a directory and its parents, unless they exist. Returns the directories that must be synced.
pub(crate) fn create_directory_unsynced(path: &Path) -> Result<Vec<PathBuf>, Error> {
    let is_missing = |above: &&Path| !above.as_os_str().is_empty() && !above.exists();
    let missing = path.ancestors().take_while(is_missing);
    let changed = Vec::from_iter(missing.map(|above| parent(above).to_owned()));
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700);
    builder.create(path).map_err(at(path))?;
    Ok(changed)
}

/// Creates a file that must not exist yet.
pub(crate) fn create_file(path: &Path) -> Result<File, Error> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    options.open(path).map_err(at(path))
}

/// Writes a new file, and starts writing it to the disk. A later [`sync`] then has little left to wait for.
pub(crate) fn write_new(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let mut file = create_file(path)?;
    file.write_all(bytes).map_err(at(path))?;
    start_writeback(&file);
    Ok(())
}

/// Creates or replaces a file atomically. With `Sync::Yes`, the change is durable once the file's directory is synced.
pub(crate) fn replace(path: &Path, bytes: &[u8], fsync: Sync) -> Result<(), Error> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(UNFINISHED);
    let unfinished = Path::new(&unfinished);
    remove_file(unfinished)?;
    write_new(unfinished, bytes)?;
    if fsync == Sync::Yes {
        sync(unfinished)?;
    }
    fs::rename(unfinished, path).map_err(at(path))
}

/// Makes a file or a directory durable.
pub(crate) fn sync(path: &Path) -> Result<(), Error> {
    let synced = File::open(path).and_then(|file| file.sync_all());
    synced.map_err(at(path))
}

/// Renames a file or directory durably.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    fs::rename(from, to).map_err(at(from))?;
    sync(parent(to))?;
    sync(parent(from))
}

/// Removes a file. A missing file is not an error.
pub(crate) fn remove_file(path: &Path) -> Result<(), Error> {
    unless_missing(fs::remove_file(path), path).map(drop)
}

/// Removes a directory with its contents. A missing directory is not an error.
pub(crate) fn remove_directory(path: &Path) -> Result<(), Error> {
    unless_missing(fs::remove_dir_all(path), path).map(drop)
}

/// Returns the names in a directory. A missing directory has none.
pub(crate) fn list(path: &Path) -> Result<Vec<String>, Error> {
    let entries = unless_missing(fs::read_dir(path), path)?;
    let mut names = Vec::new();
    for entry in entries.into_iter().flatten() {
        let name = entry.map_err(at(path))?.file_name();
        names.push(name.to_string_lossy().into_owned());
    }
    Ok(names)
}

/// Converts the error of a missing `path` to `None`.
pub(crate) fn unless_missing<T>(result: io::Result<T>, path: &Path) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(at(path)),
    }
}

pub(crate) fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

#[cfg(target_os = "linux")]
fn start_writeback(file: &File) {
    use std::os::fd::AsRawFd as _;
    // SAFETY: the descriptor is open, and the call accesses no memory. It is only a hint, so its result is ignored.
    unsafe {
        libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE);
    }
}

#[cfg(not(target_os = "linux"))]
fn start_writeback(_: &File) {}

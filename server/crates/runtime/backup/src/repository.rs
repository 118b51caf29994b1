//! A repository: the directory or bucket that holds backups.
//!
//! ```text
//! manifests/<id>.json       written last, and makes the backup complete
//! manifests/<id>.started    exists while the backup is being written
//! files/<id>-<name>         a part of a file; later backups may share it
//! log/                      the commits between backups
//! ```

use std::fmt;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kalam_segment::file_names::BACKUPS;
use kalam_segment::{Storage, block_on};
use kalam_store::{Store, Sync};

use crate::error::{Error, at};
use crate::manifest::{Manifest, Part};
use crate::private_files;
use crate::transfer::{Transfer, in_parallel};

pub(crate) const MANIFESTS: &str = "manifests";
pub(crate) const FILES: &str = "files";

/// The suffixes of the two files in [`MANIFESTS`].
pub(crate) const MANIFEST_SUFFIX: &str = ".json";
pub(crate) const MARKER_SUFFIX: &str = ".started";

/// The maximum size of the parts into which files are split. It bounds the memory that copying uses.
pub(crate) const PART_BYTES: u64 = 4 << 20;

/// The directory or bucket that holds backups. It displays as its path or name.
pub struct Repository(Backend);

/// The implementation behind a [`Repository`].
enum Backend {
    Directory(PathBuf),
    Bucket { storage: Arc<Storage>, name: String },
}

impl Repository {
    /// Returns the repository in a directory, which need not exist.
    pub(crate) fn in_directory(path: PathBuf) -> Self {
        Self(Backend::Directory(path))
    }

    /// Opens the repository in an existing directory, which may be the directory of a storage.
    pub fn find_in_directory(path: &Path) -> Result<Self, Error> {
        let path = path.to_owned();
        if private_files::unless_missing(fs::metadata(&path), &path)?.is_none() {
            return Err(Error::NoDirectory { path });
        }
        let is_storage = !path.join(MANIFESTS).exists() && path.join(BACKUPS).exists();
        let root = if is_storage { path.join(BACKUPS) } else { path };
        Ok(Self::in_directory(root))
    }

    /// Returns the repository in a bucket storage. `name` identifies the bucket in messages.
    #[must_use]
    pub fn in_bucket(storage: Arc<Storage>, name: String) -> Self {
        Self(Backend::Bucket { storage, name })
    }

    pub(crate) const fn is_bucket(&self) -> bool {
        matches!(self.0, Backend::Bucket { .. })
    }

    /// Fails if a directory that has held backups has disappeared.
    pub(crate) fn check_present(&self) -> Result<(), Error> {
        match &self.0 {
            Backend::Directory(root) if !root.join(MANIFESTS).exists() => {
                let path = root.join(MANIFESTS);
                Err(Error::NoDirectory { path })
            }
            _ => Ok(()),
        }
    }

    /// Returns the full name of a file, for messages.
    pub(crate) fn describe(&self, directory: &str, name: &str) -> String {
        match &self.0 {
            Backend::Directory(root) => root.join(directory).join(name).display().to_string(),
            Backend::Bucket { name: bucket, .. } => format!("{} of {bucket}", key(directory, name)),
        }
    }

    /// Creates the directories of the repository. Pass the result to [`sync_parts`](Self::sync_parts).
    pub(crate) fn create_directories(&self) -> Result<Vec<PathBuf>, Error> {
        let Backend::Directory(root) = &self.0 else {
            return Ok(Vec::new());
        };
        let mut changed = private_files::create_directory_unsynced(&root.join(MANIFESTS))?;
        changed.extend(private_files::create_directory_unsynced(&root.join(FILES))?);
        Ok(changed)
    }

    /// Creates a directory durably, unless it exists.
    pub(crate) fn create_directory(&self, directory: &str) -> Result<(), Error> {
        match &self.0 {
            Backend::Directory(root) => private_files::create_directory(&root.join(directory)),
            Backend::Bucket { .. } => Ok(()),
        }
    }

    /// Removes a directory whose files have been removed.
    pub(crate) fn remove_directory(&self, directory: &str) -> Result<(), Error> {
        match &self.0 {
            Backend::Directory(root) => private_files::remove_directory(&root.join(directory)),
            Backend::Bucket { .. } => Ok(()),
        }
    }

    /// Fails unless `bytes` can be written without using the server's disk reserve.
    pub(crate) fn check_room(&self, store: &Store, bytes: u64) -> Result<(), Error> {
        match &self.0 {
            Backend::Directory(root) => Ok(store.check_room(root, bytes)?),
            Backend::Bucket { .. } => Ok(()),
        }
    }

    pub(crate) fn list(&self, directory: &str) -> Result<Vec<String>, Error> {
        match &self.0 {
            Backend::Directory(root) => private_files::list(&root.join(directory)),
            Backend::Bucket { storage, .. } => {
                Ok(block_on(storage.list(&format!("{BACKUPS}/{directory}")))?)
            }
        }
    }

    /// Removes a file. A missing file is not an error.
    pub(crate) fn remove(&self, directory: &str, name: &str) -> Result<(), Error> {
        match &self.0 {
            Backend::Directory(root) => {
                private_files::remove_file(&root.join(directory).join(name))
            }
            Backend::Bucket { storage, .. } => Ok(block_on(storage.remove(&key(directory, name)))?),
        }
    }

    /// Removes files of one directory, in batches. A missing file is not an error.
    pub(crate) fn remove_all(&self, directory: &str, names: &[String]) -> Result<(), Error> {
        match &self.0 {
            Backend::Directory(_) => {
                in_parallel(names, |name| self.remove(directory, name)).map(drop)
            }
            Backend::Bucket { storage, .. } => Ok(block_on(
                storage.remove_all(&format!("{BACKUPS}/{directory}"), names),
            )?),
        }
    }

    /// Makes the creation and removal of the files in a directory durable.
    pub(crate) fn sync_directory(&self, directory: &str) -> Result<(), Error> {
        match &self.0 {
            Backend::Directory(root) => private_files::sync(&root.join(directory)),
            Backend::Bucket { .. } => Ok(()),
        }
    }

    /// Reads a whole file. Returns `None` if it is missing.
    pub(crate) fn read_file(&self, directory: &str, name: &str) -> Result<Option<Bytes>, Error> {
        match &self.0 {
            Backend::Directory(root) => {
                let path = root.join(directory).join(name);
                Ok(private_files::unless_missing(fs::read(&path), &path)?.map(Bytes::from))
            }
            Backend::Bucket { storage, .. } => Ok(block_on(storage.get(&key(directory, name)))?),
        }
    }

    /// Creates or replaces a file atomically.
    pub(crate) fn write_file(
        &self,
        directory: &str,
        name: &str,
        bytes: Vec<u8>,
        sync: Sync,
    ) -> Result<(), Error> {
        match &self.0 {
            Backend::Directory(root) => {
                private_files::replace(&root.join(directory).join(name), &bytes, sync)
            }
            Backend::Bucket { storage, .. } => {
                Ok(block_on(storage.put(&key(directory, name), bytes.into()))?)
            }
        }
    }

    /// Reads and checks the manifest of a backup. Returns `None` if it is missing.
    pub(crate) fn read_manifest(&self, id: &str) -> Result<Option<Manifest>, Error> {
        let decode = |bytes: Bytes| Manifest::decode(&bytes, id, &self.describe_manifest(id));
        let stored = self.read_file(MANIFESTS, &format!("{id}{MANIFEST_SUFFIX}"))?;
        stored.map(decode).transpose()
    }

    pub(crate) fn describe_manifest(&self, id: &str) -> String {
        self.describe(MANIFESTS, &format!("{id}{MANIFEST_SUFFIX}"))
    }

    /// Reads a part and verifies its checksum.
    pub(crate) fn read_part(&self, part: &Part) -> Result<Bytes, Error> {
        let found = match &self.0 {
            Backend::Directory(root) => read_start(&root.join(FILES).join(&part.file), part.bytes)?,
            Backend::Bucket { storage, .. } => {
                block_on(storage.get_range(&key(FILES, &part.file), 0..part.bytes))?
            }
        };
        let problem = match found {
            None => "is missing",
            Some(bytes) if bytes.len() as u64 != part.bytes => "is truncated",
            Some(bytes) if crc32c::crc32c(&bytes) != part.crc32c => "does not match its checksum",
            Some(bytes) => return Ok(bytes),
        };
        let file = self.describe(FILES, &part.file);
        Err(Error::Damaged { file, problem })
    }

    /// Writes a new part. It is durable only after [`sync_parts`](Self::sync_parts).
    pub(crate) fn write_part(
        &self,
        file: String,
        bytes: &[u8],
        transfer: &Transfer<'_>,
    ) -> Result<Part, Error> {
        match &self.0 {
            Backend::Directory(root) => {
                let path = root.join(FILES).join(&file);
                transfer.check_room(&path, bytes.len() as u64)?;
                private_files::write_new(&path, bytes)?;
            }
            Backend::Bucket { storage, .. } => {
                block_on(storage.put(&key(FILES, &file), Bytes::copy_from_slice(bytes)))?;
            }
        }
        Ok(Part {
            file,
            bytes: bytes.len() as u64,
            crc32c: crc32c::crc32c(bytes),
        })
    }

    /// Makes parts and new directories durable. Syncing them together is much faster than syncing each one as it is
    /// written.
    pub(crate) fn sync_parts(
        &self,
        parts: &[&Part],
        directories: Vec<PathBuf>,
    ) -> Result<(), Error> {
        let Backend::Directory(root) = &self.0 else {
            return Ok(());
        };
        let (mut paths, files) = (directories, root.join(FILES));
        paths.extend(parts.iter().map(|part| files.join(&part.file)));
        paths.push(files);
        in_parallel(&paths, |path| private_files::sync(path)).map(drop)
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Backend::Directory(root) => write!(f, "{}", root.display()),
            Backend::Bucket { name, .. } => f.write_str(name),
        }
    }
}

/// Returns the path of a file within a bucket storage.
fn key(directory: &str, name: &str) -> String {
    format!("{BACKUPS}/{directory}/{name}")
}

/// Reads up to `bytes` bytes of a file. Returns `None` if it is missing.
fn read_start(path: &Path, bytes: u64) -> Result<Option<Bytes>, Error> {
    let Some(file) = private_files::unless_missing(File::open(path), path)? else {
        return Ok(None);
    };
    let mut start = Vec::with_capacity(bytes.min(PART_BYTES) as usize);
    file.take(bytes).read_to_end(&mut start).map_err(at(path))?;
    Ok(Some(start.into()))
}

//! The storage backend for a local directory. object_store's own backend is not used, because it never calls fsync and
//! hides its temporary files.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use object_store::UpdateVersion;

use super::VersionedFile;
use crate::file_names::UNFINISHED;

/// The number of attempts to create a file, whose directory another thread removes if it finds it empty.
const CREATE_ATTEMPTS: u32 = 8;

/// A storage in a local directory. Subdirectories are created with their first file and removed with their last.
pub(crate) struct FilesystemBackend {
    pub root: PathBuf,
    pub before_change: fn() -> io::Result<()>,
}

/// A file under its temporary name. Dropping it frees its space, unless it was renamed.
pub(super) struct UnfinishedFile {
    file: File,
    path: Option<PathBuf>,
}

impl Drop for UnfinishedFile {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            let _ = fs::remove_file(path);
        }
    }
}

impl FilesystemBackend {
    pub fn put(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.finish(path, None, bytes)
    }

    /// Appends to a file that was `started`, or starts one.
    pub(super) fn append(
        &self,
        path: &str,
        started: Option<UnfinishedFile>,
        bytes: &[u8],
    ) -> io::Result<UnfinishedFile> {
        let mut unfinished = started.map_or_else(|| self.start(path), Ok)?;
        self.change(|| unfinished.file.write_all(bytes))?;
        Ok(unfinished)
    }

    /// Appends the last bytes, and gives the file its name durably.
    pub(super) fn finish(
        &self,
        path: &str,
        started: Option<UnfinishedFile>,
        bytes: &[u8],
    ) -> io::Result<()> {
        let (mut unfinished, target) = (self.append(path, started, bytes)?, self.root.join(path));
        self.change(|| unfinished.file.sync_all())?;
        self.change(|| fs::rename(self.unfinished_path(path), &target))?;
        unfinished.path = None;
        self.sync_directory(parent(&target))
    }

    pub fn remove(&self, path: &str) -> io::Result<()> {
        let path = self.root.join(path);
        unless_missing(self.change(|| fs::remove_file(&path)))?;
        self.prune_and_sync(parent(&path))
    }

    pub fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let (from, to) = (self.root.join(from), self.root.join(to));
        if from.try_exists()? {
            self.create_directory(parent(&to))?;
            self.change(|| fs::rename(&from, &to))?;
            self.sync_directory(parent(&to))?;
        }
        self.prune_and_sync(parent(&from))
    }

    pub fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in unless_missing(fs::read_dir(self.root.join(directory)))?
            .into_iter()
            .flatten()
        {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                names.extend(entry.file_name().into_string());
            }
        }
        Ok(names)
    }

    pub fn get_range(&self, path: &str, range: Range<u64>) -> io::Result<Option<Bytes>> {
        let Some(mut file) = unless_missing(File::open(self.root.join(path)))? else {
            return Ok(None);
        };
        let length = range
            .end
            .min(file.metadata()?.len())
            .saturating_sub(range.start);
        let mut bytes = vec![0; length as usize];
        file.seek(SeekFrom::Start(range.start))?;
        file.read_exact(&mut bytes)?;
        Ok(Some(bytes.into()))
    }

    /// Reads a whole file. Its contents serve as its version.
    pub fn get_versioned(&self, path: &str) -> io::Result<Option<VersionedFile>> {
        let version = UpdateVersion {
            e_tag: None,
            version: None,
        };
        Ok(self
            .get_range(path, 0..u64::MAX)?
            .map(|bytes| VersionedFile { bytes, version }))
    }

    pub fn put_if(
        &self,
        path: &str,
        bytes: &[u8],
        seen: Option<&VersionedFile>,
    ) -> io::Result<bool> {
        self.create_directory(&self.root)?;
        let lock = File::create(self.root.join(".lock"))?;
        lock.lock()?;
        let is_unchanged =
            self.get_range(path, 0..u64::MAX)?.as_ref() == seen.map(|seen| &seen.bytes);
        if is_unchanged {
            self.put(path, bytes)?;
        }
        Ok(is_unchanged)
    }

    fn unfinished_path(&self, path: &str) -> PathBuf {
        self.root.join(format!("{path}{UNFINISHED}"))
    }

    fn start(&self, path: &str) -> io::Result<UnfinishedFile> {
        let path = self.unfinished_path(path);
        let create = || {
            self.create_directory(parent(&path))?;
            self.change(|| File::create(&path))
        };
        let created = (1..CREATE_ATTEMPTS).find_map(|_| unless_missing(create()).transpose());
        let file = created.unwrap_or_else(create)?;
        Ok(UnfinishedFile {
            file,
            path: Some(path),
        })
    }

    /// Creates a directory and its parents, accessible only to the owner, like the data directory.
    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        if directory.is_dir() {
            return Ok(());
        }
        self.create_directory(parent(directory))?;
        // With `recursive`, it is no error if another thread has just created the directory.
        self.change(|| {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory)
        })?;
        self.sync_directory(parent(directory))
    }

    /// Removes `directory` and its parents while they are empty, then syncs so that a file's removal is durable.
    fn prune_and_sync(&self, mut directory: &Path) -> io::Result<()> {
        while directory != self.root
            && unless_missing(self.change(|| fs::remove_dir(directory))).is_ok()
        {
            directory = parent(directory);
        }
        unless_missing(self.sync_directory(directory)).map(drop)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        self.change(|| File::open(directory)?.sync_all())
    }

    fn change<T>(&self, operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        (self.before_change)()?;
        operation()
    }
}

fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

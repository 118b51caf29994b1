//! A common interface for directories and object store buckets. Paths are relative and use `/` as the separator.

mod bucket;
pub(crate) mod bucket_client;
mod content_md5;
mod file_writer;
mod filesystem;
mod probe;

use std::io;
use std::ops::Range;

use bytes::Bytes;
use object_store::UpdateVersion;

pub(crate) use bucket::Bucket;
pub use file_writer::FileWriter;
pub(crate) use filesystem::FilesystemBackend;
pub use probe::{Probe, Warning};

use crate::error::Error;
use crate::replicas::SharedReplicas;

/// The implementation behind a [`Storage`].
pub(crate) enum Backend {
    /// A local directory. Its operations block the thread, as RocksDB reads do.
    Filesystem(FilesystemBackend),
    Bucket(Bucket),
}

/// An open storage: a directory or a bucket that holds segment files.
pub struct Storage {
    pub(crate) id: String,
    pub(crate) backend: Backend,
    pub(crate) replicas: SharedReplicas,
}

/// The contents of a small file, with the version needed for a conditional write.
pub(crate) struct VersionedFile {
    pub bytes: Bytes,
    version: UpdateVersion,
}

/// Calls a method on whichever backend the storage has, and adds the path to any error.
macro_rules! either {
    ($storage:ident.$method:ident($path:ident $(, $argument:expr)*)) => {
        match &$storage.backend {
            Backend::Filesystem(directory) => directory.$method($path $(, $argument)*),
            Backend::Bucket(bucket) => Box::pin(bucket.$method($path $(, $argument)*)).await,
        }
        .map_err(|cause| $storage.failure($path, &cause))
    };
}

impl Storage {
    #[must_use]
    pub fn is_bucket(&self) -> bool {
        matches!(self.backend, Backend::Bucket(_))
    }

    /// Returns the root directory, or `None` for a bucket.
    #[must_use]
    pub fn directory(&self) -> Option<&std::path::Path> {
        match &self.backend {
            Backend::Filesystem(backend) => Some(&backend.root),
            Backend::Bucket(_) => None,
        }
    }

    /// Writes a file atomically and durably.
    pub async fn put(&self, path: &str, bytes: Bytes) -> Result<(), Error> {
        either!(self.put(path, &bytes))
    }

    /// Removes a file. A missing file is not an error.
    pub async fn remove(&self, path: &str) -> Result<(), Error> {
        either!(self.remove(path))
    }

    /// Removes files of one directory. A bucket deletes them in batches. A missing file is not an error.
    pub async fn remove_all(&self, directory: &str, names: &[String]) -> Result<(), Error> {
        let mut paths = names.iter().map(|name| format!("{directory}/{name}"));
        match &self.backend {
            Backend::Filesystem(backend) => paths.try_for_each(|path| backend.remove(&path)),
            Backend::Bucket(bucket) => Box::pin(bucket.remove_all(paths.collect())).await,
        }
        .map_err(|cause| self.failure(directory, &cause))
    }

    /// Moves a file. At all times it exists under at least one of the two paths. A missing file is not an error.
    pub async fn rename(&self, from: &str, to: &str) -> Result<(), Error> {
        either!(self.rename(from, to))
    }

    /// Lists the files directly inside a directory. Reading rows never requires a listing.
    pub async fn list(&self, directory: &str) -> Result<Vec<String>, Error> {
        either!(self.list(directory))
    }

    /// Reads a byte range. Returns fewer bytes if the file is too short, and `None` if it is missing.
    pub async fn get_range(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>, Error> {
        either!(self.get_range(path, range))
    }

    /// Reads a whole file. Returns `None` if it is missing.
    pub async fn get(&self, path: &str) -> Result<Option<Bytes>, Error> {
        Ok(self.get_versioned(path).await?.map(|file| file.bytes))
    }

    pub(crate) async fn get_versioned(&self, path: &str) -> Result<Option<VersionedFile>, Error> {
        either!(self.get_versioned(path))
    }

    /// Writes a file only if it is still at the version `seen`. Returns false if it has changed.
    pub(crate) async fn put_if(
        &self,
        path: &str,
        bytes: Bytes,
        seen: Option<&VersionedFile>,
    ) -> Result<bool, Error> {
        either!(self.put_if(path, &bytes, seen))
    }

    /// Fails while a bucket's circuit breaker for writes is open after an outage.
    pub fn check_ready(&self) -> Result<(), Error> {
        match &self.backend {
            Backend::Filesystem(_) => Ok(()),
            Backend::Bucket(bucket) => bucket
                .check_ready()
                .map_err(|cause| self.failure("new files", &cause)),
        }
    }

    /// Returns the runtime of a bucket's requests, on which a caller can wait for the bucket in the background.
    #[must_use]
    pub fn runtime(&self) -> Option<tokio::runtime::Handle> {
        match &self.backend {
            Backend::Filesystem(_) => None,
            Backend::Bucket(bucket) => bucket.runtime.clone(),
        }
    }

    /// Resets the circuit breakers, so that the next request is sent regardless of earlier failures.
    pub fn reset_circuit_breakers(&self) {
        if let Backend::Bucket(bucket) = &self.backend {
            bucket.reset_circuit_breakers();
        }
    }

    fn failure(&self, path: &str, cause: &io::Error) -> Error {
        let (storage, path) = (self.id.clone(), path.to_owned());
        match cause.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Error::Full { storage, path }
            }
            _ => Error::Unavailable {
                storage,
                path,
                cause: cause.to_string(),
            },
        }
    }
}

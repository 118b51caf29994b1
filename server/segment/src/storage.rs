//! A folder or a bucket, behind the same few operations. Paths are relative, with `/`.

mod bucket;
pub(crate) mod client;
mod filesystem;
mod probe;

use std::io;
use std::ops::Range;

use bytes::Bytes;
use object_store::UpdateVersion;

pub(crate) use bucket::Bucket;
pub(crate) use filesystem::Folder;
pub use probe::{Probe, Warning};

use crate::error::Error;

pub(crate) enum Backend {
    /// Blocks, as reads of RocksDB do.
    Folder(Folder),
    Bucket(Bucket),
}

/// Where files lie.
pub struct Storage {
    pub(crate) id: String,
    pub(crate) backend: Backend,
}

/// A small file, and what tells this content from the next.
pub(crate) struct Versioned {
    pub bytes: Bytes,
    version: UpdateVersion,
}

/// Calls the same method of either backend, and names the file in an error.
macro_rules! either {
    ($storage:ident.$method:ident($path:ident $(, $argument:expr)*)) => {
        match &$storage.backend {
            Backend::Folder(folder) => folder.$method($path $(, $argument)*),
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

    /// The file is there as a whole, and durable, or is as it was.
    pub async fn put(&self, path: &str, bytes: Bytes) -> Result<(), Error> {
        either!(self.put(path, &bytes))
    }

    /// A file that is missing stays so.
    pub async fn remove(&self, path: &str) -> Result<(), Error> {
        either!(self.remove(path))
    }

    /// At every moment the file is in one of the two places at least. One that is missing stays so.
    pub async fn rename(&self, from: &str, to: &str) -> Result<(), Error> {
        either!(self.rename(from, to))
    }

    /// The names of the files directly in a folder. No read of rows needs it.
    pub async fn list(&self, folder: &str) -> Result<Vec<String>, Error> {
        either!(self.list(folder))
    }

    /// Fewer bytes if the file ends before the range does; `None` if it is missing.
    pub async fn get_range(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>, Error> {
        either!(self.get_range(path, range))
    }

    /// A whole file; `None` if it is missing.
    pub async fn get(&self, path: &str) -> Result<Option<Bytes>, Error> {
        Ok(self.get_versioned(path).await?.map(|file| file.bytes))
    }

    pub(crate) async fn get_versioned(&self, path: &str) -> Result<Option<Versioned>, Error> {
        either!(self.get_versioned(path))
    }

    /// False, and nothing is written, unless the file is still as it was `seen`.
    pub(crate) async fn put_if(
        &self,
        path: &str,
        bytes: Bytes,
        seen: Option<&Versioned>,
    ) -> Result<bool, Error> {
        either!(self.put_if(path, &bytes, seen))
    }

    /// Fails while a bucket is paused for writes after an outage.
    pub fn check_ready(&self) -> Result<(), Error> {
        match &self.backend {
            Backend::Folder(_) => Ok(()),
            Backend::Bucket(bucket) => bucket
                .check_ready()
                .map_err(|cause| self.failure("new files", &cause)),
        }
    }

    /// Lets the next request through, whatever failed before.
    pub fn forget_failures(&self) {
        if let Backend::Bucket(bucket) = &self.backend {
            bucket.forget_failures();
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

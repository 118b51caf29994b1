//! The probe behind STORAGE CHECK. It tests which operations work on a storage and detects risky bucket settings.

use std::io;

use super::{Backend, Storage};
use crate::error::Error;
use crate::storage_lease;

const FILE: &str = "kalamdb.check";
const MOVED_FILE: &str = "kalamdb.moved.check";
const CONTENT: &[u8] = b"KalamDB";

/// The result of a probe. An operation that could not be tried counts as failed.
#[derive(Debug, Default)]
pub struct Probe {
    pub readable: bool,
    pub writable: bool,
    pub listable: bool,
    pub deletable: bool,
    /// The first failure.
    pub error: Option<Error>,
    pub warnings: Vec<Warning>,
}

/// A risky setting of a bucket that otherwise works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Warning {
    KeepsVersions,
    IgnoresConditions,
}

impl Warning {
    #[must_use]
    pub const fn message(self) -> &'static str {
        match self {
            // `kalam doctor` matches "keeps old versions".
            Self::KeepsVersions => {
                "the bucket keeps old versions of files, so deleted rows and purged users stay in it; turn versioning \
                 off, or add a lifecycle rule that expires noncurrent versions"
            }
            Self::IgnoresConditions => {
                "the bucket accepted a conditional PUT with a stale ETag, so two servers that ask for the lease at the \
                 same time can both get it; make sure that only one server uses this storage"
            }
        }
    }
}

impl Probe {
    fn succeeds(&mut self, result: Result<(), Error>) -> bool {
        let is_ok = result.is_ok();
        self.error = self.error.take().or(result.err());
        is_ok
    }
}

impl Storage {
    /// Tests every operation that segments and leases need, using a small file.
    pub async fn probe(&self) -> Probe {
        if let Err(error) = self.put(FILE, CONTENT.into()).await {
            return self.probe_reads(error).await;
        }
        let mut probe = Probe {
            writable: true,
            ..Probe::default()
        };
        probe.listable = probe.succeeds(self.find_in_list(FILE).await);
        let is_moved = probe.succeeds(self.rename(FILE, MOVED_FILE).await);
        let file = if is_moved { MOVED_FILE } else { FILE };
        probe.readable = probe.succeeds(self.read_back(file).await);
        probe.deletable = probe.succeeds(self.remove(file).await);
        if let (Backend::Bucket(bucket), None) = (&self.backend, &probe.error) {
            match bucket.probe().await {
                Ok(warnings) => probe.warnings = warnings,
                Err(cause) => probe.error = Some(self.failure(storage_lease::FILE, &cause)),
            }
        }
        probe
    }

    /// Probes a storage to which this server cannot write, for the given reason.
    pub async fn probe_reads(&self, reason: Error) -> Probe {
        Probe {
            readable: self.get(storage_lease::FILE).await.is_ok(),
            listable: self.list("").await.is_ok(),
            error: Some(reason),
            ..Probe::default()
        }
    }

    async fn find_in_list(&self, file: &str) -> Result<(), Error> {
        let is_listed = self.list("").await?.iter().any(|name| name == file);
        is_listed.then_some(()).ok_or_else(|| self.not_found(file))
    }

    async fn read_back(&self, file: &str) -> Result<(), Error> {
        let read = self.get_range(file, 0..CONTENT.len() as u64).await?;
        let is_same = read.as_deref() == Some(CONTENT);
        is_same.then_some(()).ok_or_else(|| self.not_found(file))
    }

    fn not_found(&self, file: &str) -> Error {
        self.failure(
            file,
            &io::Error::other("a file that was just written cannot be found"),
        )
    }
}

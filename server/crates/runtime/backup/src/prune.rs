//! Deletes expired backups, and the parts that no backup uses.
//!
//! Several servers can write to one repository without a lock. A backup writes its [`Marker`] before it reads a manifest
//! or writes a part, and removes the marker after it has written its own manifest. Pruning lists the parts, then the
//! markers, then the manifests. Unless it finds a marker, it therefore sees every manifest that uses a listed part.

use std::collections::BTreeSet;

use kalam_model::Timestamp;
use kalam_store::Sync;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::manifest;
use crate::private_files::UNFINISHED;
use crate::repository::{FILES, MANIFEST_SUFFIX, MANIFESTS, MARKER_SUFFIX, Repository};
use crate::transfer::in_parallel;

/// How often a running backup rewrites its marker.
const RENEWAL_MS: u64 = 60_000;

/// The age at which the marker of another node counts as abandoned.
const ABANDONED_MS: u64 = 3_600_000;

/// The file that announces a running backup. It need not be durable, because a crash also ends the backup.
pub(crate) struct Marker<'a> {
    repository: &'a Repository,
    name: String,
    contents: Mutex<MarkerContents>,
}

/// The stored form of a marker.
#[derive(Serialize, Deserialize)]
struct MarkerContents {
    node: String,
    renewed_at: Timestamp,
}

impl<'a> Marker<'a> {
    pub fn create(repository: &'a Repository, id: &str, node: &str) -> Result<Self, Error> {
        let contents = MarkerContents {
            node: node.to_owned(),
            renewed_at: Timestamp::now(),
        };
        let name = format!("{id}{MARKER_SUFFIX}");
        repository.write_record(&name, contents.encode(), Sync::No)?;
        Ok(Self {
            repository,
            name,
            contents: Mutex::new(contents),
        })
    }

    /// Rewrites the marker if that is due.
    pub fn renew(&self) -> Result<(), Error> {
        let (mut contents, now) = (self.contents.lock(), Timestamp::now());
        if now < contents.renewed_at.plus_ms(RENEWAL_MS) {
            return Ok(());
        }
        self.check_present()?;
        contents.renewed_at = now;
        self.repository
            .write_record(&self.name, contents.encode(), Sync::No)
    }

    /// Fails if another node has removed the marker, and may have removed the backup's parts.
    pub fn check_present(&self) -> Result<(), Error> {
        let stored = self.repository.read_record(&self.name)?;
        stored.map(drop).ok_or(Error::Abandoned)
    }
}

impl MarkerContents {
    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a marker is plain data")
    }
}

/// Deletes the manifests of the owner's scheduled backups, except for the newest `keep`.
pub(crate) fn expire(repository: &Repository, owner: &str, keep: usize) -> Result<(), Error> {
    let mut backups = repository.complete_backups()?;
    backups.retain(|info| info.is_scheduled && info.owner == owner);
    for expired in backups.iter().skip(keep) {
        tracing::info!(backup = expired.id, "deleting an expired backup");
        repository.remove(MANIFESTS, &format!("{}{MANIFEST_SUFFIX}", expired.id))?;
    }
    Ok(())
}

/// Deletes the parts that no manifest lists, and the markers of finished and abandoned backups. While another node is
/// writing a backup, the parts are left to that node. `node` must have no backup running.
pub(crate) fn remove_unused(repository: &Repository, node: &str) -> Result<(), Error> {
    let mut unused = BTreeSet::from_iter(repository.list(FILES)?);
    unused.retain(|name| manifest::split_id(name).is_some());
    if remove_markers(repository, node)? > 0 {
        return Ok(());
    }
    for id in repository.ids()?.with_manifest {
        let manifest = repository.read_manifest(&id)?;
        for part in manifest.iter().flat_map(|manifest| manifest.parts()) {
            unused.remove(&part.file);
        }
    }
    if !unused.is_empty() {
        // Otherwise a crash could bring back a deleted manifest without its parts.
        repository.sync_directory(MANIFESTS)?;
    }
    let unused = Vec::from_iter(unused);
    in_parallel(&unused, |name| repository.remove(FILES, name)).map(drop)
}

/// Removes the markers and unfinished manifests of the backups that are not running. Returns the number of running
/// backups.
fn remove_markers(repository: &Repository, node: &str) -> Result<usize, Error> {
    let mut running = 0;
    for id in repository.ids()?.with_marker {
        let name = format!("{id}{MARKER_SUFFIX}");
        let stored = repository.read_record(&name)?;
        let contents = stored.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let is_running = contents.is_some_and(|contents: MarkerContents| {
            contents.node != node && Timestamp::now() < contents.renewed_at.plus_ms(ABANDONED_MS)
        });
        if is_running {
            running += 1;
        } else {
            repository.remove(MANIFESTS, &format!("{id}{MANIFEST_SUFFIX}{UNFINISHED}"))?;
            repository.remove(MANIFESTS, &name)?;
        }
    }
    Ok(running)
}

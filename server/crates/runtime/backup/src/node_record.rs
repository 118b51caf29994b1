//! The file in which a node keeps its id and its last backup. It is outside the database, so a backup does not contain
//! it.

use std::path::Path;

use kalam_model::{BackupLocation, Timestamp};
use kalam_store::cold_tier::storage_owner::DirectoryId;
use kalam_store::{Store, Sync};
use serde::{Deserialize, Serialize};

use crate::data_directory::NODE_RECORD;
use crate::error::Error;
use crate::{manifest, private_files};

/// A node's record of its backups.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct NodeRecord {
    /// A random id, which identifies the node in manifests and markers.
    pub id: String,
    /// The database that the record belongs to. A copy of the data directory must not use the original's id.
    pub directory: DirectoryId,
    pub last_success: Option<Timestamp>,
    pub last_destination: Option<BackupLocation>,
}

impl NodeRecord {
    /// Reads the record. Without a valid one, the node gets a new id, and its next backup copies every file.
    pub fn load(data: &Path, store: &Store) -> Option<Self> {
        let directory = DirectoryId::of(store).ok()?;
        Self::read(data).filter(|record| record.directory.matches(directory))
    }

    /// Reads the record, even if it was copied from another data directory.
    pub fn read(data: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(data.join(NODE_RECORD)).ok()?).ok()
    }

    pub fn new(store: &Store) -> Result<Self, Error> {
        Ok(Self {
            id: format!("{:016x}", manifest::random()?),
            directory: DirectoryId::of(store)?,
            last_success: None,
            last_destination: None,
        })
    }

    /// Writes the record. A failure is only logged, because a server whose disk is full must still be able to back up.
    pub fn save(&self, data: &Path) {
        let bytes = serde_json::to_vec(self).expect("the record is plain data");
        if let Err(error) = private_files::replace(&data.join(NODE_RECORD), &bytes, Sync::Yes) {
            tracing::warn!(%error, "cannot store the state of backups");
        }
    }
}

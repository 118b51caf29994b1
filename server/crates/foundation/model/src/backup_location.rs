//! The places that backups are written to and read from, as statements and settings name them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// A place that holds backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupLocation {
    /// The path of a directory on the server's machine.
    Directory(String),
    /// The id of a storage.
    Storage(String),
}

impl fmt::Display for BackupLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => f.write_str(path),
            Self::Storage(id) => write!(f, "storage {id}"),
        }
    }
}

/// The backup that a restore reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSource {
    pub location: BackupLocation,
    /// The id of the backup. Without it and without a time, the newest state is restored.
    pub id: Option<String>,
    /// The time up to which the commits after the backup are applied.
    pub time: Option<Timestamp>,
}

//! Lists the backups in a repository.

use std::collections::BTreeSet;

use kalam_model::Timestamp;

use crate::error::Error;
use crate::manifest::{self, BackupInfo, Manifest};
use crate::repository::{MANIFEST_SUFFIX, MANIFESTS, MARKER_SUFFIX, Repository};

/// A backup as its manifest describes it. Listing does not read the other files.
#[derive(Debug)]
pub enum ListedBackup {
    Complete(Box<BackupInfo>),
    /// The backup is being written, or was interrupted.
    Incomplete {
        id: String,
    },
    /// The manifest is corrupt, or has a newer format.
    Damaged {
        id: String,
    },
}

impl ListedBackup {
    #[must_use]
    pub fn id(&self) -> &str {
        match self {
            Self::Complete(info) => &info.id,
            Self::Incomplete { id } | Self::Damaged { id } => id,
        }
    }

    pub(crate) fn info(&self) -> Option<&BackupInfo> {
        match self {
            Self::Complete(info) => Some(info),
            Self::Incomplete { .. } | Self::Damaged { .. } => None,
        }
    }

    #[must_use]
    pub fn created_at(&self) -> Timestamp {
        match self {
            Self::Complete(info) => info.created_at,
            _ => manifest::time_of(self.id()).unwrap_or_default(),
        }
    }
}

/// The ids of the backups in a repository, oldest first.
pub(crate) struct BackupIds {
    pub with_manifest: BTreeSet<String>,
    pub with_marker: BTreeSet<String>,
}

impl Repository {
    pub(crate) fn ids(&self) -> Result<BackupIds, Error> {
        let names = self.list(MANIFESTS)?;
        let with_suffix = |wanted: &str| {
            let split = names.iter().filter_map(|name| manifest::split_id(name));
            let matching = split.filter(|(_, suffix)| *suffix == wanted);
            BTreeSet::from_iter(matching.map(|(id, _)| id.to_owned()))
        };
        Ok(BackupIds {
            with_manifest: with_suffix(MANIFEST_SUFFIX),
            with_marker: with_suffix(MARKER_SUFFIX),
        })
    }

    /// Returns all backups, newest first.
    pub(crate) fn backups(&self) -> Result<Vec<ListedBackup>, Error> {
        let ids = self.ids()?;
        let mut backups = Vec::new();
        for id in ids.with_manifest.union(&ids.with_marker).cloned() {
            match self.read_manifest(&id) {
                Ok(Some(manifest)) => backups.push(ListedBackup::Complete(Box::new(manifest.info))),
                Ok(None) if ids.with_marker.contains(&id) => {
                    backups.push(ListedBackup::Incomplete { id });
                }
                // The backup has expired since the listing.
                Ok(None) => {}
                Err(Error::Damaged { .. } | Error::NewerVersion { .. }) => {
                    backups.push(ListedBackup::Damaged { id });
                }
                Err(error) => return Err(error),
            }
        }
        backups.reverse();
        Ok(backups)
    }

    /// Returns the complete backups, newest first.
    pub(crate) fn complete_backups(&self) -> Result<Vec<BackupInfo>, Error> {
        let backups = self.backups()?;
        Ok(backups
            .iter()
            .filter_map(ListedBackup::info)
            .cloned()
            .collect())
    }

    /// Returns the reason why the repository has no complete backup.
    pub(crate) fn no_complete_backup(&self) -> Result<Error, Error> {
        let (repository, ids) = (self.to_string(), self.ids()?);
        let newest = ids.with_manifest.last().or(ids.with_marker.last());
        let problem = newest.and_then(|id| self.require_manifest(id).err());
        Ok(problem.unwrap_or(Error::NoBackup { repository }))
    }

    pub(crate) fn require_manifest(&self, id: &str) -> Result<Manifest, Error> {
        // The id comes from the caller, and becomes part of a path.
        if manifest::time_of(id).is_some()
            && let Some(manifest) = self.read_manifest(id)?
        {
            return Ok(manifest);
        }
        Err(if self.ids()?.with_marker.contains(id) {
            let file = self.describe_manifest(id);
            Error::Incomplete { file }
        } else {
            Error::BackupNotFound {
                id: id.to_owned(),
                repository: self.to_string(),
            }
        })
    }
}

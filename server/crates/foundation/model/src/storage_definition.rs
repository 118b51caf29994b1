//! Definitions of storages, which are the directories and object store buckets that hold segments.

use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// The backend of a storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageKind {
    Filesystem,
    S3,
    Gcs,
    Azure,
}

/// The definition of a storage created with CREATE STORAGE. The built-in storage `local` has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageDef {
    pub id: String,
    pub kind: StorageKind,
    pub name: Option<String>,
    pub description: Option<String>,
    /// The absolute path of the directory, or the name of the bucket.
    pub base: String,
    pub config: BucketConfig,
    pub templates: PathTemplates,
    /// The credentials, encrypted and bound to this id and endpoint. Without them, a bucket is accessed with the
    /// machine's own cloud role.
    pub sealed_credentials: Option<Vec<u8>>,
    /// Starts at 1 and increases by one with each ALTER.
    pub revision: u32,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

/// The options that CONFIG may set. This is an allow-list: the object store clients accept many more keys, some of
/// which refer to files or executables on the server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BucketConfig {
    pub region: Option<String>,
    pub endpoint: Option<String>,
    pub path_style: Option<bool>,
    pub allow_http: Option<bool>,
    pub account: Option<String>,
    pub prefix: Option<String>,
}

/// The templates for the directory path of a slice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathTemplates {
    pub shared: String,
    pub user: String,
}

impl PathTemplates {
    /// Returns whether slices of different scopes always get different directories, whatever their names. Each Raft group
    /// of a split cluster assigns directories on its own, so it cannot resolve a collision with another group.
    #[must_use]
    pub fn separate_scopes(&self) -> bool {
        let (shared, user) = (self.shared.split('/'), self.user.split('/'));
        let names_only_user =
            |name: &str| name.contains("{userId}") && name.matches('{').count() == 1;
        let always_differ = |(a, b): (&str, &str)| a != b && !a.contains('{') && !b.contains('{');
        user.clone().any(names_only_user)
            && (shared.clone().count() != user.clone().count()
                || shared.zip(user).any(always_differ))
    }
}

impl Default for PathTemplates {
    fn default() -> Self {
        Self {
            shared: "shared/{namespace}.{tableName}".to_owned(),
            user: "user/{userId}/{namespace}.{tableName}".to_owned(),
        }
    }
}

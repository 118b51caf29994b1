//! Definitions of storages: the folders and buckets that hold segments.

use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// What a storage is made of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageKind {
    Filesystem,
    S3,
    Gcs,
    Azure,
}

/// A storage that CREATE STORAGE made. `local` has no definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageDef {
    pub id: String,
    pub kind: StorageKind,
    pub name: Option<String>,
    pub description: Option<String>,
    /// The absolute path of the folder, or the name of the bucket.
    pub base: String,
    pub config: BucketConfig,
    pub templates: Templates,
    /// Encrypted for this id and endpoint. A bucket without them is reached with the machine's own role.
    pub sealed_credentials: Option<Vec<u8>>,
    /// 1 for a new storage; rises by one with each ALTER.
    pub revision: u32,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

/// All that CONFIG may set. The clients of buckets know many more keys, some of which name files or programs of the server.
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

/// How the folder of a slice is named.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Templates {
    pub shared: String,
    pub user: String,
}

impl Default for Templates {
    fn default() -> Self {
        Self {
            shared: "shared/{namespace}.{tableName}".to_owned(),
            user: "user/{userId}/{namespace}.{tableName}".to_owned(),
        }
    }
}

//! The value of a FILE column, and the responses of the routes under `/v1/files`.

use serde::{Deserialize, Serialize};

/// The description of an uploaded file. Its JSON text is the value of a FILE column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileInfo {
    /// A snowflake id in decimal digits.
    pub id: String,
    /// The part of a download URL before the id. It is always [`SUB`](Self::SUB).
    pub sub: String,
    pub name: String,
    /// The size in bytes.
    pub size: u64,
    /// The content type of a download.
    pub mime: String,
    /// The SHA-256 hash of the contents in hexadecimal digits.
    pub sha256: String,
}

impl FileInfo {
    /// The only value of `sub`.
    pub const SUB: &str = "f0001";
}

/// A signed URL, which downloads a file without an `Authorization` header.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileLink {
    /// The path and the query string, to be appended to the server's URL.
    pub url: String,
    /// The expiry in RFC 3339 format.
    pub expires_at: String,
}

/// The limits of an upload, which a client can check before it sends a large file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadLimits {
    pub bytes_max: u64,
}

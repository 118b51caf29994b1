//! The requests to the device's storage, which is an ordered map of strings, and the keys in it.

use crate::json::Object;

/// The version of the keys and values. A client never modifies a storage of another version.
pub(super) const FORMAT: u64 = 1;

/// The prefix of [`IDENTITY`], [`HEAD`] and [`CANCELLED`].
pub(super) const OUTBOX: &str = "outbox/";
/// The format and a random id. Every commit expects this value, so that a late tab cannot undo an erasure.
pub(super) const IDENTITY: &str = "outbox/identity";
/// The writer and its numbers. Every commit of the outbox expects and changes this value.
pub(super) const HEAD: &str = "outbox/head";
/// The prefix of the ids of pending writes that the application has cancelled. They are read together with [`HEAD`].
pub(super) const CANCELLED: &str = "outbox/cancelled/";

/// The prefixes of writes, which are followed by their numbers.
pub(super) const PENDING: &str = "pending/";
pub(super) const REJECTED: &str = "rejected/";
pub(super) const COMMITTED: &str = "committed/";

/// The prefixes of a query's result, and of its size and time.
pub(super) const RESULT: &str = "result/";
pub(super) const INDEX: &str = "index/";

/// An operation on the storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageRequest {
    /// Read the entries whose keys have this prefix, in the order of their keys.
    Scan(String),
    Commit(Commit),
}

/// Changes that are stored atomically and durably, and only if every expected key has its expected value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    /// `None` expects that the key is absent.
    pub expected: Vec<(String, Option<String>)>,
    pub puts: Vec<(String, String)>,
    pub deletes: Vec<String>,
}

/// The result of a [`StorageRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageResponse {
    Entries(Vec<(String, String)>),
    Committed,
    /// An expected value differs, so nothing was changed.
    Conflict,
    /// The storage has failed with this message, and nothing was changed.
    Failed(String),
}

impl Commit {
    pub(super) fn expecting(identity: Option<&str>) -> Self {
        Self {
            expected: vec![(IDENTITY.to_owned(), identity.map(str::to_owned))],
            ..Self::default()
        }
    }
}

/// Returns the key of a write. The padding makes keys sort by number.
pub(super) fn write_key(prefix: &str, number: u64) -> String {
    format!("{prefix}{number:016}")
}

/// Encodes an error that the client has found itself.
pub(super) fn error(code: &str, message: &str) -> String {
    let mut error = Object::new();
    error.text("code", code);
    error.text("message", message);
    error.end()
}

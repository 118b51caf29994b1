//! Query texts that an account stores on the server, either saved under a name or as query history.

use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// One of the two query lists that each account has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryList {
    /// Named queries. A full list rejects new entries.
    Saved,
    /// Recent queries. A full list evicts its oldest entries.
    History,
}

impl QueryList {
    pub const ENTRIES_MAX: usize = 200;
    pub const BYTES_MAX: usize = 1 << 20;
}

/// A stored query text. The server never parses or runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedQuery {
    /// The name, unique in its list. History entries have names that increase with time.
    pub name: String,
    pub text: String,
    /// The query's parameters as a JSON array.
    pub parameters: Option<String>,
    pub saved_at: Timestamp,
}

impl SavedQuery {
    /// Returns the size that counts towards [`QueryList::BYTES_MAX`].
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.name.len() + self.text.len() + self.parameters.as_ref().map_or(0, String::len)
    }
}

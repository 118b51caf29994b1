//! Texts of queries that an account keeps on the server: under a name, or as its history.

use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// The two lists that each account has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryList {
    /// Refuses more when it is full.
    Saved,
    /// Forgets its oldest entries when it is full.
    History,
}

impl QueryList {
    pub const ENTRIES_MAX: usize = 200;
    pub const BYTES_MAX: usize = 1 << 20;
}

/// The server never parses or runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedQuery {
    /// Unique in its list. Names in the history rise with time.
    pub name: String,
    pub text: String,
    /// A JSON array.
    pub parameters: Option<String>,
    pub saved_at: Timestamp,
}

impl SavedQuery {
    /// What counts against [`QueryList::BYTES_MAX`].
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.name.len() + self.text.len() + self.parameters.as_ref().map_or(0, String::len)
    }
}

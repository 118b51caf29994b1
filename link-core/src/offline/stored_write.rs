//! A write of the outbox, its patches, and the events that report its progress.

use std::sync::Arc;

use super::OfflineOutput;
use crate::json::{Object, field, fields, items, number_field, text_field};
use crate::time::Millis;

/// A change in the state of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteEvent {
    pub id: String,
    pub state: WriteState,
    /// JSON text, which depends on the state.
    pub detail: String,
}

/// The state of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteState {
    /// The write was not stored, and will not be sent. The detail is the error.
    Failed,
    /// The detail is the write.
    Pending,
    /// The detail is the array of results. It is empty if another tab has received them.
    Committed,
    /// The detail is the write, with the field `error`.
    Rejected,
    /// The write was rejected, and has been removed. The detail is the error.
    Dismissed,
}

/// A write, as one value of the storage.
#[derive(Clone, Debug)]
pub(super) struct StoredWrite {
    /// The number that the storage has assigned, or `u64::MAX` until then.
    pub number: u64,
    pub id: String,
    /// The JSON object from the application, with `id` and `at`.
    pub text: String,
    /// The time of the write, in milliseconds since the Unix epoch.
    pub at: u64,
    pub patches: Vec<Arc<Patch>>,
    /// The time from which this tab sends the write.
    pub due: Millis,
    /// The id of the rejected write that this one repeats. One commit stores this write and dismisses that one.
    pub replaces: Option<String>,
}

/// The optimistic change of one row.
#[derive(Debug)]
pub(super) struct Patch {
    pub table: String,
    pub operation: Operation,
    /// JSON objects with the primary key, and with the other new values.
    pub key: String,
    pub values: String,
    /// The key's values without quotes, because a BIGINT can be a number or a string.
    pub signature: String,
}

/// The kind of a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Insert,
    Update,
    Delete,
}

impl StoredWrite {
    pub fn parse(number: u64, text: String, due: Millis) -> Self {
        let patches = items(&text, "patches").into_iter().filter_map(Patch::parse);
        Self {
            number,
            id: text_field(&text, "id").unwrap_or_default(),
            at: number_field(&text, "at").unwrap_or_default(),
            patches: patches.map(Arc::new).collect(),
            text,
            due,
            replaces: None,
        }
    }

    /// Returns `None` once the write has been dismissed.
    pub fn request(&self) -> Option<&str> {
        field(&self.text, "request")
    }

    /// Returns the text with only the id, the time and one other field.
    pub fn reduced_to(&self, name: &str) -> String {
        let mut reduced = Object::new();
        reduced.text("id", &self.id);
        reduced.number("at", Some(self.at));
        reduced.raw(name, field(&self.text, name).unwrap_or("null"));
        reduced.end()
    }

    pub fn event(&self, state: WriteState, detail: &str) -> OfflineOutput {
        OfflineOutput::Write(WriteEvent {
            id: self.id.clone(),
            state,
            detail: detail.to_owned(),
        })
    }

    /// Returns the event for a write that is stored as rejected.
    pub fn rejection(&self) -> OfflineOutput {
        match self.request() {
            Some(_) => self.event(WriteState::Rejected, &self.text),
            None => self.event(
                WriteState::Dismissed,
                field(&self.text, "error").unwrap_or("null"),
            ),
        }
    }
}

impl Patch {
    fn parse(text: &str) -> Option<Self> {
        let key = field(text, "key")?;
        let mut signature = String::new();
        for (_, value) in fields(key).ok()? {
            signature += value
                .strip_prefix('"')
                .and_then(|rest| rest.strip_suffix('"'))
                .unwrap_or(value);
            signature.push('\0');
        }
        Some(Self {
            table: text_field(text, "table")?,
            operation: match &*text_field(text, "op")? {
                "insert" => Operation::Insert,
                "update" => Operation::Update,
                _ => Operation::Delete,
            },
            key: key.to_owned(),
            values: field(text, "values").unwrap_or("{}").to_owned(),
            signature,
        })
    }
}

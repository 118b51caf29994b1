//! Writer records, which make a client's numbered writes commit at most once and in order (I24).
//!
//! A *writer* is a queue of writes in a client. A command changes one Raft group, so a writer has two records: one in its
//! user's slot for per-user tables, and one in [`Slot::SHARED_REQUESTS`] for shared tables.

use kalam_link_core::{ErrorCode, UserId};
use serde::{Deserialize, Serialize};

use crate::replication_group::Slot;

/// The number of a write, and a hash of the random id that its client has given it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteId(pub u64, pub u64);

/// Consecutive writes of one writer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterKey {
    pub id: String,
    /// Whether the record stays until its account is purged, instead of expiring with the stored responses.
    pub is_durable: bool,
    /// The first number of the client's batch. The client has the outcomes of all earlier writes.
    pub batch_start: u64,
    pub writes: Vec<WriteId>,
}

/// The change that a command makes to a writer record. The command's request record has the response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterStep {
    pub slot: Slot,
    pub key: WriterKey,
    pub outcome: WriterOutcome,
}

impl WriterStep {
    /// Estimates the encoded size, erring high.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        const FRAME_BYTES: usize = 128;
        const NUMBER_BYTES: usize = 10;
        let counts = match &self.outcome {
            WriterOutcome::Committed(row_counts) => row_counts.len(),
            WriterOutcome::Rejected(_) => 0,
        };
        FRAME_BYTES + self.key.id.len() + NUMBER_BYTES * (2 * self.key.writes.len() + counts)
    }
}

/// The part of an outcome that remains when its response has expired. It contains no values from rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriterOutcome {
    /// The row count of each statement.
    Committed(Vec<u64>),
    Rejected(ErrorCode),
}

/// The progress of a writer in one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterRecord {
    /// The highest number that has an outcome.
    pub last: u64,
    /// The outcomes since the start of the latest batch, oldest first.
    pub entries: Vec<WriterEntry>,
}

/// The outcome of one command. If it has several writes, each is one statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterEntry {
    pub writes: Vec<WriteId>,
    pub outcome: WriterOutcome,
    /// The slot and id of the request record with the response.
    pub response: (Slot, String),
}

impl WriterRecord {
    /// The maximum number of writes in a batch, and so of the outcomes that a client can lack.
    pub const WRITES_MAX: usize = 128;

    /// Returns the two slots of a writer that writes as `user`.
    #[must_use]
    pub fn slots_of(user: &UserId) -> [Slot; 2] {
        [Slot::of_user(user), Slot::SHARED_REQUESTS]
    }

    /// Adds the outcome of a step. Returns false, and changes nothing, unless its numbers are higher than all so far.
    pub fn advance(&mut self, step: &WriterStep, response: (Slot, String)) -> bool {
        let writes = &step.key.writes;
        let Some((first, last)) = writes.first().zip(writes.last()) else {
            return false;
        };
        if first.0 <= self.last {
            return false;
        }
        self.last = last.0;
        let is_needed = |write: &WriteId| write.0 >= step.key.batch_start;
        self.entries
            .retain(|entry| entry.writes.iter().any(is_needed));
        if self.entries.len() == Self::WRITES_MAX {
            self.entries.remove(0);
        }
        self.entries.push(WriterEntry {
            writes: writes.clone(),
            outcome: step.outcome.clone(),
            response,
        });
        true
    }

    /// Returns the entry of a write, and the write's position in it.
    #[must_use]
    pub fn find(&self, number: u64) -> Option<(&WriterEntry, usize)> {
        self.entries.iter().find_map(|entry| {
            let position = entry.writes.iter().position(|write| write.0 == number)?;
            Some((entry, position))
        })
    }
}

//! The reads of a transaction. Its command includes them, so that `apply` can check that they are still current.

use kalam_link_core::{SeqId, UserId};
use serde::{Deserialize, Serialize};

use crate::index::IndexNumber;
use crate::row::RowKey;
use crate::slice_scope::Scope;
use crate::table::TableNumber;

/// The first provisional sequence number. An uncommitted row has one, which sorts after those of all committed rows
/// (I1) and is never stored or sent to a client.
pub const PROVISIONAL_SEQ_MIN: SeqId = SeqId(1 << 60);

/// Returns whether the sequence number belongs to an uncommitted row.
#[must_use]
pub fn is_provisional(seq: SeqId) -> bool {
    seq >= PROVISIONAL_SEQ_MIN
}

/// Data that a transaction depends on. The read is *stale* once that data has changed since the transaction's snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Read {
    Rows(SliceRead),
    /// A user's rows in a membership table, which a policy looked up.
    Members {
        table: TableNumber,
        user: UserId,
    },
    /// The rows of a membership table that a nested subquery looked up, by the hashes of their
    /// [`LookupKey`](crate::LookupKey)s.
    MemberValues {
        table: TableNumber,
        hashes: Vec<u64>,
    },
}

/// The rows that were read from one slice, including those that did not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SliceRead {
    pub table: TableNumber,
    pub scope: Scope,
    /// Whether the slice belongs to a user and had rows. Purging the user removes them without leaving a tombstone.
    pub has_rows: bool,
    /// The sequence number below which the table's tombstones had been purged.
    pub tombstone_floor: SeqId,
    /// The key ranges that were read. Empty if the whole slice was read.
    pub ranges: Vec<RangeRead>,
}

/// A range of primary keys or index entries that was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRead {
    /// The index, or `None` for the primary key.
    pub index: Option<IndexNumber>,
    /// The inclusive lower bound.
    pub from: RowKey,
    /// The exclusive upper bound, if there is one.
    pub to: Option<RowKey>,
    /// The number of committed entries in the range. A lower count reveals a delete.
    pub entries: u32,
}

impl Read {
    /// Returns the scope of the rows that were read. Membership tables are always shared.
    #[must_use]
    pub const fn scope(&self) -> &Scope {
        match self {
            Self::Rows(rows) => &rows.scope,
            Self::Members { .. } | Self::MemberValues { .. } => &Scope::Shared,
        }
    }

    #[must_use]
    pub const fn table(&self) -> TableNumber {
        match self {
            Self::Rows(SliceRead { table, .. })
            | Self::Members { table, .. }
            | Self::MemberValues { table, .. } => *table,
        }
    }

    /// Estimates the encoded size, erring high. It includes the command's `as_of`.
    pub(crate) fn encoded_bytes(&self) -> usize {
        const FRAME_BYTES: usize = 104;
        FRAME_BYTES
            + match self {
                Self::Members { user, .. } => user.as_str().len(),
                Self::MemberValues { hashes, .. } => (1 + size_of::<u64>()) * hashes.len(),
                Self::Rows(SliceRead { scope, ranges, .. }) => {
                    let user = match scope {
                        Scope::Shared => 0,
                        Scope::User(user) => user.as_str().len(),
                    };
                    user + ranges.iter().map(RangeRead::encoded_bytes).sum::<usize>()
                }
            }
    }
}

impl RangeRead {
    /// Estimates the encoded size, erring slightly high.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        const FRAME_BYTES: usize = 40;
        FRAME_BYTES + self.from.0.len() + self.to.as_ref().map_or(0, |to| to.0.len())
    }
}

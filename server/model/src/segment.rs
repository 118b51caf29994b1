//! Segments: the Parquet files that hold the older rows of a slice, as the database lists them (I14).

use kalam_link_core::{SeqId, UserId, Value};
use serde::{Deserialize, Serialize};

use crate::scope::Scope;
use crate::seq_range::SeqRange;
use crate::table::{ColumnId, TableNumber};
use crate::timestamp::Timestamp;

/// A folder of a storage. It is kept as it was made, so a changed template concerns new files only.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    pub storage: String,
    pub folder: String,
}

/// A folder with the one slice that may have files in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SliceFolder {
    pub table: TableNumber,
    pub scope: Scope,
    pub place: Place,
}

/// A file of rows in seq order. It never changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Segment {
    /// Position of the command that began it: no name is given out twice (I1).
    pub name: SeqId,
    pub place: Place,
    /// Of its first and its last row.
    pub seqs: SeqRange,
    /// Dead ones included.
    pub rows: u64,
    pub bytes: u64,
    /// Length and CRC-32C of page index and footer, which holds the checksums of everything else.
    pub tail_bytes: u64,
    pub tail_crc: u32,
    /// The file has the columns of this version, then `_seq`.
    pub schema_version: u32,
    pub written_at: Timestamp,
    /// In the order of the file, without `_seq`.
    pub columns: Vec<ColumnSummary>,
}

/// What is known of a column of a segment without its file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ColumnSummary {
    pub id: ColumnId,
    /// No value lies outside of these two, which need not occur themselves. NULL where there is no such bound.
    pub min: Value,
    pub max: Value,
    pub nulls: u64,
}

/// A segment whose rows are fixed and whose file is being written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Begun {
    pub name: SeqId,
    pub seqs: SeqRange,
    pub folder: SliceFolder,
}

/// What a command leaves to the thread that works on files. Doing it twice does no harm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileWork {
    /// Forget the table's segments, slice by slice.
    DroppedTable(TableNumber),
    /// Bring the table's definition into one of its manifests, for recovery.
    AlteredTable(TableNumber),
    /// Make the folder's manifest and files those that the database lists.
    Folder(SliceFolder),
    /// Remove the user's replaced files without waiting for their time.
    PurgedUser(UserId),
}

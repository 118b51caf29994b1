//! The database's records of segments, the Parquet files that hold the cold rows of a slice (I14).

use kalam_link_core::{SeqId, UserId, Value};
use serde::{Deserialize, Serialize};

use crate::seq_range::SeqRange;
use crate::slice_scope::Scope;
use crate::table::{ColumnId, TableNumber};
use crate::timestamp::Timestamp;
use crate::upload::UploadPlace;

/// A directory in a storage. The path is stored as it was created, so changing a path template affects only new files.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StorageLocation {
    /// The id of the storage.
    pub storage: String,
    /// The path of the directory, relative to the root of the storage.
    pub folder: String,
}

/// A storage directory, together with the only slice that may have files in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SliceDirectory {
    pub table: TableNumber,
    pub scope: Scope,
    pub place: StorageLocation,
}

/// The metadata of a segment: an immutable Parquet file with rows in sequence number order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Segment {
    /// The sequence number of the `BeginSegment` command, which makes the name unique (I1).
    pub name: SeqId,
    /// The directory that contains the file.
    pub place: StorageLocation,
    /// The sequence numbers of the first and last row.
    pub seqs: SeqRange,
    /// The number of rows, including dead ones.
    pub rows: u64,
    pub bytes: u64,
    /// The length of the file's tail, which is the page index and the footer. `tail_crc` is its CRC-32C. The footer
    /// holds the checksums of the rest of the file.
    pub tail_bytes: u64,
    pub tail_crc: u32,
    /// The schema version of the file's columns. `_seq` follows them as the last column.
    pub schema_version: u32,
    pub written_at: Timestamp,
    /// Column statistics in file order, without `_seq`.
    pub columns: Vec<ColumnSummary>,
}

/// Statistics for one column of a segment, available without opening the file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ColumnSummary {
    pub id: ColumnId,
    /// A lower bound of the values, with `max` as the upper bound. A bound need not occur in the data, and is NULL if
    /// unknown.
    pub min: Value,
    pub max: Value,
    pub nulls: u64,
}

/// The uncompressed sizes of consecutive rows of a segment, with which quotas charge each owner for their own rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowSizes {
    /// The sequence number of the last row.
    pub last: SeqId,
    /// The difference between each row's sequence number and the previous one. The first row has its whole number.
    steps: Vec<u64>,
    bytes: Vec<u64>,
}

impl RowSizes {
    /// The number of rows per record. Measuring one row decodes its whole record.
    const ROWS_MAX: usize = 256;

    /// Adds a row to the records of a segment. Rows must be added in the order of their sequence numbers.
    pub fn append(records: &mut Vec<Self>, seq: SeqId, bytes: u64) {
        let open = records.pop_if(|record| record.steps.len() < Self::ROWS_MAX);
        let mut record = open.unwrap_or_default();
        record.steps.push(seq.0 - record.last.0);
        record.bytes.push(bytes);
        record.last = seq;
        records.push(record);
    }

    /// Returns the size of a row, or `None` if the record lacks the row.
    #[must_use]
    pub fn bytes_of(&self, seq: SeqId) -> Option<u64> {
        let mut current = 0_u64;
        let position = self.steps.iter().position(|step| {
            current = current.saturating_add(*step);
            current == seq.0
        })?;
        self.bytes.get(position).copied()
    }
}

/// A segment whose set of rows is fixed and whose file is still being written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingSegment {
    pub name: SeqId,
    pub seqs: SeqRange,
    /// The directory that the file is written to.
    pub folder: SliceDirectory,
}

/// A file operation that a command queues for the cold tier's thread. Every task is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileTask {
    /// Delete the table's segment records, slice by slice.
    DroppedTable(TableNumber),
    /// Write the table's new definition to one of its manifests, for recovery.
    AlteredTable(TableNumber),
    /// Reconcile the directory's manifest and files with the database.
    Folder(SliceDirectory),
    /// Remove the replaced files that can contain the user's rows immediately, without the usual delay.
    PurgedUser(UserId),
    /// Reconcile a directory of a bucket again after an hour, because a deposed leader's upload may arrive late.
    RecheckFolder(SliceDirectory),
    /// Copy the file of a finished upload from another member, or schedule the deletion of a released one.
    Upload(UploadPlace),
    /// Delete the file of a released upload without the usual delay, because no row has ever referred to it.
    AbandonedUpload(UploadPlace),
    /// Release the uploads that have lost their rows, column or table. Without a scope, all slices are searched.
    OrphanedUploads {
        table: TableNumber,
        scope: Option<Scope>,
        /// The position at which the search continues.
        cursor: Vec<u8>,
    },
}

/// The file of a replaced segment or of a released upload, which awaits deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedFile {
    pub name: SeqId,
    /// The file's original directory.
    pub place: StorageLocation,
    /// The user whose rows the file contains.
    pub user: Option<UserId>,
    pub at: Timestamp,
    /// Snapshots older than this RocksDB sequence number may still refer to the file. Zero in a replicated record,
    /// because each node has its own sequence numbers.
    pub sequence: u64,
    /// Whether `name` is the id of an upload. Such a file is not moved, because a bucket would have to copy it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_upload: bool,
}

/// The lease tokens that the database records. The storage holds `next` if the last write succeeded, and `seen`
/// otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTokens {
    pub seen: Option<u64>,
    pub next: u64,
}

/// A change to the records that track the work on files. Every change is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileRecordChange {
    PutTask((FileTask, SeqId)),
    DeleteTask((FileTask, SeqId)),
    PutReplaced(ReplacedFile),
    DeleteReplaced {
        at: Timestamp,
        name: SeqId,
    },
    PutLease {
        storage: String,
        tokens: LeaseTokens,
    },
    DeleteLease {
        storage: String,
    },
    /// Makes an empty directory available to other slices.
    ReleaseDirectory(SliceDirectory),
}

impl FileTask {
    /// Returns the directory that the task works in, if there is only one.
    #[must_use]
    pub const fn directory(&self) -> Option<&SliceDirectory> {
        match self {
            Self::Folder(directory) | Self::RecheckFolder(directory) => Some(directory),
            Self::Upload(place) | Self::AbandonedUpload(place) => Some(&place.directory),
            Self::DroppedTable(_)
            | Self::AlteredTable(_)
            | Self::PurgedUser(_)
            | Self::OrphanedUploads { .. } => None,
        }
    }
}

//! The records of uploads, which are the files of FILE columns (I20), and the commands that change them.

use kalam_link_core::file::FileInfo;
use kalam_link_core::{DataType, UserId, Value};
use serde::{Deserialize, Serialize};

use crate::row::RowKey;
use crate::segment::SliceDirectory;
use crate::table::{ColumnId, TableDef};
use crate::timestamp::Timestamp;

/// The number of uploads that one user can have in a slice before writing them to rows.
pub const UNATTACHED_MAX: usize = 100;

/// The time after which an upload that no row refers to is released.
pub const UNATTACHED_HOURS: u64 = 24;

/// The snowflake id of an upload, which is also the name of its file. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UploadId(pub u64);

impl UploadId {
    /// Returns the id in the value of a FILE column, ignoring the other fields.
    #[must_use]
    pub fn of_value(value: &Value) -> Option<Self> {
        /// The only field that is read.
        #[derive(Deserialize)]
        struct WithId {
            id: String,
        }
        let Value::Json(text) = value else {
            return None;
        };
        let WithId { id } = serde_json::from_str(text).ok()?;
        id.parse().ok().map(Self)
    }
}

/// Returns the value of a FILE column that has this file.
#[must_use]
pub fn value_of(info: &FileInfo) -> Value {
    Value::Json(serde_json::to_string(info).expect("a description is plain data"))
}

/// Parses the value of a FILE column.
#[must_use]
pub fn info_of(value: &Value) -> Option<FileInfo> {
    match value {
        Value::Json(text) => serde_json::from_str(text).ok(),
        _ => None,
    }
}

/// The address of an upload's record and file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadPlace {
    pub directory: SliceDirectory,
    pub id: UploadId,
}

/// The record of an upload. It exists before the first byte is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    pub place: UploadPlace,
    /// `None` until the whole file is stored.
    pub info: Option<FileInfo>,
    pub state: UploadState,
}

/// The owner of an upload: first its uploader, and then one value of one row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadState {
    Unattached { uploader: UserId },
    Attached { key: RowKey, column: ColumnId },
}

/// A change to the records of uploads. A row write attaches and releases uploads without such a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadCommand {
    /// Records an upload that is about to start. Rejected with `ListFull` if the uploader already has `unattached_max`
    /// unattached uploads in the slice.
    Begin {
        place: UploadPlace,
        uploader: UserId,
        at: Timestamp,
        unattached_max: Option<usize>,
    },
    /// Records that the file is stored. Stale if the upload was released.
    Finish { place: UploadPlace, info: FileInfo },
    /// Releases those of the uploads that no row refers to, so that their files are deleted. Idempotent.
    Release { places: Vec<UploadPlace> },
}

impl TableDef {
    /// Returns the position and the id of each FILE column.
    pub fn file_columns(&self) -> impl Iterator<Item = (usize, ColumnId)> + '_ {
        let columns = self.columns.iter().enumerate();
        columns
            .filter(|(_, column)| column.data_type == DataType::File)
            .map(|(position, column)| (position, column.id))
    }

    #[must_use]
    pub fn has_file_column(&self) -> bool {
        self.file_columns().next().is_some()
    }
}

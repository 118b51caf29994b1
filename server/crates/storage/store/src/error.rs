//! Errors from the store.

use std::path::PathBuf;

use kalam_link_core::ErrorCode;

/// A failed storage operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("data directory {path} is in use by another process")]
    InUse { path: PathBuf },
    #[error("data directory {path} was written by a newer version of KalamDB")]
    NewerVersion { path: PathBuf },
    #[error("data directory {path} cannot be created or read")]
    Directory {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("data directory {path} cannot be opened")]
    Open {
        path: PathBuf,
        #[source]
        source: rocksdb::Error,
    },
    #[error(
        "the write-ahead log {} is corrupt at byte {offset}, and acknowledged writes follow; restore it from a copy, \
         or start with --recover, which discards everything written after that point",
        path.display()
    )]
    CorruptLog { path: PathBuf, offset: u64 },
    #[error(
        "data directory {} is missing part of the write-ahead log, including acknowledged writes; restore it from a copy, \
         or start with --recover, which discards the whole log",
        path.display()
    )]
    MissingLog { path: PathBuf },
    #[error(
        "data directory {} is missing part of the write-ahead log: the log ends before acknowledged writes; restore it \
         from a copy, or start with --recover, which keeps the remaining writes",
        path.display()
    )]
    ShortLog { path: PathBuf },
    #[error(
        "data directory {} is missing the file CURRENT, which suggests an interrupted copy; copy the whole directory again",
        path.display()
    )]
    Incomplete { path: PathBuf },
    #[error(
        "{} contains segments, but the database next to it is missing; restore the directory `db`, or start with --recover, which \
         keeps the rows that were flushed",
        path.display()
    )]
    DatabaseLost { path: PathBuf },
    #[error("{} cannot be recovered: {reason}; restore it from a copy, or move it away to discard its rows", path.display())]
    Unrecoverable { path: PathBuf, reason: String },
    #[error(
        "{} and {} describe conflicting tables: one was dropped, or was left behind when a backup was restored; \
         move that table's directories away",
        manifests[0].display(),
        manifests[1].display()
    )]
    ConflictingTables { manifests: [PathBuf; 2] },
    #[error(transparent)]
    Files(#[from] kalam_segment::Error),
    #[error("no storage for segments is configured")]
    NoFiles,
    /// An error from a scan's filter, passed back to the code that supplied the filter.
    #[error("a filter failed")]
    Filter(#[source] crate::slice::FilterError),
    #[error(transparent)]
    Memberships(#[from] kalam_model::LookupError),
    #[error("RocksDB rejected an option: {message}")]
    Options { message: String },
    #[error("compacting the database failed: {message}")]
    Compaction { message: String },
    #[error("cannot create a checkpoint: {message}")]
    Checkpoint { message: String },
    #[error("the database file {name} is corrupt at byte {offset}")]
    CorruptFile { name: String, offset: u64 },
    #[error("the database files are corrupt: {message}")]
    CorruptFiles { message: String },
    #[error("cannot read rows from another node: {0}")]
    Remote(String),
    #[error("reading from storage failed")]
    Read(#[source] rocksdb::Error),
    #[error("writing to storage failed")]
    Write(#[source] rocksdb::Error),
    #[error("the disk is full")]
    DiskFull(#[source] rocksdb::Error),
    #[error(
        "not enough disk space to write {bytes} bytes: {free_bytes} bytes are free, and the reserve is {reserve_bytes} bytes"
    )]
    NoRoom {
        bytes: u64,
        free_bytes: u64,
        reserve_bytes: u64,
    },
    #[error("stored {what} is corrupt: {detail}")]
    Corrupt {
        what: &'static str,
        detail: &'static str,
    },
    /// Readers take their snapshot before reading the catalog, so every schema version of its rows should be known.
    #[error("table {table} has rows of schema version {version}, which does not exist")]
    UnknownSchema { table: u32, version: u32 },
    #[error("a primary key was added to `{table}` concurrently: try again")]
    SnapshotPredatesKey { table: String },
    /// The caller did not coerce the row to the table's column types.
    #[error("value does not have the type of column '{column}'")]
    RowMismatch { column: String },
    #[error("row has {given} values for {expected} columns")]
    RowLength { given: usize, expected: usize },
    #[error("row is larger than 4 GB")]
    RowTooLarge,
    #[error(
        "the search terms occur more than {max} times: add a rarer word, or filter on the first primary key column"
    )]
    SearchTooBroad { max: usize },
}

impl Error {
    /// Returns the error code that clients receive.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::InUse { .. }
            | Self::NewerVersion { .. }
            | Self::Directory { .. }
            | Self::Options { .. }
            | Self::Checkpoint { .. }
            | Self::Compaction { .. }
            | Self::Open { .. } => ErrorCode::StorageUnavailable,
            Self::Read(source) | Self::Write(source) => match source.kind() {
                rocksdb::ErrorKind::Corruption => ErrorCode::DataCorrupt,
                _ => ErrorCode::StorageUnavailable,
            },
            Self::Files(error) => error.code(),
            Self::Remote(_) => ErrorCode::ClusterUnavailable,
            Self::Memberships(error) => error.code,
            Self::DiskFull(_) | Self::NoRoom { .. } => ErrorCode::DiskFull,
            Self::CorruptLog { .. }
            | Self::CorruptFile { .. }
            | Self::CorruptFiles { .. }
            | Self::MissingLog { .. }
            | Self::ShortLog { .. }
            | Self::Incomplete { .. }
            | Self::DatabaseLost { .. }
            | Self::Unrecoverable { .. }
            | Self::ConflictingTables { .. }
            | Self::Corrupt { .. }
            | Self::UnknownSchema { .. } => ErrorCode::DataCorrupt,
            Self::NoFiles | Self::Filter(_) | Self::RowMismatch { .. } | Self::RowLength { .. } => {
                ErrorCode::InternalError
            }
            Self::SnapshotPredatesKey { .. } => ErrorCode::Conflict,
            Self::SearchTooBroad { .. } => ErrorCode::ResultTooLarge,
            Self::RowTooLarge => ErrorCode::StatementTooLarge,
        }
    }

    pub const fn corrupt(what: &'static str, detail: &'static str) -> Self {
        Self::Corrupt { what, detail }
    }

    /// Classifies a write error. RocksDB reports a full disk as an I/O error with the text of `ENOSPC` or `EDQUOT`.
    pub(crate) fn from_write(source: rocksdb::Error) -> Self {
        let text = source.as_ref();
        if text.contains("No space left on device") || text.contains("Disk quota exceeded") {
            Self::DiskFull(source)
        } else {
            Self::Write(source)
        }
    }
}

//! Errors from backups and restores. Only administrators see them, so the messages include paths and causes.

use std::io;
use std::path::{Path, PathBuf};

use kalam_model::ErrorCode;

/// A failed backup, restore or verification.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot access {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{}", .0.for_administrators())]
    Storage(#[from] kalam_segment::Error),
    #[error("{}", with_cause(.0))]
    Store(#[from] kalam_store::Error),
    #[error("{}", .0.for_administrators())]
    Engine(#[from] kalam_engine::Error),

    #[error("the backup is damaged: {file} {problem}")]
    Damaged { file: String, problem: &'static str },
    #[error("the backup is incomplete: {file} is missing")]
    Incomplete { file: String },
    #[error("{file} was written by a newer version of KalamDB")]
    NewerVersion { file: String },
    #[error("directory not found: {}", path.display())]
    NoDirectory { path: PathBuf },
    #[error("{repository} contains no backup")]
    NoBackup { repository: String },
    #[error("backup not found: `{id}` in {repository}")]
    BackupNotFound { id: String, repository: String },
    #[error(
        "{repository} contains backups of several databases: choose one by its id, with --backup ID or BACKUP 'id'; it has:{histories}"
    )]
    SeveralDatabases {
        repository: String,
        histories: String,
    },
    #[error(
        "{repository} contains backups of several histories, because a restored or copied database has written to it: choose one with --history ID, --backup ID or BACKUP 'id'; it has:{histories}"
    )]
    SeveralHistories {
        repository: String,
        histories: String,
    },
    #[error("history not found: `{id}` in {repository}, which has:{histories}")]
    HistoryNotFound {
        id: String,
        repository: String,
        histories: String,
    },
    #[error(
        "the commits up to {until} cannot be restored, because the log {log} has no backup: to restore the last state before them (in SQL, with BACKUP and AT), use {option}"
    )]
    LogWithoutBackup {
        log: String,
        until: String,
        option: String,
    },
    #[error(
        "the backup is damaged: {log} lacks a log file; to restore the last state before it (in SQL, with BACKUP and AT), use {option}"
    )]
    BrokenLog { log: String, option: String },
    #[error("a new file was deleted before it was copied")]
    SourceDeleted,
    #[error("cannot restore the state at {time}: {repository} covers {covered}")]
    TimeNotCovered {
        time: String,
        repository: String,
        covered: String,
    },
    #[error(
        "`backup.continuous` does not work in a split cluster, because no node has all commits: turn the setting off"
    )]
    SplitCluster,
    #[error("this node cannot confirm that it is the leader")]
    NotLeader,
    #[error("invalid backup location `{location}`: {reason}")]
    Location {
        location: String,
        reason: &'static str,
    },
    #[error(
        "another server treated this backup as abandoned, because it made no progress for an hour"
    )]
    Abandoned,
    #[error("the Raft groups could not be captured at a consistent point: repeat the backup")]
    GroupsDisagree,

    #[error("the data directory {} is not empty: restore into an empty or new directory", path.display())]
    NotEmpty { path: PathBuf },
    #[error("the data directory {} is in use by another restore", path.display())]
    InUse { path: PathBuf },
    #[error("a restore into {} was interrupted: run `kalamdb-server restore` again", path.display())]
    Interrupted { path: PathBuf },
    #[error(
        "{} is a mount point, which a restore cannot move aside: use `kalamdb-server restore`",
        path.display()
    )]
    MountPoint { path: PathBuf },
    #[error(
        "this database is a staging copy, and RESTORE DATABASE would give it the backup's credentials: run `kalamdb-server restore --without-credentials` with a new data directory"
    )]
    StagingCopy,
    #[error("backups need a data directory, but the database is in memory")]
    InMemory,
    #[error("the job was cancelled")]
    Cancelled,
}

impl Error {
    /// Returns the error code that clients receive.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Io { source, .. } => match source.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorCode::DiskFull,
                _ => ErrorCode::StorageUnavailable,
            },
            Self::Storage(error) => error.code(),
            Self::Store(error) => error.code(),
            Self::Engine(error) => error.code(),
            Self::Damaged { .. }
            | Self::Incomplete { .. }
            | Self::LogWithoutBackup { .. }
            | Self::BrokenLog { .. } => ErrorCode::DataCorrupt,
            Self::NoDirectory { .. }
            | Self::HistoryNotFound { .. }
            | Self::NoBackup { .. }
            | Self::BackupNotFound { .. } => ErrorCode::NotFound,
            Self::SeveralDatabases { .. }
            | Self::SeveralHistories { .. }
            | Self::TimeNotCovered { .. }
            | Self::Location { .. }
            | Self::NotEmpty { .. } => ErrorCode::InvalidInput,
            Self::Abandoned
            | Self::SourceDeleted
            | Self::InUse { .. }
            | Self::Interrupted { .. } => ErrorCode::StorageUnavailable,
            Self::NewerVersion { .. }
            | Self::MountPoint { .. }
            | Self::StagingCopy
            | Self::InMemory
            | Self::SplitCluster => ErrorCode::Unsupported,
            Self::GroupsDisagree | Self::NotLeader => ErrorCode::ClusterUnavailable,
            Self::Cancelled => ErrorCode::SqlExecutionError,
        }
    }
}

/// Returns a function that adds `path` to an I/O error.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> Error + '_ {
    move |source| Error::Io {
        path: path.to_owned(),
        source,
    }
}

fn with_cause(error: &kalam_store::Error) -> String {
    match (error, std::error::Error::source(error)) {
        (kalam_store::Error::Files(error), _) => error.for_administrators(),
        (_, Some(cause)) => format!("{error}: {cause}"),
        (_, None) => error.to_string(),
    }
}

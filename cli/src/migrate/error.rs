//! The errors of `kalam migrate`, and their hints.

use crate::error::SubcommandError;

/// A problem with the migration files or their history. A `place` has the form `file:line`.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    #[error("the migration directory `{directory}` does not exist")]
    NoDirectory { directory: String },
    #[error("the name of a migration needs 1 to {max} letters, digits and separators")]
    Name { max: usize },
    #[error("`{file}` is not a valid name for a migration file")]
    FileName { file: String },
    #[error("`{first}` and `{second}` have the same number")]
    Duplicate { first: String, second: String },
    #[error("migration {version} is missing: the next file is `{next}`")]
    Gap { version: i64, next: String },
    #[error("`{file}` has no statements to apply")]
    Empty { file: String },
    #[error("{place}: {what} is not closed")]
    Unclosed { place: String, what: &'static str },
    #[error("{place}: statement {number} differs from the statement that was applied")]
    Changed { place: String, number: usize },
    #[error("`{file}` has fewer statements than the {applied} that were applied")]
    Shortened { file: String, applied: usize },
    #[error("{place}: this statement was added after the file was applied")]
    Extended { place: String },
    #[error("{mismatch}")]
    Unfinished { mismatch: Box<Self> },
    #[error("{mismatch}: this server has applied `{applied}`, which has the same number")]
    OtherFile {
        mismatch: Box<Self>,
        applied: String,
    },
    #[error("migration {version} was applied to this server, but the directory has no such file")]
    NoFile { version: i64 },
    #[error("{place}: this statement ends a transaction that the file has not started")]
    NoBegin { place: String },
    #[error(
        "an earlier release started statement {number} of `{file}`, and it is unknown whether it took effect"
    )]
    UnknownOutcome { file: String, number: usize },
    #[error("the migration directory has no file `{file}`")]
    UnknownFile { file: String },
    #[error("this server already has a migration history")]
    HasHistory,
    #[error("`{file}` has not been completely applied to this server")]
    NotApplied { file: String },
    #[error("migrations require the role `dba` or `system`")]
    NotAdministrator,
    #[error("the tables in `{namespace}` do not contain a valid migration history")]
    History { namespace: String },
}

impl SubcommandError for MigrateError {
    fn hint(&self) -> Option<String> {
        self.advice().map(str::to_owned)
    }
}

impl MigrateError {
    fn advice(&self) -> Option<&'static str> {
        Some(match self {
            Self::NoDirectory { .. } => {
                "create the first file with `kalam migrate new NAME`, or pass `--dir`"
            }
            Self::FileName { .. } => {
                "use a name such as `20270109120000_add_rooms.sql`, or move the file elsewhere"
            }
            Self::Duplicate { .. } => {
                "move the SQL of the file that has not been applied anywhere into a new file from `kalam migrate new NAME`"
            }
            Self::Gap { .. } => {
                "numbers that are not times count 1, 2, 3 and so on: restore the missing file, or renumber the files that have not \
                 been applied anywhere"
            }
            Self::Empty { .. } => {
                "write the migration outside any down section, or delete the file"
            }
            Self::Changed { .. } | Self::Shortened { .. } | Self::Extended { .. } => {
                "restore the applied statements, and put the change into a new file with `kalam migrate new NAME`, or accept \
                 a correction with `kalam migrate repair FILE`"
            }
            Self::Unfinished { .. } => {
                "the file is partly applied: restore its applied statements, and make the change in a statement after them"
            }
            Self::OtherFile { .. } => {
                "restore the applied file, which may be on another branch, and move this file's SQL into a new file from \
                 `kalam migrate new NAME`"
            }
            Self::NoFile { .. } => {
                "update your copy of the directory, or pass `--project` if it belongs to another application"
            }
            Self::NoBegin { .. } => "remove it, because the whole file runs in one transaction",
            Self::UnknownOutcome { .. } => {
                "inspect the schema, and find the row without `applied_at` in the history's table `statements`: set its \
                 `applied_at` if the statement took effect, or else delete the row"
            }
            Self::UnknownFile { .. } | Self::HasHistory => {
                "`kalam migrate status` lists the files and their state"
            }
            Self::NotApplied { .. } => {
                "keep its applied statements unchanged, and finish it with `kalam migrate up`"
            }
            Self::Name { .. }
            | Self::Unclosed { .. }
            | Self::NotAdministrator
            | Self::History { .. } => return None,
        })
    }
}

//! The errors for rows that violate a CHECK constraint or a foreign key, and for constraints that cannot be added.

use kalam_model::{ConstraintKind, TableId};

use super::row_suffix;

/// A violated constraint. `row` is the 1-based position among the statement's rows.
#[derive(Debug, thiserror::Error)]
pub enum ConstraintError {
    #[error("Check violation: a row of `{table}` does not satisfy constraint '{name}'{}", row_suffix(*row))]
    Check {
        table: TableId,
        name: String,
        row: Option<u64>,
    },
    #[error(
        "Foreign key violation: the row that constraint '{name}' of `{table}` references does not exist (row {row})"
    )]
    MissingParent {
        table: TableId,
        name: String,
        row: u64,
    },
    #[error(
        "Foreign key violation: a deleted row is still referenced from `{table}` through constraint '{name}'"
    )]
    StillReferenced { table: TableId, name: String },
    #[error(
        "Foreign key violation: `{table}` has rows, and references the truncated table through constraint '{name}'"
    )]
    Truncated { table: TableId, name: String },
    /// A delete that violates a constraint of a table whose existence the caller may not learn.
    #[error("Foreign key violation: a deleted row is still referenced from another table")]
    HiddenTable,
    #[error("existing rows of `{table}` violate {kind} constraint '{name}'")]
    ExistingRows {
        table: TableId,
        name: String,
        kind: ConstraintKind,
    },
    /// The failed build of a UNIQUE constraint's index.
    #[error("cannot add UNIQUE constraint '{name}': {cause}")]
    NotUnique { name: String, cause: String },
}

impl ConstraintError {
    /// Returns the type and the name of the constraint, for programs.
    pub(super) fn details(&self) -> String {
        match self {
            Self::Check { name, .. } => details(ConstraintKind::Check, name),
            Self::MissingParent { name, .. }
            | Self::StillReferenced { name, .. }
            | Self::Truncated { name, .. } => details(ConstraintKind::ForeignKey, name),
            Self::HiddenTable => "FOREIGN_KEY".to_owned(),
            Self::ExistingRows { kind, name, .. } => details(*kind, name),
            Self::NotUnique { name, .. } => details(ConstraintKind::Unique, name),
        }
    }

    pub(super) fn hint(&self) -> Option<String> {
        match self {
            Self::Truncated { table, .. } => {
                Some(format!("use DELETE, or TRUNCATE {table} first"))
            }
            Self::ExistingRows { .. } => Some(
                "update or delete those rows; a constraint that is added with NOT VALID checks only new writes"
                    .to_owned(),
            ),
            _ => None,
        }
    }
}

/// Formats the `details` of a violation, such as `FOREIGN_KEY messages_room_id_fkey`.
pub(super) fn details(kind: ConstraintKind, name: &str) -> String {
    format!("{} {name}", kind.as_str().replace(' ', "_"))
}

//! The errors of an agent's statements and of UNDO RUN. A language model reads many of them, so their hints say what to do next.

use kalam_link_core::ErrorCode;
use kalam_model::{TableId, Verb};

/// The number of conflicting rows that a message names.
const NAMED_CONFLICTS_MAX: usize = 10;

/// The reason why an agent token was not issued, its statement was rejected, or its run cannot be undone.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("invalid agent token request: {0}")]
    Request(String),
    #[error("an agent cannot change `{table}`, because {obstacle}")]
    Unwritable {
        table: TableId,
        obstacle: &'static str,
    },
    #[error("the journal `agent.changes` is missing, or is not a USER table that users can write")]
    NoJournal,
    #[error("permission denied: an agent can run only one SELECT, INSERT, UPDATE or DELETE")]
    Statement,
    #[error("permission denied: this run may not {verb} rows of `{table}`")]
    Verb { verb: Verb, table: TableId },
    #[error("permission denied: a foreign key would change rows that this run may not change")]
    HiddenCascade,
    #[error("permission denied: a function or trigger cannot write for an agent, or in its undo")]
    RoutineWrite,
    #[error(
        "permission denied: an agent cannot change column '{column}' of `{table}`, because a foreign key depends on it"
    )]
    ForeignKeyColumn { table: TableId, column: String },
    #[error(
        "permission denied: the statement changes {rows} row(s), but this run may change only {left} more"
    )]
    Budget { rows: usize, left: usize },
    #[error(
        "permission denied: the changes of this run would exceed {bytes_max} bytes, which is the most that an undo can restore"
    )]
    UndoTooLarge { bytes_max: usize },
    /// The rejection itself is not shown, because a trigger's message can contain rows of unlisted tables.
    #[error(
        "permission denied: the statement could not be undone, because a constraint or trigger would reject its reversal"
    )]
    Irreversible,
    #[error(
        "permission denied: a user can only delete rows of `agent.changes`, or set their status"
    )]
    JournalWrite,
    #[error("run '{0}' has no changes in the journal")]
    UnknownRun(String),
    #[error(
        "the run cannot be undone, because some of its journal rows have expired or were deleted"
    )]
    IncompleteJournal,
    #[error("the run cannot be undone: {}", named(.0))]
    Conflicts(Vec<UndoConflict>),
}

/// A row that prevents an undo.
#[derive(Debug)]
pub struct UndoConflict {
    pub table: String,
    /// The primary key, as a JSON object.
    pub key: String,
    pub reason: String,
    /// The positions of the row's journal rows.
    pub positions: Vec<i32>,
}

impl AgentError {
    pub(super) const fn code(&self) -> ErrorCode {
        match self {
            Self::Request(_) | Self::NoJournal | Self::IncompleteJournal => ErrorCode::InvalidInput,
            Self::Unwritable { .. }
            | Self::Statement
            | Self::Verb { .. }
            | Self::HiddenCascade
            | Self::RoutineWrite
            | Self::ForeignKeyColumn { .. }
            | Self::UndoTooLarge { .. }
            | Self::Irreversible
            | Self::JournalWrite
            | Self::Budget { .. } => ErrorCode::PermissionDenied,
            Self::UnknownRun(_) => ErrorCode::NotFound,
            // Clients would retry a CONFLICT.
            Self::Conflicts(_) => ErrorCode::ConstraintViolation,
        }
    }

    pub(super) const fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::NoJournal => "run the migration `kalam-link/agent/migration.sql`",
            Self::Statement => {
                "send one statement, without BEGIN or COMMIT; the tool's description has the tables"
            }
            Self::HiddenCascade | Self::RoutineWrite | Self::Irreversible => {
                "nothing was changed: tell the user that they must make this change themselves"
            }
            Self::Budget { .. } | Self::UndoTooLarge { .. } => {
                "nothing was changed: change fewer rows, or tell the user"
            }
            Self::Conflicts(_) => {
                "to restore all that can be restored, add SKIP CONFLICTS; the rest stays in `agent.changes`"
            }
            _ => return None,
        })
    }

    pub(super) fn details(&self) -> Option<String> {
        let conflicts = match self {
            Self::Conflicts(conflicts) => conflicts,
            Self::UnknownRun(_) => return Some("UNKNOWN_RUN".to_owned()),
            _ => return None,
        };
        let positions = conflicts.iter().flat_map(|conflict| &conflict.positions);
        let positions = Vec::from_iter(positions.map(i32::to_string));
        Some(format!("UNDO_CONFLICT {}", positions.join(",")))
    }
}

fn named(conflicts: &[UndoConflict]) -> String {
    let name = |one: &UndoConflict| format!("row {} of `{}` {}", one.key, one.table, one.reason);
    let mut names = Vec::from_iter(conflicts.iter().take(NAMED_CONFLICTS_MAX).map(name));
    if conflicts.len() > names.len() {
        names.push(format!("and {} more", conflicts.len() - names.len()));
    }
    names.join("; ")
}

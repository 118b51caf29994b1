//! The violations that the check of one table has found.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kalam_model::{RowKey, Scope};

/// The number of violations after which the check of a table stops, which bounds its memory.
const VIOLATIONS_MAX: usize = 1_000;

/// The rule that stored data breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ViolationKind {
    Storage,
    PrimaryKey,
    Index,
    Unique,
    NotNull,
    Check,
    ForeignKey,
    File,
    Owner,
    Usage,
    /// Stands for the violations after the limit (I13).
    Truncated,
}

impl ViolationKind {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Storage => "storage",
            Self::PrimaryKey => "primary_key",
            Self::Index => "index",
            Self::Unique => "unique",
            Self::NotNull => "not_null",
            Self::Check => "check",
            Self::ForeignKey => "foreign_key",
            Self::File => "file",
            Self::Owner => "owner",
            Self::Usage => "usage",
            Self::Truncated => "truncated",
        }
    }
}

/// One violation. It has no sequence number, so that it stays equal while its row is updated.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Violation {
    pub scope: Option<Scope>,
    pub kind: ViolationKind,
    /// The name of the index, constraint or column.
    pub object: Option<String>,
    pub key: Option<RowKey>,
    pub message: String,
}

/// The progress and the result of a check.
#[derive(Default)]
pub struct Report {
    pub violations: Vec<Violation>,
    /// The number of rows that were checked.
    pub rows: u64,
    /// The scope that is being checked.
    pub scope: Option<Scope>,
    pub is_cancelled: Arc<AtomicBool>,
}

impl Report {
    pub fn add(
        &mut self,
        kind: ViolationKind,
        object: Option<&str>,
        key: Option<&RowKey>,
        message: impl Into<String>,
    ) {
        let violation = match self.violations.len() {
            ..VIOLATIONS_MAX => Violation {
                scope: self.scope.clone(),
                kind,
                object: object.map(str::to_owned),
                key: key.cloned(),
                message: message.into(),
            },
            VIOLATIONS_MAX => Violation {
                scope: None,
                kind: ViolationKind::Truncated,
                object: None,
                key: None,
                message: format!("the check stopped after {VIOLATIONS_MAX} violations"),
            },
            _ => return,
        };
        self.violations.push(violation);
    }

    /// Returns whether the check has been cancelled or has reached its limit.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.violations.len() > VIOLATIONS_MAX || self.is_cancelled.load(Ordering::Relaxed)
    }
}

//! Column privileges, which stop the role `user` from updating chosen columns.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::table::ColumnId;

/// The columns that the role `user` may name in SET. The variant also decides about columns that are added later. A set
/// can contain dropped columns, whose ids are never reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdatableColumns {
    AllExcept(BTreeSet<ColumnId>),
    Only(BTreeSet<ColumnId>),
}

/// The direction in which a statement changes a privilege.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrivilegeChange {
    Grant,
    Revoke,
}

impl Default for UpdatableColumns {
    fn default() -> Self {
        Self::AllExcept(BTreeSet::new())
    }
}

impl UpdatableColumns {
    #[must_use]
    pub fn is_unrestricted(&self) -> bool {
        matches!(self, Self::AllExcept(columns) if columns.is_empty())
    }

    #[must_use]
    pub fn contains(&self, column: ColumnId) -> bool {
        match self {
            Self::AllExcept(columns) => !columns.contains(&column),
            Self::Only(columns) => columns.contains(&column),
        }
    }

    /// Changes the privilege for the whole table, which replaces the privileges of single columns.
    pub fn change_all(&mut self, change: PrivilegeChange) {
        *self = match change {
            PrivilegeChange::Grant => Self::default(),
            PrivilegeChange::Revoke => Self::Only(BTreeSet::new()),
        };
    }

    /// Changes the privilege for one column.
    pub fn change(&mut self, change: PrivilegeChange, column: ColumnId) {
        match (self, change) {
            (Self::AllExcept(columns), PrivilegeChange::Revoke)
            | (Self::Only(columns), PrivilegeChange::Grant) => columns.insert(column),
            (Self::AllExcept(columns), PrivilegeChange::Grant)
            | (Self::Only(columns), PrivilegeChange::Revoke) => columns.remove(&column),
        };
    }
}

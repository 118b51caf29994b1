//! Policies as they are stored: which rows of a table with one slice the role `user` may read and write.
//!
//! They are part of the table's definition, so each change is a new schema version. What they mean for one user at one moment is
//! a [`Permit`](crate::Permit).

use serde::{Deserialize, Serialize};

use crate::name::TableId;
use crate::table::{ColumnId, TableDef, TableNumber};
use crate::timestamp::Timestamp;

/// One policy of a table. Those for the same purpose are joined by OR.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    pub name: String,
    pub command: PolicyCommand,
    /// Which of the stored rows count. Only a policy for INSERT has none.
    pub using: Option<Condition>,
    /// Which rows may be written; without it those of `using`.
    pub check: Option<Condition>,
    pub created_at: Timestamp,
}

/// What follows FOR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyCommand {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

/// What a row is judged for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    Read,
    Insert,
    /// The row as it is before an UPDATE.
    Update,
    /// The row that an UPDATE makes.
    UpdateResult,
    Delete,
}

/// What follows USING or WITH CHECK: a filter and memberships, all of which must hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// All of it, to be shown.
    pub sql: String,
    pub filter: Option<RowFilter>,
    pub memberships: Vec<Membership>,
}

/// An expression over one row, constants and CURRENT_USER().
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RowFilter {
    /// Its columns have no table before them.
    pub sql: String,
    pub columns: Vec<ColumnId>,
}

/// `column IN (query)`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub column: ColumnId,
    pub query: MemberQuery,
}

/// `SELECT selected FROM table WHERE user_column = CURRENT_USER() AND filter`, of a SHARED table.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberQuery {
    pub table: TableNumber,
    /// After `--recover` the table may be missing and its number given to another.
    pub table_id: TableId,
    pub selected: ColumnId,
    pub user_column: ColumnId,
    pub filter: Option<RowFilter>,
}

impl Policy {
    /// The condition that the policy has for a purpose, if it is one for that.
    #[must_use]
    pub fn condition(&self, purpose: Purpose) -> Option<&Condition> {
        let (command, check) = match purpose {
            Purpose::Read => (PolicyCommand::Select, None),
            Purpose::Insert => (PolicyCommand::Insert, self.check.as_ref()),
            Purpose::Update => (PolicyCommand::Update, None),
            Purpose::UpdateResult => (PolicyCommand::Update, self.check.as_ref()),
            Purpose::Delete => (PolicyCommand::Delete, None),
        };
        check
            .or(self.using.as_ref())
            .filter(|_| self.command == command || self.command == PolicyCommand::All)
    }

    pub fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.using.iter().chain(&self.check)
    }

    pub fn member_queries(&self) -> impl Iterator<Item = &MemberQuery> {
        self.conditions().flat_map(Condition::member_queries)
    }
}

impl Condition {
    /// Of the policy's own table.
    pub fn columns(&self) -> impl Iterator<Item = ColumnId> {
        let listed = self.memberships.iter().map(|membership| membership.column);
        listed.chain(columns_of(self.filter.as_ref()))
    }

    pub fn member_queries(&self) -> impl Iterator<Item = &MemberQuery> {
        self.memberships.iter().map(|membership| &membership.query)
    }
}

impl MemberQuery {
    /// A change of any other column changes nobody's memberships.
    pub fn columns(&self) -> impl Iterator<Item = ColumnId> {
        [self.selected, self.user_column]
            .into_iter()
            .chain(columns_of(self.filter.as_ref()))
    }

    #[must_use]
    pub fn reads(&self, table: &TableDef) -> bool {
        self.table == table.number && self.table_id == table.id
    }
}

fn columns_of(filter: Option<&RowFilter>) -> impl Iterator<Item = ColumnId> {
    filter
        .into_iter()
        .flat_map(|filter| &filter.columns)
        .copied()
}

impl TableDef {
    /// In the order in which they were made.
    pub fn each_policy(&self) -> impl Iterator<Item = &Policy> {
        self.policies.iter().flatten()
    }

    /// A row passes if it fulfils one of them.
    pub fn conditions(&self, purpose: Purpose) -> impl Iterator<Item = &Condition> {
        self.each_policy()
            .filter_map(move |policy| policy.condition(purpose))
    }

    /// The queries of those conditions.
    pub fn member_queries(&self, purpose: Purpose) -> impl Iterator<Item = &MemberQuery> {
        self.conditions(purpose).flat_map(Condition::member_queries)
    }
}

//! Row-level security policies in their stored form. They decide which rows of a shared slice the role `user` may read
//! and write.
//!
//! Policies are part of the table's definition, so every change creates a new schema version. Evaluating them for one
//! user at one point in time yields a [`PolicyFilter`](crate::PolicyFilter).

use serde::{Deserialize, Serialize};

use crate::object_name::TableId;
use crate::table::{ColumnId, TableDef, TableNumber};
use crate::timestamp::Timestamp;

/// A row-level security policy. Policies that apply to the same operation are combined with OR.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    pub name: String,
    pub command: PolicyCommand,
    /// The USING condition, which selects the existing rows. Only an INSERT policy has none.
    pub using: Option<Condition>,
    /// The WITH CHECK condition, which new rows must satisfy. Defaults to `using`.
    pub check: Option<Condition>,
    pub created_at: Timestamp,
}

/// The statement type in the FOR clause of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyCommand {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

/// The operation for which a row is checked against policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PolicyPurpose {
    Read,
    Insert,
    /// The existing row before an UPDATE.
    Update,
    /// The new row that an UPDATE produces.
    UpdateResult,
    Delete,
}

/// The expression of a USING or WITH CHECK clause, split into a row filter and membership tests. All parts must be
/// true.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The SQL text of the whole expression, for display.
    pub sql: String,
    pub filter: Option<RowFilter>,
    pub memberships: Vec<Membership>,
}

/// A boolean expression over the columns of one row, constants and CURRENT_USER().
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RowFilter {
    /// The SQL text, with unqualified column names.
    pub sql: String,
    pub columns: Vec<ColumnId>,
}

/// A membership test of the form `column IN (query)`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub column: ColumnId,
    pub query: MemberQuery,
}

/// The subquery of a membership test: `SELECT selected FROM table WHERE user_column = CURRENT_USER() AND filter`. The
/// table is a SHARED table.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberQuery {
    pub table: TableNumber,
    /// The table's name. The number alone is not enough: after `--recover`, the table may be missing and another table
    /// may have its number.
    pub table_id: TableId,
    pub selected: ColumnId,
    pub user_column: ColumnId,
    pub filter: Option<RowFilter>,
}

impl Policy {
    /// Returns the policy's condition for `purpose`, or `None` if the policy does not apply to it.
    #[must_use]
    pub fn condition(&self, purpose: PolicyPurpose) -> Option<&Condition> {
        let (command, check) = match purpose {
            PolicyPurpose::Read => (PolicyCommand::Select, None),
            PolicyPurpose::Insert => (PolicyCommand::Insert, self.check.as_ref()),
            PolicyPurpose::Update => (PolicyCommand::Update, None),
            PolicyPurpose::UpdateResult => (PolicyCommand::Update, self.check.as_ref()),
            PolicyPurpose::Delete => (PolicyCommand::Delete, None),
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
    /// Returns the columns of the policy's own table that the condition reads.
    pub fn columns(&self) -> impl Iterator<Item = ColumnId> {
        let listed = self.memberships.iter().map(|membership| membership.column);
        listed.chain(columns_of(self.filter.as_ref()))
    }

    pub fn member_queries(&self) -> impl Iterator<Item = &MemberQuery> {
        self.memberships.iter().map(|membership| &membership.query)
    }
}

impl MemberQuery {
    /// Returns the columns that the query reads. Changes to other columns cannot affect memberships.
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
    /// Returns the table's policies in creation order.
    pub fn each_policy(&self) -> impl Iterator<Item = &Policy> {
        self.policies.iter().flatten()
    }

    /// Returns the conditions that apply to `purpose`. A row is allowed if it satisfies any of them.
    pub fn conditions(&self, purpose: PolicyPurpose) -> impl Iterator<Item = &Condition> {
        self.each_policy()
            .filter_map(move |policy| policy.condition(purpose))
    }

    /// Returns the membership subqueries of the conditions that apply to `purpose`.
    pub fn member_queries(&self, purpose: PolicyPurpose) -> impl Iterator<Item = &MemberQuery> {
        self.conditions(purpose).flat_map(Condition::member_queries)
    }
}

//! The compiled form of a USING or WITH CHECK clause.
//!
//! Every NOT is pushed down into a row filter or a membership check. A part of a condition that is NULL can therefore
//! count as false.

use serde::{Deserialize, Serialize};

use super::stored_condition::StoredCondition;
use crate::object_name::TableId;
use crate::sql_version::SqlVersion;
use crate::table::{ColumnId, TableDef, TableNumber};

/// The expression of a USING or WITH CHECK clause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredCondition", into = "StoredCondition")]
pub struct Condition {
    /// The SQL text of the whole expression, for display. Its table names are qualified if `needs_format_9` is set.
    pub sql: String,
    pub root: Conjunction,
    /// Whether a server without storage format 9 cannot enforce the condition.
    pub needs_format_9: bool,
    /// The version that the text and its functions were written for.
    pub sql_version: SqlVersion,
    /// A table whose closed SELECT policy applies to a subquery, which closes this condition too.
    pub closed_table: Option<TableId>,
}

/// A condition on the rows of one table. A row must satisfy all of its parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Conjunction {
    pub memberships: Vec<Membership>,
    pub filter: Option<RowFilter>,
    /// The operands of each OR. A row must satisfy one operand of each.
    pub alternatives: Vec<Vec<Conjunction>>,
}

/// A boolean expression over the columns of one row, constants and CURRENT_USER().
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RowFilter {
    /// The SQL text, with unqualified column names.
    pub sql: String,
    pub columns: Vec<ColumnId>,
    /// Whether the expression calls NOW() or a similar function. Only a condition for writes can.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_time: bool,
    /// Whether the expression calls `auth.email()`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_email: bool,
    /// The version of the condition that has the expression, which can be that of another table's policy.
    #[serde(
        rename = "edition",
        default,
        skip_serializing_if = "SqlVersion::is_default"
    )]
    pub sql_version: SqlVersion,
}

/// A membership check, which compares some columns of a row with the columns that a subquery selects. A correlated
/// EXISTS has this form too: its equalities pair up the columns.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Membership {
    /// One column for each selected column. An uncorrelated EXISTS has none.
    pub columns: Vec<ColumnId>,
    pub operator: MemberOperator,
    pub query: MemberQuery,
}

/// The outcome that a membership check requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MemberOperator {
    /// IN or EXISTS: the subquery returns the row's values.
    Exists,
    NotExists,
    /// Like `NotExists` for one column, but a NULL on either side fails the check unless the subquery is empty.
    NotIn,
}

/// The subquery of a membership check: `SELECT selected FROM table WHERE …`. The table is a SHARED table.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberQuery {
    pub table: TableNumber,
    /// The table's name. The number alone is not enough: after `--recover`, the table may be missing and another table
    /// may have its number.
    pub table_id: TableId,
    pub selected: Vec<ColumnId>,
    /// The column by which the subquery's rows are found, and by which changes to them are recorded.
    pub lookup_column: ColumnId,
    pub lookup: MemberLookup,
    pub filter: Conjunction,
    /// Whether the subquery is below an odd number of NOTs, so that its rows deny access. A row on which a filter raises
    /// an error then counts as a match.
    pub is_negated: bool,
}

/// The values that a subquery looks up in its lookup column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MemberLookup {
    /// The user's name. The comparison with CURRENT_USER() is not part of the subquery's filter.
    CurrentUser,
    /// The values that the subquery's filter allows, usually through a membership check. If the filter lists none, the table
    /// is scanned.
    Nested,
}

impl Condition {
    /// Creates a condition from a text that only an earlier version could compile. Its filter fails, so it allows no row.
    #[must_use]
    pub fn uncompiled(sql: String, version: SqlVersion) -> Self {
        let filter = RowFilter {
            // No function has this name.
            sql: "_uncompiled()".to_owned(),
            columns: Vec::new(),
            uses_time: false,
            uses_email: false,
            sql_version: version,
        };
        Self {
            sql,
            root: Conjunction {
                filter: Some(filter),
                ..Conjunction::default()
            },
            needs_format_9: true,
            sql_version: version,
            closed_table: None,
        }
    }

    /// Returns the columns of the policy's own table that the condition reads.
    pub fn columns(&self) -> impl Iterator<Item = ColumnId> {
        self.root.columns().into_iter()
    }

    /// Returns all subqueries, including nested ones.
    pub fn member_queries(&self) -> impl Iterator<Item = &MemberQuery> {
        let mut queries = Vec::new();
        self.root.add_queries(&mut queries);
        queries.into_iter()
    }

    /// Returns whether the result depends on the time.
    #[must_use]
    pub fn uses_time(&self) -> bool {
        self.root.uses_time()
    }
}

impl Conjunction {
    /// Returns whether every row satisfies the conjunction, because it has no parts.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.memberships.is_empty() && self.filter.is_none() && self.alternatives.is_empty()
    }

    /// Returns the columns of its own table that the conjunction reads, possibly with duplicates.
    #[must_use]
    pub fn columns(&self) -> Vec<ColumnId> {
        let mut columns = Vec::new();
        self.visit(&mut |part| {
            columns.extend(part.memberships.iter().flat_map(|check| &check.columns));
            columns.extend(part.filter.iter().flat_map(|filter| &filter.columns));
        });
        columns
    }

    /// Returns whether only memberships and the primary key of `table`, which is its own table, decide the conjunction.
    #[must_use]
    pub fn is_key_only(&self, table: &TableDef) -> bool {
        self.columns().into_iter().all(|id| table.is_key(id)) && !self.uses_email()
    }

    /// Returns the membership checks on the rows of its own table. The checks within their subqueries are left out.
    #[must_use]
    pub fn checks(&self) -> Vec<&Membership> {
        let mut checks = Vec::new();
        self.visit(&mut |part| checks.extend(&part.memberships));
        checks
    }

    /// Returns whether the result depends on the caller's e-mail address.
    #[must_use]
    pub fn uses_email(&self) -> bool {
        self.any_filter(&|filter| filter.uses_email)
    }

    fn uses_time(&self) -> bool {
        self.any_filter(&|filter| filter.uses_time)
    }

    /// Returns the row filters on its own table. Those within its subqueries are left out.
    #[must_use]
    pub fn filters(&self) -> Vec<&RowFilter> {
        let mut filters = Vec::new();
        self.visit(&mut |part| filters.extend(&part.filter));
        filters
    }

    /// Tests all row filters, including those of subqueries.
    pub fn any_filter(&self, test: &dyn Fn(&RowFilter) -> bool) -> bool {
        let mut found = false;
        self.visit(&mut |part| {
            found |= part.filter.as_ref().is_some_and(test)
                || part
                    .memberships
                    .iter()
                    .any(|check| check.query.filter.any_filter(test));
        });
        found
    }

    fn add_queries<'a>(&'a self, queries: &mut Vec<&'a MemberQuery>) {
        self.visit(&mut |part| {
            for check in &part.memberships {
                queries.push(&check.query);
                check.query.filter.add_queries(queries);
            }
        });
    }

    /// Calls `visit` for the conjunction and for all operands of its ORs. It does not enter subqueries.
    fn visit<'a>(&'a self, visit: &mut dyn FnMut(&'a Self)) {
        visit(self);
        for operand in self.alternatives.iter().flatten() {
            operand.visit(visit);
        }
    }
}

impl MemberQuery {
    /// Returns the columns that the query reads. Changes to other columns cannot affect memberships.
    pub fn columns(&self) -> impl Iterator<Item = ColumnId> {
        let selected = self.selected.iter().copied();
        selected
            .chain([self.lookup_column])
            .chain(self.filter.columns())
    }

    /// Returns the query and all subqueries within it.
    #[must_use]
    pub fn with_nested(&self) -> Vec<&Self> {
        let mut queries = vec![self];
        self.filter.add_queries(&mut queries);
        queries
    }

    /// Returns the column that must lead the table's primary key or an index, which is the one compared with
    /// CURRENT_USER().
    #[must_use]
    pub fn user_column(&self) -> Option<ColumnId> {
        (self.lookup == MemberLookup::CurrentUser).then_some(self.lookup_column)
    }

    /// Returns whether the result depends on the time.
    #[must_use]
    pub fn uses_time(&self) -> bool {
        self.filter.uses_time()
    }

    #[must_use]
    pub fn reads(&self, table: &TableDef) -> bool {
        self.table == table.number && self.table_id == table.id
    }
}

//! The record of a policy's condition. A condition that storage format 4 can express keeps the fields of that format
//! (I11), and any other is stored as a tree.

use serde::{Deserialize, Serialize};

use super::condition::{
    Condition, Conjunction, MemberLookup, MemberOperator, MemberQuery, Membership, RowFilter,
};
use crate::object_name::TableId;
use crate::sql_version::SqlVersion;
use crate::table::{ColumnId, TableNumber};

/// A stored condition. If it has a `tree`, its `filter` is `false`, so that an older server that recovers the table
/// from its manifests grants nothing.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredCondition {
    sql: String,
    filter: Option<RowFilter>,
    memberships: Vec<BasicMembership>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tree: Option<Conjunction>,
    #[serde(
        rename = "edition",
        default,
        skip_serializing_if = "SqlVersion::is_default"
    )]
    sql_version: SqlVersion,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    closed_table: Option<TableId>,
}

/// A check of the form `column IN (query)`.
#[derive(Serialize, Deserialize)]
struct BasicMembership {
    column: ColumnId,
    query: BasicQuery,
}

/// A subquery of the form `SELECT selected FROM table WHERE user_column = CURRENT_USER() AND filter`.
#[derive(Serialize, Deserialize)]
struct BasicQuery {
    table: TableNumber,
    table_id: TableId,
    selected: ColumnId,
    user_column: ColumnId,
    filter: Option<RowFilter>,
}

impl Conjunction {
    /// Returns whether the fields of storage format 4 can hold the conjunction.
    #[must_use]
    pub fn has_basic_form(&self) -> bool {
        basic_memberships(self).is_some()
    }
}

impl From<Condition> for StoredCondition {
    fn from(condition: Condition) -> Self {
        let Condition {
            sql,
            root,
            needs_format_9,
            sql_version,
            closed_table,
        } = condition;
        match basic_memberships(&root).filter(|_| !needs_format_9) {
            Some(memberships) => Self {
                sql,
                filter: root.filter,
                memberships,
                tree: None,
                sql_version,
                closed_table,
            },
            None => Self {
                sql,
                filter: Some(RowFilter {
                    sql: "false".to_owned(),
                    columns: Vec::new(),
                    uses_time: false,
                    uses_email: false,
                    sql_version: SqlVersion::default(),
                }),
                memberships: Vec::new(),
                tree: Some(root),
                sql_version,
                closed_table,
            },
        }
    }
}

impl From<StoredCondition> for Condition {
    fn from(stored: StoredCondition) -> Self {
        let basic = Conjunction {
            memberships: Vec::from_iter(stored.memberships.into_iter().map(membership)),
            filter: stored.filter,
            alternatives: Vec::new(),
        };
        Self {
            sql: stored.sql,
            sql_version: stored.sql_version,
            closed_table: stored.closed_table,
            needs_format_9: stored.tree.is_some(),
            root: stored.tree.unwrap_or(basic),
        }
    }
}

/// Returns the checks in their basic form, or `None` if any part of the conjunction has no such form.
fn basic_memberships(root: &Conjunction) -> Option<Vec<BasicMembership>> {
    let is_flat = |part: &Conjunction| {
        part.alternatives.is_empty() && part.filter.iter().all(|filter| !filter.uses_time)
    };
    let basic = |check: &Membership| {
        let query = &check.query;
        let ([column], [selected]) = (&check.columns[..], &query.selected[..]) else {
            return None;
        };
        let user_column = query.user_column()?;
        let is_basic = check.operator == MemberOperator::Exists
            && !query.is_negated
            && query.filter.memberships.is_empty()
            && is_flat(&query.filter);
        is_basic.then(|| BasicMembership {
            column: *column,
            query: BasicQuery {
                table: query.table,
                table_id: query.table_id.clone(),
                selected: *selected,
                user_column,
                filter: query.filter.filter.clone(),
            },
        })
    };
    if !is_flat(root) {
        return None;
    }
    root.memberships.iter().map(basic).collect()
}

fn membership(BasicMembership { column, query }: BasicMembership) -> Membership {
    Membership {
        columns: vec![column],
        operator: MemberOperator::Exists,
        query: MemberQuery {
            table: query.table,
            table_id: query.table_id,
            selected: vec![query.selected],
            lookup_column: query.user_column,
            lookup: MemberLookup::CurrentUser,
            filter: Conjunction {
                filter: query.filter,
                ..Conjunction::default()
            },
            is_negated: false,
        },
    }
}

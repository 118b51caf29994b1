//! The replacement of a table by the staging table of its rewrite, and the identity that the two share.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::constraint::ConstraintRule;
use crate::index::IndexNumber;
use crate::policy::Conjunction;
use crate::table::{ColumnId, RewriteHistory, TableDef, TableNumber};
use crate::topic::TopicDef;

/// The atomic replacement of a table. It is stale if a definition that it was derived from has changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableReplacement {
    pub old: TableNumber,
    pub old_version: u32,
    pub old_indexes: Vec<IndexNumber>,
    /// The next version of the staging table, with the name of the old table.
    pub table: TableDef,
    /// The next version of each other table whose foreign keys or policies refer to the old table.
    pub dependents: Vec<TableDef>,
    /// The next revision of each topic that has the old table as a source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<TopicDef>,
}

impl TableReplacement {
    /// The schema version that a staging table gets after its last row. A replica that has this version has all rows.
    pub const FILLED_VERSION: u32 = 2;
}

impl TableDef {
    /// Returns whether both definitions describe one table, which may have been renamed or rewritten in between. A
    /// staging table is not yet that table.
    #[must_use]
    pub fn is_same_table(&self, other: &Self) -> bool {
        let identity = |def: &Self| (def.origin(), def.created_at, def.options.replaces);
        identity(self) == identity(other)
    }

    /// Returns the number that the table had before its first rewrite.
    #[must_use]
    pub fn origin(&self) -> TableNumber {
        (self.options.rewrites.as_ref()).map_or(self.number, |own| own.origin)
    }

    /// Returns the history of rewrites, and starts it if there is none.
    pub fn rewrite_history_mut(&mut self) -> &mut RewriteHistory {
        self.options.rewrites.get_or_insert_with(|| {
            Box::new(RewriteHistory {
                origin: self.number,
                conversions: BTreeMap::new(),
            })
        })
    }

    /// Returns how often a USING expression has replaced the values of a column.
    #[must_use]
    pub fn conversions_of(&self, column: ColumnId) -> u32 {
        let history = self.options.rewrites.as_ref();
        history
            .and_then(|own| own.conversions.get(&column).copied())
            .unwrap_or(0)
    }

    /// Redirects the foreign keys and the policies' subqueries that refer to `old`. Returns whether there are any.
    pub fn redirect_references(&mut self, old: TableNumber, new: TableNumber) -> bool {
        let mut is_changed = false;
        let mut redirect = |number: &mut TableNumber| {
            if *number == old {
                (*number, is_changed) = (new, true);
            }
        };
        for constraint in &mut self.constraints {
            if let ConstraintRule::ForeignKey(key) = &mut constraint.rule {
                redirect(&mut key.parent);
            }
        }
        for policy in self.policies.iter_mut().flatten() {
            for condition in policy.using.iter_mut().chain(&mut policy.check) {
                visit_tables(&mut condition.root, &mut redirect);
            }
        }
        is_changed
    }
}

fn visit_tables(conjunction: &mut Conjunction, visit: &mut dyn FnMut(&mut TableNumber)) {
    for check in &mut conjunction.memberships {
        visit(&mut check.query.table);
        visit_tables(&mut check.query.filter, visit);
    }
    for operand in conjunction.alternatives.iter_mut().flatten() {
        visit_tables(operand, visit);
    }
}

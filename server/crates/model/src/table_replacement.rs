//! The last step of a table rewrite, in which a staging table takes the place of the original.

use serde::{Deserialize, Serialize};

use crate::constraint::ConstraintRule;
use crate::index::IndexNumber;
use crate::policy::Conjunction;
use crate::table::{TableDef, TableNumber};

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
}

impl TableReplacement {
    /// The setting that running rewrites keep changing. A staging table is abandoned if the value stays the same.
    pub const HEARTBEAT_SETTING: &str = "table_rewrite_heartbeat";
}

impl TableDef {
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

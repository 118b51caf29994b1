//! Compiles common table expressions. asyncpg looks up types with a recursive one.

use std::cell::RefCell;
use std::collections::HashSet;
use std::mem;
use std::rc::Rc;

use kalam_sql::fold;
use sqlparser::ast::{self, SetExpr, SetOperator, With};

use super::query::{SetOperation, checked_order, resolve_unknown, rows_as, widen};
use super::scope::rename;
use super::{Compiler, Plan};
use crate::catalog::execute::Slot;
use crate::catalog::value::Rows;
use crate::catalog::{Result, reject_if};

/// A common table expression that is in scope.
#[derive(Clone)]
pub(super) struct Cte {
    name: String,
    plan: Plan,
    /// The outer columns that the plan reads.
    reads: Vec<(Slot, usize)>,
    /// The depth of the plan, which runs on the stack of the query that references it.
    levels: usize,
}

impl Compiler {
    pub(super) fn with(&mut self, with: &With) -> Result<()> {
        for cte in &with.cte_tables {
            reject_if(cte.from.is_some(), "FROM after a WITH query")?;
            let (start, deepest) = (
                self.reads.len(),
                mem::replace(&mut self.deepest, self.depth),
            );
            let side_effects = self.side_effects;
            let mut plan = match &*cte.query.body {
                SetExpr::SetOperation {
                    left,
                    op: op @ SetOperator::Union,
                    set_quantifier,
                    right,
                } if with.recursive => {
                    let operation = SetOperation::new(*op, *set_quantifier)?;
                    self.subplan(|this| this.recursive_union(cte, left, operation, right))?
                }
                _ => self.query(&cte.query)?,
            };
            rename(&mut plan.columns, &cte.alias)?;
            let (reads, levels) = (self.reads.split_off(start), self.deepest - self.depth);
            // A correlated plan runs again for each reference.
            reject_if(
                self.side_effects > side_effects && !reads.is_empty(),
                "a correlated WITH query with side effects",
            )?;
            self.deepest = self.deepest.max(deepest);
            self.ctes.push(Cte {
                name: fold(&cte.alias.name),
                plan,
                reads,
                levels,
            });
        }
        Ok(())
    }

    pub(super) fn cte_reference(&mut self, name: &str) -> Result<Option<Plan>> {
        let Some(cte) = self.ctes.iter().rfind(|cte| cte.name == name).cloned() else {
            return Ok(None);
        };
        self.reads.extend(cte.reads);
        self.nested(cte.levels, |_| Ok(Some(cte.plan)))
    }

    fn recursive_union(
        &mut self,
        cte: &ast::Cte,
        first: &SetExpr,
        operation: SetOperation,
        step: &SetExpr,
    ) -> Result<Plan> {
        let query = &cte.query;
        let has_clause = !checked_order(query)?.is_empty()
            || query.with.is_some()
            || query.limit_clause.is_some();
        reject_if(has_clause, "WITH, ORDER BY or LIMIT on a recursive query")?;
        let first = self.body(first, &[])?;
        let mut columns = first.columns.clone();
        resolve_unknown(&mut columns);
        rename(&mut columns, &cte.alias)?;

        // References to the working table count as reads of this slot, so nothing that depends on them is cached.
        let (slot, working_table) = (self.new_slot()?, Rc::new(RefCell::new(Rows::default())));
        let shared = Rc::clone(&working_table);
        let plan = Plan::new(columns.clone(), move |_| Ok(shared.borrow().clone()));
        self.ctes.push(Cte {
            name: fold(&cte.alias.name),
            plan,
            reads: vec![(slot, 0)],
            levels: 0,
        });
        let (step, reads) = self.tracked(|this| this.body(step, &[]))?;
        self.ctes.pop();
        widen(&mut columns, &step)?;

        Ok(Plan::new(columns.clone(), move |run| {
            let (mut result, mut seen) = (Vec::new(), HashSet::new());
            // The memory limit bounds the loop, because each round adds a row.
            for round in 0_u64.. {
                let mut rows = rows_as(run, if round == 0 { &first } else { &step }, &columns)?;
                rows.retain(|row| operation == SetOperation::UnionAll || seen.insert(row.clone()));
                result.extend_from_slice(&rows);
                if round > 0 && (rows.is_empty() || !reads.contains(&slot)) {
                    break;
                }
                working_table.replace(Rc::new(rows));
            }
            Ok(Rc::new(result))
        }))
    }
}

//! Compiles a syntax tree into closures, resolving names and types. The result does not depend on the user's tables.
//!
//! The closures cache the results of constant expressions and uncorrelated subqueries, so a statement runs only once.

mod call;
mod comparison;
mod expr;
mod from;
mod join_order;
mod operator;
mod query;
mod scalar;
mod scope;
mod select;
mod with;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use crate::catalog::execute::{Execution, Slot};
use crate::catalog::value::Rows;
use crate::catalog::{Result, check_limit, parse, types};
use crate::protocol::Type;
use crate::protocol::types::Column;
pub(crate) use scalar::Scalar;

/// The maximum depth of the compiled tree. Compiling and running it must fit a 2 MB stack without optimisation.
const DEPTH_MAX: usize = 128;
const SLOTS_MAX: usize = 1_000;

/// The pseudo-slot that volatile functions read, which keeps them from being cached or moved.
const VOLATILE: Slot = Slot::MAX;

type Closure<T> = Rc<dyn Fn(&mut Execution<'_>) -> Result<T>>;
type Slots = BTreeSet<Slot>;

/// A compiled statement.
pub(crate) struct Statement {
    pub plan: Plan,
    pub parameters: Vec<Type>,
    pub slots: usize,
}

/// A compiled query or FROM item.
#[derive(Clone)]
pub(crate) struct Plan {
    pub columns: Vec<Column>,
    closure: Closure<Rows>,
}

/// Compiles a query. The types of UNKNOWN and missing `parameters` are inferred.
pub(crate) fn statement(sql: &str, parameters: Vec<Type>) -> Result<Statement> {
    let mut compiler = Compiler {
        parameters,
        ..Compiler::default()
    };
    let plan = compiler.query(&*parse::query(sql)?)?;
    Ok(Statement {
        plan,
        parameters: compiler.parameters.iter().map(types::or_text).collect(),
        slots: compiler.slots,
    })
}

/// Returns the content of a cell, computing it on first use.
pub(crate) fn cached<T>(cell: &OnceCell<T>, compute: impl FnOnce() -> Result<T>) -> Result<&T> {
    match cell.get() {
        Some(value) => Ok(value),
        None => compute().map(|value| cell.get_or_init(|| value)),
    }
}

impl Plan {
    pub(crate) fn rows(&self, run: &mut Execution<'_>) -> Result<Rows> {
        (self.closure)(run)
    }

    fn new(
        columns: Vec<Column>,
        closure: impl Fn(&mut Execution<'_>) -> Result<Rows> + 'static,
    ) -> Self {
        Self {
            columns,
            closure: Rc::new(closure),
        }
    }
}

/// The state of one compilation. It is discarded after an error, so error paths do not restore it.
#[derive(Default)]
struct Compiler {
    parameters: Vec<Type>,
    /// The innermost SELECT.
    scope: scope::Scope,
    outer_scopes: Vec<scope::Scope>,
    ctes: Vec<with::Cte>,
    /// A log of the slots and column positions that the compiled code reads.
    reads: Vec<(Slot, usize)>,
    /// The number of compiled calls that change the session.
    side_effects: usize,
    slots: usize,
    columns: usize,
    depth: usize,
    deepest: usize,
}

impl Compiler {
    fn new_slot(&mut self) -> Result<Slot> {
        self.slots += 1;
        check_limit(self.slots, SLOTS_MAX, "FROM items and aggregates")?;
        Ok(self.slots - 1)
    }

    /// Compiles a subtree that starts `levels` deeper.
    fn nested<T>(
        &mut self,
        levels: usize,
        compile: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        self.depth += levels;
        self.deepest = self.deepest.max(self.depth);
        check_limit(self.depth, DEPTH_MAX, "levels of nesting")?;
        let result = compile(self);
        self.depth -= levels;
        result
    }

    /// Compiles a subtree, and also returns the slots that it reads.
    fn tracked<T>(&mut self, compile: impl FnOnce(&mut Self) -> Result<T>) -> Result<(T, Slots)> {
        let start = self.reads.len();
        let result = compile(self)?;
        Ok((
            result,
            self.reads[start..].iter().map(|(slot, _)| *slot).collect(),
        ))
    }

    /// Compiles a source of rows, whose own slots are private. The source runs only once unless it is correlated.
    fn subplan(&mut self, compile: impl FnOnce(&mut Self) -> Result<Plan>) -> Result<Plan> {
        const LEVELS: usize = 4;
        let (start, first_slot) = (self.reads.len(), self.slots);
        let plan = self.nested(LEVELS, compile)?;
        let mut reads = self.reads.split_off(start);
        if reads.iter().any(|(slot, _)| *slot < first_slot) {
            reads.retain(|(slot, _)| *slot < first_slot || *slot == VOLATILE);
            self.reads.extend(BTreeSet::from_iter(reads));
            return Ok(plan);
        }
        let (Plan { columns, closure }, cell) = (plan, OnceCell::new());
        Ok(Plan::new(columns, move |run| {
            cached(&cell, || closure(run)).cloned()
        }))
    }
}

//! Executes a plain query whose parameters are bound. It does no I/O: the caller reads the rows that a block asks for, and
//! passes them through the block's steps.
//!
//! This file binds the blocks and evaluates their expressions. Each submodule has the methods for some of the steps.

mod first_table;
mod group_and_sort;
mod joins;
mod subqueries;

use std::borrow::Cow;

use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::{DataType, SeqId, Value};
use kalam_model::Row;
use serde_json::Value as Json;

pub use first_table::{RequiredRows, RowOrder};

use super::{Block, CompiledExpr, ExprId, PlainQuery, Source, SubqueryKind};
use crate::error::Error;
use crate::eval::Context;
use crate::expr::bind_parameters::Binder;
use crate::expr::{EvalContext, Node, RowValues, Ty, TypedNode};
use crate::limit_clause::Limit;

/// Working rows, each with the sequence number of its first table's row.
pub type Rows = Vec<(SeqId, Row)>;

/// A block of a [`PlainQuery`] during one execution of the statement. A correlated block runs many times.
pub struct BoundQuery<'a> {
    block: &'a Block,
    exprs: Vec<TypedNode>,
    /// For each source after the first, the expressions of its primary key if it is joined by key.
    join_keys: Vec<Vec<(TypedNode, DataType)>>,
    subqueries: Vec<Self>,
    outer: Vec<Value>,
    /// The rows that a subquery returned in its last run.
    result: Vec<Row>,
    /// Whether only the number of result rows matters, as for EXISTS.
    is_counted: bool,
    offset: usize,
    /// OFFSET plus LIMIT.
    end: usize,
    /// The budget for all rows together, because they are evaluated on a thread that all requests share.
    budget: ScanBudget,
}

fn text_bytes(parameter: &Json) -> usize {
    match parameter {
        Json::String(text) => text.len(),
        Json::Array(_) | Json::Object(_) => parameter.to_string().len(),
        _ => 0,
    }
}

fn needs_planner(what: &str) -> Error {
    Error::NeedsPlanner(what.to_owned())
}

impl PlainQuery {
    pub fn bind(&self, context: &EvalContext<'_>) -> Result<BoundQuery<'_>, Error> {
        let text_bytes = context.params.iter().map(text_bytes).max().unwrap_or(0);
        // Binding copies a parameter into every node that references it, so large parameters go to the planner.
        if context.rounded.is_some() || text_bytes.saturating_mul(self.nodes) > ScanBudget::TINY {
            return Err(needs_planner("these parameters"));
        }
        self.root.bind(context, ScanBudget::SMALL / self.blocks)
    }
}

impl Block {
    fn bind(&self, context: &EvalContext<'_>, budget: usize) -> Result<BoundQuery<'_>, Error> {
        let mut exprs = Vec::with_capacity(self.exprs.len());
        for expr in &self.exprs {
            exprs.push(expr.bind(context)?);
        }
        let join_key = |source: &Source| {
            let key = source.key_values(|id| &exprs[id.0]);
            let key = key.ok_or_else(|| needs_planner("the join"))?.into_iter();
            Ok(Vec::from_iter(key.map(|(value, ty)| (value.clone(), ty))))
        };
        let join_keys: Result<_, Error> = self.sources[1..].iter().map(join_key).collect();
        let mut subqueries = Vec::with_capacity(self.subqueries.len());
        for subquery in &self.subqueries {
            let mut bound = subquery.block.bind(context, budget)?;
            bound.end = match subquery.kind {
                SubqueryKind::Exists => bound.end.min(bound.offset + 1),
                // A second row is an error.
                SubqueryKind::Scalar => bound.end.min(bound.offset + 2),
                SubqueryKind::Source | SubqueryKind::In(_) => bound.end,
            };
            bound.is_counted = matches!(subquery.kind, SubqueryKind::Exists);
            subqueries.push(bound);
        }
        let count = |limit: Limit| {
            limit
                .rows(context.params)
                .and_then(|rows| u32::try_from(rows).ok())
                .map(|rows| rows as usize)
                .ok_or_else(|| needs_planner("the limit"))
        };
        let offset = self.offset.map_or(Ok(0), count)?;
        let limit = self.limit.map_or(Ok(usize::MAX), count)?;
        Ok(BoundQuery {
            block: self,
            join_keys: join_keys?,
            exprs,
            subqueries,
            outer: vec![Value::Null; self.outer_width],
            result: Vec::new(),
            is_counted: false,
            offset,
            end: limit.saturating_add(offset),
            budget: ScanBudget::new(budget),
        })
    }
}

impl CompiledExpr {
    fn bind(&self, context: &EvalContext<'_>) -> Result<TypedNode, Error> {
        let Some(ast) = &self.ast else {
            return Ok(self.root.clone());
        };
        let binder = Binder {
            params: context.params,
            user: context.user,
            now: Some(context.now),
            ast,
        };
        let bound = binder.value(self.root.clone())?;
        let has_type = match self.root.ty {
            _ if self.is_condition => bound.ty.may_be_boolean(),
            Ty::Unknown => true,
            compiled => bound.ty == compiled,
        };
        (has_type.then_some(bound)).ok_or_else(|| needs_planner("the type"))
    }
}

impl<'a> BoundQuery<'a> {
    /// Returns the sources in join order.
    #[must_use]
    pub fn sources(&self) -> &'a [Source] {
        &self.block.sources
    }

    /// Evaluates one output for a row that [`sort_and_limit`](Self::sort_and_limit) returned.
    #[inline]
    pub fn cell<'r>(
        &'r self,
        output: usize,
        seq: SeqId,
        row: &'r Row,
    ) -> Result<Cow<'r, Value>, Error> {
        let output = self.block.outputs[output];
        // Most outputs are columns, for which calling the evaluator would be most of the cost.
        if let Node::Column(index) = self.exprs[output.0].node
            && let Some(value) = row.0.get(index)
        {
            self.budget.charge_for(value)?;
            return Ok(Cow::Borrowed(value));
        }
        self.eval(&self.exprs[output.0], seq, row)
    }

    fn row_values<'r>(&'r self, seq: SeqId, row: &'r Row) -> RowValues<'r> {
        RowValues::new(&row.0, seq).with_outer(&self.outer)
    }

    fn eval<'r>(
        &'r self,
        expr: &'r TypedNode,
        seq: SeqId,
        row: &'r Row,
    ) -> Result<Cow<'r, Value>, Error> {
        let context = Context::without_statement(&self.budget);
        expr.eval(&self.row_values(seq, row), context)
    }

    fn eval_all(&self, exprs: &[ExprId], seq: SeqId, row: &Row) -> Result<Vec<Value>, Error> {
        let value = |id: &ExprId| self.copy(self.eval(&self.exprs[id.0], seq, row)?);
        exprs.iter().map(value).collect()
    }

    /// Charges the budget for a value that is kept. Evaluating a constant or an embedding is free.
    fn copy(&self, value: Cow<'_, Value>) -> Result<Value, Error> {
        self.budget.spend(value.heap_bytes())?;
        Ok(value.into_owned())
    }

    /// Returns whether all conditions are true. Like AND, it stops only at one that is false.
    fn holds(&self, conditions: &[ExprId], seq: SeqId, row: &Row) -> Result<bool, Error> {
        let (values, mut holds) = (self.row_values(seq, row), true);
        for id in conditions {
            match self.exprs[id.0].truth(&values, Context::without_statement(&self.budget))? {
                Some(false) => return Ok(false),
                truth => holds &= truth.is_some(),
            }
        }
        Ok(holds)
    }

    /// Removes the rows for which a condition is not true.
    fn retain(&self, conditions: &[ExprId], rows: &mut Rows) -> Result<(), Error> {
        let mut outcome = Ok(());
        if !conditions.is_empty() {
            rows.retain(|(seq, row)| {
                let keep = |error| outcome = Err(error);
                self.holds(conditions, *seq, row).map_err(keep) == Ok(true)
            });
        }
        outcome
    }

    /// Sets a computed column.
    fn store(&self, row: &mut Row, position: usize, value: Value) {
        row.0.resize(self.block.width, Value::Null);
        row.0[position] = value;
    }
}

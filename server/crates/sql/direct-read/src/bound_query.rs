//! Executes a plain query whose parameters are bound. It does no I/O: the caller reads the rows that a block asks for, and
//! passes them through the block's steps.
//!
//! This file binds the blocks and evaluates their expressions. Each submodule has the methods for some of the steps.

mod computed_values;
mod first_table;
mod group_and_sort;
mod joins;
mod set_functions;
mod subqueries;
mod windows;

use std::borrow::Cow;
use std::sync::Arc;

use kalam_functions::routine_results::RoutineResults;
use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::{BytesEncoding, DataType, SeqId, Value};
use kalam_model::Row;
use kalam_sql::expr_tree::{Binder, Context, Node, Ty, TypedNode};
use kalam_sql::{Error, EvalContext, Limit, RowValues};
use serde_json::Value as Json;

pub use first_table::{NearestRows, RequiredRows, RowOrder};

use super::{Block, CompiledExpr, ExprId, PlainQuery, Source, SubqueryKind};

/// Working rows, each with the sequence number of its first table's row.
pub type Rows = Vec<(SeqId, Row)>;

/// A function that returns whether a query has been cancelled.
pub type StopSignal<'a> = &'a (dyn Fn() -> bool + Sync);

/// A block of a [`PlainQuery`] during one execution of the statement. A correlated block runs many times.
pub struct BoundQuery<'a> {
    block: &'a Block,
    exprs: Vec<TypedNode>,
    /// For each source after the first, the expressions of its key if it is joined by key.
    join_keys: Vec<Vec<(TypedNode, DataType)>>,
    subqueries: Vec<Self>,
    outer: Vec<Value>,
    /// The rows that a subquery returned in its last run, or `None` before the first.
    result: Option<Vec<Row>>,
    /// Whether only the number of result rows matters, as for EXISTS.
    is_counted: bool,
    offset: usize,
    /// OFFSET plus LIMIT.
    end: usize,
    /// The budget for all rows together, because they are evaluated on a thread that all requests share.
    budget: ScanBudget,
    routine_results: Option<Arc<RoutineResults>>,
    array_bytes: BytesEncoding,
    /// Only a query that can run for long has one.
    stop_signal: Option<StopSignal<'a>>,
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
    /// Binds the query for a few milliseconds of work.
    pub fn bind(&self, context: &EvalContext<'_>) -> Result<BoundQuery<'_>, Error> {
        self.check_parameters(context, ScanBudget::TINY)?;
        (self.root).bind(context, ScanBudget::SMALL / self.blocks, None)
    }

    /// Returns whether the compiled types hold for these parameters. Those of `coalesce(n, $1)` hold only for an integer.
    pub fn keeps_types(&self, context: &EvalContext<'_>) -> bool {
        context.params.is_empty()
            || self.check_parameters(context, ScanBudget::TINY).is_err()
            || !self.bind(context).is_err_and(|error| error.needs_planner())
    }

    /// Binds the query for any amount of work.
    pub fn bind_for_long_run<'a>(
        &'a self,
        context: &EvalContext<'_>,
        stop_signal: StopSignal<'a>,
    ) -> Result<BoundQuery<'a>, Error> {
        self.check_parameters(context, ScanBudget::SMALL)?;
        (self.root).bind(context, ScanBudget::LARGE, Some(stop_signal))
    }

    /// Leaves large parameters to the planner, because binding copies a parameter into every node that references it.
    fn check_parameters(&self, context: &EvalContext<'_>, bytes_max: usize) -> Result<(), Error> {
        let text_bytes = context.params.iter().map(text_bytes).max().unwrap_or(0);
        if context.rounded.is_some() || text_bytes.saturating_mul(self.nodes) > bytes_max {
            return Err(needs_planner("these parameters"));
        }
        Ok(())
    }
}

impl Block {
    fn bind<'a>(
        &'a self,
        context: &EvalContext<'_>,
        budget: usize,
        stop_signal: Option<StopSignal<'a>>,
    ) -> Result<BoundQuery<'a>, Error> {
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
            let mut bound = subquery.block.bind(context, budget, stop_signal)?;
            bound.end = match subquery.kind {
                SubqueryKind::Exists => bound.end.min(bound.offset + 1),
                // A second row is an error.
                SubqueryKind::Scalar => bound.end.min(bound.offset + 2),
                SubqueryKind::Source | SubqueryKind::In => bound.end,
            };
            bound.is_counted = matches!(subquery.kind, SubqueryKind::Exists);
            subqueries.push(bound);
        }
        let count = |limit: Limit, max: u64| {
            let rows = limit.rows(context.params).filter(|rows| *rows <= max);
            let rows = rows.ok_or_else(|| needs_planner("the limit"))?;
            Ok::<_, Error>(usize::try_from(rows).unwrap_or(usize::MAX))
        };
        let offset = self
            .offset
            .map_or(Ok(0), |own| count(own, u32::MAX.into()))?;
        let is_null = |limit: Limit| matches!(limit, Limit::Parameter(index) if context.params.get(index) == Some(&Json::Null));
        // Prisma sends the largest BIGINT for "no limit".
        let limit = self
            .limit
            .filter(|own| !is_null(*own))
            .map_or(Ok(usize::MAX), |own| count(own, i64::MAX.unsigned_abs()))?;
        Ok(BoundQuery {
            block: self,
            join_keys: join_keys?,
            exprs,
            subqueries,
            outer: vec![Value::Null; self.outer_width],
            result: None,
            is_counted: false,
            offset,
            end: limit.saturating_add(offset),
            budget: ScanBudget::new(budget),
            routine_results: context.routine_results.cloned(),
            array_bytes: BytesEncoding::Array,
            stop_signal,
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

    /// Chooses the form of BYTES elements in the results of `array_agg`.
    pub fn encode_array_bytes_as(&mut self, encoding: BytesEncoding) {
        self.array_bytes = encoding;
        for subquery in &mut self.subqueries {
            subquery.encode_array_bytes_as(encoding);
        }
    }

    /// Lets the block's expressions scan as much text again. A query that can run for long does so between batches.
    pub fn renew_budget(&mut self) {
        self.budget = ScanBudget::new(ScanBudget::LARGE);
    }

    /// Evaluates all outputs for a row that [`sort_and_limit`](Self::sort_and_limit) returned.
    pub fn outputs(&self, seq: SeqId, row: &Row) -> Result<Vec<Value>, Error> {
        self.eval_all(&self.block.outputs, seq, row)
    }

    /// Evaluates one output for a row that [`sort_and_limit`](Self::sort_and_limit) returned.
    pub fn cell<'r>(
        &'r self,
        output: usize,
        seq: SeqId,
        row: &'r Row,
    ) -> Result<Cow<'r, Value>, Error> {
        self.eval(&self.exprs[self.block.outputs[output].0], seq, row)
    }

    /// Returns the result of [`cell`](Self::cell) if the output is a column that can be read. Most outputs are, and calling
    /// the evaluator would be most of their cost.
    #[inline]
    #[must_use]
    pub fn column_cell<'r>(&self, output: usize, row: &'r Row) -> Option<&'r Value> {
        let Node::Column(index) = self.exprs[self.block.outputs[output].0].node else {
            return None;
        };
        match row.0.get(index)? {
            Value::Embedding(_) => None,
            value => self.budget.charge_for(value).is_ok().then_some(value),
        }
    }

    fn row_values<'r>(&'r self, seq: SeqId, row: &'r Row) -> RowValues<'r> {
        RowValues::new(&row.0, seq).with_outer(&self.outer)
    }

    #[inline(always)]
    fn eval<'r>(
        &'r self,
        expr: &'r TypedNode,
        seq: SeqId,
        row: &'r Row,
    ) -> Result<Cow<'r, Value>, Error> {
        let values = self.row_values(seq, row);
        match expr.fixed_size_value(&values) {
            Some(value) => Ok(Cow::Borrowed(value)),
            None => expr.eval(&values, self.context()?),
        }
    }

    fn context(&self) -> Result<Context<'_>, Error> {
        if self.stop_signal.is_some_and(|is_cancelled| is_cancelled()) {
            return Err(needs_planner("a cancelled query"));
        }
        Ok(Context {
            routine_results: self.routine_results.as_deref(),
            ..Context::without_statement(&self.budget)
        })
    }

    fn eval_all(&self, exprs: &[ExprId], seq: SeqId, row: &Row) -> Result<Vec<Value>, Error> {
        let mut values = Vec::with_capacity(exprs.len());
        for id in exprs {
            values.push(self.copy(self.eval(&self.exprs[id.0], seq, row)?)?);
        }
        Ok(values)
    }

    /// Charges the budget for a value that is kept. Evaluating a constant or an embedding is free.
    #[inline]
    fn copy(&self, value: Cow<'_, Value>) -> Result<Value, Error> {
        self.budget.spend(value.heap_bytes())?;
        Ok(value.into_owned())
    }

    /// Returns whether all conditions are true. Like AND, it stops only at one that is false.
    #[inline]
    fn holds(&self, conditions: &[ExprId], seq: SeqId, row: &Row) -> Result<bool, Error> {
        Ok(conditions.is_empty() || self.evaluate_conditions(conditions, seq, row)?)
    }

    /// Separate from [`holds`](Self::holds), so that the loop of an aggregate without a filter never pays for a call.
    #[inline]
    fn evaluate_conditions(
        &self,
        conditions: &[ExprId],
        seq: SeqId,
        row: &Row,
    ) -> Result<bool, Error> {
        let (values, mut holds) = (self.row_values(seq, row), true);
        for id in conditions {
            let condition = &self.exprs[id.0];
            let truth = match condition.simple_comparison(&values) {
                None => condition.truth(&values, self.context()?)?,
                truth => truth,
            };
            match truth {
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
                outcome.is_ok()
                    && self
                        .holds(conditions, *seq, row)
                        .map_err(|error| outcome = Err(error))
                        == Ok(true)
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

//! Executes a plain query whose parameters are bound: determines the rows to read, joins and filters them, and builds
//! the result.

use std::borrow::Cow;
use std::cmp::Ordering;

use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::{DataType, SeqId, Value};
use kalam_model::{AllowedValues, OrderColumn, Restriction, Row, TableDef};
use kalam_search::{Analyzer, TextQuery};
use serde_json::Value as Json;

use super::{Aggregate, CompiledExpr, JoinKind, PlainQuery};
use crate::column_restrictions::restrictions;
use crate::error::Error;
use crate::eval::Context;
use crate::expr::bind_parameters::Binder;
use crate::expr::{EvalContext, Node, RowValues, TypedNode};
use crate::functions::text_search::ANALYSIS_COST;
use crate::limit_clause::Limit;
use crate::primary_key_filter::{KeyPart, equal_key};
use crate::text_search_call::query_text;

/// One execution of a [`PlainQuery`].
pub struct BoundQuery<'a> {
    query: &'a PlainQuery,
    outputs: Vec<TypedNode>,
    search: Option<TypedNode>,
    joins: Vec<BoundJoin>,
    filter: Option<TypedNode>,
    order_values: Vec<TypedNode>,
    offset: usize,
    /// OFFSET plus LIMIT.
    end: usize,
    /// The budget for all rows together, because they are evaluated on a thread that all requests share.
    budget: ScanBudget,
}

/// A join condition and its key expressions, with parameters bound.
struct BoundJoin {
    on: TypedNode,
    key: Vec<(TypedNode, DataType)>,
}

/// The rows that a query needs from its first table.
#[derive(Debug)]
pub struct RequiredRows {
    pub restrictions: Vec<Restriction>,
    pub order: RowOrder,
    /// The number of matching rows that are needed, counted from the start of `order`.
    pub rows: usize,
}

/// The order in which the rows of the first table are needed.
#[derive(Debug, PartialEq, Eq)]
pub enum RowOrder {
    OldestFirst,
    NewestFirst,
    /// Sort columns. A position beyond the table's columns is a value that no key or index of the table contains.
    Columns(Vec<OrderColumn>),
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
        let bind_expr = |expr: &CompiledExpr| match &expr.ast {
            Some(ast) => Binder {
                params: context.params,
                user: context.user,
                now: Some(context.now),
                ast,
            }
            .value(expr.root.clone()),
            None => Ok(expr.root.clone()),
        };
        let condition = |expr| {
            Some(bind_expr(expr)?)
                .filter(|root| root.ty.may_be_boolean())
                .ok_or_else(|| needs_planner("the condition"))
        };
        let value = |expr: &CompiledExpr| {
            Some(bind_expr(expr)?)
                .filter(|root| root.ty == expr.root.ty)
                .ok_or_else(|| needs_planner("the type"))
        };
        let count = |limit: Limit| {
            limit
                .rows(context.params)
                .and_then(|rows| u32::try_from(rows).ok())
                .map(|rows| rows as usize)
                .ok_or_else(|| needs_planner("the limit"))
        };
        let mut joins = Vec::with_capacity(self.joins.len());
        for join in &self.joins {
            let on = condition(&join.on)?;
            let key = join
                .key_values(&on)
                .ok_or_else(|| needs_planner("the join"))?;
            joins.push(BoundJoin {
                key: key
                    .into_iter()
                    .map(|(value, data_type)| (value.clone(), data_type))
                    .collect(),
                on,
            });
        }
        let offset = self.offset.map_or(Ok(0), count)?;
        Ok(BoundQuery {
            query: self,
            outputs: self.outputs.iter().map(value).collect::<Result<_, _>>()?,
            search: self
                .search
                .as_ref()
                .map(|(_, query)| bind_expr(query))
                .transpose()?,
            joins,
            filter: self.filter.as_ref().map(condition).transpose()?,
            order_values: self
                .order_values
                .iter()
                .map(value)
                .collect::<Result<_, _>>()?,
            offset,
            end: self
                .limit
                .map_or(Ok(usize::MAX), count)?
                .saturating_add(offset),
            budget: ScanBudget::new(ScanBudget::SMALL),
        })
    }
}

impl BoundQuery<'_> {
    /// Returns the rows to read from `table`, which must be the query's first table.
    #[must_use]
    pub fn required_rows(&self, table: &TableDef) -> RequiredRows {
        let mut restrictions = self
            .filter
            .as_ref()
            .map(|filter| restrictions(filter, table))
            .unwrap_or_default();
        let (order, rows) = match (&self.query.aggregates[..], &self.outputs[0].node) {
            // The minimum or maximum is in the first row when sorted by that column.
            ([extreme @ (Aggregate::Min | Aggregate::Max)], &Node::Column(column))
                if column < table.columns.len() =>
            {
                restrictions.push(Restriction {
                    column,
                    allowed: AllowedValues::NotNull,
                });
                (
                    RowOrder::Columns(vec![OrderColumn {
                        column,
                        is_descending: *extreme == Aggregate::Max,
                        nulls_first: false,
                    }]),
                    1,
                )
            }
            ([Aggregate::Max], Node::Seq) => (RowOrder::NewestFirst, 1),
            _ => (self.row_order(), self.end),
        };
        RequiredRows {
            restrictions,
            order,
            rows,
        }
    }

    /// Parses the last argument of `text_search`.
    pub fn search_query(&self, analyzer: Analyzer) -> Result<TextQuery, Error> {
        let (argument, no_row) = (
            self.search.as_ref().expect("the query is a search"),
            Row(Vec::new()),
        );
        Ok(TextQuery::parse(
            query_text(&*self.eval(argument, SeqId::ZERO, &no_row)?)?,
            analyzer,
        )?)
    }

    /// Returns whether a row that the index has found for `query` really matches.
    pub fn passes_recheck(&self, query: &TextQuery, row: &Row) -> Result<bool, Error> {
        match self.query.searched_column().map(|column| &row.0[column]) {
            Some(Value::Text(text)) if query.needs_recheck() => {
                self.budget.spend(text.len() * ANALYSIS_COST)?;
                Ok(query.matches(text))
            }
            _ => Ok(true),
        }
    }

    /// Returns the number of matching rows that are needed, if a search of `table` supplies them by descending score.
    #[must_use]
    pub fn ranked_rows_needed(&self, table: &TableDef) -> usize {
        let ranked = std::iter::once((table.columns.len(), true))
            .chain(table.key_indexes().map(|column| (column, false)));
        let is_ranked = self
            .query
            .order
            .iter()
            .zip(ranked)
            .all(|(term, ranked)| (term.column, term.is_descending) == ranked);
        if is_ranked { self.end } else { usize::MAX }
    }

    fn row_order(&self) -> RowOrder {
        let Some(first) = self.query.order.first() else {
            return RowOrder::OldestFirst;
        };
        match first
            .column
            .checked_sub(self.query.width)
            .map(|at| &self.order_values[at].node)
        {
            Some(Node::Seq) if first.is_descending => RowOrder::NewestFirst,
            Some(Node::Seq) => RowOrder::OldestFirst,
            _ => RowOrder::Columns(self.query.order.clone()),
        }
    }

    #[must_use]
    pub const fn has_conditions(&self) -> bool {
        self.filter.is_some() || self.search.is_some() || !self.joins.is_empty()
    }

    /// Returns the selected columns and the limit, if the query returns distinct columns of its table's first rows, and
    /// does nothing else.
    #[must_use]
    pub fn as_column_scan(&self) -> Option<(Vec<usize>, usize)> {
        let PlainQuery {
            aggregates,
            order,
            columns,
            ..
        } = self.query;
        if self.has_conditions()
            || self.offset > 0
            || !aggregates.is_empty()
            || !order.is_empty()
            || columns[0].len() != self.outputs.len()
        {
            return None;
        }
        let column = |output: &TypedNode| match output.node {
            Node::Column(column) => Some(column),
            _ => None,
        };
        Some((
            self.outputs.iter().map(column).collect::<Option<_>>()?,
            self.end,
        ))
    }

    /// Returns the primary key to look up in a joined table, or `None` if no row can match. `row` contains the columns
    /// of the preceding tables.
    pub fn join_key(
        &self,
        join: usize,
        seq: SeqId,
        row: &Row,
    ) -> Result<Option<Vec<Value>>, Error> {
        let part = |(value, data_type): &(TypedNode, DataType)| match equal_key(
            self.eval(value, seq, row)?.into_owned(),
            *data_type,
        ) {
            KeyPart::Equals(value) => Ok(Some(value)),
            KeyPart::Never => Ok(None),
            KeyPart::NeedsScan => Err(needs_planner("the key")),
        };
        self.joins[join].key.iter().map(part).collect()
    }

    /// Appends the columns of a joined table to `row`. Returns false if an inner join drops the row.
    pub fn join(
        &self,
        join: usize,
        seq: SeqId,
        row: &mut Row,
        joined_row: Option<&Row>,
    ) -> Result<bool, Error> {
        let joins = &self.query.joins;
        if let Some(joined_row) = joined_row {
            row.0.extend_from_slice(&joined_row.0);
            if self.holds(&self.joins[join].on, seq, row)? {
                return Ok(true);
            }
            row.0.truncate(joins[join].offset);
        }
        row.0.resize(
            joins
                .get(join + 1)
                .map_or(self.query.width, |next| next.offset),
            Value::Null,
        );
        Ok(joins[join].kind == JoinKind::Left)
    }

    /// Returns whether a fully joined row matches the filter.
    pub fn matches(&self, seq: SeqId, row: &Row) -> Result<bool, Error> {
        self.filter
            .as_ref()
            .map_or(Ok(true), |filter| self.holds(filter, seq, row))
    }

    /// Aggregates, or sorts and limits, the matching rows. Without ORDER BY, their order is preserved.
    pub fn finish(&self, mut rows: Vec<(SeqId, Row)>) -> Result<Vec<(SeqId, Row)>, Error> {
        if !self.query.aggregates.is_empty() {
            return Ok(vec![(SeqId::ZERO, self.aggregate(&rows)?)]);
        }
        for value in &self.order_values {
            for (seq, row) in &mut rows {
                let value = self.eval(value, *seq, row)?.into_owned();
                row.0.push(value);
            }
        }
        if !self.query.order.is_empty() {
            rows.sort_by(|a, b| self.compare(a, b));
        }
        rows.truncate(self.end);
        rows.drain(..self.offset.min(rows.len()));
        Ok(rows)
    }

    /// Evaluates one field of a row that [`finish`](Self::finish) returned.
    #[inline]
    pub fn cell<'r>(
        &'r self,
        field: usize,
        seq: SeqId,
        row: &'r Row,
    ) -> Result<Cow<'r, Value>, Error> {
        if !self.query.aggregates.is_empty() {
            return Ok(Cow::Borrowed(&row.0[field]));
        }
        let output = &self.outputs[field];
        // Most outputs are columns, for which calling the evaluator would be most of the cost.
        if let Node::Column(index) = output.node
            && let Some(value) = row.0.get(index)
        {
            self.budget.charge_for(value)?;
            return Ok(Cow::Borrowed(value));
        }
        self.eval(output, seq, row)
    }

    fn aggregate(&self, rows: &[(SeqId, Row)]) -> Result<Row, Error> {
        let result = |(aggregate, argument): (&Aggregate, _)| {
            let mut result = aggregate.start();
            for (seq, row) in rows {
                aggregate.add(&mut result, &*self.eval(argument, *seq, row)?)?;
            }
            Ok(result)
        };
        self.query
            .aggregates
            .iter()
            .zip(&self.outputs)
            .map(result)
            .collect::<Result<_, _>>()
            .map(Row)
    }

    fn compare(&self, (a_seq, a): &(SeqId, Row), (b_seq, b): &(SeqId, Row)) -> Ordering {
        self.query
            .order
            .iter()
            .map(|term| term.compare(&a.0, &b.0))
            .find(|order| order.is_ne())
            .unwrap_or_else(|| a_seq.cmp(b_seq))
    }

    fn eval<'r>(
        &self,
        expr: &'r TypedNode,
        seq: SeqId,
        row: &'r Row,
    ) -> Result<Cow<'r, Value>, Error> {
        expr.eval(
            &RowValues::new(&row.0, seq),
            Context::without_statement(&self.budget),
        )
    }

    fn holds(&self, condition: &TypedNode, seq: SeqId, row: &Row) -> Result<bool, Error> {
        Ok(condition.truth(
            &RowValues::new(&row.0, seq),
            Context::without_statement(&self.budget),
        )? == Some(true))
    }
}

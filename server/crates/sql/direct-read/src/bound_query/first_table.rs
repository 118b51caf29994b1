//! Determines which rows a block needs from its first table, and in which order.

use kalam_link_core::{SeqId, Value};
use kalam_model::{AllowedValues, OrderColumn, Restriction, Row, TableDef};
use kalam_search::{Analyzer, Metric, TextQuery};
use kalam_sql::Error;
use kalam_sql::expr_tree::{Function, Node};
use kalam_sql::functions::text_search::ANALYSIS_COST;
use kalam_sql::text_search_call::query_text;

use super::BoundQuery;
use crate::aggregate::Aggregate;
use crate::{ExprId, Grouping};

/// The rows that a block needs from its first table.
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
    Any,
    OldestFirst,
    NewestFirst,
    /// Sort columns. A position beyond the table's columns is a value that no key or index of the table contains.
    Columns(Vec<OrderColumn>),
}

/// A nearest-neighbour search in the first table.
pub struct NearestRows<'a> {
    pub column: usize,
    pub metric: Metric,
    pub vector: &'a [f32],
    pub rows: usize,
}

impl BoundQuery<'_> {
    /// Returns the rows to read from `table`, which must be the first source.
    #[must_use]
    pub fn required_rows(&self, table: &TableDef) -> RequiredRows {
        let mut restrictions = self.restrictions(0, table, SeqId::ZERO, &Row(Vec::new()));
        restrictions.extend(self.subquery_restrictions(table));
        let grouping = self.block.grouping.as_ref();
        let (order, rows) = match grouping.and_then(|grouping| self.only_aggregate(grouping)) {
            // The minimum or maximum is in the first row when sorted by that column.
            Some((extreme @ (Aggregate::Min | Aggregate::Max), &Node::Column(column)))
                if column < table.columns.len() =>
            {
                restrictions.push(Restriction {
                    column,
                    allowed: AllowedValues::NotNull,
                });
                let order = OrderColumn {
                    column,
                    is_descending: extreme == Aggregate::Max,
                    nulls_first: false,
                };
                (RowOrder::Columns(vec![order]), 1)
            }
            Some((Aggregate::Max, Node::Seq)) => (RowOrder::NewestFirst, 1),
            _ if self.block.combines_rows() => (RowOrder::OldestFirst, usize::MAX),
            _ if self.is_counted => (RowOrder::Any, self.end),
            _ => (self.row_order(), self.end),
        };
        RequiredRows {
            restrictions,
            order,
            rows,
        }
    }

    /// Returns the function and the argument, if the block computes one aggregate over all its rows.
    fn only_aggregate(&self, grouping: &Grouping) -> Option<(Aggregate, &Node)> {
        let ([(call, _)], []) = (&grouping.aggregates[..], &grouping.keys.values[..]) else {
            return None;
        };
        (call.filter.is_empty()).then(|| (call.function, &self.exprs[call.argument.0].node))
    }

    fn row_order(&self) -> RowOrder {
        let Some(first) = self.block.order.first() else {
            return RowOrder::OldestFirst;
        };
        match (self.block.first_order_value()).map(|id| &self.exprs[id.0].node) {
            Some(Node::Seq) if first.is_descending => RowOrder::NewestFirst,
            Some(Node::Seq) => RowOrder::OldestFirst,
            _ => RowOrder::Columns(self.block.order.clone()),
        }
    }

    /// Returns whether the first table may be read without a key or an index. Otherwise the planner may find a way to
    /// read less, so that fewer writes conflict with a transaction or re-execute a live query.
    #[must_use]
    pub const fn may_scan(&self) -> bool {
        self.block.may_scan
    }

    /// Returns whether the block reads values of an enclosing block, and so may run many times.
    #[must_use]
    pub const fn is_repeated(&self) -> bool {
        !self.block.captures.is_empty()
    }

    /// Returns the search, if the block only returns the rows of its table whose EMBEDDING is nearest to a vector.
    #[must_use]
    pub fn nearest_rows(&self) -> Option<NearestRows<'_>> {
        let first = self.block.order.first()?;
        let is_nearest = !first.is_descending && !first.nulls_first && !self.has_conditions();
        self.sort_distance().filter(|_| is_nearest)
    }

    /// Returns the first sort value of a block with a limit, if it is the distance of a table's column to one vector.
    pub(super) fn sort_distance(&self) -> Option<NearestRows<'_>> {
        let (block, column) = (self.block, self.block.nearest_column()?);
        let Node::Call {
            function: Function::Distance(metric),
            arguments,
        } = &self.exprs[block.first_order_value()?.0].node
        else {
            return None;
        };
        let vector = arguments.iter().find_map(|argument| match &argument.node {
            Node::Constant(Value::Embedding(vector)) => Some(vector),
            _ => None,
        })?;
        Some(NearestRows {
            column,
            metric: *metric,
            vector,
            rows: self.end,
        })
    }

    /// Returns the column of the first table that `text_search` searches.
    #[must_use]
    pub fn searched_column(&self) -> Option<usize> {
        self.block.search.map(|(column, ..)| column)
    }

    /// Parses the query of `text_search`.
    pub fn search_query(&self, analyzer: Analyzer) -> Result<TextQuery, Error> {
        let (_, argument, mode) = self.block.search.expect("the query is a search");
        let no_row = Row(Vec::new());
        let argument = self.eval(&self.exprs[argument.0], SeqId::ZERO, &no_row)?;
        Ok(TextQuery::parse_in_mode(
            query_text(&argument)?,
            analyzer,
            mode,
        )?)
    }

    /// Returns whether a row that the index has found for `query` really matches.
    pub fn passes_recheck(&self, query: &TextQuery, row: &Row) -> Result<bool, Error> {
        match self.searched_column().map(|column| &row.0[column]) {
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
        let is_ranked = (self.block.order.iter().zip(ranked))
            .all(|(term, ranked)| (term.column, term.is_descending) == ranked);
        if is_ranked && !self.block.combines_rows() {
            self.end
        } else {
            usize::MAX
        }
    }

    /// Returns whether the block may discard rows of its first table.
    #[must_use]
    pub fn has_conditions(&self) -> bool {
        let block = self.block;
        block.search.is_some()
            || !block.filter.is_empty()
            || !matches!(&block.sources[..], [only] if only.filter.is_empty())
    }

    /// Returns the selected columns and the limit, if a simple query returns columns of its table's first rows, and does
    /// nothing else.
    #[must_use]
    pub fn as_column_scan(&self) -> Option<(Vec<usize>, usize)> {
        let block = self.block;
        if self.has_conditions()
            || self.offset > 0
            || block.combines_rows()
            || !block.order.is_empty()
        {
            return None;
        }
        let column = |output: &ExprId| match self.exprs[output.0].node {
            Node::Column(column) => Some(column),
            _ => None,
        };
        let columns = block.outputs.iter().map(column).collect::<Option<_>>()?;
        Some((columns, self.end))
    }
}

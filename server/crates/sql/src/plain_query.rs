//! Plain queries: SELECT statements that are simple enough to run without the planner.
//!
//! A plain query reads one table, and may join each row to single rows of other tables by primary key. It then filters
//! the rows, and either sorts and limits or aggregates them.
//!
//! ```text
//! AST ─> QueryShape ─ tables ─> PlainQuery ─ parameters, user, time ─> BoundQuery ─ rows ─> result
//! ```
//!
//! A query that is not fully supported here, or that fails, falls back to the planner, which reports all errors.

mod aggregate;
mod bound_query;
mod compile;
mod query_shape;

use std::sync::Arc;

use kalam_link_core::{DataType, Field};
use kalam_model::OrderColumn;
use sqlparser::ast;

pub use bound_query::{BoundQuery, RequiredRows, RowOrder};
pub use query_shape::{JoinKind, QueryShape, is_plain_wildcard};

use crate::expr::{Comparison, Node, TypedNode};
use crate::limit_clause::Limit;
use crate::scalar_functions::Function;
use aggregate::Aggregate;

/// The maximum length of an expression's text that is used as its column name.
pub const NAME_CHARS_MAX: usize = 120;

/// A plain query, compiled for one version of its tables. It contains no user, time or parameter value, so it can be
/// cached (I8).
///
/// A working row consists of the columns of all tables, followed by the computed ORDER BY values.
#[derive(Debug, Default)]
pub struct PlainQuery {
    pub fields: Vec<Field>,
    /// The columns to read from each table, in ascending order.
    pub columns: Vec<Arc<[usize]>>,
    /// The total number of expression nodes, which estimates the cost per row.
    pub nodes: usize,
    /// The total number of columns in all tables.
    width: usize,
    /// The expression of each field. For an aggregate, this is its argument.
    outputs: Vec<CompiledExpr>,
    /// The aggregate of each field, or empty if the query has no aggregates.
    aggregates: Vec<Aggregate>,
    /// The searched column and the query, if the first table is a call of `text_search`. `_score` then follows that table's
    /// columns in the working row.
    search: Option<(usize, CompiledExpr)>,
    joins: Vec<Join>,
    filter: Option<CompiledExpr>,
    order: Vec<OrderColumn>,
    order_values: Vec<CompiledExpr>,
    limit: Option<Limit>,
    offset: Option<Limit>,
}

/// A compiled expression with its AST.
#[derive(Clone, Debug)]
struct CompiledExpr {
    root: TypedNode,
    /// The AST, for error messages during binding. `None` if the expression needs no binding, such as a column.
    ast: Option<Box<ast::Expr>>,
    /// Whether the result is JSON, which only the planner sorts.
    holds_json: bool,
}

/// A joined table, whose entire primary key is determined by the join condition.
#[derive(Debug)]
struct Join {
    kind: JoinKind,
    on: CompiledExpr,
    /// The position of the table's first column in the working row.
    offset: usize,
    /// The index and type of each primary key column.
    key: Vec<(usize, DataType)>,
}

impl PlainQuery {
    /// Returns the column of the first table that `text_search` searches.
    #[must_use]
    pub fn searched_column(&self) -> Option<usize> {
        self.search.as_ref().map(|(column, _)| *column)
    }

    /// Returns the EMBEDDING column if the query returns the first rows by their distance to a vector.
    #[must_use]
    pub fn nearest_column(&self) -> Option<usize> {
        let first = self
            .limit
            .and(self.order.first())?
            .column
            .checked_sub(self.width)?;
        let Node::Call {
            function: Function::Distance(_),
            arguments,
        } = &self.order_values[first].root.node
        else {
            return None;
        };
        // Both arguments are cast to the type of the EMBEDDING.
        arguments.iter().find_map(|argument| match &argument.node {
            Node::Cast { input, .. } if let Node::Column(column) = input.node => Some(column),
            _ => None,
        })
    }

    /// Returns whether every field is an unmodified table column.
    #[must_use]
    pub fn has_only_columns(&self) -> bool {
        self.aggregates.is_empty() && self.outputs.iter().all(|output| output.root.is_column())
    }
}

impl Join {
    /// Returns the expression that `on` equates with each key column. They may refer only to preceding tables.
    fn key_values<'a>(&self, on: &'a TypedNode) -> Option<Vec<(&'a TypedNode, DataType)>> {
        self.key
            .iter()
            .map(|(column, data_type)| Some((self.equal_to(on, self.offset + column)?, *data_type)))
            .collect()
    }

    fn equal_to<'a>(&self, condition: &'a TypedNode, column: usize) -> Option<&'a TypedNode> {
        match &condition.node {
            Node::And(operands) => operands
                .iter()
                .find_map(|operand| self.equal_to(operand, column)),
            Node::Compare {
                operator: Comparison::Equal,
                operands,
            } => {
                let own = operands
                    .iter()
                    .position(|side| matches!(side.node, Node::Column(found) if found == column))?;
                let (other, mut is_known) = (&operands[1 - own], true);
                other.visit(&mut |node| {
                    is_known &= !matches!(node, Node::Column(found) if *found >= self.offset)
                });
                is_known.then_some(other)
            }
            _ => None,
        }
    }
}

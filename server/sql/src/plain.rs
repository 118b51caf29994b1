//! Queries that need no planner: the rows of one table, each perhaps joined with single rows of others by their primary keys,
//! filtered, ordered and cut, or counted and summed.
//!
//! ```text
//! syntax tree ─> Shape ─ tables ─> PlainQuery ─ parameters, user, time ─> BoundQuery ─ rows ─> result
//! ```
//!
//! Whatever is not understood completely, and whatever fails, is left to the planner: it words every error.

mod aggregate;
mod bound_query;
mod compile;
mod query_shape;

use std::sync::Arc;

use kalam_link_core::{DataType, Field};
use kalam_model::OrderColumn;
use sqlparser::ast;

pub use bound_query::{BoundQuery, Needed, RowOrder};
pub use query_shape::{JoinKind, Shape, is_plain_wildcard};

use crate::expr::{Comparison, Node, Typed};
use crate::limit_clause::Limit;
use aggregate::Aggregate;

/// Longer texts make no useful name for a column.
pub const NAME_CHARS_MAX: usize = 120;

/// A query compiled for one version of its tables. It holds no user, time or parameter (I8).
///
/// Its rows have the columns of all tables side by side, then the values that are computed for ORDER BY.
#[derive(Debug, Default)]
pub struct PlainQuery {
    pub fields: Vec<Field>,
    /// For each table the columns that are read, in rising order.
    pub columns: Vec<Arc<[usize]>>,
    /// Parts of all expressions: what a row costs.
    pub nodes: usize,
    /// Columns of all tables.
    width: usize,
    /// One for each field, or for each aggregate its argument.
    outputs: Vec<Written>,
    /// Empty, or one for each field.
    aggregates: Vec<Aggregate>,
    joins: Vec<Join>,
    filter: Option<Written>,
    order: Vec<OrderColumn>,
    order_values: Vec<Written>,
    limit: Option<Limit>,
    offset: Option<Limit>,
}

/// A compiled expression.
#[derive(Clone, Debug)]
struct Written {
    root: Typed,
    /// `None` for a column or a constant, which needs no settling.
    ast: Option<Box<ast::Expr>>,
}

/// A table whose whole primary key the condition of its join names.
#[derive(Debug)]
struct Join {
    kind: JoinKind,
    on: Written,
    /// Where the columns of the table begin in the row.
    offset: usize,
    /// Those of its key, with their types.
    key: Vec<(usize, DataType)>,
}

impl PlainQuery {
    /// Whether each field is a column of a table as it is.
    #[must_use]
    pub fn has_only_columns(&self) -> bool {
        self.aggregates.is_empty() && self.outputs.iter().all(|output| output.root.is_column())
    }
}

impl Join {
    /// What each column of the key equals by `on`, in terms of the tables before.
    fn key_values<'a>(&self, on: &'a Typed) -> Option<Vec<(&'a Typed, DataType)>> {
        self.key
            .iter()
            .map(|(column, data_type)| Some((self.equal_to(on, self.offset + column)?, *data_type)))
            .collect()
    }

    fn equal_to<'a>(&self, condition: &'a Typed, column: usize) -> Option<&'a Typed> {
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

//! Expands row comparisons with [`kalam_sql::row_comparison`], and those with a subquery into EXISTS.
//!
//! DataFusion treats a row as a struct, in which NULL compares like an ordinary value.

use std::cell::Cell;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator as Op, Expr, Ident, Query, SetExpr, TableFactor, UnaryOperator, Value, Visit,
};
use kalam_sql::row_comparison::{self, is_row, values};
use kalam_sql::{parse_query, walk};

use super::expression_builders::binary;
use crate::error::Error;
use crate::limits::plan_size::{CopyBudget, check_growth};

/// The expansion of one query.
pub(super) struct RowComparisons {
    /// Nested rows double their copies at each level.
    copies: CopyBudget,
    written_nodes: usize,
    copied_nodes: Cell<usize>,
}

fn nodes_of(tree: &impl Visit) -> usize {
    let mut nodes = 0;
    let _ = walk::expressions(tree, |_| {
        nodes += 1;
        ControlFlow::<()>::Continue(())
    });
    nodes
}

impl RowComparisons {
    pub fn new(query: &Query) -> Self {
        Self {
            copies: CopyBudget::default(),
            written_nodes: nodes_of(query),
            copied_nodes: Cell::new(0),
        }
    }

    fn copy<T: Clone + ToString + Visit>(&self, part: &T) -> Result<T, Error> {
        self.copied_nodes.update(|nodes| nodes + nodes_of(part));
        check_growth(self.written_nodes, self.copied_nodes.get())?;
        self.copies.copy(part)
    }

    /// Expands `expr` if it is a row comparison, and leaves any other expression unchanged.
    pub fn expand(&self, expr: &mut Expr) -> Result<(), Error> {
        if let Expr::InSubquery {
            expr: row,
            subquery,
            negated,
        } = expr
            && is_row(row)
        {
            let found = self.exists(row, subquery, Expr::Nested)?;
            let unknown = binary(
                self.exists(row, subquery, Expr::IsNull)?,
                Op::And,
                Expr::value(Value::Null),
            );
            let test = binary(found, Op::Or, unknown);
            *expr = match negated {
                true => Expr::UnaryOp {
                    op: UnaryOperator::Not,
                    expr: Box::new(test),
                },
                false => test,
            };
        }
        row_comparison::expand(expr, &|part| self.copy(part))
    }

    /// Expands each `(a, b) IN (SELECT …)` of a WHERE clause for which NULL and false are equivalent. It needs only one join.
    pub fn expand_filter(&self, filter: &mut Expr) -> Result<(), Error> {
        match filter {
            Expr::Nested(inner) => self.expand_filter(inner)?,
            Expr::BinaryOp {
                left,
                op: Op::And | Op::Or,
                right,
            } => {
                self.expand_filter(left)?;
                self.expand_filter(right)?;
            }
            Expr::InSubquery {
                expr: row,
                subquery,
                negated: false,
            } if is_row(row) => {
                *filter = self.exists(row, subquery, Expr::Nested)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Builds the condition that `test` holds for the comparison of `row` with some row of a subquery.
    fn exists(&self, row: &Expr, rows: &Query, test: fn(Box<Expr>) -> Expr) -> Result<Expr, Error> {
        let row = values(self.copy(row)?);
        let names = Vec::from_iter((1..=row.len()).map(|at| format!("_value_{at}")));
        let mut query = parse_query(&format!(
            "SELECT 1 FROM (SELECT 1) AS _rows ({})",
            names.join(", ")
        ))?;
        let columns = names
            .into_iter()
            .map(|name| Expr::Identifier(Ident::new(name)));
        let (row, columns) = (Expr::Tuple(row), Expr::Tuple(columns.collect()));
        let equal = row_comparison::compare(row, &Op::Eq, columns, &|part| self.copy(part))?;
        if let SetExpr::Select(select) = &mut *query.body
            && let TableFactor::Derived { subquery, .. } = &mut select.from[0].relation
        {
            **subquery = self.copy(rows)?;
            select.selection = Some(test(Box::new(equal)));
        }
        Ok(Expr::Exists {
            subquery: query,
            negated: false,
        })
    }
}

//! Expands row comparisons such as `(a, b) < (1, 2)` into comparisons of the individual values.
//!
//! DataFusion treats a row as a struct, in which NULL compares like an ordinary value.

use std::cell::Cell;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator as Op, Expr, Ident, Query, SetExpr, TableFactor, UnaryOperator, Value,
    Visit,
};
use kalam_sql::{balanced, parse_query, walk};

use super::expression_builders::{binary, call_parts, take};
use crate::error::Error;
use crate::limits::plan_size::{CopyBudget, check_growth};

/// The maximum number of values in an ordering comparison. Each value makes the expression two levels deeper.
const ORDERED_VALUES_MAX: usize = 32;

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
        let (plain, negated) = match expr {
            Expr::BinaryOp {
                left,
                op: op @ (Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq),
                right,
            } => {
                if !is_row(left) || !is_row(right) {
                    return Ok(());
                }
                (self.compare(take(left), op, take(right))?, false)
            }
            Expr::Between {
                expr: row,
                negated,
                low,
                high,
            } if is_row(row) => {
                let copy = self.copy(&**row)?;
                let above = self.compare(copy, &Op::GtEq, take(low))?;
                (
                    binary(
                        above,
                        Op::And,
                        self.compare(take(row), &Op::LtEq, take(high))?,
                    ),
                    *negated,
                )
            }
            Expr::InList {
                expr: row,
                list,
                negated,
            } if is_row(row) => (self.one_of(row, std::mem::take(list))?, *negated),
            Expr::InSubquery {
                expr: row,
                subquery,
                negated,
            } if is_row(row) => {
                let found = self.exists(row, subquery, Expr::Nested)?;
                let unknown = binary(
                    self.exists(row, subquery, Expr::IsNull)?,
                    Op::And,
                    Expr::value(Value::Null),
                );
                (binary(found, Op::Or, unknown), *negated)
            }
            Expr::IsDistinctFrom(left, right) if is_row(left) && is_row(right) => {
                (is_distinct(take(left), take(right))?, false)
            }
            Expr::IsNotDistinctFrom(left, right) if is_row(left) && is_row(right) => {
                (is_distinct(take(left), take(right))?, true)
            }
            Expr::IsNull(row) if is_row(row) => (each(take(row), Expr::IsNull), false),
            Expr::IsNotNull(row) if is_row(row) => (each(take(row), Expr::IsNotNull), false),
            _ => return Ok(()),
        };
        *expr = if negated {
            Expr::UnaryOp {
                op: UnaryOperator::Not,
                expr: Box::new(plain),
            }
        } else {
            plain
        };
        Ok(())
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
        let equal = self.compare(Expr::Tuple(row), &Op::Eq, Expr::Tuple(columns.collect()))?;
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

    fn compare(&self, left: Expr, op: &Op, right: Expr) -> Result<Expr, Error> {
        if !is_row(&right) {
            return Ok(binary(left, op.clone(), right));
        }
        let mut pairs = pairs(left, right)?.into_iter();
        let plain = |(left, right)| binary(left, op.clone(), right);
        let strict = match op {
            Op::Eq => return Ok(balanced(pairs.map(plain).collect(), &Op::And)),
            Op::NotEq => return Ok(balanced(pairs.map(plain).collect(), &Op::Or)),
            Op::Lt | Op::LtEq => Op::Lt,
            _ => Op::Gt,
        };
        if pairs.len() > ORDERED_VALUES_MAX {
            return Err(too_many(
                "values in a row comparison with <, <=, > or >=",
                ORDERED_VALUES_MAX,
            ));
        }
        let last = plain(pairs.next_back().expect("a row has at least one value"));
        pairs.try_rfold(last, |rest, (left, right)| {
            let decides = binary(self.copy(&left)?, strict.clone(), self.copy(&right)?);
            Ok(binary(
                decides,
                Op::Or,
                binary(binary(left, Op::Eq, right), Op::And, rest),
            ))
        })
    }

    fn one_of(&self, row: &Expr, list: Vec<Expr>) -> Result<Expr, Error> {
        let equals = |item| {
            self.copy(row)
                .and_then(|row| self.compare(row, &Op::Eq, item))
        };
        Ok(balanced(
            list.into_iter().map(equals).collect::<Result<_, _>>()?,
            &Op::Or,
        ))
    }
}

/// Returns the corresponding values of two rows.
fn pairs(left: Expr, right: Expr) -> Result<Vec<(Expr, Expr)>, Error> {
    let (left, right) = (values(left), values(right));
    if left.len() != right.len() {
        let message = format!(
            "a row of {} values cannot be compared with one of {}",
            left.len(),
            right.len()
        );
        return Err(Error::Plan { message });
    }
    Ok(left.into_iter().zip(right).collect())
}

fn is_distinct(left: Expr, right: Expr) -> Result<Expr, Error> {
    let differs = |(left, right)| Expr::IsDistinctFrom(Box::new(left), Box::new(right));
    Ok(balanced(
        pairs(left, right)?.into_iter().map(differs).collect(),
        &Op::Or,
    ))
}

fn too_many(what: &'static str, max: usize) -> Error {
    kalam_sql::Error::TooMany { what, max }.into()
}

/// Returns whether `expr` is `(a, b)` or `ROW(a, b)`.
fn is_row(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_row(inner),
        Expr::Tuple(values) => !values.is_empty(),
        Expr::Function(function) => {
            function.name.to_string().eq_ignore_ascii_case("row")
                && matches!(&function.args, ast::FunctionArguments::List(list)
                    if matches!(list.args[..], [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(_)), ..]))
        }
        _ => false,
    }
}

fn values(row: Expr) -> Vec<Expr> {
    match row {
        Expr::Nested(inner) => values(*inner),
        Expr::Tuple(values) => values,
        mut call => call_parts(&mut call)
            .into_iter()
            .flat_map(|(_, args)| args)
            .map(take)
            .collect(),
    }
}

/// Builds the condition that `test` holds for every value of the row.
fn each(row: Expr, test: fn(Box<Expr>) -> Expr) -> Expr {
    balanced(
        values(row).into_iter().map(Box::new).map(test).collect(),
        &Op::And,
    )
}

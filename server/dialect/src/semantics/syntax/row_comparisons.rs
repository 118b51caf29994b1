//! Comparisons of rows, `(a, b) < (1, 2)`, as comparisons of their values. To DataFusion a row is a struct, in which NULL
//! is a value like any other.

use datafusion::sql::sqlparser::ast::{self, BinaryOperator as Op, Expr, UnaryOperator};
use kalam_sql::balanced;

use super::expression_builders::{binary, call_parts, take};
use crate::error::Error;

/// Values of rows that are compared by their order. Each makes the expression two levels deeper.
const ORDERED_VALUES_MAX: usize = 32;

/// Bytes of SQL that spelling out may repeat in one query: rows inside of rows would double it with each level.
const REPEATED_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct RowComparisons {
    repeated_bytes: usize,
}

impl RowComparisons {
    /// Leaves every other expression as it is.
    pub fn spell_out(&mut self, expr: &mut Expr) -> Result<(), Error> {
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
                let copy = self.repeat(row)?;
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

    fn compare(&mut self, left: Expr, op: &Op, right: Expr) -> Result<Expr, Error> {
        if !is_row(&right) {
            return Ok(binary(left, op.clone(), right));
        }
        let (left, right) = (values(left), values(right));
        if left.len() != right.len() {
            let message = format!(
                "a row of {} values cannot be compared with one of {}",
                left.len(),
                right.len()
            );
            return Err(Error::Plan { message });
        }
        let mut pairs = left.into_iter().zip(right);
        let plain = |(left, right)| binary(left, op.clone(), right);
        let strict = match op {
            Op::Eq => return Ok(balanced(pairs.map(plain).collect(), &Op::And)),
            Op::NotEq => return Ok(balanced(pairs.map(plain).collect(), &Op::Or)),
            Op::Lt | Op::LtEq => Op::Lt,
            _ => Op::Gt,
        };
        if pairs.len() > ORDERED_VALUES_MAX {
            return Err(too_many(
                "values in rows that are compared by their order",
                ORDERED_VALUES_MAX,
            ));
        }
        let last = plain(pairs.next_back().expect("a row has a value"));
        pairs.try_rfold(last, |rest, (left, right)| {
            let decides = binary(self.repeat(&left)?, strict.clone(), self.repeat(&right)?);
            Ok(binary(
                decides,
                Op::Or,
                binary(binary(left, Op::Eq, right), Op::And, rest),
            ))
        })
    }

    fn one_of(&mut self, row: &Expr, list: Vec<Expr>) -> Result<Expr, Error> {
        let equals = |item| {
            self.repeat(row)
                .and_then(|row| self.compare(row, &Op::Eq, item))
        };
        Ok(balanced(
            list.into_iter().map(equals).collect::<Result<_, _>>()?,
            &Op::Or,
        ))
    }

    fn repeat(&mut self, expr: &Expr) -> Result<Expr, Error> {
        self.repeated_bytes += expr.to_string().len();
        if self.repeated_bytes > REPEATED_BYTES_MAX {
            return Err(too_many(
                "bytes that comparisons of rows repeat",
                REPEATED_BYTES_MAX,
            ));
        }
        Ok(expr.clone())
    }
}

fn too_many(what: &'static str, max: usize) -> Error {
    kalam_sql::Error::TooMany { what, max }.into()
}

/// `(a, b)` or `ROW(a, b)`.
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

/// Whether `test` holds for all values of the row.
fn each(row: Expr, test: fn(Box<Expr>) -> Expr) -> Expr {
    balanced(
        values(row).into_iter().map(Box::new).map(test).collect(),
        &Op::And,
    )
}

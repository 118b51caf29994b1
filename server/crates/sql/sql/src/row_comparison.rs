//! Expands row comparisons such as `(a, b) < (1, 2)` into comparisons of the individual values.

use std::cell::Cell;
use std::ops::ControlFlow;

use sqlparser::ast::{self, BinaryOperator as Op, Expr, UnaryOperator};

use crate::expr::compile::needs_planner;
use crate::scalar_functions::simple_call;
use crate::{Error, balanced, walk};

/// The maximum number of values in an ordering comparison. Each value makes the expression deeper.
const ORDERED_VALUES_MAX: usize = 32;

/// The length of the SQL that [`expanded`] may repeat.
const COPIED_BYTES_MAX: usize = 64 << 10;

/// A function that copies an operand which the expansion repeats, or fails if the copies have become too large.
pub type CopyOperand<'a, E> = &'a dyn Fn(&Expr) -> Result<Expr, E>;

/// Returns whether `expr` is `(a, b)` or `ROW(a, b)`.
#[must_use]
pub fn is_row(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_row(inner),
        Expr::Tuple(values) => !values.is_empty(),
        Expr::Function(call) => {
            simple_call(call).is_some_and(|(name, values)| name == "row" && !values.is_empty())
        }
        _ => false,
    }
}

/// Returns whether `expr` compares or tests a row, other than against a subquery.
pub(crate) fn is_comparison(expr: &Expr) -> bool {
    match expr {
        Expr::BinaryOp {
            left,
            op: Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq,
            right,
        }
        | Expr::IsDistinctFrom(left, right)
        | Expr::IsNotDistinctFrom(left, right) => is_row(left) && is_row(right),
        Expr::Between { expr: row, .. }
        | Expr::InList { expr: row, .. }
        | Expr::IsNull(row)
        | Expr::IsNotNull(row) => is_row(row),
        _ => false,
    }
}

/// Returns `expr` with all its row comparisons expanded. Fails if they are nested or large.
pub(crate) fn expanded(expr: &Expr) -> Result<Expr, Error> {
    let copied_bytes = Cell::new(0);
    let copy = |part: &Expr| {
        copied_bytes.update(|bytes| bytes + part.to_string().len());
        match copied_bytes.get() {
            ..=COPIED_BYTES_MAX => Ok(part.clone()),
            _ => Err(needs_planner(expr)),
        }
    };
    let mut expanded = expr.clone();
    let flow = walk::expressions_mut(&mut expanded, |part| {
        expand(part, &copy).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    });
    match flow {
        ControlFlow::Break(error) => Err(error),
        ControlFlow::Continue(()) if walk::any_expression(&expanded, is_comparison) => {
            Err(needs_planner(expr))
        }
        ControlFlow::Continue(()) => Ok(expanded),
    }
}

/// Expands `expr` if it is a row comparison, and leaves any other expression unchanged.
pub fn expand<E: From<Error>>(expr: &mut Expr, copy: CopyOperand<'_, E>) -> Result<(), E> {
    if !is_comparison(expr) {
        return Ok(());
    }
    let (plain, negated) = match take(expr) {
        Expr::BinaryOp { left, op, right } => (compare(*left, &op, *right, copy)?, false),
        Expr::Between {
            expr: row,
            negated,
            low,
            high,
        } => {
            let above = compare(copy(&row)?, &Op::GtEq, *low, copy)?;
            let below = compare(*row, &Op::LtEq, *high, copy)?;
            (binary(above, Op::And, below), negated)
        }
        Expr::InList {
            expr: row,
            list,
            negated,
        } => {
            let equals = |item| compare(copy(&row)?, &Op::Eq, item, copy);
            let tests = list.into_iter().map(equals).collect::<Result<_, _>>()?;
            (balanced(tests, &Op::Or), negated)
        }
        Expr::IsDistinctFrom(left, right) => (is_distinct(*left, *right)?, false),
        Expr::IsNotDistinctFrom(left, right) => (is_distinct(*left, *right)?, true),
        Expr::IsNull(row) => (each(*row, Expr::IsNull), false),
        Expr::IsNotNull(row) => (each(*row, Expr::IsNotNull), false),
        other => (other, false),
    };
    *expr = match negated {
        true => Expr::UnaryOp {
            op: UnaryOperator::Not,
            expr: Box::new(plain),
        },
        false => plain,
    };
    Ok(())
}

/// Builds the comparison of two rows.
pub fn compare<E: From<Error>>(
    left: Expr,
    op: &Op,
    right: Expr,
    copy: CopyOperand<'_, E>,
) -> Result<Expr, E> {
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
    Error::check_count(
        pairs.len(),
        ORDERED_VALUES_MAX,
        "values in a row comparison with <, <=, > or >=",
    )?;
    let last = plain(pairs.next_back().expect("a row has at least one value"));
    pairs.try_rfold(last, |rest, (left, right)| {
        let decides = binary(copy(&left)?, strict.clone(), copy(&right)?);
        let ties = binary(binary(left, Op::Eq, right), Op::And, rest);
        Ok(binary(decides, Op::Or, ties))
    })
}

/// Returns the values of a row.
#[must_use]
pub fn values(row: Expr) -> Vec<Expr> {
    match row {
        Expr::Nested(inner) => values(*inner),
        Expr::Tuple(values) => values,
        Expr::Function(call) => simple_call(&call)
            .into_iter()
            .flat_map(|(_, values)| values)
            .cloned()
            .collect(),
        other => vec![other],
    }
}

/// Returns the corresponding values of two rows.
fn pairs(left: Expr, right: Expr) -> Result<Vec<(Expr, Expr)>, Error> {
    let (left, right) = (values(left), values(right));
    if left.len() != right.len() {
        let (left, right) = (left.len(), right.len());
        return Err(Error::invalid(format!(
            "a row of {left} values cannot be compared with one of {right}"
        )));
    }
    Ok(left.into_iter().zip(right).collect())
}

fn is_distinct(left: Expr, right: Expr) -> Result<Expr, Error> {
    let differs = |(left, right)| Expr::IsDistinctFrom(Box::new(left), Box::new(right));
    let tests = pairs(left, right)?.into_iter().map(differs);
    Ok(balanced(tests.collect(), &Op::Or))
}

/// Builds the condition that `test` holds for every value of the row.
fn each(row: Expr, test: fn(Box<Expr>) -> Expr) -> Expr {
    let tests = values(row).into_iter().map(Box::new).map(test);
    balanced(tests.collect(), &Op::And)
}

fn binary(left: Expr, op: Op, right: Expr) -> Expr {
    Expr::BinaryOp {
        left: Box::new(left),
        op,
        right: Box::new(right),
    }
}

fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::value(ast::Value::Null))
}

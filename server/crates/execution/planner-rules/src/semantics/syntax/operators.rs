//! Rewrites operators and literals that DataFusion interprets differently from PostgreSQL into function calls and plain
//! comparisons.
//!
//! These are `^`, the vector distance operators, AT TIME ZONE, SIMILAR TO, ANY, row comparisons, intervals, literals
//! with an exponent, and casts to `bytea` and `vector`.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, Query, Select, UnaryOperator, Value, ValueWithSpan,
    VisitorMut,
};
use kalam_search::Metric;
use kalam_sql::column_names::contains_subquery;
use kalam_sql::functions::syntax::{
    array_comparison_as_list, interval_text, is_bytea_argument, string_literal,
    with_printed_numbers,
};
use kalam_sql::walk;
use kalam_sql::{metric_of_function, metric_of_operator};

use super::expression_builders::{binary, call, call_parts, take};
use super::row_comparisons::RowComparisons;
use super::{function_calls, series_in_select};
use crate::error::Error;
use crate::semantics::declared_arrays::mark_array_expressions;
use crate::semantics::functions::date_time::ArrowText;
use crate::semantics::overloads::mark_overloads;

/// The maximum nesting of ANY and ALL on arrays. DataFusion repeats their operands, so the plan grows exponentially.
const ARRAY_COMPARISON_DEPTH_MAX: usize = 3;

/// Rewrites the operators of `query`. It must run after the result columns were named, so that their names show the
/// original SQL.
pub fn rewrite_operators(query: &mut Query) -> Result<(), Error> {
    let mut rewriter = OperatorRewriter {
        rows: RowComparisons::new(query),
        array_comparisons: 0,
    };
    walk::visit_mut(query, &mut rewriter)
        .break_value()
        .map_or(Ok(()), Err)?;
    mark_array_expressions(query);
    mark_overloads(query);
    array_constructors_to_calls(query);
    Ok(())
}

/// The visitor that performs the rewrites.
struct OperatorRewriter {
    rows: RowComparisons,
    /// The number of comparisons with an array that enclose the current expression.
    array_comparisons: usize,
}

impl VisitorMut for OperatorRewriter {
    type Break = Error;

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Error> {
        series_in_select::expand_to_rows(select);
        let expanded = select
            .selection
            .iter_mut()
            .try_for_each(|filter| self.rows.expand_filter(filter));
        expanded.map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    // This runs before the children are visited, so that a number is seen together with its sign.
    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        if let Err(error) = normalize_interval(expr) {
            return ControlFlow::Break(error);
        }
        expand_exponent(expr);
        let replacement = as_marked_list(expr)
            .or_else(|| any_as_all(expr))
            .or_else(|| rewrite_cast(expr))
            .or_else(|| as_call(expr));
        if let Some(replacement) = replacement {
            *expr = replacement;
        }
        self.array_comparisons += usize::from(is_array_comparison(expr));
        if self.array_comparisons > ARRAY_COMPARISON_DEPTH_MAX {
            let (what, max) = (
                "nested comparisons with an array",
                ARRAY_COMPARISON_DEPTH_MAX,
            );
            return ControlFlow::Break(kalam_sql::Error::TooMany { what, max }.into());
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        self.array_comparisons = self
            .array_comparisons
            .saturating_sub(is_array_comparison(expr).into());
        if let Some(printed) = with_printed_numbers(expr) {
            *expr = printed;
        }
        mark_bytea_argument(expr);
        mark_vector_arguments(expr);
        mark_list_arguments(expr);
        function_calls::rewrite(expr)
            .and_then(|()| self.rows.expand(expr))
            .map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

/// Rewrites an `ARRAY[…]` that contains names as `make_array(…)`. DataFusion 56 plans its elements without the outer columns
/// and the CTEs, so `SELECT x FROM t, unnest(ARRAY[t.id]) x` would fail.
fn array_constructors_to_calls(query: &mut Query) {
    let is_name = |part: &Expr| matches!(part, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
    let _ = walk::expressions_mut(query, |expr| {
        if let Expr::Array(array) = expr
            && (walk::any_expression(&array.elem, is_name) || contains_subquery(&array.elem))
        {
            *expr = call("make_array", std::mem::take(&mut array.elem));
        }
        ControlFlow::<()>::Continue(())
    });
}

/// Works like [`array_comparison_as_list`], and wraps one number that a REAL may not hold. Type resolution then knows that the
/// list was an array, whose elements PostgreSQL does not round to the type of the operand.
pub(super) fn as_marked_list(expr: &Expr) -> Option<Expr> {
    let mut comparison = array_comparison_as_list(expr)?;
    if let Expr::InList { list, .. } = &mut comparison
        && let Some(number) = list.iter_mut().rfind(|item| may_exceed_real(item))
    {
        *number = call("list_argument", vec![take(number)]);
    }
    Some(comparison)
}

fn may_exceed_real(item: &Expr) -> bool {
    match item {
        Expr::Nested(expr) | Expr::UnaryOp { expr, .. } | Expr::Cast { expr, .. } => {
            may_exceed_real(expr)
        }
        Expr::Value(ValueWithSpan {
            value: Value::Number(digits, _),
            ..
        }) => !digits
            .parse::<u32>()
            .is_ok_and(|whole| whole <= 1 << f32::MANTISSA_DIGITS),
        _ => false,
    }
}

fn is_array_comparison(expr: &Expr) -> bool {
    matches!(expr, Expr::AllOp { right, .. } if !matches!(**right, Expr::Subquery(_)))
}

/// Rewrites an interval literal in the format that DataFusion parses.
fn normalize_interval(expr: &mut Expr) -> Result<(), Error> {
    match expr {
        Expr::Interval(interval) => {
            if let Some(text) =
                interval_text(interval)?.and_then(|text| ArrowText::Interval.rewrite(&text))
            {
                *interval.value = Expr::value(Value::SingleQuotedString(text));
                interval.leading_field = None;
            }
        }
        // DataFusion would negate only the first field of `-INTERVAL '1 day 2 hours'`.
        Expr::UnaryOp { expr, .. } if matches!(**expr, Expr::Interval(_)) => {
            **expr = Expr::Nested(Box::new(take(expr)))
        }
        _ => {}
    }
    Ok(())
}

/// Rewrites `x < ANY (array)` to `NOT x >= ALL (array)`. DataFusion's ANY ignores NULL elements, but its ALL does not.
fn any_as_all(expr: &mut Expr) -> Option<Expr> {
    use BinaryOperator as Op;
    let Expr::AnyOp {
        left,
        compare_op,
        right,
        ..
    } = expr
    else {
        return None;
    };
    let compare_op = match compare_op {
        _ if matches!(**right, Expr::Subquery(_)) => return None,
        Op::Eq => Op::NotEq,
        Op::NotEq => Op::Eq,
        Op::Lt => Op::GtEq,
        Op::LtEq => Op::Gt,
        Op::Gt => Op::LtEq,
        Op::GtEq => Op::Lt,
        _ => return None,
    };
    let (left, right) = (Box::new(take(left)), Box::new(take(right)));
    Some(Expr::UnaryOp {
        op: UnaryOperator::Not,
        expr: Box::new(Expr::AllOp {
            left,
            compare_op,
            right,
        }),
    })
}

/// Rewrites a cast to `bytea`, or to `vector` without a dimension. A vector literal only needs its dimension added.
fn rewrite_cast(expr: &mut Expr) -> Option<Expr> {
    let (input, data_type) = match expr {
        Expr::TypedString(typed) if typed.data_type == DataType::Bytea => {
            return Some(call("bytea", vec![Expr::Value(typed.value.clone())]));
        }
        Expr::Cast {
            kind: CastKind::Cast | CastKind::DoubleColon,
            expr,
            data_type,
            ..
        } => (expr, data_type),
        _ => return None,
    };
    let is_vector = kalam_sql::is_unsized_vector(data_type);
    match (data_type, string_literal(input)) {
        (DataType::Bytea, _) => Some(call("bytea", vec![take(input)])),
        (DataType::Custom(_, dimension), Some(text)) if is_vector => {
            dimension.push(text.split(',').count().to_string());
            None
        }
        _ => is_vector.then(|| call("vector_argument", vec![take(input)])),
    }
}

fn as_call(expr: &mut Expr) -> Option<Expr> {
    let text = |text: String| Expr::value(Value::SingleQuotedString(text));
    Some(match expr {
        Expr::Value(_) => call("float8", vec![text(double_digits(expr)?.to_owned())]),
        Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr,
        } => call("float8", vec![text(format!("-{}", double_digits(expr)?))]),
        Expr::UnaryOp {
            op: UnaryOperator::Plus,
            expr,
        } if **expr == Expr::value(Value::Null) => take(expr),
        Expr::BinaryOp {
            left,
            op: BinaryOperator::BitwiseXor,
            right,
        } => call("power", vec![take(left), take(right)]),
        Expr::BinaryOp { left, op, right } => match metric_of_operator(op)? {
            Metric::Euclidean => call("array_distance", vec![take(left), take(right)]),
            Metric::NegativeInnerProduct => Expr::UnaryOp {
                op: UnaryOperator::Minus,
                expr: Box::new(call("inner_product", vec![take(left), take(right)])),
            },
            // The meaning of `<=>` depends on the types of its operands.
            _ => return None,
        },
        Expr::AtTimeZone {
            timestamp,
            time_zone,
        } => call("timezone", vec![take(time_zone), take(timestamp)]),
        Expr::SimilarTo {
            negated,
            expr,
            pattern,
            escape_char,
        } => {
            let escape = escape_char
                .take()
                .map_or_else(|| text("\\".to_owned()), |escape| *escape);
            let op = if *negated {
                BinaryOperator::PGRegexNotMatch
            } else {
                BinaryOperator::PGRegexMatch
            };
            binary(
                take(expr),
                op,
                call("similar_to_escape", vec![take(pattern), escape]),
            )
        }
        _ => return None,
    })
}

/// Wraps a string literal that stands for bytes, so that its escapes are decoded.
fn mark_bytea_argument(expr: &mut Expr) {
    if let Some((name, arguments)) = call_parts(expr)
        && let Some(first) = arguments.into_iter().next()
        && is_bytea_argument(&name, first)
    {
        *first = call("bytea", vec![take(first)]);
    }
}

/// Wraps the arguments of vector functions, so that they accept strings.
fn mark_vector_arguments(expr: &mut Expr) {
    if let Some((name, arguments)) = call_parts(expr)
        && metric_of_function(&name).is_some()
    {
        for argument in arguments {
            *argument = call("vector_argument", vec![take(argument)]);
        }
    }
}

/// Wraps lists and their elements, so that decimals of different precisions pass DataFusion's early type check.
fn mark_list_arguments(expr: &mut Expr) {
    let is_list = |side: &Expr| matches!(side, Expr::Array(_));
    let arguments: Vec<&mut Expr> = match expr {
        Expr::AnyOp { left, right, .. } | Expr::AllOp { left, right, .. } => match **right {
            Expr::Subquery(_) => return,
            _ => vec![left, right],
        },
        Expr::BinaryOp {
            left,
            op: BinaryOperator::StringConcat,
            right,
        } => match is_list(left) || is_list(right) {
            true => vec![left, right],
            false => return,
        },
        _ => match call_parts(expr) {
            Some((name, args))
                if args.len() > 1 && (name.starts_with("array_") || name.starts_with("list_")) =>
            {
                args
            }
            _ => return,
        },
    };
    for argument in arguments {
        if !matches!(argument, Expr::Value(value) if !matches!(value.value, Value::Number(..))) {
            *argument = call("list_argument", vec![take(argument)]);
        }
    }
}

/// Writes a decimal literal without its exponent, because DataFusion would give `1e3` a negative scale.
fn expand_exponent(expr: &mut Expr) {
    if let Expr::Value(literal) = expr
        && let Value::Number(digits, _) = &mut literal.value
        && digits.contains(['e', 'E'])
        && let Some(number) = kalam_sql::decimal_arithmetic::literal(digits)
    {
        // The point keeps a whole number from becoming a BIGINT.
        let point = if number.scale() == 0 { "." } else { "" };
        *digits = format!("{number}{point}");
    }
}

/// Returns the digits of a numeric literal whose type is DOUBLE.
fn double_digits(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Value(ValueWithSpan {
            value: Value::Number(digits, _),
            ..
        }) if kalam_sql::decimal_arithmetic::literal(digits).is_none() => Some(digits),
        _ => None,
    }
}

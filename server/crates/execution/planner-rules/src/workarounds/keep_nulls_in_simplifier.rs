//! Stops DataFusion's expression simplifier from losing NULL when it merges conditions on one column, or cancels operands.
//!
//! DataFusion 55 treats two IN lists that are combined by AND or OR as plain sets:
//! - `SELECT a FROM t WHERE a IN (1, 2) AND a NOT IN (3, NULL)` returns 1 and 2 instead of no rows.
//! - `SELECT a IN (1, 2) AND a IN (3, 4) FROM t` returns FALSE instead of NULL where `a` is NULL.
//!
//! The simplifier also builds such lists itself, from OR, CASE, `= ANY` and regular expressions, and its rules cannot
//! be disabled individually. While it runs, every operand that could become a list is therefore wrapped in a barrier
//! that no rule looks through.
//!
//! Upstream: <https://github.com/apache/datafusion/pull/24258>
//!
//! The simplifier also cancels equal operands of exclusive or, so `SELECT a # a FROM t` returns 0 where `a` is NULL.
//!
//! It also turns a regular expression into a LIKE pattern without escaping backslashes, so `path ~ '\\temp'` matches `attempt`.

use std::mem::{swap, take};

use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::optimizer::simplify_expressions::SimplifyExpressions;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule as _};

use crate::common::plan_inspection::{any_expr, is_comparison};
use crate::common::preserve_column_names::rewrite_expressions;
use crate::limits::repeated_operands::{limit_repetition, may_repeat_operand};

/// Runs DataFusion's rule on one plan node, with barriers in its expressions.
pub(crate) fn simplify(
    rule: &SimplifyExpressions,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let limited = if any_expr(&plan, may_repeat_operand)? {
        rewrite_expressions(plan, limit_repetition)?
    } else {
        Transformed::no(plan)
    };
    limited.transform_data(|plan| simplify_with_barriers(rule, plan, config))
}

fn simplify_with_barriers(
    rule: &SimplifyExpressions,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let needs_barriers = |expr: &Expr| {
        combines_conditions(expr)
            || is_regex_match(expr)
            || operator(expr) == Some(Operator::BitwiseXor)
    };
    let simplified = if any_expr(&plan, needs_barriers)? {
        rewrite_expressions(plan, |expr| expr.transform_down(add_barriers))?
            .transform_data(|plan| rule.rewrite(plan, config))?
            .transform_data(remove_barriers)?
    } else {
        rule.rewrite(plan, config)?
    };
    simplified.transform_data(put_literals_last)
}

/// Returns whether `expr` is AND, OR or CASE. The simplifier rewrites a boolean CASE to AND and OR.
fn combines_conditions(expr: &Expr) -> bool {
    matches!(expr, Expr::Case(_)) || matches!(operator(expr), Some(Operator::And | Operator::Or))
}

fn operator(expr: &Expr) -> Option<Operator> {
    match expr {
        Expr::BinaryExpr(binary) => Some(binary.op),
        _ => None,
    }
}

fn is_regex_match(expr: &Expr) -> bool {
    use Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch};
    matches!(expr, Expr::ScalarFunction(call) if call.name() == "regexp_like")
        || matches!(
            operator(expr),
            Some(RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch)
        )
}

/// Hides the pattern of a regular expression match, unless it is a literal that the simplifier rewrites correctly. `.*` would
/// become IS NOT NULL, which is never NULL.
fn hide_pattern(mut expr: Expr) -> Transformed<Expr> {
    let pattern = match &mut expr {
        Expr::BinaryExpr(binary) => &mut *binary.right,
        Expr::ScalarFunction(call) => &mut call.args[1],
        _ => return Transformed::no(expr),
    };
    let text = pattern.as_literal().and_then(|value| value.try_as_str());
    if text.is_some_and(|text| text.is_none_or(|text| !text.contains('\\') && text != ".*")) {
        return Transformed::no(expr);
    }
    *pattern = Barrier::around_constant(take(pattern));
    Transformed::yes(expr)
}

/// Wraps the direct operands of `expr` that could become IN lists or wrong LIKE patterns, or cancel each other.
fn add_barriers(mut expr: Expr) -> Result<Transformed<Expr>> {
    use Operator::{And, BitwiseXor, Eq, NotEq, Or};
    if is_regex_match(&expr) {
        return Ok(hide_pattern(expr));
    }
    if let Expr::BinaryExpr(BinaryExpr {
        left,
        op: BitwiseXor,
        right,
    }) = &mut expr
    {
        // The second barrier makes equal operands differ.
        **left = Barrier::around(take(left));
        **right = Barrier::around(Barrier::around(take(right)));
        return Ok(Transformed::yes(expr));
    }
    let expr = push_down_not(expr);
    // Chains of AND and OR get no barrier inside, so that `a = 1 OR a = 2` still becomes a list and common factors are
    // still found.
    let open: &[Operator] = match operator(&expr.data) {
        Some(And) => &[And],
        Some(Or) => &[And, Or],
        // `x = FALSE` becomes NOT x.
        Some(Eq | NotEq) => &[],
        _ if matches!(expr.data, Expr::Case(_)) => &[],
        _ => return Ok(expr),
    };
    expr.transform_data(|expr| {
        let is_case = matches!(expr, Expr::Case(_));
        expr.map_children(|operand| {
            // A call between two levels of CASE would double the time to derive their type.
            let is_open = operator(&operand).is_some_and(|op| open.contains(&op))
                || (is_case && matches!(operand, Expr::Case(_)));
            Ok(if !is_open && may_become_list(&operand)? {
                Transformed::yes(Barrier::around(operand))
            } else {
                Transformed::no(operand)
            })
        })
    })
}

/// Applies De Morgan's laws. If the simplifier did, it would create AND and OR whose operands have no barrier.
fn push_down_not(expr: Expr) -> Transformed<Expr> {
    let Expr::Not(negated) = expr else {
        return Transformed::no(expr);
    };
    let not = |operand| Expr::Not(operand);
    match *negated {
        Expr::Not(inner) => Transformed::yes(push_down_not(*inner).data),
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::And,
            right,
        }) => Transformed::yes(not(left).or(not(right))),
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Or,
            right,
        }) => Transformed::yes(not(left).and(not(right))),
        other => Transformed::no(not(Box::new(other))),
    }
}

fn may_become_list(expr: &Expr) -> Result<bool> {
    expr.exists(|part| {
        Ok(match part {
            Expr::InList(_) => true,
            Expr::ScalarFunction(call) if call.name() == "array_has" => true,
            _ => combines_conditions(part) || is_regex_match(part),
        })
    })
}

fn remove_barriers(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    rewrite_expressions(plan, |expr| {
        expr.transform_up(|part| {
            Ok(match part {
                Expr::ScalarFunction(mut call) if call.func.inner().is::<Barrier>() => {
                    Transformed::yes(take(&mut call.args[0]))
                }
                other => Transformed::no(other),
            })
        })
    })
}

/// Rewrites `1 < a` to `a > 1`.
///
/// Filter pushdown merges comparisons of one column and relies on that form: it takes `1 = a AND a = 1` for a
/// contradiction. The simplifier does not establish the form in joins, nor for constants that it has just computed, so
/// `SELECT a FROM t WHERE 0 + 1 = a AND a = 1` returns no rows.
fn put_literals_last(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    if !matches!(plan, LogicalPlan::Filter(_) | LogicalPlan::Join(_)) {
        return Ok(Transformed::no(plan));
    }
    plan.map_expressions(|expr| {
        expr.transform_up(|mut part| {
            if let Expr::BinaryExpr(BinaryExpr { left, op, right }) = &mut part
                && is_comparison(*op)
                && left.as_literal().is_some()
                && right.as_literal().is_none()
                && let Some(swapped) = op.swap()
            {
                swap(left, right);
                *op = swapped;
                return Ok(Transformed::yes(part));
            }
            Ok(Transformed::no(part))
        })
    })
}

/// An identity function that is opaque to the simplifier.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Barrier(Signature);

impl Barrier {
    fn around(expr: Expr) -> Expr {
        ScalarUDF::new_from_impl(Self(Signature::any(1, Volatility::Immutable))).call(vec![expr])
    }

    /// Returns a barrier that also stays around a constant.
    fn around_constant(expr: Expr) -> Expr {
        ScalarUDF::new_from_impl(Self(Signature::any(1, Volatility::Volatile))).call(vec![expr])
    }
}

impl ScalarUDFImpl for Barrier {
    fn name(&self) -> &str {
        "barrier"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(types[0].clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(FieldRef::clone(&args.arg_fields[0]))
    }

    /// Removes the barrier around a constant, which needs none and may decide the enclosing condition.
    fn simplify(&self, mut args: Vec<Expr>, _: &SimplifyContext) -> Result<ExprSimplifyResult> {
        Ok(match args[0] {
            Expr::Literal(..) if self.0.volatility == Volatility::Immutable => {
                ExprSimplifyResult::Simplified(args.swap_remove(0))
            }
            _ => ExprSimplifyResult::Original(args),
        })
    }

    fn invoke_with_args(&self, mut args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(args.args.swap_remove(0))
    }
}

//! Stops DataFusion's expression simplifier from losing the backslashes of a regular expression.
//!
//! DataFusion 56 turns a regular expression into a LIKE pattern without escaping backslashes, so `path ~ '\\temp'` matches
//! `attempt`. The simplifier's rules cannot be disabled individually. While it runs, each pattern that may have a backslash
//! is therefore wrapped in a barrier that no rule looks through.
//!
//! Upstream: <https://github.com/apache/datafusion/issues/26924>

use std::mem::take;

use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use datafusion::optimizer::simplify_expressions::SimplifyExpressions;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule as _};

use crate::common::plan_inspection::any_expr;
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
    limited.transform_data(|plan| {
        if !any_expr(&plan, is_regex_match)? {
            return rule.rewrite(plan, config);
        }
        rewrite_expressions(plan, |expr| expr.transform_down(hide_pattern))?
            .transform_data(|plan| rule.rewrite(plan, config))?
            .transform_data(remove_barriers)
    })
}

fn is_regex_match(expr: &Expr) -> bool {
    use Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch};
    match expr {
        Expr::ScalarFunction(call) => call.name() == "regexp_like",
        Expr::BinaryExpr(binary) => matches!(
            binary.op,
            RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch
        ),
        _ => false,
    }
}

/// Hides the pattern of a regular expression match, unless it is a literal without a backslash.
fn hide_pattern(mut expr: Expr) -> Result<Transformed<Expr>> {
    let is_match = is_regex_match(&expr);
    let pattern = match &mut expr {
        Expr::BinaryExpr(binary) if is_match => &mut *binary.right,
        Expr::ScalarFunction(call) if is_match => &mut call.args[1],
        _ => return Ok(Transformed::no(expr)),
    };
    let text = pattern.as_literal().and_then(|value| value.try_as_str());
    if text.is_some_and(|text| text.is_none_or(|text| !text.contains('\\'))) {
        return Ok(Transformed::no(expr));
    }
    let barrier = Barrier(Signature::any(1, Volatility::Volatile));
    *pattern = ScalarUDF::new_from_impl(barrier).call(vec![take(pattern)]);
    Ok(Transformed::yes(expr))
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

/// An identity function that is opaque to the simplifier. It is volatile, so that it also stays around a constant.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Barrier(Signature);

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

    fn invoke_with_args(&self, mut args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(args.args.swap_remove(0))
    }
}

//! Keeps DataFusion's expression simplifier from repeating large operands.
//!
//! The simplifier rewrites `coalesce(a, b)` to `CASE WHEN a IS NOT NULL THEN a ELSE b END`, and does similar things to
//! BETWEEN, a boolean CASE, `a ~ 'x|y'` and `floor(a) = 1`. Nested expressions therefore grow exponentially, within one
//! call that cannot be interrupted. A large `coalesce` or CASE gets a form that the simplifier leaves alone. The growth
//! of the other expressions is predicted and bounded.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef};
use arrow::compute::is_not_null;
use arrow::compute::kernels::zip::zip;
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef};
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::logical_expr::{
    Case, ColumnarValue, Expr, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility, lit,
};

use super::plan_size::{check_growth, own_nodes, too_complex};
use crate::common::plan_inspection::{is_comparison, operand_count};
use crate::common::udf::shaped_like;
use crate::error::Error;

/// The number of nodes that the simplifier may copy for one `coalesce` or CASE. Its rewrites enable further
/// optimizations, so small expressions keep them.
const COPIED_NODES_MAX: usize = 256;

/// The levels of `coalesce` and CASE around which a `coalesce` may become CASE. The time to derive the type of a CASE doubles
/// with each level that has a call in it, as in `coalesce(a, abs(coalesce(b, abs(…))))`.
const CASE_LEVELS_MAX: usize = 4;

/// The levels of the same expressions that `nvl2` may contain. It always becomes CASE.
const NVL2_LEVELS_MAX: usize = 10;

/// Returns whether the simplifier may repeat an operand of `expr`.
pub(crate) fn may_repeat_operand(expr: &Expr) -> bool {
    match expr {
        Expr::Case(case) => case.expr.is_none(),
        other => is_coalesce(other) || copies_of_operands(other) > 0,
    }
}

/// Prepares an expression for the simplifier, or fails if it would grow too much.
pub(crate) fn limit_repetition(expr: Expr) -> Result<Transformed<Expr>> {
    // The predicted sizes of the expressions whose parent has not been visited yet.
    let (mut sizes, mut written) = (Vec::<usize>::new(), 0);
    // The levels of `coalesce`, `nvl2` and CASE in the same expressions.
    let mut levels = Vec::<usize>::new();
    let limited = expr.transform_up(|mut part| {
        let operands = sizes.split_off(sizes.len() - operand_count(&part)?);
        let copied = copied_nodes(&part, &operands);
        let inner_levels = levels.drain(sizes.len()..).max().unwrap_or(0);
        let is_nvl2 = matches!(&part, Expr::ScalarFunction(call) if call.name() == "nvl2");
        if is_nvl2 && inner_levels > NVL2_LEVELS_MAX {
            return Err(too_complex().external());
        }
        let is_level = is_nvl2 || is_coalesce(&part) || matches!(part, Expr::Case(_));
        levels.push(inner_levels + usize::from(is_level));
        // With a volatile argument, DataFusion would evaluate all arguments, even those that fail.
        let is_kept = is_coalesce(&part) && (inner_levels > CASE_LEVELS_MAX || part.is_volatile());
        let is_changed = (is_kept || copied > COPIED_NODES_MAX) && evaluate_once(&mut part);
        let added = own_nodes(&part).saturating_add(if is_changed { 0 } else { copied });
        sizes.push(sum(&operands).saturating_add(added));
        written += own_nodes(&part);
        Ok(Transformed::new_transformed(part, is_changed))
    })?;
    check_growth(written, sum(&sizes)).map_err(Error::external)?;
    Ok(limited)
}

fn sum(sizes: &[usize]) -> usize {
    sizes.iter().copied().fold(0, usize::saturating_add)
}

/// Returns an upper bound on the nodes that the simplifier copies from operands of the given sizes.
fn copied_nodes(expr: &Expr, operands: &[usize]) -> usize {
    match (expr, operands) {
        (Expr::Case(case), _) if case.expr.is_none() => copied_conditions(case, operands),
        // The CASE that replaces it is rewritten again if it is boolean.
        (_, [tested @ .., _]) if is_coalesce(expr) => sum(tested).saturating_mul(3),
        (Expr::BinaryExpr(binary), [left, right]) if is_comparison(binary.op) => {
            (*left.max(right)).saturating_mul(copies_of_operands(expr))
        }
        (_, [first, ..]) => first.saturating_mul(copies_of_operands(expr)),
        (_, []) => 0,
    }
}

/// A boolean CASE becomes AND and OR, in which each branch negates all earlier conditions. That needs at most two
/// branches, or constant results.
fn copied_conditions(case: &Case, operands: &[usize]) -> usize {
    let branches = &case.when_then_expr;
    let is_constant = !branches.iter().any(|(_, then)| then.any_column_refs());
    let copies_max = if is_constant { usize::MAX } else { 2 };
    let conditions = operands.iter().step_by(2);
    (conditions.zip((1..=branches.len()).rev()))
        .map(|(size, later)| size.saturating_mul(later.min(copies_max)))
        .fold(0, usize::saturating_add)
}

/// Returns how many copies of an operand the simplifier may add to an expression other than `coalesce` or CASE.
fn copies_of_operands(expr: &Expr) -> usize {
    use Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch};
    match expr {
        Expr::Between(_) => 1,
        Expr::BinaryExpr(binary) => match binary.op {
            // Up to four alternatives become one LIKE each.
            RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch => 3,
            op if is_comparison(op) && (has_range(&binary.left) || has_range(&binary.right)) => 2,
            _ => 0,
        },
        Expr::InList(test) if has_range(&test.expr) => 5,
        Expr::ScalarFunction(call) => match call.name() {
            "regexp_like" => 3,
            "nvl2" => 1,
            _ => 0,
        },
        _ => 0,
    }
}

/// Returns whether a comparison of `expr` with a constant becomes comparisons with both ends of a range.
fn has_range(expr: &Expr) -> bool {
    match expr {
        Expr::Cast(cast) => has_range(&cast.expr),
        Expr::TryCast(cast) => has_range(&cast.expr),
        Expr::ScalarFunction(call) => matches!(call.name(), "floor" | "date_part"),
        _ => false,
    }
}

fn is_coalesce(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "nvl"))
}

/// Gives `expr` a form that the simplifier does not rewrite. Returns whether it has such a form.
fn evaluate_once(expr: &mut Expr) -> bool {
    let is_coalesce = is_coalesce(expr);
    match expr {
        Expr::Case(case) => case.expr = Some(Box::new(lit(true))),
        Expr::ScalarFunction(call) if is_coalesce => {
            let function = FirstNonNull(Signature::variadic_any(Volatility::Immutable));
            call.func = Arc::new(ScalarUDF::new_from_impl(function));
        }
        _ => return false,
    }
    true
}

/// `coalesce` for arguments of one type. It evaluates all of them, so `short_circuit` replaces it if one can fail.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct FirstNonNull(Signature);

impl FirstNonNull {
    /// Returns `values`, with each NULL replaced by the value of `fallback` in the same row.
    pub fn merge(values: &ArrayRef, fallback: &ArrayRef) -> Result<ArrayRef> {
        if values.logical_null_count() == 0 {
            return Ok(Arc::clone(values));
        }
        Ok(zip(&is_not_null(values.as_ref())?, values, fallback)?)
    }
}

impl ScalarUDFImpl for FirstNonNull {
    fn name(&self) -> &str {
        "first_non_null"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(types[0].clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let is_nullable = args.arg_fields.iter().all(|field| field.is_nullable());
        let data_type = args.arg_fields[0].data_type().clone();
        Ok(Arc::new(Field::new("", data_type, is_nullable)))
    }

    fn short_circuits(&self) -> bool {
        true
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = ColumnarValue::values_to_arrays(&call.args)?;
        let mut result = Arc::clone(&columns[0]);
        for fallback in &columns[1..] {
            result = Self::merge(&result, fallback)?;
        }
        shaped_like(&call.args, result)
    }
}

//! Replaces operators with functions that check their results.
//!
//! DataFusion's integer operators wrap around silently. After type coercion, this rule replaces:
//! - `+`, `-`, `*` and unary minus on integers, so that an overflow is an error;
//! - all float arithmetic, so that an overflow or a division by zero is an error, and results have only one NaN and one zero;
//! - `||` on strings, so that it fails before memory runs out.
//!
//! The same traversal applies the other rewrites that need final types: rounding casts, normalized float results, size
//! limits on functions, casts of strings to times, interval comparisons, and the removal of metadata from compared operands.

use std::sync::{Arc, LazyLock};

use arrow::array::{Array as _, ArrayRef, AsArray as _, Float64Array, StringBuilder};
use arrow::compute::cast;
use arrow::compute::kernels::numeric;
use arrow::datatypes::{DataType as ArrowType, Float32Type, Float64Type};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{DFSchema, DataFusionError, Result, ScalarValue, exec_err};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable as _, LogicalPlan, Operator, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::optimizer::AnalyzerRule;
use kalam_sql::arithmetic::check_float_operands;

use super::canonical_floats::canonical_call;
use super::functions::date_time::ArrowText;
use super::functions::scalar_function::{Kernel as _, sql_error};
use super::functions::vector_distance::VectorDistance;
use super::interval_comparison::{choose_by_length, compare_intervals_by_length, is_interval};
use super::numeric_casts::cast_as_call;
use super::{float_casts, text_casts};
use crate::common::plan_inspection::any_expr;
use crate::common::preserve_column_names::rewrite_expressions;
use crate::common::udf::{all_scalars, shaped_like};
use crate::limits::deep_expressions::add_checkpoints;
use crate::limits::plan_size::bound_plan;
use crate::limits::{VALUES_BYTES_MAX, bounded_call, cancellation, memory};
use crate::workarounds::strip_comparison_metadata::strip_operand_metadata;

/// The analyzer rule that performs these replacements.
#[derive(Debug)]
pub struct CheckedArithmetic;

impl AnalyzerRule for CheckedArithmetic {
    fn name(&self) -> &'static str {
        "checked_arithmetic"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        bound_plan(plan.transform_up_with_subqueries(checked_node)?.data)
    }
}

fn checked_node(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let needs_rewrite = any_expr(&plan, |part| match part {
        Expr::Negative(_)
        | Expr::Cast(_)
        | Expr::TryCast(_)
        | Expr::ScalarFunction(_)
        | Expr::WindowFunction(_) => true,
        Expr::BinaryExpr(binary) => CheckedOperator::of(binary.op).is_some(),
        Expr::Literal(value, types) => {
            types.is_some() || is_minus_zero(value) || is_interval(value)
        }
        Expr::OuterReferenceColumn(field, _) => is_interval_field(field),
        Expr::ScalarSubquery(inner) => has_intervals(&inner.subquery),
        _ => false,
    })?;
    if !needs_rewrite && !plan.inputs().into_iter().any(has_intervals) {
        return Ok(Transformed::no(plan));
    }
    let schema = match &plan {
        LogicalPlan::TableScan(scan) => DFSchema::clone(&scan.projected_schema),
        _ => merge_schema(&plan.inputs()),
    };
    let rewritten = rewrite_expressions(plan, |expr| {
        expr.transform_up(|part| rewrite_expr(part, &schema))
    })?;
    rewritten.map_data(LogicalPlan::recompute_schema)
}

fn has_intervals(plan: &LogicalPlan) -> bool {
    (plan.schema().fields().iter()).any(|field| is_interval_field(field))
}

fn is_interval_field(field: &arrow::datatypes::Field) -> bool {
    matches!(field.data_type(), ArrowType::Interval(_))
}

/// Applies the same rewrites to an expression that is not part of a plan.
pub(super) fn checked_expr(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let checked = expr.transform_up(|part| rewrite_expr(part, schema))?;
    Ok(add_checkpoints(checked.data)?.data)
}

/// Rewrites one expression whose children have already been rewritten.
fn rewrite_expr(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    cancellation::check()?;
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let unchanged = |left, right| {
                let expr = Expr::BinaryExpr(BinaryExpr { left, op, right });
                rewrite_comparison(expr, schema)
            };
            let Some(operation) = CheckedOperator::of(op) else {
                return unchanged(left, right);
            };
            // The types of outer query columns are not in this schema, so such operations are left unchanged.
            let (Ok(a), Ok(b)) = (left.get_type(schema), right.get_type(schema)) else {
                return unchanged(left, right);
            };
            if a != b || !operation.applies_to(&a) {
                return unchanged(left, right);
            }
            Ok(Transformed::yes(
                operation.function().call(vec![*left, *right]),
            ))
        }
        Expr::Negative(inner) if let Some(negated) = VectorDistance::negated(&inner) => {
            Ok(Transformed::yes(negated))
        }
        Expr::Negative(inner) => match inner.get_type(schema) {
            Ok(data_type) if data_type.is_signed_integer() || is_float(&data_type) => {
                let zero = Expr::Literal(ScalarValue::new_zero(&data_type)?, None);
                Ok(Transformed::yes(
                    CheckedOperator::Subtract
                        .function()
                        .call(vec![zero, *inner]),
                ))
            }
            _ => Ok(Transformed::no(Expr::Negative(inner))),
        },
        Expr::Cast(mut cast)
            if let Some(rewrite) = text_rewrite(&cast.expr, cast.field.data_type(), schema) =>
        {
            *cast.expr = rewrite.call(vec![std::mem::take(&mut *cast.expr)]);
            Ok(Transformed::yes(Expr::Cast(cast)))
        }
        Expr::TryCast(mut cast)
            if let Some(rewrite) = text_rewrite(&cast.expr, cast.field.data_type(), schema) =>
        {
            *cast.expr = rewrite.call(vec![std::mem::take(&mut *cast.expr)]);
            Ok(Transformed::yes(Expr::TryCast(cast)))
        }
        Expr::InList(_) | Expr::Between(_) => rewrite_comparison(expr, schema),
        Expr::Literal(value, types) if is_minus_zero(&value) => {
            let zero = ScalarValue::new_zero(&value.data_type())?;
            Ok(Transformed::yes(Expr::Literal(zero, types)))
        }
        Expr::ScalarFunction(call) if call.func.inner().is::<CheckedFunction>() => {
            Ok(Transformed::no(Expr::ScalarFunction(call)))
        }
        Expr::ScalarFunction(call) if let Some(choice) = choose_by_length(&call, schema) => {
            Ok(Transformed::yes(choice))
        }
        other => bounded_call(other).transform_data(|other| {
            match cast_as_call(other, schema)
                .transform_data(|other| Ok(text_casts::cast_as_call(other, schema)))?
            {
                Transformed {
                    data,
                    transformed: false,
                    ..
                } => float_casts::check_range(data, schema)
                    .transform_data(|checked| Ok(canonical_call(checked, schema))),
                call => Ok(call),
            }
        }),
    }
}

/// Rewrites a comparison so that it ignores metadata and compares intervals by length.
fn rewrite_comparison(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    strip_operand_metadata(expr)
        .transform_data(|expr| Ok(compare_intervals_by_length(expr, schema)))
}

/// Returns the function that the input of a cast must pass through, if it may be a string that Arrow misreads.
fn text_rewrite(input: &Expr, target: &ArrowType, schema: &DFSchema) -> Option<ArrowText> {
    let function = ArrowText::for_target(target)?;
    let is_needed = match input.as_literal() {
        Some(literal) => function.rewrite(literal.try_as_str()??).is_some(),
        None => input.get_type(schema).is_ok_and(|own| own.is_string()),
    };
    is_needed.then_some(function)
}

fn is_minus_zero(value: &ScalarValue) -> bool {
    matches!(value, ScalarValue::Float64(Some(float)) if *float == 0.0 && float.is_sign_negative())
}

/// An operator that has a checked implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum CheckedOperator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Concat,
}

impl CheckedOperator {
    const fn of(operator: Operator) -> Option<Self> {
        Some(match operator {
            Operator::Plus => Self::Add,
            Operator::Minus => Self::Subtract,
            Operator::Multiply => Self::Multiply,
            Operator::Divide => Self::Divide,
            Operator::Modulo => Self::Remainder,
            Operator::StringConcat => Self::Concat,
            _ => return None,
        })
    }

    /// Returns whether the operator is replaced when both operands have this type.
    fn applies_to(self, data_type: &ArrowType) -> bool {
        match self {
            Self::Concat => *data_type == ArrowType::Utf8,
            // DataFusion already rejects an integer division by zero.
            Self::Divide | Self::Remainder => is_float(data_type),
            Self::Add | Self::Subtract | Self::Multiply => {
                data_type.is_integer() || is_float(data_type)
            }
        }
    }

    fn function(self) -> &'static Arc<ScalarUDF> {
        static FUNCTIONS: LazyLock<[Arc<ScalarUDF>; 6]> = LazyLock::new(|| {
            [
                CheckedOperator::Add,
                CheckedOperator::Subtract,
                CheckedOperator::Multiply,
                CheckedOperator::Divide,
                CheckedOperator::Remainder,
                CheckedOperator::Concat,
            ]
            .map(|operation| {
                let signature = Signature::any(2, Volatility::Immutable);
                Arc::new(ScalarUDF::new_from_impl(CheckedFunction {
                    operation,
                    signature,
                }))
            })
        });
        &FUNCTIONS[self as usize]
    }
}

/// The scalar function that implements a [`CheckedOperator`].
#[derive(Debug, PartialEq, Eq, Hash)]
struct CheckedFunction {
    operation: CheckedOperator,
    signature: Signature,
}

impl CheckedFunction {
    fn check_floats(&self, args: &[ColumnarValue], result: &ArrayRef) -> Result<()> {
        let doubles = |column: &ArrayRef| -> Result<Float64Array> {
            Ok(cast(column, &ArrowType::Float64)?.as_primitive().clone())
        };
        let results = doubles(result)?;
        if results.values().iter().all(|number| number.is_finite()) {
            return Ok(());
        }
        let (left, right) = (
            doubles(&args[0].to_array(result.len())?)?,
            doubles(&args[1].to_array(result.len())?)?,
        );
        let is_division = matches!(
            self.operation,
            CheckedOperator::Divide | CheckedOperator::Remainder
        );
        let mut rows = (0..result.len())
            .filter(|row| results.is_valid(*row) && !results.value(*row).is_finite());
        rows.try_for_each(|row| {
            check_float_operands(is_division, left.value(row), right.value(row))
        })
        .map_err(sql_error)
    }
}

impl ScalarUDFImpl for CheckedFunction {
    fn name(&self) -> &str {
        match self.operation {
            CheckedOperator::Add => "checked_add",
            CheckedOperator::Subtract => "checked_subtract",
            CheckedOperator::Multiply => "checked_multiply",
            CheckedOperator::Divide => "checked_divide",
            CheckedOperator::Remainder => "checked_remainder",
            CheckedOperator::Concat => "checked_concat",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        Ok(types[0].clone())
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_constant = all_scalars(&args.args);
        let rows = if is_constant { 1 } else { args.number_rows };
        let result = match self.operation {
            CheckedOperator::Concat => concat(&args.args, rows)?,
            CheckedOperator::Add => on_columns(&args.args, numeric::add)?,
            CheckedOperator::Subtract => on_columns(&args.args, numeric::sub)?,
            CheckedOperator::Multiply => on_columns(&args.args, numeric::mul)?,
            CheckedOperator::Divide => on_columns(&args.args, numeric::div)?,
            CheckedOperator::Remainder => on_columns(&args.args, numeric::rem)?,
        };
        let result = canonical(result);
        if is_float(result.data_type()) {
            self.check_floats(&args.args, &result)?;
        }
        let result = shaped_like(&args.args, result)?;
        match self.operation {
            CheckedOperator::Concat => memory::track_result(result, args.number_rows),
            _ => Ok(result),
        }
    }
}

pub(super) fn is_float(data_type: &ArrowType) -> bool {
    matches!(data_type, ArrowType::Float32 | ArrowType::Float64)
}

/// Replaces `-0` with `0` and every NaN with the canonical NaN, so that equal floats compare, group and sort alike.
pub(super) fn canonical(array: ArrayRef) -> ArrayRef {
    macro_rules! canonical {
        ($type:ty, $native:ty) => {{
            let floats = array.as_primitive::<$type>();
            let odd =
                |float: &$native| float.is_nan() || (*float == 0.0 && float.is_sign_negative());
            if !floats.values().iter().any(odd) {
                return array;
            }
            let one = |float: $native| {
                if float.is_nan() {
                    <$native>::NAN
                } else {
                    float + 0.0
                }
            };
            Arc::new(floats.unary::<_, $type>(one))
        }};
    }
    match array.data_type() {
        ArrowType::Float32 => canonical!(Float32Type, f32),
        ArrowType::Float64 => canonical!(Float64Type, f64),
        _ => array,
    }
}

/// An Arrow arithmetic kernel.
type Kernel = fn(
    &dyn arrow::array::Datum,
    &dyn arrow::array::Datum,
) -> std::result::Result<ArrayRef, arrow::error::ArrowError>;

fn on_columns(args: &[ColumnarValue], kernel: Kernel) -> Result<ArrayRef> {
    Ok(match (&args[0], &args[1]) {
        (ColumnarValue::Array(a), ColumnarValue::Array(b)) => kernel(a, b)?,
        (ColumnarValue::Array(a), ColumnarValue::Scalar(b)) => kernel(a, &b.to_scalar()?)?,
        (ColumnarValue::Scalar(a), ColumnarValue::Array(b)) => kernel(&a.to_scalar()?, b)?,
        (ColumnarValue::Scalar(a), ColumnarValue::Scalar(b)) => {
            kernel(&a.to_array()?, &b.to_array()?)?
        }
    })
}

fn concat(args: &[ColumnarValue], rows: usize) -> Result<ArrayRef> {
    // The optimizer probes predicates with all-NULL columns of type `Null`, so the arguments must be cast.
    let text = |arg: &ColumnarValue| {
        Ok::<_, DataFusionError>(cast(&arg.to_array(rows)?, &ArrowType::Utf8)?)
    };
    let (a, b) = (text(&args[0])?, text(&args[1])?);
    let (a, b) = (a.as_string::<i32>(), b.as_string::<i32>());
    let bytes = a.value_data().len() + b.value_data().len();
    if bytes > VALUES_BYTES_MAX {
        return exec_err!("the result of || exceeds {VALUES_BYTES_MAX} bytes");
    }
    let mut scratch = memory::Scratch::default();
    scratch.reserve(bytes)?;
    let mut joined = StringBuilder::with_capacity(rows, bytes);
    for row in 0..rows {
        if a.is_null(row) || b.is_null(row) {
            joined.append_null();
            continue;
        }
        let (left, right) = (a.value(row), b.value(row));
        let mut text = String::with_capacity(left.len() + right.len());
        text.push_str(left);
        text.push_str(right);
        joined.append_value(text);
    }
    Ok(Arc::new(joined.finish()))
}

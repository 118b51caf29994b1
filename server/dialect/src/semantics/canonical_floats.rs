//! Floats that functions and casts give: one NaN and one zero, like those of arithmetic and of columns.
//!
//! Without this `ceil(-0.5) = 0` would be false, and GROUP BY would find two zeros.

use std::sync::{Arc, LazyLock};

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable as _, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, Volatility,
};

use super::checked_arithmetic::{canonical, is_float};

/// A call or cast whose floats may be odd, wrapped; every other expression as it is.
pub(super) fn canonical_call(expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let input = match &expr {
        Expr::ScalarFunction(call) if !call.func.inner().is::<CanonicalFloat>() => None,
        Expr::Cast(cast) => Some(&cast.expr),
        Expr::TryCast(cast) => Some(&cast.expr),
        _ => return Transformed::no(expr),
    };
    let may_be_odd = match (
        input.map(|input| input.get_type(schema)),
        expr.get_type(schema),
    ) {
        (None, Ok(result)) => is_float(&result),
        (Some(Ok(ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View)), Ok(result)) => {
            is_float(&result)
        }
        // Other casts give no zero of their own. They stay as they are, so that filters on FLOAT columns still reach the
        // storage.
        (Some(Ok(ArrowType::Float64)), Ok(result)) => result == ArrowType::Float32,
        _ => false,
    };
    if may_be_odd {
        Transformed::yes(CANONICAL_FLOAT.call(vec![expr]))
    } else {
        Transformed::no(expr)
    }
}

static CANONICAL_FLOAT: LazyLock<ScalarUDF> = LazyLock::new(|| {
    ScalarUDF::new_from_impl(CanonicalFloat {
        signature: Signature::any(1, Volatility::Immutable),
    })
});

#[derive(Debug, PartialEq, Eq, Hash)]
struct CanonicalFloat {
    signature: Signature,
}

impl ScalarUDFImpl for CanonicalFloat {
    fn name(&self) -> &str {
        "canonical_float"
    }

    /// That of what is wrapped: other parts of the plan know it by this name.
    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        Ok(args[0].schema_name().to_string())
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
        Ok(match &args.args[0] {
            ColumnarValue::Array(floats) => ColumnarValue::Array(canonical(Arc::clone(floats))),
            ColumnarValue::Scalar(float) => {
                let float = canonical(float.to_array()?);
                ColumnarValue::Scalar(ScalarValue::try_from_array(&float, 0)?)
            }
        })
    }
}

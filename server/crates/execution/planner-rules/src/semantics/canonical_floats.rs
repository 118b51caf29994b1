//! Normalizes the floats that functions and casts return, so that there is only one NaN and one zero, as in arithmetic
//! and in stored columns.
//!
//! Without this, `ceil(-0.5) = 0` would be false, and GROUP BY would put `0` and `-0` into different groups.

use std::sync::LazyLock;

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable as _, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, Volatility,
};

use super::checked_arithmetic::{canonical, is_float};
use super::functions::vector_distance::VectorDistance;
use crate::common::udf::shaped_like;

/// Wraps a call or cast that may return `-0` or a non-canonical NaN. Returns any other expression unchanged.
pub(super) fn canonical_call(expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    let input = match &expr {
        Expr::ScalarFunction(call)
            if !call.func.inner().is::<CanonicalFloat>()
                && !call.func.inner().is::<VectorDistance>() =>
        {
            None
        }
        Expr::Cast(cast) => Some(&cast.expr),
        Expr::TryCast(cast) => Some(&cast.expr),
        _ => return Transformed::no(expr),
    };
    let may_be_non_canonical = match (
        input.map(|input| input.get_type(schema)),
        expr.get_type(schema),
    ) {
        (None, Ok(result)) => is_float(&result),
        (Some(Ok(ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View)), Ok(result)) => {
            is_float(&result)
        }
        // Other casts cannot produce a negative zero. They stay unwrapped, so that filters on FLOAT columns can still
        // be pushed down to storage.
        (Some(Ok(ArrowType::Float64)), Ok(result)) => result == ArrowType::Float32,
        _ => false,
    };
    if may_be_non_canonical {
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

/// The function that replaces `-0` with `0` and every NaN with the canonical NaN.
#[derive(Debug, PartialEq, Eq, Hash)]
struct CanonicalFloat {
    signature: Signature,
}

impl ScalarUDFImpl for CanonicalFloat {
    fn name(&self) -> &str {
        "canonical_float"
    }

    /// Returns the name of the wrapped expression, by which other parts of the plan refer to it.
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
        shaped_like(&args.args, canonical(args.args[0].to_array(1)?))
    }
}

//! Keeps `coalesce`, `nvl` and `nvl2` from passing on the field metadata of their arguments.
//!
//! KalamDB records column types in field metadata, and derives the type of these calls itself. DataFusion 56 would give
//! `x` the type UUID in `SELECT * FROM (SELECT coalesce(owner, owner) AS x FROM t) s WHERE x = 'none'`, which would then fail.

use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, Metadata};
use datafusion::common::Result;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
};

use crate::common::udf::forward_to_inner;

/// Wraps `function` if it passes on metadata, and returns any other function unchanged.
pub(crate) fn without_metadata(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    match function.name() {
        "coalesce" | "nvl" | "nvl2" => {
            Arc::new(ScalarUDF::new_from_impl(PlainResult { inner: function }))
        }
        _ => function,
    }
}

/// One of DataFusion's functions, with a result that has no metadata.
#[derive(Debug, PartialEq, Eq, Hash)]
struct PlainResult {
    inner: Arc<ScalarUDF>,
}

impl ScalarUDFImpl for PlainResult {
    forward_to_inner!(name, aliases, signature, coerce_types, return_type);

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let plain = |field: &FieldRef| Arc::new(Field::clone(field).with_metadata(Metadata::new()));
        self.inner.return_field_from_args(ReturnFieldArgs {
            arg_fields: &Vec::from_iter(args.arg_fields.iter().map(plain)),
            scalar_arguments: args.scalar_arguments,
        })
    }

    fn simplify(&self, args: Vec<Expr>, context: &SimplifyContext) -> Result<ExprSimplifyResult> {
        self.inner.simplify(args, context)
    }

    fn short_circuits(&self) -> bool {
        self.inner.short_circuits()
    }

    fn conditional_arguments<'a>(
        &self,
        args: &'a [Expr],
    ) -> Option<(Vec<&'a Expr>, Vec<&'a Expr>)> {
        self.inner.conditional_arguments(args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        self.inner.invoke_with_args(args)
    }
}

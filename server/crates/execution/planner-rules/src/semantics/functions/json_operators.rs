//! The operators `->` and `->>`, which extract a field or element from a JSON value, as JSON and as text respectively.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, StringBuilder};
use arrow::compute::cast;
use arrow::datatypes::{DataType as ArrowType, FieldRef, Int64Type};
use datafusion::common::{DFSchema, Result, exec_err, plan_err};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    Cast, ColumnarValue, Expr, ExprSchemable as _, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use kalam_link_core::DataType;
use kalam_segment::arrow_types::{data_type_of, typed_field};
use kalam_sql::{JsonKey, json_text, json_value};

use super::scalar_function::sql_error;
use crate::common::udf::{all_scalars, shaped_like};
use crate::limits::{VALUES_BYTES_MAX, memory};

/// The expression planner for the two operators.
#[derive(Debug)]
pub(crate) struct JsonOperators;

impl ExprPlanner for JsonOperators {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let result_type = match expr.op {
            BinaryOperator::Arrow => DataType::Json,
            BinaryOperator::LongArrow => DataType::Text,
            _ => return Ok(PlannerResult::Original(expr)),
        };
        let RawBinaryExpr { op, left, right } = expr;
        let json = match left.to_field(schema) {
            Ok((_, field)) if data_type_of(&field) == Some(DataType::Json) => left,
            Ok((_, field)) if !matches!(field.data_type(), ArrowType::Utf8 | ArrowType::Null) => {
                return plan_err!("the left operand of {op} must be JSON");
            }
            _ => Expr::Cast(Cast::new_from_field(
                Box::new(left),
                typed_field("", DataType::Json, true).into(),
            )),
        };
        let is_key =
            |own: &ArrowType| own.is_integer() || matches!(own, ArrowType::Utf8 | ArrowType::Null);
        if right.get_type(schema).is_ok_and(|own| !is_key(&own)) {
            return plan_err!("the right operand of {op} must be a key or an array index");
        }
        let function = ScalarUDF::new_from_impl(JsonGet {
            result_type,
            signature: Signature::any(2, Volatility::Immutable),
        });
        Ok(PlannerResult::Planned(function.call(vec![json, right])))
    }
}

/// The scalar function behind both operators.
#[derive(Debug, PartialEq, Eq, Hash)]
struct JsonGet {
    result_type: DataType,
    signature: Signature,
}

impl ScalarUDFImpl for JsonGet {
    fn name(&self) -> &str {
        match self.result_type {
            DataType::Json => "json_get",
            _ => "json_get_text",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Utf8)
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(typed_field(self.name(), self.result_type, true).into())
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_constant = all_scalars(&args.args);
        let rows = if is_constant { 1 } else { args.number_rows };
        let found = self.extract(&args.args[0].to_array(rows)?, &args.args[1].to_array(rows)?)?;
        let found = shaped_like(&args.args, found)?;
        memory::track_result(found, args.number_rows)
    }
}

impl JsonGet {
    fn extract(&self, documents: &ArrayRef, keys: &ArrayRef) -> Result<ArrayRef> {
        // The optimizer probes predicates with all-NULL columns of type `Null`, so the documents must be cast.
        let documents = cast(documents, &ArrowType::Utf8)?;
        let documents = documents.as_string::<i32>();
        let are_indexes = keys.data_type().is_integer();
        let own_type = if are_indexes {
            ArrowType::Int64
        } else {
            ArrowType::Utf8
        };
        let keys = cast(keys, &own_type)?;
        let key = |row| match keys.is_null(row) {
            true => None,
            false if are_indexes => {
                Some(JsonKey::Index(keys.as_primitive::<Int64Type>().value(row)))
            }
            false => Some(JsonKey::Name(keys.as_string::<i32>().value(row))),
        };
        let mut found = StringBuilder::new();
        for (row, document) in documents.iter().enumerate() {
            let document = document.map(kalam_sql::replace_unpaired_surrogates);
            let value = match (document.as_deref(), key(row)) {
                (Some(document), Some(key)) => self.value(document, key)?,
                _ => None,
            };
            found.append_option(value);
            if found.values_slice().len() > VALUES_BYTES_MAX {
                return exec_err!(
                    "the result of {}() exceeds {VALUES_BYTES_MAX} bytes",
                    self.name()
                );
            }
        }
        Ok(Arc::new(found.finish()))
    }

    fn value<'a>(&self, document: &'a str, key: JsonKey<'_>) -> Result<Option<Cow<'a, str>>> {
        let json = json_value(document, key).map_err(sql_error)?;
        match (json, self.result_type) {
            (Some(json), DataType::Text) => json_text(json).map_err(sql_error),
            (json, _) => Ok(json.map(Cow::Borrowed)),
        }
    }
}

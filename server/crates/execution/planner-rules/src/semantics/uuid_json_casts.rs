//! Validating casts to UUID and JSON. DataFusion sees both types as strings and would accept any string.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use kalam_link_core::DataType;
use kalam_link_core::cell::{UuidText, parse_uuid};
use kalam_segment::arrow_types::typed_field;

use super::functions::scalar_function::sql_error;
use super::numeric_casts::OnCastFailure;
use super::uuid_embedding_literals::invalid;
use crate::common::udf::shaped_like;

/// Returns `expr` validated as a value of type `target`. UUIDs are normalized to their stored form, and JSON is left
/// unchanged.
pub(super) fn validating_cast(expr: Expr, target: DataType, failure: OnCastFailure) -> Expr {
    // A valid literal stays a literal, so that a comparison can recognize it as a constant.
    if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = &expr
        && target == DataType::Uuid
        && let Ok(uuid) = uuid(text)
    {
        let types = FieldMetadata::from(&typed_field("", target, true));
        return Expr::Literal(ScalarValue::Utf8(Some(uuid)), Some(types));
    }
    let function = TextCast {
        target,
        failure,
        signature: Signature::exact(vec![ArrowType::Utf8], Volatility::Immutable),
    };
    ScalarUDF::new_from_impl(function).call(vec![expr])
}

/// The function that implements these casts.
#[derive(Debug, PartialEq, Eq, Hash)]
struct TextCast {
    target: DataType,
    failure: OnCastFailure,
    signature: Signature,
}

impl TextCast {
    fn converted(&self, values: &ArrayRef) -> Result<ArrayRef> {
        // The optimizer probes predicates with all-NULL columns of type `Null`, so the argument must be cast.
        let values = cast(values, &ArrowType::Utf8)?;
        let strings = values.as_string::<i32>();
        if self.target == DataType::Uuid {
            let uuids = strings.iter().map(|text| self.one(text, uuid));
            return Ok(Arc::new(uuids.collect::<Result<StringArray>>()?));
        }
        if self.failure == OnCastFailure::Null {
            let valid = strings.iter().map(|text| self.one(text, json));
            return Ok(Arc::new(valid.collect::<Result<StringArray>>()?));
        }
        for text in strings.iter().flatten() {
            json(text)?;
        }
        Ok(values)
    }

    fn one<'a, T>(
        &self,
        text: Option<&'a str>,
        read: impl Fn(&'a str) -> Result<T>,
    ) -> Result<Option<T>> {
        match text.map(read).transpose() {
            Err(_) if self.failure == OnCastFailure::Null => Ok(None),
            result => result,
        }
    }
}

fn uuid(text: &str) -> Result<String> {
    let bytes = parse_uuid(text).ok_or_else(|| invalid(text, DataType::Uuid))?;
    Ok(UuidText(&bytes).to_string())
}

fn json(text: &str) -> Result<&str> {
    kalam_sql::check_json(text).map_err(sql_error)?;
    Ok(text)
}

impl ScalarUDFImpl for TextCast {
    fn name(&self) -> &str {
        match (self.target, self.failure) {
            (DataType::Uuid, OnCastFailure::Error) => "to_uuid",
            (DataType::Uuid, OnCastFailure::Null) => "try_to_uuid",
            (_, OnCastFailure::Error) => "validate_json",
            (_, OnCastFailure::Null) => "try_validate_json",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(ArrowType::Utf8)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let nullable = self.failure == OnCastFailure::Null
            || args.arg_fields.iter().any(|field| field.is_nullable());
        Ok(typed_field(self.name(), self.target, nullable).into())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        shaped_like(&args.args, self.converted(&args.args[0].to_array(1)?)?)
    }
}

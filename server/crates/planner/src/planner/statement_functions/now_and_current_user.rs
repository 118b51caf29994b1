//! `NOW()`, `CURRENT_USER()` and `CURRENT_SCHEMA()`, which return the same value for every row of a statement.

use arrow::datatypes::{DataType as ArrowType, TimeUnit};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use kalam_model::{Namespace, Timestamp, UserId};

pub(super) fn all(user: &UserId, namespace: &Namespace, now: Timestamp) -> [ScalarUDF; 3] {
    let fixed = |name, aliases: &[&str], value| {
        ScalarUDF::new_from_impl(ConstantFunction {
            name,
            aliases: aliases.iter().map(ToString::to_string).collect(),
            value,
            signature: Signature::exact(Vec::new(), Volatility::Stable),
        })
    };
    [
        fixed(
            "now",
            &["current_timestamp"],
            ScalarValue::TimestampMicrosecond(Some(now.0), None),
        ),
        fixed(
            "current_user",
            &[],
            ScalarValue::Utf8(Some(user.to_string())),
        ),
        fixed(
            "current_schema",
            &[],
            ScalarValue::Utf8(Some(namespace.as_str().to_owned())),
        ),
    ]
}

/// A function without arguments that returns a constant.
#[derive(Debug, PartialEq, Eq, Hash)]
struct ConstantFunction {
    name: &'static str,
    aliases: Vec<String>,
    value: ScalarValue,
    signature: Signature,
}

impl ScalarUDFImpl for ConstantFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn aliases(&self) -> &[String] {
        &self.aliases
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(match self.value {
            ScalarValue::Utf8(_) => ArrowType::Utf8,
            _ => ArrowType::Timestamp(TimeUnit::Microsecond, None),
        })
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(ColumnarValue::Scalar(self.value.clone()))
    }
}

//! `NOW()`, `CURRENT_USER()` and `CURRENT_SCHEMA()`, which return the same value for every row of a statement.

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use kalam_model::{Namespace, Timestamp, UserId};

pub(super) fn all(user: &UserId, namespace: &Namespace, now: Timestamp) -> [ScalarUDF; 3] {
    let fixed = |name, value| {
        ScalarUDF::new_from_impl(ConstantFunction {
            name,
            value,
            signature: Signature::exact(Vec::new(), Volatility::Stable),
        })
    };
    let time = ScalarValue::TimestampMicrosecond(Some(now.0), None);
    [
        fixed("now", time).with_aliases(["current_timestamp"]),
        fixed("current_user", ScalarValue::from(user.as_str())),
        fixed("current_schema", ScalarValue::from(namespace.as_str())),
    ]
}

/// A function without arguments that returns a constant.
#[derive(Debug, PartialEq, Eq, Hash)]
struct ConstantFunction {
    name: &'static str,
    value: ScalarValue,
    signature: Signature,
}

impl ScalarUDFImpl for ConstantFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(self.value.data_type())
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(ColumnarValue::Scalar(self.value.clone()))
    }
}

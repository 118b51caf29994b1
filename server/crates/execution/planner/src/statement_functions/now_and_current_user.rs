//! `NOW()`, `CURRENT_USER()` and `CURRENT_SCHEMA()`, which return the same value for every row of a statement, and
//! `clock_timestamp()`, which advances with each batch of rows.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};
use kalam_model::{Timestamp, UserId};

pub(super) fn all(user: &UserId, schema: &str, now: Timestamp) -> [ScalarUDF; 4] {
    let fixed = |name, value: ScalarValue| {
        let data_type = value.data_type();
        let body = Arc::new(move |_: &[ColumnarValue]| Ok(ColumnarValue::Scalar(value.clone())));
        create_udf(name, Vec::new(), data_type, Volatility::Stable, body)
    };
    let time = ScalarValue::TimestampMicrosecond(Some(now.0), None);
    let clock = Arc::new(move |_: &[ColumnarValue]| {
        Ok(ScalarValue::TimestampMicrosecond(Some(Timestamp::now().max(now).0), None).into())
    });
    [
        create_udf(
            "clock_timestamp",
            Vec::new(),
            time.data_type(),
            Volatility::Volatile,
            clock,
        ),
        fixed("now", time).with_aliases(["current_timestamp"]),
        fixed("current_user", ScalarValue::from(user.as_str())),
        fixed("current_schema", ScalarValue::from(schema)),
    ]
}

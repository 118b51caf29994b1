//! `NOW()`, `CURRENT_USER()` and `CURRENT_SCHEMA()`, which return the same value for every row of a statement, and
//! `clock_timestamp()`, which advances with each batch of rows.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};
use kalam_model::{Timestamp, UserId};
use kalam_sql::Zone;

const DAY_MICROS: i64 = 86_400_000_000;

pub(super) fn all(user: &UserId, schema: &str, now: Timestamp) -> [ScalarUDF; 4] {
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

/// Returns `current_date` and `current_time` for a zone other than UTC.
pub(super) fn local_clocks(zone: Zone, now: Timestamp) -> Vec<Arc<ScalarUDF>> {
    if zone == Zone::UTC {
        return Vec::new();
    }
    let local = zone
        .to_local(now.0)
        .expect("the current time has a calendar day");
    let date = ScalarValue::Date32(i32::try_from(local.div_euclid(DAY_MICROS)).ok());
    let time = ScalarValue::Time64Nanosecond(Some(local.rem_euclid(DAY_MICROS) * 1_000));
    vec![
        Arc::new(fixed("current_date", date)),
        Arc::new(fixed("current_time", time)),
    ]
}

fn fixed(name: &str, value: ScalarValue) -> ScalarUDF {
    let data_type = value.data_type();
    let body = Arc::new(move |_: &[ColumnarValue]| Ok(ColumnarValue::Scalar(value.clone())));
    create_udf(name, Vec::new(), data_type, Volatility::Stable, body)
}

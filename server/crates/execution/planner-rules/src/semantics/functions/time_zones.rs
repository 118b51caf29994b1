//! `time AT TIME ZONE zone` and `timezone(zone, time)`.
//!
//! A DATETIME is converted to the local time in the zone. A TIMESTAMP is interpreted as a local time in the zone and
//! converted to a DATETIME.

use arrow::array::ArrayRef;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{Result, plan_err};
use kalam_link_core::DataType;
use kalam_segment::arrow_types::arrow_type;
use kalam_sql::functions::time_zones::Zone;

use super::date_time::{TIMESTAMP, as_timestamps, collect_timestamps};
use super::scalar_function::{Kernel, LastParsed, as_strings};

/// The function behind both spellings.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct AtTimeZone;

impl Kernel for AtTimeZone {
    fn name(&self) -> &'static str {
        "timezone"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        match types {
            [_, ArrowType::Timestamp(_, None)] => Ok(arrow_type(DataType::DateTime)),
            [
                _,
                ArrowType::Timestamp(..) | ArrowType::Date32 | ArrowType::Utf8 | ArrowType::Null,
            ] => Ok(TIMESTAMP),
            _ => plan_err!("AT TIME ZONE takes a TIMESTAMP or DATETIME, and the name of a zone"),
        }
    }

    fn compute(&self, columns: &[ArrayRef], result: &ArrowType) -> Result<ArrayRef> {
        let (zones, times) = (as_strings(&columns[0])?, as_timestamps(&columns[1])?);
        let convert = if *result == TIMESTAMP {
            Zone::to_local
        } else {
            Zone::to_utc
        };
        let mut parsed = LastParsed::new();
        let rows = zones.iter().zip(&times).map(|(name, time)| {
            let time = time?;
            Some(
                parsed
                    .get(name?, Zone::parse)
                    .and_then(|zone| convert(*zone, time)),
            )
        });
        collect_timestamps(rows, result)
    }
}

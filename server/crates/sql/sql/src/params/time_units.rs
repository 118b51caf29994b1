//! Detects numeric dates and times that are probably in the wrong unit. For example, `Date.now()` interpreted as
//! microseconds is a day in January 1970.
//!
//! Each range covers present-day times in some other unit. A client that really means such a rare value in KalamDB's
//! own unit can send an ISO 8601 string instead.

use std::ops::Range;

use kalam_link_core::DataType;
use serde_json::Value as Json;

use crate::error::Error;

/// The years 1980 to 2099 in seconds since 1970.
const SECONDS: Range<f64> = 315_532_800.0..4_102_444_800.0;

/// The years 2000 to 2040 as spreadsheet serial dates. As days since 1970, they would be 2070 to 2110.
const SPREADSHEET_DAYS: Range<f64> = 36_526.0..51_502.0;

/// Sentinel dates that applications use for "never": 2099-12-31, 2100-01-01 and the maximum DATE.
const NEVER: [f64; 3] = [47_481.0, 47_482.0, i32::MAX as f64];

/// 1900 to 2099 as YYYYMMDD.
const DATE_DIGITS: Range<f64> = 19_000_101.0..21_000_000.0;

/// 1:00 as HMM to 23:59:59 as HHMMSS.
const CLOCK_DIGITS: Range<f64> = 100.0..235_960.0;

const MICROSECONDS: &str = "microseconds since 1970";
const DAYS: &str = "days since 1970";

/// Rejects a number that appears to be in a different unit than `data_type` uses.
pub(super) fn check(json: &Json, data_type: DataType) -> Result<(), Error> {
    let Some(number) = json.as_f64() else {
        return Ok(());
    };
    let (unit, likely) = match data_type {
        DataType::Timestamp | DataType::DateTime => (MICROSECONDS, likely_unit(number)),
        DataType::Date if !NEVER.contains(&number) => {
            let digits = DATE_DIGITS
                .contains(&number)
                .then_some("a date as YYYYMMDD");
            (DAYS, digits.or_else(|| likely_unit(number)))
        }
        DataType::Time => (
            "microseconds since midnight",
            CLOCK_DIGITS
                .contains(&number)
                .then_some("hours and minutes (HHMM), or seconds"),
        ),
        _ => return Ok(()),
    };
    match likely {
        Some(likely) if likely != unit => Err(Error::TimeUnit {
            shown: json.to_string(),
            likely,
            data_type,
            unit,
        }),
        _ => Ok(()),
    }
}

/// Returns the day of a TIMESTAMP that is used as a DATE. That is how clients encode a JavaScript `Date`, and its number is too
/// large to count days. Any time but midnight in UTC fails, because it may be another day in the client's time zone.
pub(super) fn day_of_timestamp(json: &Json, data_type: DataType) -> Result<Option<i32>, Error> {
    const DAY_MICROS: i64 = 86_400_000_000;
    let Some(micros) = json.as_i64().filter(|_| data_type == DataType::Date) else {
        return Ok(None);
    };
    if i32::try_from(micros).is_ok() || check(json, DataType::Timestamp).is_err() {
        return Ok(None);
    }
    if micros % DAY_MICROS != 0 {
        let time = crate::timestamp_in_text(micros);
        return Err(Error::TimeUnit {
            shown: time.map_or_else(|_| json.to_string(), |time| format!("{json} ({time} UTC)")),
            likely: "a timestamp whose day depends on the time zone",
            data_type,
            unit: DAYS,
        });
    }
    Ok(i32::try_from(micros / DAY_MICROS).ok())
}

fn likely_unit(number: f64) -> Option<&'static str> {
    if SPREADSHEET_DAYS.contains(&number) {
        return Some("Excel's days since 1900");
    }
    let units = [
        (1.0, "seconds since 1970"),
        (1e3, "milliseconds since 1970"),
        (1e6, MICROSECONDS),
        (1e9, "nanoseconds since 1970"),
    ];
    units
        .into_iter()
        .find_map(|(in_a_second, unit)| SECONDS.contains(&(number / in_a_second)).then_some(unit))
}

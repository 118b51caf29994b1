//! `extract(field FROM value)` and `date_part('field', value)`, for dates, times and intervals.

use chrono::Datelike as _;
use kalam_link_core::{DataType, Decimal};

use super::Kind::{Any, Text};
use super::calendar::to_date_time;
use super::signature::Returns;
use super::{Argument, Call, Datum, Function, Interval, Type};
use crate::coerce::time::{DAY_MICROS, SECOND_MICROS};
use crate::decimal_arithmetic::{Arithmetic, PrecisionScale};
use crate::error::Error;

const MINUTE_MICROS: i64 = 60 * SECOND_MICROS;

pub(super) const FUNCTIONS: &[Function] = &[Function::new(
    "date_part datepart",
    &[Text, Any],
    Returns::Computed(result_type),
    date_part,
)
.with_kernel()];

/// A field of a date, time or interval.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Millennium,
    Century,
    Decade,
    Year,
    IsoYear,
    Quarter,
    Month,
    Week,
    Day,
    DayOfYear,
    DayOfWeek,
    IsoDayOfWeek,
    Hour,
    Minute,
    /// The seconds with their fraction, in a unit that leaves this many decimal places.
    Seconds(u8),
    Epoch,
}

impl Field {
    fn parse(name: &str) -> Option<Self> {
        let name = name.trim_matches(['\'', '"']).to_ascii_lowercase();
        Some(match name.strip_suffix('s').unwrap_or(&name) {
            "millennium" => Self::Millennium,
            "century" => Self::Century,
            "decade" => Self::Decade,
            "year" => Self::Year,
            "isoyear" => Self::IsoYear,
            "quarter" => Self::Quarter,
            "month" => Self::Month,
            "week" => Self::Week,
            "day" => Self::Day,
            "doy" => Self::DayOfYear,
            "dow" => Self::DayOfWeek,
            "isodow" => Self::IsoDayOfWeek,
            "hour" => Self::Hour,
            "minute" => Self::Minute,
            "second" => Self::Seconds(6),
            "millisecond" => Self::Seconds(3),
            "microsecond" => Self::Seconds(0),
            "epoch" => Self::Epoch,
            _ => return None,
        })
    }
}

fn result_type(arguments: &[Argument<'_>]) -> Option<Type> {
    let [field, value] = arguments else {
        return None;
    };
    if !value.ty.is_time() && !matches!(value.ty, Type::Interval | Type::Unknown) {
        return None;
    }
    let Some(Datum::Text(name)) = &field.constant else {
        return (field.ty == Type::Unknown).then_some(Type::Unknown);
    };
    Some(Type::Of(match Field::parse(name)? {
        Field::Epoch => DataType::Double,
        // The planner multiplies the microseconds by a decimal.
        Field::Seconds(scale @ 1..) => PrecisionScale::of_type(DataType::Int)?
            .result(
                Arithmetic::Multiply,
                PrecisionScale {
                    precision: 6,
                    scale,
                },
            )
            .data_type(),
        _ => DataType::Int,
    }))
}

fn date_part<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let field = Field::parse(call.text(0)?).ok_or_else(|| call.unsupported())?;
    let clock_micros = match call.arguments[1] {
        Datum::Interval(interval) => interval.micros,
        Datum::Time(micros) => micros,
        _ => call.timestamp(1)?.rem_euclid(DAY_MICROS),
    };
    let number = match (field, &call.arguments[1]) {
        (Field::Epoch, Datum::Interval(interval)) => {
            return Ok(Datum::Double(seconds(*interval)));
        }
        (Field::Epoch, Datum::Time(micros)) => return Ok(Datum::Double(*micros as f64 / 1e6)),
        (Field::Epoch, _) => return Ok(Datum::Double(call.timestamp(1)? as f64 / 1e6)),
        (Field::Seconds(0), _) => Some(clock_micros % MINUTE_MICROS),
        (Field::Seconds(scale), _) => {
            let number = Decimal::new((clock_micros % MINUTE_MICROS).into(), scale);
            return number.map(Datum::Decimal).ok_or(Error::Overflow);
        }
        (Field::Minute, _) => Some(clock_micros / MINUTE_MICROS % 60),
        (Field::Hour, _) => Some(clock_micros / MINUTE_MICROS / 60),
        (_, Datum::Time(_)) => None,
        (_, Datum::Interval(interval)) => interval_field(field, *interval).map(i64::from),
        _ => date_field(field, call.timestamp(1)?)?.map(i64::from),
    };
    number.map(Datum::Integer).ok_or_else(|| {
        let (name, ty) = (call.text(0).unwrap_or_default(), call.arguments[1].ty());
        Error::argument(format!("{ty} has no field {name}"))
    })
}

/// Returns the length of an interval, in which a month has 30 days and a year has 365.25.
fn seconds(interval: Interval) -> f64 {
    let days = f64::from(interval.months / 12) * 365.25
        + f64::from(interval.months % 12) * 30.0
        + f64::from(interval.days);
    days * 86_400.0 + interval.micros as f64 / 1e6
}

const fn interval_field(field: Field, interval: Interval) -> Option<i32> {
    let years = interval.months / 12;
    Some(match field {
        Field::Millennium => years / 1_000,
        Field::Century => years / 100,
        Field::Decade => years / 10,
        Field::Year => years,
        Field::Quarter => interval.months % 12 / 3 + 1,
        Field::Month => interval.months % 12,
        Field::Week => interval.days / 7,
        Field::Day => interval.days,
        _ => return None,
    })
}

fn date_field(field: Field, micros: i64) -> Result<Option<i32>, Error> {
    let date = to_date_time(micros)?.date();
    // Centuries and millennia start in a year that ends in 1, and none has the number 0.
    let period = |years: i32| match date.year() {
        year @ 1.. => (year - 1) / years + 1,
        year => year / years - 1,
    };
    Ok(Some(match field {
        Field::Millennium => period(1_000),
        Field::Century => period(100),
        Field::Decade => date.year().div_euclid(10),
        Field::Year => date.year(),
        Field::IsoYear => date.iso_week().year(),
        Field::Quarter => date.month0() as i32 / 3 + 1,
        Field::Month => date.month() as i32,
        Field::Week => date.iso_week().week() as i32,
        Field::Day => date.day() as i32,
        Field::DayOfYear => date.ordinal() as i32,
        Field::DayOfWeek => date.weekday().num_days_from_sunday() as i32,
        Field::IsoDayOfWeek => date.weekday().number_from_monday() as i32,
        _ => return Ok(None),
    }))
}

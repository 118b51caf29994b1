//! Numbers in date and time columns: their possible units, and which unit their magnitude suggests.

use std::ops::Range;

use kalam_link::DataType;
use kalam_link::core::decimal::Decimal;
use serde::{Deserialize, Serialize};

use super::Convention;
use super::date::parse_compact_date;
use super::number::{DecimalMark, plain_number};

pub const DAY_MICROS: i128 = 86_400_000_000;
/// Excel's serial number for 1970-01-01.
const EXCEL_DAYS_TO_1970: i128 = 25_569;
/// Excel's serial number for 1900-03-01. Earlier numbers are off by one, because Excel treats 1900 as a leap year.
const EXCEL_DAYS_MIN: i128 = 61;
/// Excel's serial numbers for 1982 to 2099. Read as days since 1970, they would fall after 2052.
const EXCEL_DAYS: Range<i128> = 30_000..73_051;
const YEARS: Range<i128> = 1_000..2_101;
/// The years 1 to 9999, as days since 1970.
pub const DAYS: Range<i128> = -719_162..2_932_897;
/// The magnitudes that suggest each unit. They cover the years 1973 to 2286, except that microseconds extend to the
/// year 9999 and nanoseconds start above that.
const UNIT_RANGES: [(Range<i128>, TimeUnit); 4] = [
    (100_000_000..10_000_000_000, TimeUnit::Seconds),
    (100_000_000_000..10_000_000_000_000, TimeUnit::Milliseconds),
    (
        100_000_000_000_000..260_000_000_000_000_000,
        TimeUnit::Microseconds,
    ),
    (
        260_000_000_000_000_000..9_000_000_000_000_000_000,
        TimeUnit::Nanoseconds,
    ),
];

/// The unit of a number that represents a date or time.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TimeUnit {
    #[value(alias = "s")]
    Seconds,
    #[value(alias = "ms")]
    Milliseconds,
    #[value(alias = "us")]
    Microseconds,
    #[value(alias = "ns")]
    Nanoseconds,
    Days,
    Excel,
}

impl Convention for TimeUnit {
    const OPTION: &str = "--time-unit";

    fn description(self) -> &'static str {
        match self {
            Self::Seconds => "seconds since 1970",
            Self::Milliseconds => "milliseconds since 1970",
            Self::Microseconds => "microseconds since 1970",
            Self::Nanoseconds => "nanoseconds since 1970",
            Self::Days => "days since 1970",
            Self::Excel => "Excel serial dates",
        }
    }
}

impl TimeUnit {
    pub fn protocol_default(data_type: DataType) -> Self {
        match data_type {
            DataType::Date => Self::Days,
            _ => Self::Microseconds,
        }
    }

    fn nanoseconds(self) -> i128 {
        match self {
            Self::Seconds => 1_000_000_000,
            Self::Milliseconds => 1_000_000,
            Self::Microseconds => 1_000,
            Self::Nanoseconds => 1,
            Self::Days | Self::Excel => DAY_MICROS * 1_000,
        }
    }
}

/// A number that represents a date or time.
#[derive(Clone, Copy)]
pub struct NumericTime {
    number: Decimal,
    pub origin: Origin,
    /// The value in microseconds since 1970, if the digits also form a compact date such as `20240131`.
    pub as_date: Option<i64>,
}

/// The source of a numeric time, which affects how it is interpreted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Text with a leading `+`, which marks it as being in the protocol's unit.
    Signed,
    /// A JSON number. JSON exports use the protocol's unit.
    Json,
    Spreadsheet,
    Other,
}

/// The interpretation that a number's magnitude suggests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Magnitude {
    /// No evidence, because the number can be read without inferring a unit.
    Neutral,
    Of(TimeUnit),
    /// An unusual time if it is read in the protocol's unit.
    Unusual,
    /// More likely a year, or a date or time of day without separators.
    NotACount,
    /// More likely an Excel serial date.
    Excel,
}

impl NumericTime {
    pub fn read(text: &str, origin: Origin) -> Option<Self> {
        // Accept a decimal comma, but not in `45,365`, where it may be a thousands separator.
        let with_comma = || {
            plain_number(text, DecimalMark::Comma)
                .filter(|_| plain_number(text, DecimalMark::Point).is_none())
        };
        let number = text.parse().ok().or_else(|| with_comma()?.parse().ok())?;
        Some(Self {
            number,
            origin,
            as_date: parse_compact_date(text),
        })
    }

    pub fn magnitude(&self, data_type: DataType) -> Magnitude {
        let (digits, one) = self.fraction();
        let (whole, is_whole) = (digits / one, digits % one == 0);
        let last = if data_type == DataType::Date {
            i32::MAX.into()
        } else {
            i128::from(i64::MAX)
        };
        if digits == 0 || whole == last || whole == -last - 1 || self.origin == Origin::Signed {
            return Magnitude::Neutral;
        }
        let is_json = self.origin == Origin::Json;
        if data_type == DataType::Time {
            return match whole {
                // This is more milliseconds than a day has, so it must be microseconds.
                86_400_000.. => Magnitude::Of(TimeUnit::Microseconds),
                ..100 if is_json && is_whole => Magnitude::Unusual,
                _ => Magnitude::NotACount,
            };
        }
        let by_size = UNIT_RANGES
            .iter()
            .find(|(sizes, _)| sizes.contains(&whole.abs()));
        match (by_size.map(|(_, unit)| *unit), data_type) {
            // This is either a date before 1967, or a count of days long before the year 1.
            (Some(_), DataType::Date) if (-last..0).contains(&whole) => Magnitude::Unusual,
            (Some(TimeUnit::Nanoseconds), _) if whole < 0 => Magnitude::Unusual,
            (Some(unit), _) => Magnitude::Of(unit),
            _ if !is_whole || self.origin == Origin::Spreadsheet => Magnitude::Excel,
            (_, DataType::Date) if EXCEL_DAYS.contains(&whole) && is_json => Magnitude::Unusual,
            _ if EXCEL_DAYS.contains(&whole) => Magnitude::Excel,
            // `202401` and `31012024` are not day counts.
            (_, DataType::Date) if whole >= EXCEL_DAYS.end => Magnitude::NotACount,
            _ if YEARS.contains(&whole) => Magnitude::NotACount,
            (_, DataType::Date) if DAYS.contains(&whole) => Magnitude::Of(TimeUnit::Days),
            _ => Magnitude::Unusual,
        }
    }

    /// Returns the nanoseconds since 1970, or since midnight for a TIME. Returns `None` if the value is out of range.
    pub fn nanoseconds(&self, unit: TimeUnit, data_type: DataType) -> Option<i128> {
        let (digits, one) = self.fraction();
        let nanoseconds = digits.checked_mul(unit.nanoseconds())?.div_euclid(one);
        if unit != TimeUnit::Excel {
            return Some(nanoseconds);
        }
        // Round to Excel's millisecond precision, which a fraction of a day rarely represents exactly.
        let (milli, day) = (TimeUnit::Milliseconds.nanoseconds(), unit.nanoseconds());
        let rounded = nanoseconds.checked_add(milli / 2)? / milli * milli;
        match data_type {
            DataType::Time => Some(rounded),
            _ => (rounded >= EXCEL_DAYS_MIN * day).then(|| rounded - EXCEL_DAYS_TO_1970 * day),
        }
    }

    /// Returns the number as a numerator and a denominator.
    fn fraction(&self) -> (i128, i128) {
        (
            self.number.unscaled(),
            10_i128.pow(self.number.scale().into()),
        )
    }
}

/// Returns whether an import would misread or reject this number, which is in the protocol's unit.
pub fn is_mistakable(number: i64, data_type: DataType) -> bool {
    let count = NumericTime {
        number: Decimal::new(number.into(), 0).expect("an i64 has at most 19 digits"),
        origin: Origin::Json,
        as_date: None,
    };
    match count.magnitude(data_type) {
        Magnitude::Neutral => false,
        Magnitude::Of(unit) => unit != TimeUnit::protocol_default(data_type),
        Magnitude::Unusual | Magnitude::NotACount | Magnitude::Excel => true,
    }
}

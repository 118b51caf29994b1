//! Parses ISO 8601 dates and times with microsecond precision.

/// The day number of 1970-01-01, where 0001-01-01 is day 1.
pub(crate) const EPOCH_DAYS_FROM_CE: i32 = 719_163;

pub(crate) const SECOND_MICROS: i64 = 1_000_000;
pub const DAY_MICROS: i64 = 86_400 * SECOND_MICROS;

/// The days since 1970 that chrono can format: the years -262143 to 262142.
pub(super) const CALENDAR_DAYS: std::ops::RangeInclusive<i64> = -96_465_292..=95_026_236;

/// The number of fractional second digits that are stored.
const FRACTION_DIGITS: usize = 6;

/// A parsed time of day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeOfDay {
    /// Microseconds since midnight.
    pub micros: i64,
    pub precision: TimePrecision,
}

/// A parsed date and time, with an optional UTC offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DateTime {
    /// Microseconds since 1970 in local time, before the offset is applied.
    pub local_micros: i64,
    /// The offset east of UTC, if the string has one.
    pub offset_seconds: Option<i32>,
    pub precision: TimePrecision,
}

/// The precision with which a time was written. Casts and assignments accept different precisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimePrecision {
    Standard,
    /// Hours and minutes only.
    NoSeconds,
    /// Non-zero digits below one microsecond, which `micros` drops.
    SubMicrosecond,
}

impl DateTime {
    /// Returns microseconds since the Unix epoch. A time without an offset is treated as UTC.
    pub fn utc_micros(self) -> i64 {
        self.local_micros - i64::from(self.offset_seconds.unwrap_or(0)) * SECOND_MICROS
    }
}

/// Parses `YYYY-MM-DD` into days since the Unix epoch.
pub fn parse_date(text: &str) -> Option<i32> {
    let mut scanner = Scanner(text.as_bytes());
    let days = scanner.date()?;
    scanner.at_end().then_some(days)
}

/// Parses `HH:MM[:SS[.fraction]]`.
pub fn parse_time(text: &str) -> Option<TimeOfDay> {
    let mut scanner = Scanner(text.as_bytes());
    let time = scanner.time()?;
    scanner.at_end().then_some(time)
}

/// Parses a date, optionally followed by `T` or a space and a time, and then by `Z` or an offset such as `+02:00`.
pub fn parse_date_time(text: &str) -> Option<DateTime> {
    let mut scanner = Scanner(text.as_bytes());
    let midnight = i64::from(scanner.date()?) * DAY_MICROS;
    if scanner.at_end() {
        return Some(DateTime {
            local_micros: midnight,
            offset_seconds: None,
            precision: TimePrecision::Standard,
        });
    }
    scanner.one_of(b"Tt ")?;
    let time = scanner.time()?;
    let offset_seconds = if scanner.at_end() {
        None
    } else {
        Some(scanner.offset()?)
    };
    scanner.at_end().then_some(DateTime {
        local_micros: midnight + time.micros,
        offset_seconds,
        precision: time.precision,
    })
}

/// Adds the seconds to a date and time that is written without them. Returns `None` for any other string.
#[must_use]
pub fn with_seconds(text: &str) -> Option<String> {
    let (up_to_minutes, rest) = text.split_at_checked("2026-01-31 18:30".len())?;
    let lacks_seconds =
        !rest.starts_with(':') && parse_date_time(text)?.precision == TimePrecision::NoSeconds;
    lacks_seconds.then(|| format!("{up_to_minutes}:00{rest}"))
}

/// Rounds a date and time that has digits below one microsecond. Returns `None` for any other string.
#[must_use]
pub fn with_microseconds(text: &str) -> Option<String> {
    let (_, after_point) = text.split_once('.')?;
    let time =
        parse_date_time(text).filter(|time| time.precision == TimePrecision::SubMicrosecond)?;
    let (digits, zone) =
        after_point.split_at(after_point.bytes().take_while(u8::is_ascii_digit).count());
    let micros = (format!("0.{digits}").parse::<f64>().ok()? * 1e6).round_ties_even() as i64;
    let second = time.local_micros - time.local_micros.rem_euclid(SECOND_MICROS);
    // The largest values of .NET and SQL Server end in seven nines, which must not be rounded to the year 10000.
    let rounded = crate::cast::timestamp_in_text(second + micros).ok()? + zone;
    parse_date_time(&rounded).map(|_| rounded)
}

/// Works like [`with_microseconds`] for a time of day. The result can be `24:00:00`, which is no valid TIME.
#[must_use]
pub fn time_with_microseconds(text: &str) -> Option<String> {
    const DAY: &str = "1970-01-01 ";
    let (clock, _) = (text.split_once('.')).filter(|(_, digits)| digits.len() > FRACTION_DIGITS)?;
    let padding = if clock.len() < "09:05:00".len() {
        "0"
    } else {
        ""
    };
    let rounded = with_microseconds(&format!("{DAY}{padding}{text}"))?;
    Some(rounded.strip_prefix(DAY).unwrap_or("24:00:00").to_owned())
}

/// Returns the date of a string that also has a time. As in PostgreSQL, a UTC offset does not change the date.
#[must_use]
pub fn without_time(text: &str) -> Option<&str> {
    let (date, time) = text.split_at_checked("2026-01-31".len())?;
    (!time.is_empty() && parse_date_time(text).is_some()).then_some(date)
}

/// Returns a date and time without its offset, if that is not zero. As in PostgreSQL, a cast to TIMESTAMP ignores the offset.
#[must_use]
pub fn without_offset(text: &str) -> Option<&str> {
    let has_offset = parse_date_time(text)?.offset_seconds? != 0;
    text.get(..text.rfind(['+', '-'])?).filter(|_| has_offset)
}

/// Rejects a string with an offset that is compared with a TIMESTAMP. PostgreSQL ignores the offset, which is rarely meant.
pub fn reject_offset(text: &str) -> Result<(), crate::error::Error> {
    match without_offset(text) {
        Some(_) => Err(crate::error::Error::invalid_with_hint(
            format!("'{text}' has an offset, and cannot be compared with a TIMESTAMP"),
            "cast it to TIMESTAMPTZ to apply the offset, or to TIMESTAMP to ignore it",
        )),
        None => Ok(()),
    }
}

/// Returns whether `text` has the form of a date or a time, but names none, such as `2026-02-30` or `25:00`.
pub(crate) fn has_field_out_of_range(text: &str) -> bool {
    let is_valid = |text: &str| parse_date_time(text).is_some() || parse_time(text).is_some();
    // Every field may be 11.
    !is_valid(text) && is_valid(&text.replace(|one: char| one.is_ascii_digit(), "1"))
}

/// Parses `+HH:MM`, `+HHMM` or `+HH` into seconds east of UTC.
pub(crate) fn parse_offset(text: &str) -> Option<i32> {
    let mut scanner = Scanner(text.as_bytes());
    let seconds = scanner.offset()?;
    scanner.at_end().then_some(seconds)
}

/// A cursor over the unparsed bytes.
struct Scanner<'a>(&'a [u8]);

impl Scanner<'_> {
    fn at_end(&self) -> bool {
        self.0.is_empty()
    }

    fn one_of(&mut self, wanted: &[u8]) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        wanted.contains(first).then(|| {
            self.0 = rest;
            *first
        })
    }

    /// Parses exactly `count` digits.
    fn number(&mut self, count: usize) -> Option<u32> {
        let (digits, rest) = self.0.split_at_checked(count)?;
        let number = digits.iter().try_fold(0_u32, |number, digit| {
            digit
                .is_ascii_digit()
                .then(|| number * 10 + u32::from(digit - b'0'))
        })?;
        self.0 = rest;
        Some(number)
    }

    fn date(&mut self) -> Option<i32> {
        use chrono::Datelike as _;
        let year = i32::try_from(self.number(4)?).ok()?;
        self.one_of(b"-")?;
        let month = self.number(2)?;
        self.one_of(b"-")?;
        let day = self.number(2)?;
        let date = chrono::NaiveDate::from_ymd_opt(year, month, day)?;
        Some(date.num_days_from_ce() - EPOCH_DAYS_FROM_CE)
    }

    fn time(&mut self) -> Option<TimeOfDay> {
        let hours = self.number(2).filter(|hours| *hours < 24)?;
        self.one_of(b":")?;
        let minutes = self.number(2).filter(|minutes| *minutes < 60)?;
        let minutes = i64::from(hours * 60 + minutes);
        if self.one_of(b":").is_none() {
            return Some(TimeOfDay {
                micros: minutes * 60 * SECOND_MICROS,
                precision: TimePrecision::NoSeconds,
            });
        }
        let seconds = self.number(2).filter(|seconds| *seconds < 60)?;
        let seconds = minutes * 60 + i64::from(seconds);
        let (fraction, precision) = if self.one_of(b".").is_some() {
            self.fraction()?
        } else {
            (0, TimePrecision::Standard)
        };
        Some(TimeOfDay {
            micros: seconds * SECOND_MICROS + fraction,
            precision,
        })
    }

    fn fraction(&mut self) -> Option<(i64, TimePrecision)> {
        let length = self
            .0
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        if length == 0 {
            return None;
        }
        let (digits, rest) = self.0.split_at(length);
        self.0 = rest;
        let (kept, finer) = digits.split_at(length.min(FRACTION_DIGITS));
        let micros = (0..FRACTION_DIGITS).fold(0, |micros, place| {
            micros * 10 + i64::from(kept.get(place).map_or(0, |digit| digit - b'0'))
        });
        let precision = if finer.iter().all(|digit| *digit == b'0') {
            TimePrecision::Standard
        } else {
            TimePrecision::SubMicrosecond
        };
        Some((micros, precision))
    }

    /// Parses `Z`, or `+HH:MM`, `+HHMM` or `+HH` after an optional space.
    fn offset(&mut self) -> Option<i32> {
        if self.one_of(b"Zz").is_some() {
            return Some(0);
        }
        let _ = self.one_of(b" ");
        let sign = self.one_of(b"+-")?;
        let hours = self.number(2).filter(|hours| *hours < 24)?;
        let minutes = if self.at_end() {
            0
        } else {
            let _ = self.one_of(b":");
            self.number(2).filter(|minutes| *minutes < 60)?
        };
        let seconds = i32::try_from((hours * 60 + minutes) * 60).ok()?;
        Some(if sign == b'-' { -seconds } else { seconds })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_days_since_1970() {
        for (text, days) in [
            ("1970-01-01", Some(0)),
            ("1969-12-31", Some(-1)),
            ("2024-02-29", Some(19_782)),
        ] {
            assert_eq!(parse_date(text), days, "{text}");
        }
        for bad in [
            "",
            "2024-2-29",
            "2023-02-29",
            "2024-13-01",
            "2024-01-01 ",
            "20240101",
            "24-01-01",
            "2024-01-0x",
        ] {
            assert_eq!(parse_date(bad), None, "{bad}");
        }
    }

    #[test]
    fn times_keep_microseconds() {
        let micros = |text| parse_time(text).map(|time| (time.micros, time.precision));
        assert_eq!(micros("00:00:00"), Some((0, TimePrecision::Standard)));
        assert_eq!(
            micros("23:59:59.999999"),
            Some((DAY_MICROS - 1, TimePrecision::Standard))
        );
        assert_eq!(
            micros("01:02"),
            Some((3_720_000_000, TimePrecision::NoSeconds))
        );
        assert_eq!(
            micros("00:00:00.5"),
            Some((500_000, TimePrecision::Standard))
        );
        assert_eq!(
            micros("00:00:00.1234560"),
            Some((123_456, TimePrecision::Standard))
        );
        assert_eq!(
            micros("00:00:00.1234567"),
            Some((123_456, TimePrecision::SubMicrosecond))
        );
        for bad in [
            "",
            "24:00:00",
            "1:00",
            "00:60",
            "00:00:60",
            "00:00:00.",
            "00:00:00Z",
            "00:00:00 ",
        ] {
            assert_eq!(micros(bad), None, "{bad}");
        }
    }

    #[test]
    fn offsets_are_converted_to_utc() {
        let utc = |text| parse_date_time(text).map(DateTime::utc_micros);
        assert_eq!(utc("1970-01-01"), Some(0));
        assert_eq!(utc("1970-01-01T00:00:01Z"), Some(SECOND_MICROS));
        assert_eq!(utc("1970-01-01 02:00:00+02:00"), Some(0));
        assert_eq!(utc("1970-01-01t02:00:00 +0200"), Some(0));
        assert_eq!(utc("1969-12-31T19:30:00-04:30"), Some(0));
        assert_eq!(utc("1970-01-01T02:00:00+02"), Some(0));
        for bad in [
            "1970-01-01T",
            "1970-01-01T00",
            "1970-01-01T00:00:00+",
            "1970-01-01T00:00:00ZZ",
            "now",
        ] {
            assert_eq!(utc(bad), None, "{bad}");
        }
    }
}

//! `to_char(value, pattern)` with PostgreSQL's format patterns, in English and in UTC.
//!
//! A date or time pattern that contains a specifier such as `%Y` is treated as a `strftime` format instead.

mod number_patterns;
mod time_patterns;

use arrow::array::{Array as _, ArrayRef, AsArray as _};
use arrow::datatypes::{DataType as ArrowType, Time64NanosecondType, TimeUnit};
use arrow::util::display::{ArrayFormatter, DurationFormat, FormatOptions};
use datafusion::common::{Result, exec_err, plan_err};

use super::date_time::{TIMESTAMP, as_intervals, as_timestamps, to_date_time};
use super::scalar_function::{Kernel, LastParsed, as_strings, collect_strings, strict_cast};
use number_patterns::NumberPattern;
use time_patterns::{TimeParts, TimePattern};

/// The maximum length of a pattern. It also limits the output, which is at most a few times as long as the pattern.
const PATTERN_BYTES_MAX: usize = 64 << 10;

/// The function `to_char`.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct ToChar;

impl Kernel for ToChar {
    fn name(&self) -> &'static str {
        "to_char"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        let may_be_string = |own: &ArrowType| own.is_string() || own.is_null();
        match types {
            [value, pattern]
                if (value.is_primitive() || may_be_string(value)) && may_be_string(pattern) =>
            {
                Ok(ArrowType::Utf8)
            }
            _ => plan_err!("to_char takes a date or time, an interval or a number, and a pattern"),
        }
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        let (values, patterns) = (&columns[0], as_strings(&columns[1])?);
        if patterns
            .iter()
            .flatten()
            .any(|pattern| pattern.len() > PATTERN_BYTES_MAX)
        {
            return exec_err!("the pattern of to_char is longer than {PATTERN_BYTES_MAX} bytes");
        }
        if values.data_type().is_numeric() {
            let (numbers, mut parsed) = (as_strings(values)?, LastParsed::new());
            let rows = numbers.iter().zip(&patterns).map(|(number, pattern)| {
                let number = number?;
                Some(
                    parsed
                        .get(pattern?, NumberPattern::parse)
                        .map(|pattern| pattern.write(number)),
                )
            });
            return collect_strings(rows, self.name());
        }
        let values = match values.data_type() {
            own if own.is_string() || *own == ArrowType::Date32 => {
                &strict_cast(values, &TIMESTAMP)?
            }
            _ => values,
        };
        let mut parsed = LastParsed::new();
        let rows = parts_of(values)?
            .into_iter()
            .zip(&patterns)
            .enumerate()
            .map(|(row, (parts, pattern))| {
                let (parts, pattern) = (parts?, pattern?);
                Some(if is_for_arrow(pattern) {
                    format_with_arrow(values, row, pattern)
                } else {
                    parsed
                        .get(pattern, |pattern| Ok(TimePattern::parse(pattern)))
                        .and_then(|pattern| pattern.write(&parts))
                })
            });
        collect_strings(rows, self.name())
    }
}

fn parts_of(values: &ArrayRef) -> Result<Vec<Option<TimeParts>>> {
    match values.data_type() {
        ArrowType::Duration(_) | ArrowType::Interval(_) => {
            let intervals = as_intervals(values)?;
            Ok(intervals
                .iter()
                .map(|own| {
                    own.map(|own| TimeParts::of_interval(own.months, own.days, own.nanoseconds))
                })
                .collect())
        }
        ArrowType::Time32(_) | ArrowType::Time64(_) => {
            let nanos = strict_cast(values, &ArrowType::Time64(TimeUnit::Nanosecond))?;
            let nanos = nanos.as_primitive::<Time64NanosecondType>();
            Ok(nanos
                .iter()
                .map(|nanos| Some(TimeParts::of_interval(0, 0, nanos?)))
                .collect())
        }
        own => {
            let zone = if matches!(own, ArrowType::Timestamp(_, Some(_))) {
                "UTC"
            } else {
                ""
            };
            let parts = |micros| Ok(TimeParts::of_time(to_date_time(micros)?, zone));
            as_timestamps(values)?
                .iter()
                .map(|micros| micros.map(parts).transpose())
                .collect()
        }
    }
}

/// Returns whether the pattern is a `strftime` format or the name of one of Arrow's duration formats.
fn is_for_arrow(pattern: &str) -> bool {
    let is_specifier = |rest: &str| {
        rest.starts_with(|next: char| next.is_ascii_alphanumeric() || "-_.:+".contains(next))
    };
    matches!(pattern, "pretty" | "ISO8601") || pattern.split('%').skip(1).any(is_specifier)
}

fn format_with_arrow(values: &ArrayRef, row: usize, pattern: &str) -> Result<String> {
    let duration = if pattern == "ISO8601" {
        DurationFormat::ISO8601
    } else {
        DurationFormat::Pretty
    };
    let options = FormatOptions::new()
        .with_datetime_format(Some(pattern))
        .with_timestamp_format(Some(pattern))
        .with_timestamp_tz_format(Some(pattern))
        .with_time_format(Some(pattern))
        .with_duration_format(duration);
    Ok(ArrayFormatter::try_new(values, &options)?
        .value(row)
        .try_to_string()?)
}

/// Consumes `word` from the start of a pattern, if it appears there in upper or lower case.
fn consume_keyword(rest: &mut &str, word: &str) -> bool {
    let after = rest
        .strip_prefix(word)
        .or_else(|| rest.strip_prefix(&word.to_ascii_lowercase()));
    after.map(|after| *rest = after).is_some()
}

/// Consumes literal text from the start of a pattern: a string in double quotes, or a single character.
fn consume_literal(rest: &mut &str) -> String {
    let mut characters = rest.chars();
    let mut text = String::new();
    match characters.next() {
        Some('"') => {
            while let Some(character) = characters.next().filter(|character| *character != '"') {
                text.extend(if character == '\\' {
                    characters.next()
                } else {
                    Some(character)
                });
            }
        }
        Some('\\') if characters.as_str().starts_with('"') => text.extend(characters.next()),
        other => text.extend(other),
    }
    *rest = characters.as_str();
    text
}

/// Returns the English ordinal suffix for a number.
fn ordinal_suffix(digits: &str) -> &'static str {
    match digits.as_bytes() {
        [.., b'1', _] => "th",
        [.., b'1'] => "st",
        [.., b'2'] => "nd",
        [.., b'3'] => "rd",
        _ => "th",
    }
}

/// Returns `text` in the letter case of a pattern such as `MONTH`, `Month` or `month`.
fn in_case_of(pattern: &str, text: &str) -> String {
    if !pattern.contains(char::is_lowercase) {
        text.to_ascii_uppercase()
    } else if pattern.starts_with(char::is_lowercase) {
        text.to_ascii_lowercase()
    } else {
        text.to_owned()
    }
}

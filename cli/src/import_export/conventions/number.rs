//! Parses numbers in human formats, with a decimal point or comma and with thousands separators.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::Convention;

/// Thousands separators that are valid with either decimal mark.
const GROUP_MARKS: [char; 6] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’'];

/// The character that separates the fraction of a number.
#[derive(clap::ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DecimalMark {
    #[default]
    Point,
    Comma,
}

impl Convention for DecimalMark {
    const OPTION: &str = "--decimal";

    fn description(self) -> &'static str {
        match self {
            Self::Point => "numbers with a decimal point",
            Self::Comma => "numbers with a decimal comma",
        }
    }
}

/// The meaning of the point in `1.234`, as implied by the input format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PointMeaning {
    #[default]
    Decimal,
    /// A decimal point, unless other numbers show otherwise.
    LikelyDecimal,
    Unknown,
}

/// Normalizes a number to a plain form such as `-1234.5`. Returns `None` if the text is not a number with this decimal
/// mark.
pub fn plain_number(text: &str, mark: DecimalMark) -> Option<Cow<'_, str>> {
    // In accounting, -5 is written as (5) or 5-.
    let amount = match text.as_bytes() {
        [b'(', b'0'..=b'9', .., b')'] => &text[1..text.len() - 1],
        [b'0'..=b'9', .., b'-'] => &text[..text.len() - 1],
        _ => return with_sign_first(text, mark),
    };
    // However, `5,-` is a price without cents and not a negative number.
    let amount = with_sign_first(amount, mark).filter(|amount| !amount.ends_with('.'))?;
    Some(format!("-{amount}").into())
}

fn with_sign_first(text: &str, mark: DecimalMark) -> Option<Cow<'_, str>> {
    let (decimal, thousands) = match mark {
        DecimalMark::Point => (b'.', ','),
        DecimalMark::Comma => (b',', '.'),
    };
    let unsigned = text.strip_prefix(['+', '-', '−']).unwrap_or(text);
    let (digits, exponent) = split_at(unsigned, b'e');
    let (whole, fraction) = split_at(digits, decimal);
    let is_plain = are_digits(whole);
    let is_valid = digits.len() > usize::from(fraction.is_some())
        && fraction.is_none_or(are_digits)
        && exponent.is_none_or(|exponent| exponent.parse::<i32>().is_ok())
        && (is_plain || (exponent.is_none() && is_grouped(whole, thousands)));
    if !is_valid {
        return None;
    }
    if is_plain && text.is_ascii() && (fraction.is_none() || mark == DecimalMark::Point) {
        return Some(Cow::Borrowed(text));
    }
    let kept = text
        .chars()
        .filter(|mark| *mark != thousands && !GROUP_MARKS.contains(mark));
    let plain = kept.map(|mark| match mark {
        ',' => '.',
        '−' => '-',
        other => other,
    });
    Some(plain.collect())
}

fn split_at(text: &str, mark: u8) -> (&str, Option<&str>) {
    match text
        .bytes()
        .position(|byte| byte.to_ascii_lowercase() == mark)
    {
        Some(at) => (&text[..at], Some(&text[at + 1..])),
        None => (text, None),
    }
}

pub fn are_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether digits are validly grouped, as in `1,234,567` or the Indian `12,34,567`.
fn is_grouped(whole: &str, thousands: char) -> bool {
    let mark = whole.chars().find(|mark| !mark.is_ascii_digit());
    let Some(mark) = mark.filter(|mark| *mark == thousands || GROUP_MARKS.contains(mark)) else {
        return false;
    };
    let has_digits = |group: &str, count| group.len() == count && are_digits(group);
    let mut groups = whole.split(mark);
    groups.next_back().is_some_and(|last| has_digits(last, 3))
        && groups
            .next()
            .is_some_and(|first| (1..=3).contains(&first.len()) && !first.starts_with('0'))
        && (groups.clone().all(|group| has_digits(group, 3))
            || (mark == ',' && groups.all(|group| has_digits(group, 2))))
}

/// Returns the protocol's spelling of NaN or an infinity.
pub fn not_finite(text: &str) -> Option<&'static str> {
    Some(match text.to_ascii_lowercase().as_str() {
        "nan" => "NaN",
        "inf" | "+inf" | "infinity" | "+infinity" => "Infinity",
        "-inf" | "-infinity" => "-Infinity",
        _ => return None,
    })
}

/// Formats a number with the 15 digits that spreadsheets display. For example, 3 × 19.99 is displayed as 59.97 but
/// saved as 59.970000000000006.
pub fn spreadsheet_text(number: f64) -> String {
    if number.fract() == 0.0 {
        return number.to_string();
    }
    let rounded: f64 = format!("{number:.14e}")
        .parse()
        .expect("a formatted float parses");
    rounded.to_string()
}

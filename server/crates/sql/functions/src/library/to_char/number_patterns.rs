//! Numeric patterns of `to_char`, such as `FM9,999.00`. Patterns that shift the decimal point or change the notation
//! are rejected as unsupported.

use kalam_link_core::Decimal;

use super::{consume_keyword, consume_literal, in_case_of, ordinal_suffix};
use crate::decimal_arithmetic::{self, PrecisionScale};
use crate::error::Error;

const UNSUPPORTED: [&str; 6] = ["EEEE", "PL", "PR", "RN", "V", "L"];

/// A parsed numeric pattern.
pub struct NumberPattern {
    items: Vec<Item>,
    /// Fill mode (`FM`), which suppresses padding spaces, and trailing zeros other than those of `0` positions.
    is_fill_mode: bool,
    /// The digit positions before the decimal point, each `9` or `0`.
    whole: String,
    /// The digit positions after the decimal point.
    fraction: String,
}

/// One element of a numeric pattern.
#[derive(PartialEq, Eq)]
enum Item {
    Digit,
    Point,
    Group,
    /// `S`: a sign directly before the first digit or after the last one.
    AnchoredSign,
    /// `MI` or `SG`, with the character that marks a positive number.
    Sign(char),
    Ordinal(&'static str),
    Text(String),
}

impl NumberPattern {
    pub fn parse(mut rest: &str) -> Result<Self, Error> {
        let mut pattern = Self {
            items: Vec::new(),
            is_fill_mode: false,
            whole: String::new(),
            fraction: String::new(),
        };
        let mut has_point = false;
        while !rest.is_empty() {
            let is_lower_case = rest.starts_with(char::is_lowercase);
            let words = ["9", "0", ".", "D", ",", "G", "FM", "MI", "SG", "S", "TH"];
            let item = match words
                .into_iter()
                .chain(UNSUPPORTED)
                .find(|word| consume_keyword(&mut rest, word))
            {
                Some(place @ ("9" | "0")) => {
                    let places = if has_point {
                        &mut pattern.fraction
                    } else {
                        &mut pattern.whole
                    };
                    places.push_str(place);
                    Item::Digit
                }
                Some("." | "D") if has_point => {
                    return Err(Error::argument(
                        "the pattern of to_char has two decimal points",
                    ));
                }
                Some("." | "D") => {
                    has_point = true;
                    Item::Point
                }
                Some("FM") => {
                    pattern.is_fill_mode = true;
                    continue;
                }
                Some("," | "G") => Item::Group,
                Some("MI") => Item::Sign(' '),
                Some("SG") => Item::Sign('+'),
                Some("S") => Item::AnchoredSign,
                Some("TH") => Item::Ordinal(if is_lower_case { "th" } else { "TH" }),
                Some(unsupported) => {
                    return Err(Error::unsupported(format!(
                        "the pattern {unsupported} of to_char"
                    ))
                    .caused_by_value());
                }
                None => Item::Text(consume_literal(&mut rest)),
            };
            pattern.items.push(item);
        }
        if !pattern.items.contains(&Item::Digit) {
            return Err(Error::argument(
                "to_char of a number needs a pattern with 9 or 0; for a time, cast the number to TIMESTAMP",
            ));
        }
        Ok(pattern)
    }

    /// Formats a number, which is given as a string.
    pub fn write(&self, number: &str) -> String {
        let digits = self.digits(number.trim_start_matches('-'));
        let is_zero = digits
            .0
            .chars()
            .chain(digits.1.chars())
            .all(|digit| digit == '0');
        self.write_digits(digits, number.starts_with('-') && !is_zero)
    }

    /// Formats a float, whose `shortest` text is given. Its exact value is rounded, with ties to even, and keeps its sign.
    pub fn write_float(&self, number: f64, shortest: &str) -> String {
        let places = self.fraction.len();
        let is_rounded = shortest.contains("e-")
            || shortest
                .split_once('.')
                .is_some_and(|(_, fraction)| fraction.len() > places);
        let digits = match is_rounded {
            true => self.digits(&format!(
                "{:.*}",
                places.min(Decimal::PRECISION_MAX.into()),
                number.abs()
            )),
            false => self.digits(shortest.trim_start_matches('-')),
        };
        self.write_digits(digits, number < 0.0)
    }

    fn write_digits(&self, (whole, fraction): (String, String), is_negative: bool) -> String {
        let padding = (!self.is_fill_mode).then_some(' ');
        let sign = |positive| match positive {
            _ if is_negative => Some('-'),
            ' ' => padding,
            plus => Some(plus),
        };
        let has_sign = self
            .items
            .iter()
            .any(|item| matches!(item, Item::Sign(_) | Item::AnchoredSign));
        let mut before_digits = sign(' ').filter(|_| !has_sign);
        let places = " ".repeat(self.whole.len() - whole.len()) + &whole + &fraction;
        let mut places = places.chars();
        let (mut text, mut has_started) = (String::new(), false);
        for item in &self.items {
            match item {
                Item::Digit | Item::Point => match if *item == Item::Point {
                    Some('.')
                } else {
                    places.next()
                } {
                    Some(' ') => text.extend(padding),
                    shown => {
                        text.extend(before_digits.take().into_iter().chain(shown));
                        has_started = true;
                    }
                },
                Item::Group if has_started => text.push(','),
                Item::Group => text.extend(padding),
                Item::AnchoredSign if has_started => text.extend(sign('+')),
                Item::AnchoredSign => before_digits = sign('+'),
                Item::Sign(positive) => text.extend(sign(*positive)),
                Item::Ordinal(_)
                    if is_negative || !self.fraction.is_empty() || whole.starts_with('#') => {}
                Item::Ordinal(written) => {
                    text.push_str(&in_case_of(written, ordinal_suffix(&whole)))
                }
                Item::Text(literal) => text.push_str(literal),
            }
        }
        text
    }

    /// Returns the digits to print before and after the decimal point, or `#` in every position if the number does not
    /// fit.
    fn digits(&self, number: &str) -> (String, String) {
        let text = self.rounded(number).map(|number| number.to_string());
        let parts = text
            .as_deref()
            .map(|text| text.split_once('.').unwrap_or((text, "")));
        let parts = parts.map(|(whole, fraction)| {
            (
                whole.trim_start_matches('0'),
                fraction.trim_end_matches('0'),
            )
        });
        let Some((whole, fraction)) = parts.filter(|(whole, _)| whole.len() <= self.whole.len())
        else {
            return (
                "#".repeat(self.whole.len()),
                "#".repeat(self.fraction.len()),
            );
        };
        let zeros = |places: usize, digits: &str| "0".repeat(places.saturating_sub(digits.len()));
        let kept = if self.is_fill_mode {
            self.fraction.trim_end_matches('9')
        } else {
            &self.fraction
        };
        let fraction = fraction.to_owned() + &zeros(kept.len(), fraction);
        let forced = self.whole.trim_start_matches('9').len();
        let at_least_one = usize::from(fraction.is_empty()).min(self.whole.len());
        (zeros(forced.max(at_least_one), whole) + whole, fraction)
    }

    fn rounded(&self, number: &str) -> Option<Decimal> {
        let precision = Decimal::PRECISION_MAX;
        let scale = self.fraction.len().min(precision.into()) as u8;
        match number.parse::<Decimal>() {
            Ok(exact) => decimal_arithmetic::round(
                exact,
                PrecisionScale {
                    precision,
                    scale: scale.min(exact.scale()),
                },
            )
            .ok(),
            Err(_) => decimal_arithmetic::from_float(
                number.parse::<f64>().ok()?,
                PrecisionScale { precision, scale },
            )
            .ok(),
        }
    }
}

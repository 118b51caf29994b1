//! Detects the conversions to REAL and DOUBLE that would turn a number into zero or infinity.

use kalam_link_core::{DataType, Value};

/// The length up to which a number without an exponent is within the range of REAL.
const SAFE_DIGITS: usize = 38;

/// Returns whether `value` is too large or too close to zero for `target`, which is a float type.
pub(crate) fn exceeds(value: &Value, target: DataType) -> bool {
    match value {
        Value::Double(number) => target == DataType::Float && exceeds_real(*number),
        Value::Text(text) | Value::Json(text) => text_exceeds(text, target),
        _ => false,
    }
}

/// Returns whether a DOUBLE is too large or too close to zero for REAL.
#[must_use]
pub fn exceeds_real(number: f64) -> bool {
    !is_zero_or_infinite(number) && is_zero_or_infinite(f64::from(number as f32))
}

/// Returns whether a string is a number that is too large or too close to zero for `target`.
#[must_use]
pub fn text_exceeds(text: &str, target: DataType) -> bool {
    let text = text.trim_ascii();
    let digits = match text.split_once(['e', 'E']) {
        Some((digits, _)) => digits,
        None if text.len() > SAFE_DIGITS => text,
        None => return false,
    };
    let rounded = match target {
        DataType::Float => text.parse::<f32>().map(f64::from),
        _ => text.parse::<f64>(),
    };
    rounded.is_ok_and(is_zero_or_infinite) && digits.bytes().any(|own| matches!(own, b'1'..=b'9'))
}

const fn is_zero_or_infinite(number: f64) -> bool {
    number == 0.0 || number.is_infinite()
}

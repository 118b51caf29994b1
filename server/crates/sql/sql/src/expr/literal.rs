//! Converts AST literals to values.

use kalam_functions::bytea::from_hex;
use kalam_functions::decimal_arithmetic::{self, PrecisionScale};
use kalam_link_core::{DataType, Decimal, Value};
use sqlparser::ast;

use crate::error::Error;

/// The sign of a numeric literal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sign {
    Plus,
    Minus,
}

/// Parses a number with the type that the planner gives it: BIGINT if it fits, or else a decimal or a DOUBLE,
/// as [`decimal_arithmetic::literal`] decides. Returns `None` for an integer beyond BIGINT, whose type depends on its context.
pub(super) fn number(digits: &str, sign: Sign) -> Result<Option<Value>, Error> {
    let signed = signed(digits, sign);
    if let Ok(integer) = signed.parse::<i64>() {
        return Ok(Some(Value::BigInt(integer)));
    }
    if signed
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'-')
    {
        return Ok(None);
    }
    if let Some(number) = decimal_arithmetic::literal(&signed) {
        return Ok(Some(Value::Decimal(number)));
    }
    match signed.parse::<f64>() {
        Ok(float) if float.is_finite() => Ok(Some(Value::Double(float))),
        Ok(_) => Err(Error::out_of_range(DataType::Double)),
        Err(_) => Err(Error::InvalidValue {
            shown: signed,
            data_type: DataType::Double,
        }),
    }
}

/// Parses a number exactly, if it fits into a decimal.
pub(super) fn exact(digits: &str, sign: Sign) -> Option<Decimal> {
    signed(digits, sign).parse().ok()
}

/// The interpretation of a DOUBLE constant (a parameter, or a literal with a large exponent) that is combined with a
/// decimal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum DecimalRecovery {
    /// The decimal that the user wrote, and its type.
    Exact(Decimal, DataType),
    /// The number had more digits than a DOUBLE preserves, so its exact value is lost.
    Rounded,
    /// The number is so large or small that only its magnitude matters, and stays a DOUBLE.
    Float,
}

/// The number of significant decimal digits that a DOUBLE always preserves.
const EXACT_DIGITS_MAX: usize = 15;

/// Returns whether parsing `written` into `number` lost digits in a way that `number` does not reveal. For example,
/// 9999999999999999.99 becomes 1e16.
pub(crate) fn is_silently_rounded(written: &str, number: f64) -> bool {
    has_more_digits(written) && recover_decimal(number) != DecimalRecovery::Rounded
}

/// Returns whether a literal has more significant digits than a DOUBLE preserves.
fn has_more_digits(written: &str) -> bool {
    let mantissa = written.split(['e', 'E']).next().unwrap_or_default();
    let mantissa: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    mantissa.trim_matches('0').len() > EXACT_DIGITS_MAX
}

/// Recovers the decimal that the user wrote from the DOUBLE that it was parsed into.
#[must_use]
pub fn recover_decimal(number: f64) -> DecimalRecovery {
    const PRECISION_MAX: u8 = 30;
    const SCALE_MAX: u8 = 20;
    let shown = format!("{number:e}");
    let mantissa = shown.split('e').next().unwrap_or_default();
    if mantissa.bytes().filter(u8::is_ascii_digit).count() > EXACT_DIGITS_MAX {
        return DecimalRecovery::Rounded;
    }
    let Ok(decimal) = shown.parse::<Decimal>() else {
        return DecimalRecovery::Float;
    };
    let PrecisionScale { precision, scale } = PrecisionScale::of(decimal);
    if precision > PRECISION_MAX || scale > SCALE_MAX {
        return DecimalRecovery::Float;
    }
    DecimalRecovery::Exact(decimal, DataType::Decimal { precision, scale })
}

fn signed(digits: &str, sign: Sign) -> String {
    let mut text = String::with_capacity(digits.len() + 1);
    if sign == Sign::Minus {
        text.push('-');
    }
    text.extend(digits.chars().filter(|character| *character != '_'));
    text
}

/// Converts a literal that is neither a number nor a placeholder.
pub(super) fn other(value: &ast::Value) -> Result<Value, Error> {
    Ok(match value {
        ast::Value::SingleQuotedString(text) | ast::Value::EscapedStringLiteral(text) => {
            Value::Text(text.clone())
        }
        ast::Value::DollarQuotedString(quoted) => Value::Text(quoted.value.clone()),
        ast::Value::HexStringLiteral(digits) => Value::Bytes(hex(digits)?),
        ast::Value::Boolean(flag) => Value::Boolean(*flag),
        ast::Value::Null => Value::Null,
        other => return Err(Error::NeedsPlanner(other.to_string())),
    })
}

fn hex(digits: &str) -> Result<Vec<u8>, Error> {
    from_hex(digits.as_bytes()).ok_or_else(|| Error::InvalidValue {
        shown: digits.to_owned(),
        data_type: DataType::Bytes,
    })
}

/// Returns the 0-based index of the placeholder `$n`.
pub(crate) fn placeholder(text: &str) -> Result<usize, Error> {
    let index = text
        .strip_prefix('$')
        .and_then(|digits| digits.parse::<usize>().ok());
    match index {
        Some(index) if index > 0 => Ok(index - 1),
        _ => Err(Error::invalid(format!(
            "invalid parameter `{text}`: parameters are $1, $2, …"
        ))),
    }
}

//! Evaluates `+ - * / %` and negation. Overflow and division by zero are errors, except for the floats of a stored
//! expression, which follow IEEE 754.

use kalam_link_core::{DataType, Decimal, Value};

use crate::cast::{date_of, wrong_type};
use crate::coerce::{normalize_f32, normalize_f64};
use crate::compare;
use crate::decimal_arithmetic::{self, Arithmetic, PrecisionScale};
use crate::error::Error;
use crate::library::Interval;
use crate::result_types::Ty;

/// Computes `left operator right`. `types` are the operands' static types, which determine the scale of a decimal
/// result.
#[inline]
pub fn apply(
    operator: Arithmetic,
    left: &Value,
    right: &Value,
    types: [Ty; 2],
) -> Result<Value, Error> {
    use Value as V;
    match (left, right) {
        (V::Null, _) | (_, V::Null) => Ok(V::Null),
        (V::SmallInt(a), V::SmallInt(b)) => {
            integers(operator, (*a).into(), (*b).into()).and_then(|n| {
                i16::try_from(n)
                    .map(V::SmallInt)
                    .map_err(|_| Error::Overflow)
            })
        }
        (V::SmallInt(_) | V::Int(_), V::SmallInt(_) | V::Int(_)) => {
            integers(operator, integer(left)?, integer(right)?)
                .and_then(|n| i32::try_from(n).map(V::Int).map_err(|_| Error::Overflow))
        }
        (V::SmallInt(_) | V::Int(_) | V::BigInt(_), V::SmallInt(_) | V::Int(_) | V::BigInt(_)) => {
            integers(operator, integer(left)?, integer(right)?).map(V::BigInt)
        }
        (V::Date(_), _) | (_, V::Date(_)) => dates(operator, left, right),
        (V::Float(a), V::Float(b)) => Ok(V::Float(normalize_f32(singles(operator, *a, *b)))),
        (V::Double(_) | V::Float(_), _) | (_, V::Double(_) | V::Float(_)) => Ok(V::Double(
            normalize_f64(floats(operator, double(left)?, double(right)?)),
        )),
        (V::Decimal(_), _) | (_, V::Decimal(_)) => {
            let (a, b) = (decimal(left)?, decimal(right)?);
            let result = digits(a, types[0]).result(operator, digits(b, types[1]));
            decimal_arithmetic::compute(operator, a, b, result.scale).map(V::Decimal)
        }
        _ => Err(wrong_type(
            "a number",
            if integer(left).is_ok() { right } else { left },
        )),
    }
}

/// Rejects the `result` of [`apply`] if it is a float that has overflowed or was divided by zero.
#[inline]
pub fn check_float(
    operator: Arithmetic,
    [left, right]: [&Value; 2],
    result: &Value,
) -> Result<(), Error> {
    match result {
        Value::Float(number) if !number.is_finite() => {}
        Value::Double(number) if !number.is_finite() => {}
        _ => return Ok(()),
    }
    let is_division = matches!(operator, Arithmetic::Divide | Arithmetic::Remainder);
    check_float_operands(is_division, double(left)?, double(right)?)
}

/// Checks the operands of a float operation whose result is NaN or infinite, which is valid only if an operand is too.
pub fn check_float_operands(is_division: bool, left: f64, right: f64) -> Result<(), Error> {
    if is_division && right == 0.0 && !left.is_nan() {
        return Err(Error::DivisionByZero);
    }
    match left.is_finite() && right.is_finite() {
        true => Err(Error::Overflow),
        false => Ok(()),
    }
}

/// Adds an interval to a timestamp.
pub fn add_interval(value: &Value, interval: Interval) -> Result<Value, Error> {
    let moved = |micros, data_type| {
        let moved = interval.added_to(micros);
        moved.map_err(|_| Error::OutOfRange { data_type })
    };
    match value {
        Value::Null => Ok(Value::Null),
        Value::Timestamp(micros) => moved(*micros, DataType::Timestamp).map(Value::Timestamp),
        Value::DateTime(micros) => moved(*micros, DataType::DateTime).map(Value::DateTime),
        other => Err(wrong_type("a time", other)),
    }
}

pub fn negate(value: &Value) -> Result<Value, Error> {
    use Value as V;
    Ok(match value {
        V::Null => V::Null,
        V::SmallInt(number) => V::SmallInt(number.checked_neg().ok_or(Error::Overflow)?),
        V::Int(number) => V::Int(number.checked_neg().ok_or(Error::Overflow)?),
        V::BigInt(number) => V::BigInt(number.checked_neg().ok_or(Error::Overflow)?),
        V::Float(number) => V::Float(normalize_f32(-number)),
        V::Double(number) => V::Double(normalize_f64(-number)),
        V::Decimal(number) => {
            V::Decimal(Decimal::new(-number.unscaled(), number.scale()).ok_or(Error::Overflow)?)
        }
        other => return Err(wrong_type("a number", other)),
    })
}

pub fn absolute(value: &Value) -> Result<Value, Error> {
    use Value as V;
    Ok(match value {
        V::Float(number) => V::Float(number.abs()),
        V::Double(number) => V::Double(number.abs()),
        V::SmallInt(number) if *number < 0 => negate(value)?,
        V::Int(number) if *number < 0 => negate(value)?,
        V::BigInt(number) if *number < 0 => negate(value)?,
        V::Decimal(number) if number.unscaled() < 0 => negate(value)?,
        V::Null | V::SmallInt(_) | V::Int(_) | V::BigInt(_) | V::Decimal(_) => value.clone(),
        other => return Err(wrong_type("a number", other)),
    })
}

/// Computes in 64 bits. The caller checks that the result fits a narrower type, which catches `MIN / -1` too.
fn integers(operator: Arithmetic, a: i64, b: i64) -> Result<i64, Error> {
    if b == 0 && matches!(operator, Arithmetic::Divide | Arithmetic::Remainder) {
        return Err(Error::DivisionByZero);
    }
    match operator {
        Arithmetic::Add => a.checked_add(b),
        Arithmetic::Subtract => a.checked_sub(b),
        Arithmetic::Multiply => a.checked_mul(b),
        Arithmetic::Divide => a.checked_div(b),
        Arithmetic::Remainder => Some(a.wrapping_rem(b)),
    }
    .ok_or(Error::Overflow)
}

fn floats(operator: Arithmetic, a: f64, b: f64) -> f64 {
    match operator {
        Arithmetic::Add => a + b,
        Arithmetic::Subtract => a - b,
        Arithmetic::Multiply => a * b,
        Arithmetic::Divide => a / b,
        Arithmetic::Remainder => a % b,
    }
}

fn singles(operator: Arithmetic, a: f32, b: f32) -> f32 {
    match operator {
        Arithmetic::Add => a + b,
        Arithmetic::Subtract => a - b,
        Arithmetic::Multiply => a * b,
        Arithmetic::Divide => a / b,
        Arithmetic::Remainder => a % b,
    }
}

/// Returns the operand's static decimal type, or the type of its value if the static type depends on a parameter.
fn digits(number: Decimal, ty: Ty) -> PrecisionScale {
    ty.known()
        .and_then(PrecisionScale::of_type)
        .unwrap_or_else(|| PrecisionScale::of(number))
}

fn dates(operator: Arithmetic, left: &Value, right: &Value) -> Result<Value, Error> {
    let days = match (operator, left, right) {
        (Arithmetic::Subtract, Value::Date(a), Value::Date(b)) => {
            return Ok(Value::BigInt(i64::from(*a) - i64::from(*b)));
        }
        (Arithmetic::Add, Value::Date(date), days) | (Arithmetic::Add, days, Value::Date(date)) => {
            i64::from(*date).checked_add(integer(days)?)
        }
        (Arithmetic::Subtract, Value::Date(date), days) => {
            i64::from(*date).checked_sub(integer(days)?)
        }
        _ => return Err(wrong_type("a number", left)),
    };
    days.and_then(|days| i32::try_from(days).ok())
        .filter(|days| date_of(*days).is_some())
        .map(Value::Date)
        .ok_or(Error::out_of_range(DataType::Date))
}

fn integer(value: &Value) -> Result<i64, Error> {
    compare::integer(value).ok_or_else(|| wrong_type("an integer", value))
}

fn double(value: &Value) -> Result<f64, Error> {
    match value {
        Value::Decimal(number) => Ok(decimal_arithmetic::to_double(*number)),
        other => compare::double(other).ok_or_else(|| wrong_type("a number", other)),
    }
}

fn decimal(value: &Value) -> Result<Decimal, Error> {
    match value {
        Value::Decimal(number) => Ok(*number),
        _ => integer(value).map(Decimal::from),
    }
}

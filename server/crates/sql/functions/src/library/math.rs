//! Mathematical functions. Those that round are in `rounding`.
//!
//! They compute with DOUBLE, and fail if the result is undefined or overflows.

use kalam_link_core::{DataType, Decimal};

use super::Kind::{Integer, Number};
use super::signature::{BIGINT, BOOLEAN, DOUBLE, INT, Returns};
use super::{Argument, Call, Datum, Function, Type};
use crate::decimal_arithmetic::{self, Arithmetic};
use crate::error::Error;

/// The result type that is FLOAT if all arguments are, and DOUBLE otherwise.
const FLOATING: Returns = Returns::Computed(floating_type);

/// Defines a function of one number from an expression. `check` validates the result.
macro_rules! float_function {
    ($name:literal, $check:expr, |$number:ident| $result:expr) => {
        Function::new($name, &[Number], DOUBLE, |call| {
            let $number = call.double(0)?;
            $check(call, $result)
        })
    };
}

pub(super) const FUNCTIONS: &[Function] = &[
    float_function!("acos", defined, |x| x.acos()).platform_dependent(),
    float_function!("acosh", defined, |x| x.acosh()).platform_dependent(),
    float_function!("asin", defined, |x| x.asin()).platform_dependent(),
    float_function!("asinh", defined, |x| x.asinh()).platform_dependent(),
    float_function!("atan", defined, |x| x.atan()).platform_dependent(),
    float_function!("atanh", defined, |x| x.atanh()).platform_dependent(),
    float_function!("cbrt", defined, |x| x.cbrt()).platform_dependent(),
    float_function!("cos", defined, |x| x.cos()).platform_dependent(),
    float_function!("cosh", defined, |x| x.cosh()).platform_dependent(),
    float_function!("cot", defined, |x| x.tan().recip()).platform_dependent(),
    float_function!("exp", finite, |x| x.exp()).platform_dependent(),
    float_function!("ln", logarithm, |x| x.ln()).platform_dependent(),
    float_function!("log10", logarithm, |x| x.log10()).platform_dependent(),
    float_function!("log2", logarithm, |x| x.log2()).platform_dependent(),
    float_function!("sin", defined, |x| x.sin()).platform_dependent(),
    float_function!("sinh", defined, |x| x.sinh()).platform_dependent(),
    float_function!("tan", defined, |x| x.tan()).platform_dependent(),
    float_function!("tanh", defined, |x| x.tanh()).platform_dependent(),
    float_function!("degrees", finite, |x| x.to_degrees()),
    float_function!("radians", finite, |x| x.to_radians()),
    Function::new("signum", &[Number], FLOATING, |call| {
        call.double(0).map(signum)
    }),
    Function::new("sqrt", &[Number], DOUBLE, |call| match call.double(0)? {
        number if number < 0.0 => Err(Error::argument(
            "cannot take square root of a negative number",
        )),
        number => Ok(Datum::Double(number.sqrt())),
    }),
    Function::new("power pow", &[Number, Number], DOUBLE, power).platform_dependent(),
    Function::new("log", &[Number, Number], DOUBLE, log)
        .optional(1)
        .platform_dependent(),
    Function::new("atan2", &[Number, Number], DOUBLE, |call| {
        Ok(Datum::Double(call.double(0)?.atan2(call.double(1)?)))
    })
    .platform_dependent(),
    Function::new("pi", &[], DOUBLE, |_| {
        Ok(Datum::Double(std::f64::consts::PI))
    })
    .with_kernel(),
    Function::new("isnan", &[Number], BOOLEAN, |call| {
        Ok(Datum::Boolean(call.double(0)?.is_nan()))
    })
    .with_kernel(),
    Function::new("iszero", &[Number], BOOLEAN, |call| {
        Ok(Datum::Boolean(call.double(0)? == 0.0))
    })
    .with_kernel(),
    Function::new("nanvl", &[Number, Number], FLOATING, nanvl)
        .accepting_nulls()
        .with_kernel(),
    Function::new("sign", &[Number], Returns::Computed(sign_type), sign),
    Function::new("div", &[Number, Number], Returns::Computed(div_type), div),
    Function::new("gcd", &[Integer, Integer], BIGINT, |call| {
        let divisor = gcd(call.integer(0)?, call.integer(1)?);
        checked(Some(divisor))
    })
    .with_kernel(),
    Function::new("lcm", &[Integer, Integer], BIGINT, |call| {
        let (a, b) = (call.integer(0)?, call.integer(1)?);
        let reduced = a.unsigned_abs() / gcd(a, b).max(1);
        checked(reduced.checked_mul(b.unsigned_abs()))
    })
    .with_kernel(),
    Function::new("factorial", &[Integer], BIGINT, |call| {
        let number = u64::try_from(call.integer(0)?)
            .map_err(|_| Error::argument("factorial of a negative number is undefined"))?;
        checked((1..=number).try_fold(1, u64::checked_mul))
    })
    .with_kernel(),
    Function::new(
        "width_bucket",
        &[Number, Number, Number, Integer],
        INT,
        width_bucket,
    ),
];

fn floating_type(arguments: &[Argument<'_>]) -> Option<Type> {
    let has_only = |accepted: &[Type]| arguments.iter().all(|own| accepted.contains(&own.ty));
    let float = Type::Of(DataType::Float);
    Some(if has_only(&[float]) {
        float
    } else if has_only(&[float, Type::Unknown]) {
        Type::Unknown
    } else {
        Type::Of(DataType::Double)
    })
}

/// Returns whether all arguments satisfy `test`.
fn all_satisfy(call: &Call<'_>, test: fn(f64) -> bool) -> bool {
    (0..call.arguments.len()).all(|index| call.double(index).is_ok_and(test))
}

/// Rejects the result for arguments outside the function's domain.
fn defined(call: &Call<'_>, result: f64) -> Result<Datum<'static>, Error> {
    if result.is_nan() && all_satisfy(call, |number| !number.is_nan()) {
        let name = call.function.name();
        return Err(Error::argument(format!(
            "the input of {name}() is out of range"
        )));
    }
    Ok(Datum::Double(result))
}

/// Works like [`defined`], and also rejects an overflow.
fn finite(call: &Call<'_>, result: f64) -> Result<Datum<'static>, Error> {
    if result.is_infinite() && all_satisfy(call, f64::is_finite) {
        return Err(Error::out_of_range(DataType::Double));
    }
    defined(call, result)
}

/// Rejects the result if the number or the base is not positive, or if the base is 1.
fn logarithm(call: &Call<'_>, result: f64) -> Result<Datum<'static>, Error> {
    if !all_satisfy(call, |number| number > 0.0 || number.is_nan()) {
        return Err(Error::argument(
            "cannot take logarithm of zero or a negative number",
        ));
    }
    if call.arguments.len() == 2 && call.double(0)? == 1.0 {
        return Err(Error::DivisionByZero);
    }
    Ok(Datum::Double(result))
}

const fn signum(number: f64) -> Datum<'static> {
    Datum::Double(if number == 0.0 { 0.0 } else { number.signum() })
}

fn checked(number: Option<u64>) -> Result<Datum<'static>, Error> {
    let number = number.and_then(|number| i64::try_from(number).ok());
    number.map(Datum::Integer).ok_or(Error::Overflow)
}

fn gcd(a: i64, b: i64) -> u64 {
    let (mut a, mut b) = (a.unsigned_abs(), b.unsigned_abs());
    while b != 0 {
        (a, b) = (b, a % b);
    }
    a
}

fn power<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (base, exponent) = (call.double(0)?, call.double(1)?);
    if base == 0.0 && exponent < 0.0 {
        return Err(Error::argument(
            "zero raised to a negative power is undefined",
        ));
    }
    finite(call, base.powf(exponent))
}

fn log<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let number = call.double(call.arguments.len() - 1)?;
    let base = match call.arguments.len() {
        1 => 10.0,
        _ => call.double(0)?,
    };
    // A quotient of two logarithms is not exact for powers of the base: log(1000) would be 2.9999999999999996.
    let result = if base == 10.0 {
        number.log10()
    } else if base == 2.0 {
        number.log2()
    } else {
        number.log(base)
    };
    logarithm(call, result)
}

fn nanvl<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let is_nan = !call.arguments[0].is_null() && call.double(0)?.is_nan();
    let chosen = usize::from(is_nan);
    if call.arguments[chosen].is_null() {
        return Ok(Datum::Null);
    }
    call.double(chosen).map(Datum::Double)
}

fn sign_type(arguments: &[Argument<'_>]) -> Option<Type> {
    Some(match arguments[0].ty {
        Type::Of(DataType::Decimal { .. }) => Type::Of(DataType::Decimal {
            precision: 1,
            scale: 0,
        }),
        other => other,
    })
}

fn sign<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    Ok(match call.arguments[0] {
        Datum::Integer(number) => Datum::Integer(number.signum()),
        Datum::Decimal(number) => Datum::Decimal(Decimal::from(number.unscaled().signum() as i64)),
        _ => match call.double(0)? {
            number if number.is_nan() => Datum::Double(0.0),
            number => signum(number),
        },
    })
}

fn div_type(arguments: &[Argument<'_>]) -> Option<Type> {
    let mut result = DataType::BigInt;
    for argument in arguments {
        match argument.ty {
            Type::Unknown => return Some(Type::Unknown),
            Type::Of(DataType::Float | DataType::Double) => return None,
            Type::Of(DataType::Decimal { .. }) => {
                result = DataType::Decimal {
                    precision: Decimal::PRECISION_MAX,
                    scale: 0,
                }
            }
            _ => {}
        }
    }
    Some(Type::Of(result))
}

/// Divides and truncates towards zero.
fn div<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (dividend, divisor) = (call.decimal(0)?, call.decimal(1)?);
    let scale = dividend.scale().max(divisor.scale());
    let rest = decimal_arithmetic::compute(Arithmetic::Remainder, dividend, divisor, scale)?;
    let multiple = decimal_arithmetic::compute(Arithmetic::Subtract, dividend, rest, scale)?;
    let quotient = decimal_arithmetic::compute(Arithmetic::Divide, multiple, divisor, 0)?;
    if call.result != Type::Of(DataType::BigInt) {
        return Ok(Datum::Decimal(quotient));
    }
    i64::try_from(quotient.unscaled())
        .map(Datum::Integer)
        .map_err(|_| Error::Overflow)
}

/// Evaluates `width_bucket(value, low, high, count)`. Exact numbers are not rounded, so a value on the boundary of two
/// buckets is always in the second.
fn width_bucket<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let (value, low, high) = (call.double(0)?, call.double(1)?, call.double(2)?);
    let count = call.integer(3)?;
    if count < 1 || value.is_nan() || !low.is_finite() || !high.is_finite() || low == high {
        return Err(Error::argument(
            "width_bucket() needs a number, two different finite bounds, and a count above zero",
        ));
    }
    let fraction = (value - low) / (high - low);
    let buckets_before = match (call.decimal(0), call.decimal(1), call.decimal(2)) {
        _ if fraction < 0.0 => return Ok(Datum::Integer(0)),
        _ if fraction >= 1.0 => count,
        (Ok(value), Ok(low), Ok(high)) => exact_buckets(value, low, high, count)?,
        _ => ((count as f64 * (value - low) / (high - low)) as i64).min(count - 1),
    };
    checked(Some(buckets_before.unsigned_abs() + 1))
}

/// Returns `floor(count * (value - low) / (high - low))` for a value between the bounds.
fn exact_buckets(value: Decimal, low: Decimal, high: Decimal, count: i64) -> Result<i64, Error> {
    let scale = value.scale().max(low.scale()).max(high.scale());
    let from_low = |number| decimal_arithmetic::compute(Arithmetic::Subtract, number, low, scale);
    let scaled = ethnum::I256::new(from_low(value)?.unscaled()) * ethnum::I256::from(count);
    Ok((scaled / ethnum::I256::new(from_low(high)?.unscaled())).as_i64())
}

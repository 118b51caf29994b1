//! `round`, `trunc`, `ceil` and `floor`. A decimal stays exact, and loses the decimal places that were removed.

use kalam_link_core::{DataType, Decimal};

use super::Kind::{Integer, Number};
use super::signature::{DOUBLE, Returns};
use super::{Argument, Call, Datum, Function, Type};
use crate::cast::exact_double;
use crate::error::Error;

const WHOLE: Returns = Returns::Computed(whole_type);

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new(
        "round",
        &[Number, Integer],
        Returns::Computed(round_type),
        |call| match call.arguments {
            [Datum::Float(_) | Datum::Double(_)] => {
                Ok(Datum::Double(call.double(0)?.round_ties_even()))
            }
            _ => rounded(call, Direction::Nearest),
        },
    )
    .optional(1)
    .with_kernel(),
    Function::new(
        "trunc",
        &[Number, Integer],
        Returns::Computed(trunc_type),
        |call| rounded(call, Direction::TowardsZero),
    )
    .optional(1)
    .with_kernel(),
    Function::new("ceil ceiling", &[Number], WHOLE, |call| {
        rounded(call, Direction::Up)
    })
    .with_kernel(),
    Function::new("floor", &[Number], WHOLE, |call| {
        rounded(call, Direction::Down)
    })
    .with_kernel(),
];

/// The step before a DOUBLE that is a decimal in PostgreSQL, such as `100 * avg(n)`, is rounded to a whole number. It moves
/// 28.999999999999996 to 29, and 28.499999999999996 to 28.5.
pub static REMOVE_NOISE: Function = Function::new("remove_noise", &[Number], DOUBLE, |call| {
    // A greater tolerance would move the epoch of 23:59:59.999999 to the next day.
    Ok(Datum::Double(snap_to_boundary(
        call.double(0)?,
        f64::EPSILON,
    )))
});

/// Returns whether a function removes decimal places.
#[must_use]
pub fn is_rounding(name: &str) -> bool {
    matches!(name, "ceil" | "floor" | "round" | "trunc")
}

/// The way in which removed digits change the last kept digit.
#[derive(Clone, Copy)]
enum Direction {
    /// Ties are rounded away from zero.
    Nearest,
    TowardsZero,
    Up,
    Down,
}

impl Direction {
    fn whole(self, number: f64) -> f64 {
        match self {
            Self::Nearest => number.round(),
            Self::TowardsZero => number.trunc(),
            Self::Up => number.ceil(),
            Self::Down => number.floor(),
        }
    }
}

fn decimal(precision: u8, scale: u8) -> Option<Type> {
    let precision = precision.clamp(1, Decimal::PRECISION_MAX);
    Some(Type::Of(DataType::Decimal { precision, scale }))
}

/// Returns the scale that is left of `scale`, or `None` if the number of places is not a constant.
fn kept_scale(arguments: &[Argument<'_>], scale: u8) -> Option<u8> {
    match arguments.get(1).map(|places| &places.constant) {
        None => Some(0),
        Some(Some(Datum::Integer(places))) => Some((*places).clamp(0, scale.into()) as u8),
        Some(_) => None,
    }
}

fn has_unknown(arguments: &[Argument<'_>]) -> bool {
    arguments.iter().any(|own| own.ty == Type::Unknown)
}

fn round_type(arguments: &[Argument<'_>]) -> Option<Type> {
    let Type::Of(DataType::Decimal { precision, scale }) = arguments[0].ty else {
        return Some(arguments[0].ty);
    };
    let rounds_to_tens = matches!(
        arguments.get(1).and_then(|places| places.constant.as_ref()),
        Some(Datum::Integer(places)) if (-i64::from(precision)..0).contains(places)
    );
    match kept_scale(arguments, scale) {
        _ if has_unknown(arguments) => Some(Type::Unknown),
        Some(kept) => decimal(precision + u8::from(scale == 0 && rounds_to_tens), kept),
        None => decimal(precision + 1, scale),
    }
}

fn trunc_type(arguments: &[Argument<'_>]) -> Option<Type> {
    let Type::Of(DataType::Decimal { precision, scale }) = arguments[0].ty else {
        return whole_type(arguments);
    };
    match kept_scale(arguments, scale) {
        _ if has_unknown(arguments) => Some(Type::Unknown),
        Some(kept) => decimal(precision - scale + kept, kept),
        None => decimal(precision, scale),
    }
}

fn whole_type(arguments: &[Argument<'_>]) -> Option<Type> {
    match arguments[0].ty {
        Type::Of(DataType::Decimal { precision, scale }) => {
            decimal(precision - scale + u8::from(scale > 0), 0)
        }
        own @ (Type::Unknown | Type::Of(DataType::Float)) => Some(own),
        _ => Some(Type::Of(DataType::Double)),
    }
}

fn rounded<'a>(call: &Call<'a>, direction: Direction) -> Result<Datum<'a>, Error> {
    let places = call.optional(1, Call::integer)?.unwrap_or(0);
    let places = i32::try_from(places).map_err(|_| call.unsupported())?;
    let integer = || -> Result<i64, Error> {
        let whole = rounded_exactly(call.decimal(0)?, places, direction, 0)?;
        i64::try_from(whole.unscaled()).map_err(|_| Error::Overflow)
    };
    Ok(match (&call.arguments[0], call.result) {
        // A FLOAT is scaled with 32 bits, as the planner's kernel does.
        (Datum::Float(number), _) => {
            let factor = 10_f32.powi(places);
            Datum::Float(direction.whole(f64::from(*number * factor)) as f32 / factor)
        }
        (Datum::Integer(_), Type::Of(DataType::Double)) if call.arguments.len() == 2 => {
            Datum::Double(exact_double(integer()?, call.function.name())?)
        }
        (_, Type::Of(DataType::Double)) => {
            Datum::Double(rounded_double(call.double(0)?, places, direction))
        }
        (_, Type::Of(DataType::Decimal { scale, .. })) => {
            Datum::Decimal(rounded_exactly(call.decimal(0)?, places, direction, scale)?)
        }
        _ => Datum::Integer(integer()?),
    })
}

/// Rounds the decimal that a DOUBLE stands for, because PostgreSQL accepts a number of places only for decimals. For example,
/// the average 1.005 is rounded to 1.01, although its DOUBLE is slightly less.
fn rounded_double(number: f64, places: i32, direction: Direction) -> f64 {
    /// The relative error of a few operations.
    const NOISE: f64 = 2.0 * f64::EPSILON;
    if places == 0 {
        return direction.whole(number);
    }
    let unit = 10_f64.powi(places.saturating_abs().min(f64::MAX_10_EXP));
    let scaled = if places > 0 {
        number * unit
    } else {
        number / unit
    };
    if !scaled.is_finite() {
        return number;
    }
    let whole = direction.whole(snap_to_boundary(scaled, NOISE));
    if places > 0 {
        whole / unit
    } else {
        whole * unit
    }
}

/// Returns the nearest multiple of 0.5 if its relative distance is at most `noise`, and otherwise `number`.
fn snap_to_boundary(number: f64, noise: f64) -> f64 {
    /// Above this, the noise is no longer small compared with the last kept digit.
    const NUMBER_MAX: f64 = 1e13;
    let boundary = (number * 2.0).round() / 2.0;
    if number.abs() < NUMBER_MAX && (number - boundary).abs() <= number.abs() * noise {
        boundary
    } else {
        number
    }
}

/// Rounds to `places` decimal places, and returns the result with `scale` or fewer places.
fn rounded_exactly(
    number: Decimal,
    places: i32,
    direction: Direction,
    scale: u8,
) -> Result<Decimal, Error> {
    let scale = scale.min(number.scale());
    let removed = i32::from(number.scale()).saturating_sub(places).max(0);
    let Some(unit) = 10_i128.checked_pow(removed.unsigned_abs()) else {
        return Decimal::new(0, scale).ok_or(Error::Overflow);
    };
    let (units, rest) = (number.unscaled() / unit, number.unscaled() % unit);
    let step = match direction {
        Direction::Nearest if rest.abs() >= unit - rest.abs() => rest.signum(),
        Direction::Nearest | Direction::TowardsZero => 0,
        Direction::Up => rest.signum().max(0),
        Direction::Down => rest.signum().min(0),
    };
    let dropped = 10_i128.pow((number.scale() - scale).into());
    let unscaled = (units + step).checked_mul(unit / dropped);
    unscaled
        .and_then(|unscaled| Decimal::new(unscaled, scale))
        .ok_or(Error::Overflow)
}

//! `round`, `trunc`, `ceil` and `floor`. A decimal stays exact, and loses the decimal places that were removed.

use kalam_link_core::{DataType, Decimal};

use super::Kind::{Integer, Number};
use super::signature::Returns;
use super::{Argument, Call, Datum, Function, Type};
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

/// The way in which removed digits change the last kept digit.
#[derive(Clone, Copy)]
enum Direction {
    /// Ties are rounded away from zero.
    Nearest,
    TowardsZero,
    Up,
    Down,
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
    // A FLOAT is scaled with 32 bits, as the planner's kernel does.
    macro_rules! rounded_float {
        ($number:expr, $ten:expr) => {{
            let factor = $ten.powi(places);
            let scaled = $number * factor;
            let whole = match direction {
                Direction::Nearest => scaled.round(),
                Direction::TowardsZero => scaled.trunc(),
                Direction::Up => scaled.ceil(),
                Direction::Down => scaled.floor(),
            };
            whole / factor
        }};
    }
    Ok(match (&call.arguments[0], call.result) {
        (Datum::Float(number), _) => Datum::Float(rounded_float!(*number, 10_f32)),
        (_, Type::Of(DataType::Double)) => Datum::Double(rounded_float!(call.double(0)?, 10_f64)),
        (_, Type::Of(DataType::Decimal { scale, .. })) => {
            Datum::Decimal(rounded_exactly(call.decimal(0)?, places, direction, scale)?)
        }
        _ => {
            let whole = rounded_exactly(call.decimal(0)?, places, direction, 0)?;
            Datum::Integer(i64::try_from(whole.unscaled()).map_err(|_| Error::Overflow)?)
        }
    })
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

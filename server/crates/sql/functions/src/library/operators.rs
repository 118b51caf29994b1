//! The operators that are evaluated as functions: those on JSON, intervals, regular expressions and bits.

use kalam_link_core::{DataType, Decimal};
use sqlparser::ast::BinaryOperator;

use super::Kind::{self, Any, Integer, Pattern, Text, Timestamp};
use super::date_time::{timestamp, timestamp_type};
use super::regexp::is_match;
use super::signature::{BOOLEAN, BYTES, INTERVAL, LIKE_FIRST, Returns, TEXT, TIMESTAMP};
use super::{Argument, Call, Datum, Function, Interval, Type, named};
use crate::coerce::time::DAY_MICROS;
use crate::error::Error;
use crate::result_types::comparison_type;

const JSON: Type = Type::Of(DataType::Json);
const DATE: Type = Type::Of(DataType::Date);
const TIME: Type = Type::Of(DataType::Time);
const WIDER_INTEGER: Returns = Returns::Computed(wider_integer);
const SUM: Returns = Returns::Computed(sum_type);

/// Returns the function behind a binary operator, if the operator is one for these operand types.
#[must_use]
pub fn binary(operator: &BinaryOperator, left: Type, right: Type) -> Option<&'static Function> {
    use BinaryOperator as Op;
    let has_interval = left == Type::Interval || right == Type::Interval;
    let has_timestamp = [left, right]
        .iter()
        .any(|ty| matches!(ty, Type::Of(DataType::Timestamp | DataType::DateTime)));
    Some(match operator {
        Op::HashArrow => named("jsonb_at_path"),
        Op::HashLongArrow => named("jsonb_text_at_path"),
        Op::AtArrow => named("jsonb_contains"),
        Op::ArrowAt => named("jsonb_contained"),
        Op::Question => named("jsonb_exists"),
        Op::QuestionPipe => named("jsonb_exists_any"),
        Op::QuestionAnd => named("jsonb_exists_all"),
        Op::HashMinus => named("jsonb_delete_path"),
        Op::Minus if left == JSON => named("jsonb_delete"),
        Op::Multiply if has_interval => &MULTIPLY_INTERVAL,
        Op::Divide if left == Type::Interval => &DIVIDE_INTERVAL,
        Op::Plus if has_interval => &ADD_INTERVAL,
        Op::Minus if right == Type::Interval => &SUBTRACT_INTERVAL,
        Op::Minus if has_timestamp && left.is_time() && right.is_time() => &SUBTRACT_TIMESTAMPS,
        Op::Minus if [left, right] == [TIME; 2] => &SUBTRACT_TIMES,
        Op::Plus if [[left, right], [right, left]].contains(&[DATE, TIME]) => &ADD_TIME,
        Op::StringConcat if [left, right] == [Type::Of(DataType::Bytes); 2] => &CONCAT_BYTES,
        Op::BitwiseXor => named("power"),
        Op::PGRegexMatch => &MATCHES,
        Op::PGRegexIMatch => &MATCHES_IGNORING_CASE,
        Op::PGRegexNotMatch => &DOES_NOT_MATCH,
        Op::PGRegexNotIMatch => &DOES_NOT_MATCH_IGNORING_CASE,
        Op::BitwiseAnd => &BIT_AND,
        Op::BitwiseOr => &BIT_OR,
        Op::PGBitwiseXor => &BIT_XOR,
        Op::PGBitwiseShiftLeft => &SHIFT_LEFT,
        Op::PGBitwiseShiftRight => &SHIFT_RIGHT,
        _ => return None,
    })
}

/// Returns whether a string literal stands for an interval, given its operator and the type of the other operand.
#[must_use]
pub fn is_interval_operand(operator: &BinaryOperator, text: &str, other: Type) -> bool {
    let takes_interval = match other {
        Type::Interval | Type::Of(DataType::Timestamp | DataType::DateTime) => {
            matches!(operator, BinaryOperator::Plus | BinaryOperator::Minus)
        }
        // `time - '10:00'` is the difference of two times.
        Type::Of(DataType::Time) => *operator == BinaryOperator::Plus,
        _ => false,
    };
    takes_interval && Interval::parse(text).is_some()
}

/// The functions that the planner's syntax rewrites call by name.
pub(super) const FUNCTIONS: &[Function] = &[Function::new(
    "bitwise_not",
    &[Integer],
    LIKE_FIRST,
    |call| Ok(Datum::Integer(!call.integer(0)?)),
)];

/// An interval literal, or a cast of a string to INTERVAL.
pub static TO_INTERVAL: Function = Function::new("interval", &[Kind::Interval], INTERVAL, |call| {
    call.interval(0).map(Datum::Interval)
});

/// The conversion of an interval to the string that a client receives.
pub static INTERVAL_TEXT: Function =
    Function::new("interval_text", &[Kind::Interval], TEXT, |call| {
        Ok(Datum::text(call.interval(0)?.to_string()))
    });

/// The conversion of an interval to the number by which it is compared.
pub static INTERVAL_LENGTH: Function = Function::new(
    "interval_length",
    &[Kind::Interval],
    Returns::Fixed(Type::Of(DataType::Decimal {
        precision: Decimal::PRECISION_MAX,
        scale: 0,
    })),
    |call| {
        let length = Decimal::new(call.interval(0)?.length(), 0);
        length.map(Datum::Decimal).ok_or(Error::Overflow)
    },
);

static MULTIPLY_INTERVAL: Function = Function::new(
    "multiply_interval",
    &[Any, Any],
    Returns::Computed(scaled_type),
    |call| {
        let at = interval_index(call);
        let factor = call.double(1 - at)?;
        let product = call.interval(at)?.scaled(|part| part * factor);
        product.map(Datum::Interval)
    },
);

static DIVIDE_INTERVAL: Function = Function::new(
    "divide_interval",
    &[Any, Any],
    Returns::Computed(scaled_type),
    |call| match call.double(1)? {
        0.0 => Err(Error::DivisionByZero),
        divisor => {
            let quotient = call.interval(0)?.scaled(|part| part / divisor);
            quotient.map(Datum::Interval)
        }
    },
);

static ADD_INTERVAL: Function = Function::new("add_interval", &[Any, Any], SUM, |call| {
    let at = interval_index(call);
    add(call, 1 - at, call.interval(at)?)
})
.with_kernel();

static SUBTRACT_INTERVAL: Function = Function::new("subtract_interval", &[Any, Any], SUM, |call| {
    add(
        call,
        0,
        call.interval(1)?.negated().ok_or(Error::TimeOverflow)?,
    )
})
.with_kernel();

static SUBTRACT_TIMESTAMPS: Function = Function::new(
    "subtract_timestamps",
    &[Timestamp, Timestamp],
    INTERVAL,
    |call| Interval::between(call.timestamp(1)?, call.timestamp(0)?).map(Datum::Interval),
)
.with_kernel();

static SUBTRACT_TIMES: Function =
    Function::new(
        "subtract_times",
        &[Any, Any],
        INTERVAL,
        |call| match *call.arguments {
            [Datum::Time(end), Datum::Time(start)] => {
                Interval::between(start, end).map(Datum::Interval)
            }
            _ => Err(call.unsupported()),
        },
    );

static ADD_TIME: Function = Function::new("add_time", &[Any, Any], TIMESTAMP, |call| {
    let micros = match *call.arguments {
        [_, Datum::Time(time)] => call.timestamp(0)?.checked_add(time),
        [Datum::Time(time), _] => call.timestamp(1)?.checked_add(time),
        _ => return Err(call.unsupported()),
    };
    micros.map(Datum::Timestamp).ok_or(Error::TimeOverflow)
});

pub static NEGATE_INTERVAL: Function =
    Function::new("negate_interval", &[Kind::Interval], INTERVAL, |call| {
        let negated = call.interval(0)?.negated();
        negated.map(Datum::Interval).ok_or(Error::TimeOverflow)
    });

static CONCAT_BYTES: Function =
    Function::new("concat_bytes", &[Kind::Bytes, Kind::Bytes], BYTES, |call| {
        let parts = [call.bytes(0)?, call.bytes(1)?];
        call.check_size(parts[0].len() + parts[1].len())?;
        Ok(Datum::Bytes(parts.concat().into()))
    });

/// Defines a regular expression operator from its flags and its result for a match.
macro_rules! match_operator {
    ($name:literal, $flags:literal, $on_match:literal) => {
        Function::new($name, &[Text, Pattern], BOOLEAN, |call| {
            let results = [!$on_match, $on_match];
            Ok(Datum::Boolean(
                results[usize::from(is_match(call, $flags)?)],
            ))
        })
        .with_kernel()
    };
}

pub static MATCHES: Function = match_operator!("~", "", true);
pub static MATCHES_IGNORING_CASE: Function = match_operator!("~*", "i", true);
static DOES_NOT_MATCH: Function = match_operator!("!~", "", false);
static DOES_NOT_MATCH_IGNORING_CASE: Function = match_operator!("!~*", "i", false);

/// Defines a bitwise operator from an expression that is valid for each integer type.
macro_rules! bit_operator {
    ($name:literal, |$a:ident, $b:ident| $result:expr) => {
        Function::new($name, &[Integer, Integer], WIDER_INTEGER, |call| {
            let (left, right) = (call.integer(0)?, call.integer(1)?);
            Ok(Datum::Integer(match call.result {
                Type::Of(DataType::SmallInt) => {
                    let ($a, $b) = (left as i16, right as i16);
                    i64::from($result)
                }
                Type::Of(DataType::Int) => {
                    let ($a, $b) = (left as i32, right as i32);
                    i64::from($result)
                }
                _ => {
                    let ($a, $b) = (left, right);
                    $result
                }
            }))
        })
        .with_kernel()
    };
}

static BIT_AND: Function = bit_operator!("&", |a, b| a & b);
static BIT_OR: Function = bit_operator!("|", |a, b| a | b);
static BIT_XOR: Function = bit_operator!("#", |a, b| a ^ b);
static SHIFT_LEFT: Function = bit_operator!("<<", |a, b| a.wrapping_shl(b as u32));
static SHIFT_RIGHT: Function = bit_operator!(">>", |a, b| a.wrapping_shr(b as u32));

fn wider_integer(arguments: &[Argument<'_>]) -> Option<Type> {
    match (arguments[0].ty, arguments[1].ty) {
        (Type::Of(left), Type::Of(right)) => comparison_type(left, right).map(Type::Of),
        _ => Some(Type::Unknown),
    }
}

/// Returns the type of the operand that is combined with an interval.
fn other_operand(arguments: &[Argument<'_>]) -> Type {
    arguments[usize::from(arguments[0].ty == Type::Interval)].ty
}

fn scaled_type(arguments: &[Argument<'_>]) -> Option<Type> {
    let is_number = Kind::Number.accepts(other_operand(arguments));
    is_number.then_some(Type::Interval)
}

fn sum_type(arguments: &[Argument<'_>]) -> Option<Type> {
    match other_operand(arguments) {
        own @ (Type::Interval | Type::Of(DataType::Time)) => Some(own),
        own => own.is_time().then(|| timestamp_type(own)),
    }
}

/// Returns the index of an operand that is an interval.
fn interval_index(call: &Call<'_>) -> usize {
    usize::from(matches!(call.arguments[1], Datum::Interval(_)))
}

/// Adds an interval to the argument at `index`.
fn add<'a>(call: &Call<'a>, index: usize, interval: Interval) -> Result<Datum<'a>, Error> {
    match call.arguments[index] {
        Datum::Interval(own) => own
            .plus(interval)
            .map(Datum::Interval)
            .ok_or(Error::TimeOverflow),
        Datum::Time(micros) => {
            let moved = micros + interval.micros % DAY_MICROS;
            Ok(Datum::Time(moved.rem_euclid(DAY_MICROS)))
        }
        _ => Ok(timestamp(call, interval.added_to(call.timestamp(index)?)?)),
    }
}

//! Decimal arithmetic: the precision, scale and value of a result. Queries use it with and without the planner.
//!
//! A result is exact as long as its type has fewer than 38 digits. Beyond that, the scale is reduced to make room for
//! the integer part, as in SQL Server, but not below 18. Ties are rounded away from zero. A value that does not fit is
//! an error.

use std::fmt::{Display, LowerExp};
use std::sync::LazyLock;

use ethnum::I256;
use kalam_link_core::{DataType, Decimal, Value};

use crate::error::Error;

const PRECISION_MAX: u8 = Decimal::PRECISION_MAX;

/// The scale range of a rounded result. At the minimum scale, every BIGINT fits into the integer part.
pub const ROUNDED_SCALE_MIN: u8 = 18;
const ROUNDED_SCALE_MAX: u8 = 20;

/// The number of integer digits at which a dividend, such as a DECIMAL(38,0), gets the smaller quotient scale
/// [`HUGE_QUOTIENT_SCALE`].
const HUGE_WHOLE_DIGITS: u8 = 38;
const HUGE_QUOTIENT_SCALE: u8 = 10;

/// The scale of a number of seconds with microseconds.
const MICROSECOND_SCALE: u8 = 6;

/// The precision and scale of a DECIMAL that declares neither.
pub const DECIMAL_PRECISION_DEFAULT: u8 = PRECISION_MAX;
pub const DECIMAL_SCALE_DEFAULT: u8 = 10;

/// An arithmetic operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// The number of digits that DataFusion adds to the precision and the scale of an average.
pub const AVERAGE_DIGITS: u8 = 4;

/// The precision and scale of a decimal type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PrecisionScale {
    pub precision: u8,
    pub scale: u8,
}

impl PrecisionScale {
    /// Returns the smallest type that holds `number` at its own scale.
    #[must_use]
    pub fn of(number: Decimal) -> Self {
        let log = number.unscaled().unsigned_abs().checked_ilog10();
        let digits = log.map_or(1, |log| log as u8 + 1);
        let scale = number.scale();
        Self {
            precision: digits.max(scale),
            scale,
        }
    }

    /// Returns the decimal type that holds every value of an integer or decimal type.
    #[must_use]
    pub const fn of_type(data_type: DataType) -> Option<Self> {
        let (precision, scale) = match data_type {
            DataType::SmallInt => (5, 0),
            DataType::Int => (10, 0),
            DataType::BigInt => (20, 0),
            DataType::Decimal { precision, scale } => (precision, scale),
            _ => return None,
        };
        Some(Self { precision, scale })
    }

    #[must_use]
    pub const fn data_type(self) -> DataType {
        DataType::Decimal {
            precision: self.precision,
            scale: self.scale,
        }
    }

    /// Returns the number of digits before the decimal point.
    #[must_use]
    pub const fn integer_digits(self) -> u8 {
        self.precision.saturating_sub(self.scale)
    }

    /// Returns the common supertype of the two types.
    #[must_use]
    pub fn common(self, other: Self) -> Self {
        self.fit_precision(
            other,
            self.integer_digits().max(other.integer_digits()),
            self.scale.max(other.scale),
        )
    }

    /// Returns the type to which `avg` widens its argument, so that its result has the scale of a quotient.
    #[must_use]
    pub fn averaged(self) -> Self {
        let quotient = self.result(Arithmetic::Divide, Self::of(1.into()));
        let scale = self.scale.max(quotient.scale - AVERAGE_DIGITS);
        let precision = (self.integer_digits() + scale).min(Decimal::PRECISION_MAX);
        Self { precision, scale }
    }

    /// Returns the result type of `self operator other`.
    #[must_use]
    pub fn result(self, operator: Arithmetic, other: Self) -> Self {
        let (left, right) = (self.integer_digits(), other.integer_digits());
        let larger_scale = self.scale.max(other.scale);
        let (whole, scale) = match operator {
            Arithmetic::Add | Arithmetic::Subtract => (left.max(right) + 1, larger_scale),
            Arithmetic::Multiply => (left + right + 1, self.scale + other.scale),
            Arithmetic::Remainder => (left.min(right), larger_scale),
            Arithmetic::Divide if left == HUGE_WHOLE_DIGITS => (left, HUGE_QUOTIENT_SCALE),
            Arithmetic::Divide => {
                let whole = left + other.scale;
                (whole, rounded_scale(whole).max(self.scale))
            }
        };
        self.fit_precision(other, whole, scale)
    }

    /// Returns the type closest to `whole` integer digits and `scale` that fits into 38 digits, for a result computed
    /// from `self` and `other`.
    fn fit_precision(self, other: Self, whole: u8, scale: u8) -> Self {
        if whole + scale < PRECISION_MAX {
            return Self {
                precision: (whole + scale).max(1),
                scale,
            };
        }
        // An operand declared as, for example, DECIMAL(38,30) has an explicitly chosen scale, which is preserved.
        let chosen = [self, other]
            .into_iter()
            .filter(|own| own.precision == PRECISION_MAX);
        let kept = chosen.fold(rounded_scale(whole), |kept, own| kept.max(own.scale));
        let scale = if scale > ROUNDED_SCALE_MAX {
            scale.min(kept)
        } else {
            scale
        };
        Self {
            precision: PRECISION_MAX,
            scale,
        }
    }
}

/// Returns the result type of a cast to DECIMAL without a precision. The scale grows to keep every digit of a decimal, or
/// of a `literal`, which may also be a parameter.
#[must_use]
pub fn unconstrained_decimal(input: Option<DataType>, literal: Option<&Value>) -> DataType {
    let scale = match (input, literal) {
        (Some(DataType::Decimal { scale, .. }), _) => scale,
        (_, Some(Value::Text(text))) => text.trim().parse().map_or(0, Decimal::scale),
        (_, Some(Value::Double(number))) => format!("{number:e}").parse().map_or(0, Decimal::scale),
        _ => 0,
    };
    DataType::Decimal {
        precision: DECIMAL_PRECISION_DEFAULT,
        scale: scale.max(DECIMAL_SCALE_DEFAULT),
    }
}

/// Returns the type that replaces the default one in `round(x::numeric, places)` and `trunc`, if the default has too few places.
#[must_use]
pub fn decimal_for_places(places: i64) -> Option<DataType> {
    (places > i64::from(DECIMAL_SCALE_DEFAULT)).then(|| DataType::Decimal {
        precision: PRECISION_MAX,
        scale: places.clamp(ROUNDED_SCALE_MIN.into(), PRECISION_MAX.into()) as u8,
    })
}

fn rounded_scale(whole: u8) -> u8 {
    PRECISION_MAX
        .saturating_sub(whole)
        .clamp(ROUNDED_SCALE_MIN, ROUNDED_SCALE_MAX)
}

/// Computes `left operator right`, rounded to `scale`.
pub fn compute(
    operator: Arithmetic,
    left: Decimal,
    right: Decimal,
    scale: u8,
) -> Result<Decimal, Error> {
    if right.unscaled() == 0 && matches!(operator, Arithmetic::Divide | Arithmetic::Remainder) {
        return Err(Error::DivisionByZero);
    }
    // The product of two 38-digit numbers, and the sum of two such products, fit into 256 bits.
    let (a, b) = (I256::new(left.unscaled()), I256::new(right.unscaled()));
    let larger_scale = left.scale().max(right.scale());
    let aligned = |number: Decimal| {
        I256::new(number.unscaled()) * power_of_ten(larger_scale - number.scale())
    };
    let (exact, exact_scale) = match operator {
        Arithmetic::Add => (aligned(left) + aligned(right), larger_scale),
        Arithmetic::Subtract => (aligned(left) - aligned(right), larger_scale),
        Arithmetic::Remainder => (aligned(left) % aligned(right), larger_scale),
        Arithmetic::Multiply => (a * b, left.scale() + right.scale()),
        Arithmetic::Divide => {
            let result = narrowed(quotient(a, b, left.scale(), scale + right.scale()), scale)?;
            return without_underflow(result, a != I256::ZERO && left.scale() < ROUNDED_SCALE_MIN);
        }
    };
    if exact_scale == scale {
        return narrowed(Some(exact), scale);
    }
    let result = narrowed(quotient(exact, I256::ONE, exact_scale, scale), scale)?;
    without_underflow(
        result,
        exact != I256::ZERO && (larger_scale + 1..=scale).contains(&ROUNDED_SCALE_MIN),
    )
}

/// Fails if a result that is known not to be 0 was rounded to 0. That is not known if an operand has 18 or more places, because
/// the operand can be the rounding error of an earlier quotient, as in `(a / 3 * 3 - a) / n`.
fn without_underflow(result: Decimal, is_nonzero: bool) -> Result<Decimal, Error> {
    if is_nonzero && result.unscaled() == 0 {
        return Err(Error::argument(format!(
            "a result is too small for {} decimal places: cast an operand to DOUBLE",
            result.scale()
        )));
    }
    Ok(result)
}

/// Computes `dividend / divisor`, rescaled from scale `from` to scale `to` and rounded.
fn quotient(dividend: I256, divisor: I256, from: u8, to: u8) -> Option<I256> {
    let (dividend, divisor) = match to.checked_sub(from) {
        Some(more) => (with_zeros(dividend, more)?, divisor),
        None => (dividend, with_zeros(divisor, from - to)?),
    };
    let whole = dividend / divisor;
    let rest = (dividend - whole * divisor).abs();
    let is_half = rest >= divisor.abs() - rest;
    Some(if is_half {
        whole + dividend.signum() * divisor.signum()
    } else {
        whole
    })
}

fn with_zeros(number: I256, zeros: u8) -> Option<I256> {
    // A checked 256-bit multiplication costs a division, so skip the check when overflow is impossible.
    if zeros <= PRECISION_MAX && i128::try_from(number).is_ok() {
        return Some(number * power_of_ten(zeros));
    }
    number.checked_mul(power_of_ten(zeros))
}

fn power_of_ten(exponent: u8) -> I256 {
    static POWERS: LazyLock<[I256; 2 * PRECISION_MAX as usize + 1]> =
        LazyLock::new(|| std::array::from_fn(|exponent| I256::new(10).pow(exponent as u32)));
    POWERS[usize::from(exponent)]
}

fn narrowed(unscaled: Option<I256>, scale: u8) -> Result<Decimal, Error> {
    let unscaled = unscaled.and_then(|wide| i128::try_from(wide).ok());
    unscaled
        .and_then(|unscaled| Decimal::new(unscaled, scale))
        .ok_or(Error::Overflow)
}

/// Rounds `number` to the nearest value of the type `target`.
pub fn round(number: Decimal, target: PrecisionScale) -> Result<Decimal, Error> {
    let unscaled = quotient(
        number.unscaled().into(),
        I256::ONE,
        number.scale(),
        target.scale,
    );
    let fitting = unscaled.filter(|unscaled| unscaled.abs() < power_of_ten(target.precision));
    narrowed(fitting, target.scale).map_err(|_| Error::out_of_range(target.data_type()))
}

/// Converts a float using its shortest decimal representation: 0.285 rounds to 0.29, although the DOUBLE is slightly
/// less than 0.285.
pub fn from_float(
    number: impl LowerExp + Display,
    target: PrecisionScale,
) -> Result<Decimal, Error> {
    // A tiny number has digits beyond the maximum scale, so fall back to 38 decimal places.
    let shown = format!("{number:e}")
        .parse()
        .or_else(|_| format!("{number:.38}").parse());
    let shown: Decimal = shown.map_err(|_| Error::out_of_range(target.data_type()))?;
    // As in PostgreSQL, 15 digits decide a tie, so 108.52499999999999 is rounded to 108.53. A larger number keeps all of its
    // digits, because the microseconds of an epoch are exact in PostgreSQL.
    let log = shown.unscaled().unsigned_abs().checked_ilog10();
    let digits = log.map_or(1, |log| log as u8 + 1);
    let reliable = PrecisionScale {
        precision: PRECISION_MAX,
        scale: (shown.scale() + f64::DIGITS as u8).saturating_sub(digits),
    };
    if (MICROSECOND_SCALE.max(target.scale + 1)..shown.scale()).contains(&reliable.scale) {
        return round(round(shown, reliable)?, target);
    }
    round(shown, target)
}

/// Returns the nearest DOUBLE.
#[must_use]
pub fn to_double(number: Decimal) -> f64 {
    // Within these limits both operands of the division are exact, so the result is rounded only once.
    const UNSCALED_MAX: u128 = 1 << 53;
    const SCALE_MAX: u8 = 18;
    if number.unscaled().unsigned_abs() <= UNSCALED_MAX && number.scale() <= SCALE_MAX {
        return number.unscaled() as i64 as f64 / 10_i64.pow(number.scale().into()) as f64;
    }
    number
        .to_string()
        .parse()
        .expect("the text of a decimal is a number")
}

/// Returns whether `number` survives a round trip through DOUBLE.
#[must_use]
pub fn fits_double(number: Decimal) -> bool {
    const ALWAYS_BELOW: u128 = 10_u128.pow(f64::DIGITS);
    number.unscaled().unsigned_abs() < ALWAYS_BELOW
        || format!("{:e}", to_double(number)).parse() == Ok(number)
}

/// Parses a numeric literal as a decimal. Returns `None` if the literal is a DOUBLE: it has more than 38 digits, or it has an
/// exponent, is very small or large, and a DOUBLE can represent it. Decimal arithmetic on a number of that magnitude, as in
/// `1e30 / 3` or `1e-9 / 3e9`, would overflow or lose digits.
#[must_use]
pub fn literal(written: &str) -> Option<Decimal> {
    const MODERATE_SCALE_MAX: u8 = 6;
    let number: Decimal = written.parse().ok()?;
    let digits = PrecisionScale::of(number);
    let is_moderate = digits.scale <= MODERATE_SCALE_MAX
        && digits.integer_digits() <= PRECISION_MAX - ROUNDED_SCALE_MIN;
    // `%.17g` prints a DOUBLE with digits that a round trip does not keep.
    let is_printed_double =
        digits.scale > ROUNDED_SCALE_MIN && number.unscaled().unsigned_abs() < 10_u128.pow(17);
    let is_double = !is_moderate && (is_printed_double || fits_double(number));
    (!written.contains(['e', 'E']) || !is_double).then_some(number)
}

/// Parses a string such as `1e3`, which Arrow cannot cast to a decimal. Returns `None` for any other string.
#[must_use]
pub fn with_exponent(text: &str) -> Option<Decimal> {
    text.trim()
        .parse()
        .ok()
        .filter(|_| text.contains(['e', 'E']))
}

/// Returns the number with the lowest scale that holds it exactly.
#[must_use]
pub fn without_trailing_zeros(number: Decimal) -> Decimal {
    let (mut unscaled, mut scale) = (number.unscaled(), number.scale());
    while scale > 0 && unscaled % 10 == 0 {
        (unscaled, scale) = (unscaled / 10, scale - 1);
    }
    Decimal::new(unscaled, scale).expect("the number has no more digits than before")
}

#[cfg(test)]
mod tests;

use proptest::prelude::*;

use super::Arithmetic::{Add, Divide, Multiply, Remainder, Subtract};
use super::*;

fn check(
    left: &str,
    operator: Arithmetic,
    right: &str,
    (precision, scale): (u8, u8),
) -> Result<String, Error> {
    let digits = PrecisionScale { precision, scale };
    let [left, right] = [left, right].map(|text| round(text.parse().unwrap(), digits).unwrap());
    compute(operator, left, right, digits.result(operator, digits).scale)
        .map(|number| number.to_string())
}

#[test]
fn scale_is_reduced_to_fit_the_precision() {
    for (left, operator, right, digits, expected) in [
        ("12", Multiply, "10", (38, 18), "120.000000000000000000"),
        ("1e-18", Multiply, "-0.5", (38, 18), "-0.000000000000000001"),
        ("-2", Divide, "3", (38, 18), "-0.666666666666666667"),
        ("1", Divide, "3", (10, 2), "0.33333333333333333333"),
        (
            "1e25",
            Divide,
            "4",
            (38, 0),
            "2500000000000000000000000.0000000000",
        ),
        (
            "1e-30",
            Multiply,
            "2",
            (38, 30),
            "0.000000000000000000000000000002",
        ),
        ("-7.5", Remainder, "2", (10, 2), "-1.50"),
    ] {
        assert_eq!(
            check(left, operator, right, digits).as_deref(),
            Ok(expected)
        );
    }
}

#[test]
fn integer_digits_are_never_lost() {
    assert_eq!(
        check("1e10", Multiply, "1e10", (38, 18)),
        Err(Error::Overflow)
    );
    assert_eq!(check("9e37", Add, "1e37", (38, 0)), Err(Error::Overflow));
    assert_eq!(check("1", Divide, "0", (38, 0)), Err(Error::DivisionByZero));
}

fn any_decimal() -> impl Strategy<Value = Decimal> {
    (any::<i128>(), 1..=38_u32, 0..=38_u8)
        .prop_map(|(bits, digits, scale)| Decimal::new(bits % 10_i128.pow(digits), scale).unwrap())
}

proptest! {
    #[test]
    fn a_result_fits_its_type(left in any_decimal(), right in any_decimal()) {
        for operator in [Add, Subtract, Multiply, Divide, Remainder] {
            let digits = PrecisionScale::of(left).result(operator, PrecisionScale::of(right));
            match compute(operator, left, right, digits.scale) {
                Ok(number) => prop_assert!(PrecisionScale::of(number).precision <= digits.precision),
                Err(Error::Overflow) => prop_assert_eq!(digits.precision, PRECISION_MAX),
                Err(Error::Argument { .. }) => {
                    let (a, b) = (to_double(left), to_double(right));
                    let size = if operator == Divide { a / b } else { a * b };
                    prop_assert!(size != 0.0 && size.abs() < 10_f64.powi(-i32::from(digits.scale)));
                }
                Err(_) => prop_assert_eq!(right.unscaled(), 0),
            }
        }
    }

    #[test]
    fn conversion_to_double_matches_parsing_the_string(number in any_decimal()) {
        prop_assert_eq!(Ok(to_double(number)), number.to_string().parse());
    }
}

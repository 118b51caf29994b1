use kalam_link::json;

use super::*;

/// Converts a value for a column whose numeric times use the protocol's unit.
fn converted(cell: Cell<'_>, data_type: DataType) -> Result<Json, BadValue> {
    let mut converter = Converter::new(data_type, String::new());
    converter.format.unit = Some(TimeUnit::protocol_default(data_type));
    converter.parameter(cell)
}

#[track_caller]
fn check_texts(data_type: DataType, texts: &[&str], expected: Option<Json>) {
    for text in texts {
        let found = converted(Cell::Text((*text).into()), data_type);
        assert_eq!(found.ok(), expected, "{text}");
    }
}

#[test]
fn numbers_with_thousands_separators_are_parsed_without_rounding() {
    let same = [
        "-1,234,567",
        " -1 234 567 ",
        "−1'234'567.0",
        "-12,34,567",
        "(1,234,567)",
        "1234567-",
        "-1.234567E+6",
    ];
    check_texts(DataType::Int, &same, Some(json!("-1234567")));
    let wrong = [
        "3.5",
        "1,23",
        "0,123",
        "1 2",
        "1,234 567",
        "$5",
        "5.-",
        "(-5)",
        "5%",
        ".",
        "e5",
        "1.23457E+15",
    ];
    check_texts(DataType::BigInt, &wrong, None);
    check_texts(
        DataType::Double,
        &["inf", "Infinity"],
        Some(json!("Infinity")),
    );
    check_texts(DataType::Boolean, &["Yes", " TRUE", "y"], Some(json!(true)));
    check_texts(DataType::Boolean, &["No", "off", "0"], Some(json!(false)));
}

#[test]
fn common_date_and_time_formats_are_parsed() {
    let days = [
        "2024/1/31",
        "31 Jan 2024",
        "31-Jan-24",
        "January 31, 2024",
        "2024-01-31 00:00:00",
        "2024-01-31T00:00+02:00",
    ];
    check_texts(DataType::Date, &days, Some(json!("2024-01-31")));
    let no_days = [
        "2023-02-29",
        "2024-01-31 00:00:01",
        "Jan 2024",
        "-2024-01-31",
        "1/2/345",
        "é:é",
        ":",
    ];
    check_texts(DataType::Date, &no_days, None);
    let times = [
        "1/31/2024 6:30 PM",
        "2024-01-31T20:30:00+02:00",
        "2024-01-31 18:30:00.000000999",
        "Wed, 31 Jan 2024 18:30:00 GMT",
    ];
    check_texts(
        DataType::Timestamp,
        &times,
        Some(json!("2024-01-31T18:30:00")),
    );
    check_texts(
        DataType::Timestamp,
        &["2024-01-31 18:30 CET", "18:30"],
        None,
    );
    check_texts(
        DataType::Time,
        &["0:05", "12:05 am"],
        Some(json!("00:05:00")),
    );
    check_texts(
        DataType::Time,
        &["24:00", "13:00 PM", "1:5", "10:00+02"],
        None,
    );
}

#[test]
fn digits_that_could_be_a_date_are_rejected_as_a_number() {
    let check = |text: &str, data_type, expected: Option<Json>| {
        let found = converted(Cell::Text(text.into()), data_type);
        assert_eq!(found.ok(), expected, "{text}");
    };
    check("20240131", DataType::Date, None);
    check("20240131", DataType::Timestamp, None);
    check("2024013112", DataType::Timestamp, None);
    check("20240131235959", DataType::DateTime, None);
    check("+20240131", DataType::Date, Some(json!(20_240_131)));
    check("20249999", DataType::Date, Some(json!(20_249_999)));
    check("2024-01-31", DataType::Date, Some(json!("2024-01-31")));
    check(
        "1706659200000000",
        DataType::Timestamp,
        Some(json!("2024-01-31T00:00:00")),
    );
    let written = text_of(&Value::Date(20_240_131)).unwrap();
    assert_eq!(written, "+20240131", "what is exported can be imported");
}

#[test]
fn typed_values_keep_their_meaning_in_another_column_type() {
    let check = |value: Value, column, expected: Option<Json>| {
        assert_eq!(
            converted(Cell::Typed(value.clone()), column).ok(),
            expected,
            "{value:?}"
        );
    };
    check(Value::Date(1), DataType::Date, Some(json!("1970-01-02")));
    check(
        Value::Date(1),
        DataType::Timestamp,
        Some(json!("1970-01-02T00:00:00")),
    );
    check(Value::Date(i32::MAX), DataType::Timestamp, None);
    check(
        Value::Timestamp(1),
        DataType::DateTime,
        Some(json!("1970-01-01T00:00:00.000001Z")),
    );
    check(
        Value::Time(1_000_000),
        DataType::BigInt,
        Some(json!("00:00:01")),
    );
    check(
        Value::Bytes(b"a".to_vec()),
        DataType::Text,
        Some(json!("a")),
    );
    check(Value::Bytes(vec![255]), DataType::Text, None);
    check(
        Value::Text("a".into()),
        DataType::Bytes,
        Some(json!("YQ==")),
    );
    check(Value::Float(0.5), DataType::Double, Some(json!(0.5)));
    check(Value::Int(20_240_131), DataType::Date, None);
    check(
        Value::Int(19_000),
        DataType::Date,
        Some(json!("2022-01-08")),
    );
    check(
        Value::Bytes(vec![0xab; 16]),
        DataType::Uuid,
        Some(json!("abababab-abab-abab-abab-abababababab")),
    );
}

#[test]
fn a_number_takes_another_type_only_if_it_can_be_converted_back() {
    let check = |value: Value, column, expected: Option<Json>| {
        let found = converted(Cell::Typed(value.clone()), column);
        assert_eq!(found.ok(), expected, "{value:?} as {column}");
    };
    let decimal = |text: &str| Value::Decimal(text.parse().unwrap());
    let (exact, rounded): (i64, i64) = (1 << 60, (1 << 53) + 1);
    check(
        Value::BigInt(exact),
        DataType::Double,
        Some(json!(exact.to_string())),
    );
    check(Value::BigInt(rounded), DataType::Double, None);
    check(Value::BigInt(i64::MAX), DataType::Double, None);
    check(
        Value::Int(16_777_216),
        DataType::Float,
        Some(json!(16_777_216)),
    );
    check(Value::Int(16_777_217), DataType::Float, None);
    check(Value::Double(16_777_217.0), DataType::Float, None);
    check(Value::Double(0.1), DataType::Float, Some(json!(0.1)));
    check(Value::Double(0.123_456_789), DataType::Float, None);
    check(Value::Double(f64::NAN), DataType::Float, Some(json!("NaN")));
    check(decimal("0.10"), DataType::Double, Some(json!("0.10")));
    check(decimal("9007199254740993.00"), DataType::Double, None);
    check(decimal("12345678901234567.89"), DataType::Double, None);
    check(Value::Double(5.0), DataType::Int, Some(json!(5)));
    check(Value::Float(-5.0), DataType::SmallInt, Some(json!(-5)));
    check(decimal("5.00"), DataType::BigInt, Some(json!(5)));
    check(Value::Double(5.5), DataType::Int, None);
    check(Value::Double(1e300), DataType::BigInt, None);
}

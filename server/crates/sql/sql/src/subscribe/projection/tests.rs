use kalam_link_core::ErrorCode;
use serde_json::json;

use super::*;
use crate::LiveQuery;
use crate::testing::{parse_subscription, row, table};

fn bind(list: &str, rest: &str, params: &[Json], user: &str) -> Result<LiveQuery, Error> {
    let sql = format!("SELECT {list} FROM test.things t {rest}");
    parse_subscription(&sql)?.bind(&table(), params, &UserId::new(user).unwrap())
}

/// Returns the names and values that a subscriber receives for the test row, whose primary key is `big`.
fn sent(list: &str, rest: &str, params: &[Json]) -> Result<Vec<(String, Value)>, Error> {
    let (table, mut row) = (table(), row());
    let query = bind(list, rest, params, "alice")?;
    query.projection.extend(&mut row, SeqId(42))?;
    let named = query.carried.iter().map(|&position| {
        let (name, value) = (query.projection.name(&table, position), &row[position]);
        let data_type = query.projection.data_type(&table, position);
        // A decimal does not record its precision, and a stored NULL or decimal does not record its column's type.
        if position >= table.columns.len()
            && let Value::Decimal(number) = value
        {
            assert!(
                matches!(data_type, DataType::Decimal { scale, .. } if scale == number.scale())
            );
        } else if position >= table.columns.len()
            || !matches!(value, Value::Null | Value::Decimal(_))
        {
            assert_eq!(value.data_type().unwrap_or(DataType::Text), data_type);
        }
        (name.to_owned(), value.clone())
    });
    Ok(named.collect())
}

#[track_caller]
fn check(list: &str, rest: &str, expected: &[(&str, &Value)]) {
    let sent = sent(list, rest, &[]).unwrap();
    let sent: Vec<_> = sent.iter().map(|(name, value)| (&**name, value)).collect();
    assert_eq!(sent, expected, "{list} {rest}");
}

#[track_caller]
fn check_fails(list: &str, rest: &str, code: ErrorCode, named: &str) {
    let error = sent(list, rest, &[]).unwrap_err();
    assert_eq!(error.code(), code, "{list}\n{error}");
    assert!(error.to_string().contains(named), "{list}\n{error}");
}

const KEY: &Value = &Value::BigInt(1_000);
const INT: &Value = &Value::Int(100);
const SMALL: &Value = &Value::SmallInt(7);

#[test]
fn an_alias_renames_its_column() {
    check("big AS id, t.int n", "", &[("id", KEY), ("n", INT)]);
    check(
        "big AS small, small AS big",
        "",
        &[("small", KEY), ("big", SMALL)],
    );
    let query = bind("big AS id", "", &[], "alice").unwrap();
    assert!(!query.projection.has_computed());
}

#[test]
fn a_wildcard_replaces_columns_in_their_places() {
    let mut expected = sent("*", "", &[]).unwrap();
    let small = expected.iter_mut().find(|(name, _)| name == "small");
    small.unwrap().1 = INT.clone();
    let list = "t.* REPLACE (t.int AS SMALL)";
    assert_eq!(sent(list, "", &[]).unwrap(), expected);
    let parsed = parse_subscription(&format!("SELECT {list} FROM test.things t")).unwrap();
    assert_eq!(
        parse_subscription(&parsed.to_select("test")).unwrap(),
        parsed
    );

    for list in [
        "* REPLACE (1 AS nope)",
        "* REPLACE (1 AS small, 2 AS small)",
    ] {
        assert!(matches!(sent(list, "", &[]), Err(Error::NotRowByRow(_))));
    }
}

#[test]
fn a_column_can_be_selected_under_several_names() {
    check(
        "big AS a, big, big AS b",
        "",
        &[("a", KEY), ("big", KEY), ("b", KEY)],
    );
}

#[test]
fn an_expression_is_named_after_its_text() {
    check(
        "upper(name), 0.5 AS half, NULL AS missing, _seq AS version",
        "",
        &[
            ("upper(name)", &Value::Text("ALICE".to_owned())),
            ("half", &Value::Decimal("0.5".parse().unwrap())),
            ("missing", &Value::Null),
            ("version", &Value::BigInt(42)),
            ("big", KEY),
        ],
    );
}

#[test]
fn parameters_and_the_user_are_bound() {
    let sent = sent("big + $1 AS n, name = CURRENT_USER() mine", "", &[json!(1)]).unwrap();
    assert_eq!(sent[0].1, Value::BigInt(1_001));
    assert_eq!(sent[1].1, Value::Boolean(true));
}

#[test]
fn a_shadowed_key_or_sort_column_gets_another_name() {
    check("small AS big", "", &[("big", SMALL), ("_key_1", KEY)]);
    check(
        "small AS big, t.int AS _key_1",
        "",
        &[("big", SMALL), ("_key_1", INT), ("_key_2", KEY)],
    );
    check(
        "t.int AS small",
        "ORDER BY t.small",
        &[("small", INT), ("big", KEY), ("_order_1", SMALL)],
    );
}

#[test]
fn order_by_prefers_an_alias_to_a_column() {
    let int = SelectedColumn::Column(table().column_index("int").unwrap());
    for (list, expected) in [
        ("t.int AS small", int),
        ("t.int, t.int AS small", int),
        ("_seq AS small", SelectedColumn::Seq),
    ] {
        let query = bind(list, "ORDER BY small", &[], "alice").unwrap();
        assert_eq!(query.order_by[0].column, expected, "{list}");
    }
}

#[test]
fn projections_are_equal_only_if_they_compute_the_same_values() {
    let projection = |list, params: [i32; 2], user| {
        let params = params.map(Json::from);
        let query = bind(list, "WHERE small = $2", &params, user).unwrap();
        query.projection
    };
    let sum = projection("big + $1 AS n", [1, 1], "alice");
    assert_eq!(sum, projection("big + $1 AS n", [1, 2], "bob"));
    assert_ne!(sum, projection("big + $1 AS n", [2, 1], "alice"));
    assert_ne!(sum, projection("big + $1 AS m", [1, 1], "alice"));
    assert_ne!(
        projection("CURRENT_USER() AS me", [1, 1], "alice"),
        projection("CURRENT_USER() AS me", [1, 1], "bob")
    );
}

#[test]
fn a_name_cannot_be_used_twice() {
    for (list, named) in [
        (
            "big AS a, small AS a",
            "column a is selected more than once",
        ),
        ("upper(name) AS name, *", "column name is selected more"),
        ("big AS _seq", "cannot be named _seq"),
    ] {
        check_fails(list, "", ErrorCode::InvalidSql, named);
    }
}

#[test]
fn an_expression_that_needs_more_than_the_row_is_declined() {
    for (list, rest, named) in [
        ("count(*)", "", "count(*)"),
        ("row_number() OVER ()", "", "row_number()"),
        ("NOW() AS t", "", "NOW()"),
        ("UUID_V7() AS u", "", "UUID_V7()"),
        ("big + 1 AS n", "ORDER BY n", "ORDER BY the expression n"),
    ] {
        check_fails(list, rest, ErrorCode::InvalidSql, named);
    }
}

#[test]
fn an_error_on_a_row_names_the_column() {
    check_fails(
        "small AS s, big + 1 AS n, 1 / (big - 1000) AS ratio",
        "",
        ErrorCode::SqlExecutionError,
        "column 'ratio': division by zero",
    );
}

#[test]
fn computed_values_and_parameters_are_limited() {
    check_fails(
        "repeat(name, 2000000) AS a, repeat(name, 2000000) AS b",
        "",
        ErrorCode::SqlExecutionError,
        "the select list for one row exceeds",
    );
    let param = [json!("x".repeat(1 << 20))];
    let error = sent("concat($1, $1, $1, $1, $1) AS a", "", &param).unwrap_err();
    assert!(error.to_string().contains("bytes of parameters"), "{error}");
}

//! Tests that the condition of a source keeps the results of its edition.

use kalam_link_core::{DataType, SeqId, Value};

use super::*;
use crate::testing::{column, table};

/// Returns the result of a source's condition in the editions 1 and 2, or `None` for an error.
fn results(sql: &str) -> [Option<bool>; 2] {
    let table = TableDef {
        columns: vec![column("span", DataType::Text)],
        ..table()
    };
    let row = [Value::Text("01:00:00".to_owned())];
    [Edition::V1, Edition::V2].map(|edition| {
        let condition = bind_condition(sql, &table, edition).ok()?;
        condition.matches(&row, SeqId::ZERO).ok()
    })
}

#[test]
fn i2_a_source_keeps_the_results_that_statements_have_corrected() {
    for sql in [
        "CAST(length(span)::FLOAT8 AS TEXT) = '8.0'",
        "1e20 || '' = '1e20'",
        "concat(1::REAL, length(span)::REAL) = '1.08.0'",
        "CASE WHEN span = '' THEN span ELSE 1e0 END = '1.0'",
        "('[1]'::JSON || '2') LIKE '[1]2'",
        "concat(span <> '') || concat_ws('', span = '') = 'truefalse'",
        "length(span)::FLOAT8 / 0 > 1",
        "isnan(sign('NaN'::FLOAT8))",
        "sqrt(2::REAL)::TEXT = '1.4142135'",
        "to_hex(-1) = 'ffffffffffffffff'",
        "to_char(2.5::FLOAT8, 'FM9') = '3'",
        r"regexp_replace(span, '0|01', '\&') = '\&1:00:00'",
        "regexp_replace(span, '.*', 'x', 'g') = 'x'",
    ] {
        assert_eq!(results(sql), [Some(true); 2], "{sql}");
    }
}

#[test]
fn i2_a_source_rejects_the_values_that_older_servers_reject() {
    for sql in [
        "length(decode(' ' || left(span, 2), 'hex')) = 1",
        "(length(span) || '.5')::JSON::INT = 9",
        "'[]'::JSON #- ARRAY[span] IS NOT NULL",
    ] {
        assert_eq!(results(sql), [None; 2], "{sql}");
    }
}

#[test]
fn i2_a_source_keeps_the_results_of_its_edition() {
    for (sql, original) in [
        ("span || 'x' <> '' AND 1 + 2 & 4 = 0", Some(true)),
        ("1 | 2 & 4 = 0", Some(false)),
        ("split_part('aaa', 'aa', -1) = 'a'", Some(false)),
        ("regexp_count('aaa', '^a', 2) = 0", Some(false)),
        (
            "extract(epoch FROM make_interval(1)) = 31557600",
            Some(false),
        ),
        ("1.5::REAL * 123456789 = 185185183.5", Some(false)),
        (r"X'78' = '\x78'", Some(false)),
        (r"X'78' = '\x78'::BYTEA", Some(false)),
        ("'0.000000000001'::NUMERIC > 0", Some(false)),
        ("span::INTERVAL = INTERVAL '1 hour'", None),
        ("span = ANY (ARRAY['01:00:00'])", None),
        ("date('2024-03-10') = '2024-03-10'", None),
    ] {
        assert_eq!(results(sql), [original, Some(true)], "{sql}");
    }
}

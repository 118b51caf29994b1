//! Fuzzes the decoders, and checks the conversions.

use std::borrow::Cow;

use bytes::BytesMut;
use kalam_model::Decimal;
use kalam_sql::parse::copy::{CopyFormat, CsvQuoting};
use kalam_testkit::by_form;
use postgres_protocol::message::frontend as client;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use crate::protocol::command::Command;
use crate::protocol::copy::{BinaryWriter, CopyReader, CopyValue};
use crate::protocol::frontend::{Phase, decode};
use crate::protocol::template::Template;
use crate::protocol::values::{array, binary, time};
use crate::protocol::{Error, Output, Type, parameters, rewrite, types};

fn config() -> ProptestConfig {
    let cases = by_form(1_000, 50_000, 1_000_000);
    ProptestConfig {
        cases,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Returns valid messages for a phase.
fn messages(phase: Phase) -> Vec<u8> {
    let out = &mut BytesMut::new();
    match phase {
        Phase::Startup => {
            client::ssl_request(out);
            client::cancel_request(1, 2, out);
            client::startup_message([("user", "a")], out).unwrap();
        }
        Phase::Password => client::password_message(b"secret", out).unwrap(),
        Phase::Ready { .. } => {
            client::parse("s", "SELECT $1", [23], out).unwrap();
            assert!(
                client::bind(
                    "p",
                    "s",
                    [1],
                    [7],
                    |value, out| {
                        out.extend([0, 0, 0, value]);
                        Ok(postgres_protocol::IsNull::No)
                    },
                    [1],
                    out
                )
                .is_ok()
            );
            client::describe(b'P', "p", out).unwrap();
            client::execute("p", 1, out).unwrap();
            client::close(b'S', "s", out).unwrap();
            client::copy_fail("x", out).unwrap();
            client::query("SELECT 1", out).unwrap();
            client::sync(out);
        }
    }
    out.to_vec()
}

fn decode_all(bytes: &[u8], chunk: usize, phase: Phase) -> Result<Vec<String>, Error> {
    let (mut input, mut decoded) = (BytesMut::new(), Vec::new());
    for part in bytes.chunks(chunk) {
        input.extend(part);
        while let Some(message) = decode(&mut input, phase)? {
            decoded.push(format!("{message:?}"));
        }
    }
    Ok(decoded)
}

fn copy_format() -> impl Strategy<Value = CopyFormat> {
    select(vec![None, Some(b'"'), Some(b'\\')]).prop_map(|escape| CopyFormat {
        delimiter: b',',
        null: if escape.is_some() { "" } else { "\\N" }.to_owned(),
        is_binary: false,
        has_header: false,
        csv: escape.map(|escape| CsvQuoting {
            quote: b'"',
            escape,
        }),
    })
}

fn read_copy(
    data: &[u8],
    chunk: usize,
    format: &CopyFormat,
) -> Result<Vec<Vec<Option<String>>>, Error> {
    let (mut reader, mut rows) = (
        CopyReader::new(format.clone(), vec![Type::TEXT; 2], 1_000),
        Vec::new(),
    );
    for part in data.chunks(chunk).map(Some).chain([None]) {
        match part {
            Some(part) => reader.push(part),
            None => reader.finish(),
        }
        let mut row = Vec::new();
        while reader.next_row(&mut |_, value| {
            row.push(match value {
                CopyValue::Null => None,
                CopyValue::Text(text) => Some(text.into_owned()),
                CopyValue::Integer(number) => Some(number.to_string()),
                CopyValue::Typed(value) => Some(format!("{value:?}")),
            });
            Ok(())
        })? {
            rows.push(std::mem::take(&mut row));
        }
    }
    Ok(rows)
}

fn to_binary(text: &str, pg_type: &Type) -> BytesMut {
    let mut bytes = BytesMut::new();
    binary::from_text(text, pg_type, &mut bytes).expect(text);
    bytes
}

/// Generates positions with new bytes, which are often small, like the bytes of a length.
fn damage() -> impl Strategy<Value = Vec<(Index, u8)>> {
    vec(
        (
            any::<Index>(),
            prop_oneof![0..12_u8, Just(255), any::<u8>()],
        ),
        0..4,
    )
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn damaged_messages_decode_the_same_however_they_are_split(
        phase in select(vec![Phase::Startup, Phase::Password, Phase::Ready { bytes_max: 1_000 }]),
        changes in damage(),
        chunk in 1..9_usize,
    ) {
        let mut bytes = messages(phase);
        changes.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
        let whole = decode_all(&bytes, bytes.len(), phase);
        prop_assert!(whole.is_ok() || !changes.is_empty());
        prop_assert_eq!(decode_all(&bytes, chunk, phase), whole);
    }

    #[test]
    fn damaged_binary_values_stay_small(
        (text, pg_type) in select(vec![
            ("-12345.678", Type::NUMERIC),
            ("{1.5,NULL}", Type::NUMERIC_ARRAY),
            ("{a,b}", Type::TEXT_ARRAY),
            ("2026-01-31", Type::DATE),
            ("2026-01-31 10:00:00", Type::TIMESTAMP),
            ("10:00:00", Type::TIME),
            ("[1,2]", types::VECTOR.clone()),
        ]),
        changes in damage(),
    ) {
        let mut bytes = to_binary(text, &pg_type);
        changes.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
        let text = binary::to_text(&bytes, &pg_type).unwrap_or_default();
        prop_assert!(text.len() < 1_000);
        prop_assert!(parameters::to_json(Some(&text), &pg_type, kalam_sql::Zone::UTC).is_ok() || !changes.is_empty());
    }

    #[test]
    fn values_survive_the_binary_format(
        (unscaled, shift, scale) in (any::<i128>(), 2..128, 0..=38_u8),
        micros in -(1_i64 << 60)..1 << 60,
        elements in vec(proptest::option::of("(NULL|[ é,{}\"\\\\]){0,3}"), 0..4),
    ) {
        for (text, pg_type) in [
            (Decimal::new(unscaled >> shift, scale).unwrap().to_string(), Type::NUMERIC),
            (time::format(micros, &Type::TIMESTAMPTZ).unwrap(), Type::TIMESTAMPTZ),
            (time::format(micros >> 38, &Type::DATE).unwrap(), Type::DATE),
            (array::format(&elements), Type::TEXT_ARRAY),
        ] {
            prop_assert_eq!(binary::to_text(&to_binary(&text, &pg_type), &pg_type), Some(text));
        }
    }

    #[test]
    fn copy_data_round_trips_however_it_is_split(
        rows in vec(vec(proptest::option::of("[Nx1é.,\"\\\\\r\n\t]{0,4}"), 2), 1..4),
        format in copy_format(),
        is_binary in any::<bool>(),
        changes in damage(),
        chunk in 1..9_usize,
    ) {
        let (mut data, format) = (Vec::new(), CopyFormat { is_binary, ..format });
        let (mut binary, columns) = (BinaryWriter::new(), ["a", "b"].map(|name| types::Column::new(name, Type::TEXT)));
        for row in &rows {
            let mut output = Output::default();
            let row = row.iter().map(|value| value.as_deref().map(Cow::from)).collect();
            let written = if is_binary { binary.row(&mut output, &row, &columns) } else { output.copy_row(&row, &format) };
            written.unwrap();
            data.extend(&output.0[5..]);
        }
        prop_assert_eq!(read_copy(&data, chunk, &format), Ok(rows));
        changes.iter().for_each(|(at, byte)| *at.get_mut(&mut data) = *byte);
        prop_assert_eq!(read_copy(&data, chunk, &format), read_copy(&data, data.len(), &format));
    }
}

#[test]
fn rewrites_leave_names_and_strings_alone() {
    for (sql, expected) in [
        (
            "(SELECT now() AS float)",
            "(SELECT CAST(now() AS TIMESTAMPTZ) AS float)",
        ),
        (
            "SELECT to_timestamp(abs(1)), app.to_timestamp(1), to_timestamp(1)::timestamptz",
            "SELECT to_timestamp(abs(1))::TIMESTAMPTZ, app.to_timestamp(1), to_timestamp(1)::timestamptz",
        ),
        (
            r"SELECT pg_catalog.lower('\x00'), '\x00'::bytea",
            r"SELECT lower('\x00'), '\x00'::bytea",
        ),
    ] {
        assert_eq!(rewrite::postgres_syntax(sql), expected);
    }
}

#[test]
fn a_template_replaces_only_whole_operands_in_conditions() {
    for (sql, expected) in [
        (
            "select a = 1 from t where a=12 and \"b\" = 'it''s' limit 3;",
            "select a = 1 from t where a=$1 and \"b\" = $2 limit 3;",
        ),
        (
            "UPDATE t SET a = 1, b = 2 + c WHERE (d IN (3, '4', -5, f(6, 7))) RETURNING a = 8",
            "UPDATE t SET a = 1, b = 2 + c WHERE (d IN ($1, $2, -5, f(6, 7))) RETURNING a = 8",
        ),
        (
            "SELECT count(*) FILTER (WHERE a = 1) FROM t WHERE b = 2 GROUP BY c = 3, d",
            "SELECT count(*) FILTER (WHERE a = 1) FROM t WHERE b = $1 GROUP BY c = 3, d",
        ),
        (
            "DELETE FROM t WHERE a = 1 /* b = 2 */ OR c IN (SELECT d = 3 FROM u)",
            "DELETE FROM t WHERE a = $1 /* b = 2 */ OR c IN (SELECT d = 3 FROM u)",
        ),
    ] {
        assert_eq!(Template::of(sql).unwrap().sql, expected);
    }
    for condition in [
        "1 = 0",
        "a = 1.5 OR a = 1e5 OR a = 1 2 OR a = 1AND b OR a >= 1",
        "a = 'x'::text OR a = E'x' OR a = 'x' 'y' OR a = 'x'OR b",
        "a = 'x''",
        "a = '",
        "a = 1 AND b = $1",
        "a = 1; SELECT 1",
    ] {
        let template = Template::of(&format!("SELECT * FROM t WHERE {condition}"));
        assert!(template.is_none(), "{template:?}");
    }
    for sql in [
        "SELECT (SELECT 1 WHERE a = 1)",
        "ALTER USER a SET b = 'c'",
        "",
    ] {
        assert!(Template::of(sql).is_none(), "{sql}");
    }
}

#[test]
fn command_tags_name_the_main_statement() {
    for (sql, tag) in [
        (
            "with a as (select 1) insert into t select * from a",
            "INSERT 0 2",
        ),
        (
            "WITH a AS (DELETE FROM t RETURNING id) SELECT count(*) update FROM a",
            "SELECT 2",
        ),
        ("EXECUTE AS USER 'a' (UPDATE t SET n = 1)", "UPDATE 2"),
        ("/* note */ (VALUES (1))", "SELECT 2"),
        ("DROP SHARED TABLE t", "DROP TABLE"),
        ("CREATE OR REPLACE VIEW v AS SELECT 1", "CREATE VIEW"),
    ] {
        let mut output = Output::default();
        output.complete(Command::of(sql).unwrap().tag(2)).unwrap();
        assert_eq!(&output.0[5..], format!("{tag}\0").as_bytes(), "{sql}");
    }
}

use kalam_link_core::SeqId;
use kalam_model::SqlVersion::V1;
use kalam_model::{DeclaredType, TypeSynonym};

use super::*;
use crate::parse::topic::bind_condition;
use crate::testing::column;

fn table() -> TableDef {
    let declared = |name, data_type, declared| ColumnDef {
        declared: Some(declared),
        ..column(name, data_type)
    };
    let numeric = DeclaredType::Synonym(TypeSynonym::Numeric);
    let tsvector = DeclaredType::Synonym(TypeSynonym::Tsvector);
    TableDef {
        columns: vec![
            column("s", DataType::Text),
            column("n", DataType::Int),
            column("f", DataType::Float),
            column("d", DataType::Double),
            column("j", DataType::Json),
            column("u", DataType::Uuid),
            column("due", DataType::Timestamp),
            declared("c", DataType::Text, DeclaredType::Char),
            declared("m", crate::unconstrained_decimal(None, None), numeric),
            declared("v", DataType::Text, tsvector),
        ],
        ..crate::testing::table()
    }
}

#[test]
fn i11_a_changed_construct_is_found_until_the_version_that_changed_it() {
    for (before, since, sql) in [
        (V5, V6, "regexp_replace(s, '(a)', '$1') = 'a'"),
        (V5, V6, "CASE WHEN n > 0 THEN n ELSE '0' END > '9'"),
        (V5, V6, "ifnull(n, '0') > '9'"),
        (V5, V6, "f <= 0.1::FLOAT"),
        (V5, V6, "(f, s) = (n, 'a')"),
        (V5, V6, "f = n"),
        (V5, V6, "m < 3 * 1e-1"),
        (V5, V6, "n / -1e3 > 1"),
        (V5, V6, "m < (ARRAY[0.1::NUMERIC(1,1)])[n] * 3"),
        (V5, V6, "f < 16777217"),
        (V5, V6, "f NOT IN (0.1, 0.2)"),
        (V5, V6, "nullif(f, n) IS NULL"),
        (V5, V6, "round(d, 2) > 1"),
        (V5, V6, "trunc(n, -5) > 1"),
        (V5, V6, "floor(extract(epoch FROM due) / 0.1) > 1"),
        (V5, V6, "(extract(epoch FROM due) / 60)::INT > 1"),
        (V5, V6, "d::NUMERIC(10,2) > 1"),
        (V5, V6, "s::TIME > '12:00:00'"),
        (V5, V6, "decode(s, 'hex')::TEXT = 'a'"),
        (V5, V6, "due::TEXT LIKE '%T%'"),
        (V5, V6, "due < TIMESTAMP '2026-01-31 23:30:00-05'"),
        (V5, V6, "(j ->> 'at')::TIMESTAMP > due"),
        (V5, V6, "due AT TIME ZONE '+02:00' < due"),
        (V5, V6, "due AT TIME ZONE 'CET' < due"),
        (V5, V6, "timezone('+02:00', due) < due"),
        (V5, V6, "date_trunc('day', due, '-05:00') < due"),
        (V5, V6, "j::JSONB::TEXT = s"),
        (V5, V6, "strpos(s, chr(0)) = 0"),
        (V5, V6, r"s !~ '\bsecret\b'"),
        (V5, V6, "s !~ '[a-z&&[^b]]'"),
        (V5, V6, "regexp_substr(s, '<.*?>.*') = s"),
        (V5, V6, "substring(s FROM '<.*?>.*') = s"),
        (V5, V6, "substring(s FROM '(a|ab).*') = s"),
        (V5, V6, "regexp_substr(s, CURRENT_USER()) = s"),
        (V5, V6, r"regexp_like(s, '\<' || CURRENT_USER())"),
        (V4, V5, "s = encode('a', 'base64')"),
        (V4, V5, "NOT (n > 0 AND lower(encode('a', s)) = s)"),
        (V4, V5, "length(to_tsvector(s)) > 1"),
        (V3, V4, "d::TEXT <> '1.0'"),
        (V3, V4, "s <> ALL (ARRAY[d]::TEXT[])"),
        (V3, V4, "s = 'a' || m"),
        (V3, V4, "concat(n > 0) <> 'true'"),
        (V3, V4, "sqrt(f) > 1"),
        (V3, V4, "sign(d) = 0"),
        (V3, V4, "(j ->> 'at')::TIMESTAMPTZ > due"),
        (V3, V4, "to_hex(n) = s"),
        (V3, V4, "regexp_replace(s, 'a|ab', '') = ''"),
        (V3, V4, "substring(s FROM 'a|ab') = 'ab'"),
        (V3, V4, "to_jsonb(now()) = j"),
        (V3, V4, "(j || '2') = j"),
        (V3, V4, "coalesce(c, 'a ') = s"),
        (V3, V4, "'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11' IN (u)"),
        (V2, V3, "length(decode(s, 'hex')) = 1"),
        (V2, V3, "j::INT = 9"),
        (V2, V3, "(j #- '{a}') IS NOT NULL"),
        (V2, V3, "length(v) > 1"),
        (V1, V2, "j > '9'"),
        (V1, V2, "split_part(s, 'aa', -1) = 'a'"),
        (V1, V2, "f * 123456789 > 1"),
    ] {
        let reason = in_condition(sql, &table(), before);
        assert!(reason.is_some_and(|it| it.ends_with("changed")), "{sql}");
        assert_eq!(in_condition(sql, &table(), since), None, "{sql}");
    }
}

#[test]
fn i11_ordinary_conditions_have_not_changed() {
    for sql in [
        "s = CURRENT_USER() OR lower(s) = auth.email()",
        "u = CURRENT_USER() AND n IN (1, 2) AND d * 2 > f",
        "j ->> 'owner' = s AND (j ->> 'n')::INT > 0 AND j @> '{}'",
        "coalesce(s, '') || 'a' ~ '^a|ab' AND n::TEXT LIKE '1%'",
        "CASE WHEN n > 0 THEN 'a' ELSE s END = encode('a', 'hex')",
        "due > NOW() - INTERVAL '1 day' AND due < '2030-01-01 00:00:00'::TIMESTAMP",
        "due AT TIME ZONE 'Europe/Berlin' < due",
        r"s ~ '\ya\\b' AND s <> chr(10) AND due > NOW() - INTERVAL '2' DAY",
        "f > 0 AND f < 0.5 AND f IN (1, 2) AND round(m, 2) > round(d)",
        "n < 1e6 AND m > -1e-3 AND d * 1e3 > 1",
        "m > 1.5 AND c = 'a' AND s = ANY (ARRAY['a', 'b'])",
    ] {
        assert_eq!(in_condition(sql, &table(), V2), None, "{sql}");
    }
}

#[test]
fn i11_an_expression_that_no_longer_compiles_is_found() {
    for (version, sql) in [
        (V2, "'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11' IN (u, s)"),
        (V5, "due > NOW() - INTERVAL '1.5' DAY"),
    ] {
        let reason = in_condition(sql, &table(), version);
        assert_eq!(reason.as_deref(), Some("it no longer compiles"), "{sql}");
    }
}

#[test]
fn i11_a_default_changes_with_the_type_of_its_column() {
    for (sql, data_type, has_changed) in [
        ("NOW()", DataType::Text, true),
        ("NOW()", DataType::Timestamp, false),
        ("INTERVAL '1 hour'", DataType::Text, true),
        ("'draft'", DataType::Text, false),
    ] {
        let column = ColumnDef {
            default: Some(sql.to_owned()),
            sql_version: V3,
            ..column("c", data_type)
        };
        assert_eq!(in_column(&column, &table()).is_some(), has_changed, "{sql}");
    }
}

#[test]
fn i11_parentheses_keep_the_precedence_of_version_1() {
    let printed = with_parentheses("1 | 2 & 4 = 1 AND (n + 1) > 0").unwrap();
    assert_eq!(printed, "((1 | (2 & 4)) = 1) AND ((n + 1) > 0)");
    let condition = bind_condition(&printed, &table()).unwrap();
    let row = [Value::Null, Value::Int(1)];
    assert_eq!(condition.matches(&row, SeqId::ZERO), Ok(true));
    assert_eq!(with_parentheses(&printed), None);
    assert_eq!(with_parentheses("s <> 'quiet' AND n + 1 > 2"), None);
}

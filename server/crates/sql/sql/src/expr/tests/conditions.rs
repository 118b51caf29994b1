//! Tests for comparisons, boolean operators and three-valued logic.

use super::*;

#[test]
fn comparisons_coerce_both_operands_to_one_type() {
    truths(&[
        ("1 = 1", Some(true)),
        ("1 <> 1", Some(false)),
        ("small = 7", Some(true)),
        ("small < int AND int <= big", Some(true)),
        ("big = 1000.0", Some(true)),
        ("double > 2", Some(true)),
        ("price = 12.5", Some(true)),
        ("price > 12.49", Some(true)),
        ("price = CAST('12.500' AS DECIMAL(10,3))", Some(true)),
        ("price < big", Some(true)),
        ("small = '7'", Some(true)),
        ("'7' = small", Some(true)),
        ("double = '2.5'", Some(true)),
        ("price = '12.50'", Some(true)),
        ("price = 12.50", Some(true)),
        ("price IS DISTINCT FROM 12.5 OR TRUE", Some(true)),
        ("price IS NOT DISTINCT FROM 12.5 AND price > 0", Some(true)),
        ("price = 12.501", Some(false)),
        ("price < 12.501", Some(true)),
        ("price IN (1, 12.5)", Some(true)),
        ("price BETWEEN 12.499 AND 1e20", Some(true)),
        ("name = 'alice'", Some(true)),
        ("name < 'b'", Some(true)),
        ("'Z' < 'a'", Some(true)),
        ("'é' > 'z'", Some(true)),
        ("'' < 'a'", Some(true)),
        ("flag = TRUE", Some(true)),
        ("FALSE < flag", Some(true)),
        ("at > '2024-01-01'", Some(true)),
        ("at = '2024-02-29T12:00:00Z'", Some(true)),
        ("at = utc", Some(true)),
        ("at > day", Some(true)),
        ("day = '2024-02-29'", Some(true)),
        ("clock = '01:00:00'", Some(true)),
        ("uuid = '67e55044-10b1-426f-9247-bb680e5fe0c8'", Some(true)),
        ("uuid = '67E55044-10B1-426F-9247-BB680E5FE0C8'", Some(true)),
        ("json = '{\"a\":1}'", Some(true)),
        ("data = X'00ff'", Some(true)),
        ("data < X'01'", Some(true)),
        ("absent = 1", None),
        ("NULL = NULL", None),
        ("_seq = 42", Some(true)),
        ("not_a_number = not_a_number", Some(true)),
        ("not_a_number > 1e308", Some(true)),
        ("0.0 = -0.0", Some(true)),
        ("1 = single", Some(false)),
    ]);
    for expression in ["small = 'x'", "day = 'x' OR FALSE", "double = ''"] {
        let error = eval(expression);
        assert!(
            matches!(
                error,
                Err(Error::InvalidValue { .. } | Error::NeedsPlanner(_))
            ),
            "{expression}: {error:?}"
        );
    }
    check_needs_planner(&[
        "flag = 1",
        "flag = 'true'",
        "vector = vector",
        "at = 1",
        "day = 1",
        "at > '2024-1-1'",
        "at = '2024-02-29T12:00:00.123456789'",
        "data = 1",
    ]);
}

#[test]
fn distinct_treats_null_as_a_value() {
    truths(&[
        ("NULL IS DISTINCT FROM NULL", Some(false)),
        ("NULL IS NOT DISTINCT FROM NULL", Some(true)),
        ("absent IS DISTINCT FROM 1", Some(true)),
        ("1 IS DISTINCT FROM 1", Some(false)),
        ("small IS NOT DISTINCT FROM 7.0", Some(true)),
    ]);
}

#[test]
fn logic_has_three_values() {
    let values = [
        ("TRUE", Some(true)),
        ("FALSE", Some(false)),
        ("(NULL = 1)", None),
    ];
    for (a, x) in values {
        truths(&[(&format!("NOT {a}"), x.map(|x| !x))]);
        for (b, y) in values {
            let and = match (x, y) {
                (Some(false), _) | (_, Some(false)) => Some(false),
                (Some(true), Some(true)) => Some(true),
                _ => None,
            };
            let or = match (x, y) {
                (Some(true), _) | (_, Some(true)) => Some(true),
                (Some(false), Some(false)) => Some(false),
                _ => None,
            };
            truths(&[(&format!("{a} AND {b}"), and), (&format!("{a} OR {b}"), or)]);
        }
        truths(&[
            (&format!("{a} IS TRUE"), Some(x == Some(true))),
            (&format!("{a} IS NOT TRUE"), Some(x != Some(true))),
            (&format!("{a} IS FALSE"), Some(x == Some(false))),
            (&format!("{a} IS NOT FALSE"), Some(x != Some(false))),
            (&format!("{a} IS UNKNOWN"), Some(x.is_none())),
            (&format!("{a} IS NOT UNKNOWN"), Some(x.is_some())),
            (&format!("{a} IS NULL"), Some(x.is_none())),
            (&format!("{a} IS NOT NULL"), Some(x.is_some())),
        ]);
    }
    truths(&[
        ("FALSE AND 1 / 0 = 1", Some(false)),
        ("TRUE OR 1 / 0 = 1", Some(true)),
    ]);
    check_needs_planner(&["1 AND TRUE", "NOT 1", "name OR TRUE", "1 IS TRUE"]);
}

#[test]
fn long_chains_do_not_overflow_the_stack() {
    let chain = vec!["big = 1"; 300].join(" OR ");
    check(&format!("{chain} OR big = 1000"), V::Boolean(true));
}

#[test]
fn in_lists_handle_null() {
    truths(&[
        ("small IN (1, 7)", Some(true)),
        ("small IN (1, 2)", Some(false)),
        ("small IN (1, NULL)", None),
        ("small IN (7, NULL)", Some(true)),
        ("absent IN (1)", None),
        ("small NOT IN (1, 2)", Some(true)),
        ("small NOT IN (1, NULL)", None),
        ("small NOT IN (7, NULL)", Some(false)),
        ("name IN ('bob', 'alice')", Some(true)),
        ("small IN ('1', '7')", Some(true)),
        ("small IN (6.5, 7.0)", Some(true)),
        ("at IN ('2024-02-29T12:00:00')", Some(true)),
        ("price IN (12.5)", Some(true)),
    ]);
    check_needs_planner(&["small IN (TRUE)", "small IN (SELECT 1)", "flag IN (1)"]);
}

#[test]
fn between_includes_its_bounds() {
    truths(&[
        ("small BETWEEN 7 AND 7", Some(true)),
        ("small BETWEEN 8 AND 9", Some(false)),
        ("small NOT BETWEEN 8 AND 9", Some(true)),
        ("small BETWEEN NULL AND 6", Some(false)),
        ("small BETWEEN NULL AND 7", None),
        ("small BETWEEN 8 AND NULL", Some(false)),
        ("small NOT BETWEEN 7 AND NULL", None),
        ("at BETWEEN '2024-01-01' AND '2025-01-01'", Some(true)),
        ("name BETWEEN 'a' AND 'b'", Some(true)),
    ]);
}

#[test]
fn like_matches_patterns() {
    truths(
        &[
            ("name LIKE 'ali%'", Some(true)),
            ("name LIKE '%ice'", Some(true)),
            ("name LIKE '%lic%'", Some(true)),
            ("name LIKE 'a_i_e'", Some(true)),
            ("name LIKE 'ALICE'", Some(false)),
            ("name ILIKE 'AL%E'", Some(true)),
            ("name NOT LIKE 'b%'", Some(true)),
            ("'a%b' LIKE 'a\\%b'", Some(true)),
            ("'axb' LIKE 'a\\%b'", Some(false)),
            ("'a%b' LIKE 'a!%b' ESCAPE '!'", Some(true)),
            ("'a_b' NOT LIKE 'a!_b' ESCAPE '!'", Some(false)),
            ("'a\\b' LIKE 'a\\\\b'", Some(true)),
            ("'' LIKE ''", Some(true)),
            ("'' LIKE '%'", Some(true)),
            ("'' LIKE '_'", Some(false)),
            ("absent LIKE 'a'", None),
            ("name LIKE NULL", None),
            ("'ÄÖ' ILIKE 'äö'", Some(true)),
            ("uuid LIKE '67e%'", Some(true)),
        ]
        .map(|(expression, truth)| {
            (
                if expression.starts_with("absent") {
                    "nothing LIKE 'a'"
                } else {
                    expression
                },
                truth,
            )
        }),
    );
    check_needs_planner(&[
        "1 LIKE '1'",
        "name LIKE 1",
        "data LIKE 'a'",
        "name SIMILAR TO name",
    ]);
    assert!(matches!(
        fails("name LIKE 'a' ESCAPE 'xy'"),
        Error::Invalid { .. } | Error::Syntax { .. }
    ));
}

#[test]
fn case_takes_the_first_matching_branch() {
    check_all(&[
        (
            "CASE WHEN small > 5 THEN 'many' ELSE 'few' END",
            text("many"),
        ),
        ("CASE WHEN NULL THEN 1 WHEN FALSE THEN 2 END", V::Null),
        (
            "CASE small WHEN 1 THEN 'one' WHEN 7 THEN 'seven' END",
            text("seven"),
        ),
        ("CASE absent WHEN NULL THEN 1 ELSE 2 END", V::BigInt(2)),
        ("CASE WHEN TRUE THEN small ELSE 1.5 END", decimal("7.0")),
        ("CASE WHEN TRUE THEN small ELSE name END", text("7")),
        ("CASE WHEN FALSE THEN 1 / 0 ELSE 3 END", V::BigInt(3)),
        ("CASE WHEN TRUE THEN price ELSE 1 END", decimal("12.50")),
    ]);
    assert_eq!(
        type_of("CASE WHEN flag THEN small ELSE int END"),
        Some(D::Int)
    );
    assert_eq!(
        type_of("CASE WHEN flag THEN NULL ELSE int END"),
        Some(D::Int)
    );
    check_needs_planner(&[
        "CASE WHEN 1 THEN 2 END",
        "CASE WHEN TRUE THEN flag ELSE 1 END",
    ]);
}

use proptest::prelude::*;

use super::*;

fn check(text: &str, statements: &[&str]) {
    let found: Vec<&str> = split(text).map(|statement| statement.text).collect();
    assert_eq!(found, statements, "{text:?}");
}

#[test]
fn semicolons_separate_statements() {
    check("", &[]);
    check(" ;; ; ", &[]);
    check("SELECT 1", &["SELECT 1"]);
    check(" SELECT 1 ;\n SELECT 2; ", &["SELECT 1", "SELECT 2"]);
    check("a;b", &["a", "b"]);
}

#[test]
fn quotes_hide_semicolons() {
    check("SELECT 'a;b''c;' ; x", &["SELECT 'a;b''c;'", "x"]);
    check(r#"SELECT ";""," ; x"#, &[r#"SELECT ";"",""#, "x"]);
    check(r"SELECT E'it\'s; \\'; x", &[r"SELECT E'it\'s; \\'", "x"]);
    check(r"SELECT 'a\'; x", &[r"SELECT 'a\'", "x"]);
    check(r"SELECT nameE'a\'; x", &[r"SELECT nameE'a\'", "x"]);
    check(
        "SELECT $$;$$; SELECT $a$ ; $b$ $$ $a$ ; $1; x",
        &["SELECT $$;$$", "SELECT $a$ ; $b$ $$ $a$", "$1", "x"],
    );
    check("SELECT '🦀;é'; é", &["SELECT '🦀;é'", "é"]);
}

#[test]
fn comments_hide_semicolons_and_are_not_statements() {
    check("-- a;\nSELECT 1 -- b;\n; -- c", &["SELECT 1"]);
    check(
        "/* ; /* ; */ ; */ SELECT /* ; */ 1 /* ; */;",
        &["SELECT /* ; */ 1"],
    );
    check("'--';'/*';x", &["'--'", "'/*'", "x"]);
    check("a -- b", &["a"]);
    check("-- it's\ra; -- b;\r\nc -- d\re", &["a", "c -- d\re"]);
}

#[test]
fn an_unclosed_construct_extends_to_the_end() {
    let last = |text| {
        split(text)
            .last()
            .map(|statement| (statement.text, statement.ending))
    };
    assert_eq!(last("SELECT 1; x"), Some(("x", Ending::EndOfText)));
    assert_eq!(
        last("SELECT 'a; "),
        Some(("SELECT 'a; ", Ending::Inside(Open::String)))
    );
    assert_eq!(
        last(r"SELECT E'a\"),
        Some((r"SELECT E'a\", Ending::Inside(Open::String)))
    );
    assert_eq!(
        last("SELECT \"a"),
        Some(("SELECT \"a", Ending::Inside(Open::QuotedName)))
    );
    assert_eq!(
        last("SELECT $x$ $$"),
        Some(("SELECT $x$ $$", Ending::Inside(Open::DollarString)))
    );
    assert_eq!(
        last("SELECT 1; /* /* */ "),
        Some(("/* /* */ ", Ending::Inside(Open::Comment)))
    );
    assert!(is_complete("SELECT 1; -- done"));
    assert!(is_complete(""));
    assert!(!is_complete("SELECT 1; SELECT 2"));
    assert!(!is_complete("SELECT ';"));
}

#[test]
fn one_whole_statement_can_be_enclosed() {
    for (text, statement) in [
        (" SELECT (1); -- one\n", "SELECT (1)"),
        (
            ";SELECT ')' /* ) */ -- (\n, \")\"",
            "SELECT ')' /* ) */ -- (\n, \")\"",
        ),
        ("SELECT $1, $$)$$", "SELECT $1, $$)$$"),
    ] {
        assert_eq!(enclosable(text), Some(statement), "{text:?}");
    }
    for text in [
        "",
        "-- SELECT 1",
        "SELECT 1; SELECT 2",
        "SELECT 1); DELETE FROM t; SELECT (2",
        "SELECT 1) (SELECT 2",
        "SELECT (1",
        "SELECT 1)",
        "SELECT 'a",
        "SELECT \"a",
        "SELECT $$a",
        "SELECT 1 /* a",
        "SELECT 1; /* a",
    ] {
        assert_eq!(enclosable(text), None, "{text:?}");
    }
}

#[test]
fn positions_count_characters() {
    assert_eq!(line_and_column("é\n é;x", 0), (1, 1));
    assert_eq!(line_and_column("é\n é;x", "é\n é;".len()), (2, 4));
}

#[test]
fn long_and_deep_texts_are_quick() {
    let comments = "/*".repeat(500_000);
    assert_eq!(split(&comments).count(), 1);
    let dollars = "$a".repeat(500_000);
    assert_eq!(split(&dollars).count(), 1);
    let strings = "';'';';".repeat(200_000);
    assert_eq!(split(&strings).count(), 200_000);
}

proptest! {
    #[test]
    fn any_text_splits_without_loss(text in "[ ;'\"$aeEx1_\\\\\n/*é🦀-]{0,60}") {
        let mut end = 0;
        for statement in split(&text) {
            prop_assert_eq!(&text[statement.start..statement.start + statement.text.len()], statement.text);
            prop_assert!(statement.start >= end && !statement.text.is_empty());
            prop_assert!(statement.code_bytes <= statement.text.len());
            // The text between two statements contains no statement.
            prop_assert_eq!(split(&text[end..statement.start]).count(), 0);
            end = statement.start + statement.text.len();
            // Splitting a statement again returns the same statement.
            let again: Vec<_> = split(statement.text).map(|s| s.text).collect();
            prop_assert_eq!(again, vec![statement.text]);
        }
    }

    #[test]
    fn an_enclosable_statement_stays_inside_its_parentheses(text in "[ ;()'\"$aeE1\\\\\n/*-]{0,20}") {
        if let Some(statement) = enclosable(&text) {
            let whole = format!("x ({statement})");
            check(&format!("{whole}; y"), &[&whole, "y"]);
            prop_assert_eq!(enclosable(&whole), Some(whole.as_str()));
        }
    }

    #[test]
    fn joined_statements_split_again(
        parts in prop::collection::vec("(a|'[;\"a]{0,3}'|\"[;'a]{1,3}\"| E'\\\\';'|/\\*;\\*/b|\\$q\\$;'\\$q\\$| c){1,6}", 1..6)
    ) {
        let text = parts.join(";");
        let trimmed: Vec<&str> = parts.iter().flat_map(|part| split(part)).map(|s| s.text).collect();
        let found: Vec<&str> = split(&text).map(|s| s.text).collect();
        prop_assert_eq!(found, trimmed);
    }
}

#[test]
fn only_parameters_are_renumbered() {
    assert_eq!(
        renumbered("f($2, '$1', $$ $1 $$, $1) -- $3", 9, 2).as_deref(),
        Some("f($11, '$1', $$ $1 $$, $10) -- $3")
    );
    assert_eq!(renumbered("$2", 9, 1), None);
    assert_eq!(renumbered("$1", 9, 2), None);
}

#[test]
fn a_table_without_namespace_is_found() {
    for (text, rest) in [
        (
            "select \"from\", t.from /* from a */ From\n t where a IS DISTINCT FROM b",
            Some("t where a IS DISTINCT FROM b"),
        ),
        ("SUBSCRIBE TO \"T\"", Some("\"T\"")),
        ("SUBSCRIBE TO SELECT * FROM t;", Some("t;")),
        ("SELECT * FROM chat . t", None),
        ("SELECT * FROM (SELECT * FROM t)", None),
        ("SELECT * FROM", None),
    ] {
        assert_eq!(bare_table(text).map(|at| &text[at..]), rest, "{text}");
    }
}

#[test]
fn a_query_on_one_table_gets_the_namespace_before_the_table() {
    for expected in [
        "SELECT a AS b, c + 1, t.join FROM chat.t WHERE a IN (1, 2) AND b IS DISTINCT FROM 'select'",
        "SELECT * FROM /* join */ chat.\"M\" m ORDER BY a, b",
        "SUBSCRIBE TO chat.t OPTIONS (last_rows=1, batch_size=2)",
        "SUBSCRIBE TO SELECT a FROM chat.t OPTIONS (last_rows=1, batch_size=2)",
        "SELECT * FROM other.t",
        "SELECT 1",
    ] {
        let text = expected.replace("chat.", "");
        assert_eq!(in_namespace(&text, "chat"), expected);
    }
}

#[test]
fn any_other_query_gets_a_use_statement() {
    for text in [
        "SELECT * FROM a JOIN b ON a.id = b.id",
        "SELECT a.order, b AS order FROM other.a, b",
        "SELECT extract(year FROM at) FROM t",
        "SELECT a IS DISTINCT FROM b FROM t",
        "SELECT * FROM t WHERE a IN (SELECT a FROM u)",
        "SELECT a FROM t WHERE a > 1 UNION SELECT a FROM u",
        "SUBSCRIBE TO t WHERE EXISTS (SELECT 1 FROM u)",
        "WITH u AS (SELECT 1) SELECT * FROM u",
        "SELECT * FROM generate_series(1, 3)",
    ] {
        assert_eq!(in_namespace(text, "chat"), format!("USE chat; {text}"));
    }
}

#[test]
fn a_query_that_starts_with_use_keeps_its_own_namespace() {
    for text in [
        "USE \"other\"; SELECT count(*) FROM t",
        "/* live */ use other; SUBSCRIBE TO t",
    ] {
        assert_eq!(in_namespace(text, "chat"), text);
    }
}

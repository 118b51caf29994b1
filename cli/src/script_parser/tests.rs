use super::*;

fn check(text: &str, expected: &[&str]) {
    let found: Vec<String> = steps(text)
        .into_iter()
        .map(|step| match step {
            Step::Sql { text, .. } => text.to_owned(),
            Step::Command(command) => format!("\\{command}"),
            Step::SqlWithCommand { text, command, .. } => format!("{text} | \\{command}"),
        })
        .collect();
    assert_eq!(found, expected, "{text:?}");
}

#[test]
fn statements_and_meta_commands_can_be_mixed() {
    check("", &[]);
    check(" ; -- nothing\n", &[]);
    check("SELECT 1; SELECT 2", &["SELECT 1", "SELECT 2"]);
    check(
        "-- c\rSELECT 1;\r\\timing\rSELECT 2;\r",
        &["SELECT 1", "\\timing", "SELECT 2"],
    );
    check(
        "\\timing\nSELECT 1;\n\\d t\n",
        &["\\timing", "SELECT 1", "\\d t"],
    );
    check(
        "SELECT 1; \\x\nSELECT '\\d';",
        &["SELECT 1", "\\x", "SELECT '\\d'"],
    );
    check(
        "SELECT 1 \\g out.txt\nSELECT 2;",
        &["SELECT 1 | \\g out.txt", "SELECT 2"],
    );
}

#[test]
fn a_transaction_is_one_step() {
    check(
        "BEGIN; INSERT INTO t VALUES (1); COMMIT; SELECT 1;",
        &["BEGIN; INSERT INTO t VALUES (1); COMMIT", "SELECT 1"],
    );
    check(
        "start transaction; -- COMMIT;\nDELETE FROM t WHERE c = 'COMMIT';; rollback",
        &["start transaction; -- COMMIT;\nDELETE FROM t WHERE c = 'COMMIT';; rollback"],
    );
    check(
        "BEGIN; SELECT 1; COMMIT \\g",
        &["BEGIN; SELECT 1; COMMIT | \\g"],
    );
}

#[test]
fn an_interactive_transaction_is_split_into_statements() {
    check("BEGIN; SELECT 1;", &["BEGIN", "SELECT 1"]);
    check(
        "BEGIN;\n\\echo it's\nCOMMIT; BEGIN; END",
        &["BEGIN", "\\echo it's", "COMMIT", "BEGIN; END"],
    );
    check(
        "BEGIN; SAVEPOINT a; ROLLBACK TO a; COMMIT",
        &["BEGIN", "SAVEPOINT a", "ROLLBACK TO a", "COMMIT"],
    );
}

#[test]
fn input_is_complete_only_after_a_terminator() {
    let complete = [
        "",
        "SELECT 1;",
        "\\d",
        "SELECT 1 \\g",
        "-- x",
        "BEGIN;",
        "BEGIN; SELECT 1; COMMIT;",
        "SELECT 1; -- x",
    ];
    for text in complete {
        assert!(is_complete(text), "{text:?}");
    }
    for text in [
        "SELECT 1",
        "SELECT ';",
        "BEGIN; SELECT 1",
        "SELECT 1; SELECT",
        "/* ;",
    ] {
        assert!(!is_complete(text), "{text:?}");
    }
}

#[test]
fn variables_are_not_substituted_in_strings_or_casts() {
    let variables = BTreeMap::from([
        ("n".to_owned(), "7".to_owned()),
        ("who".to_owned(), "O'Hara".to_owned()),
    ]);
    let check = |text: &str, expected: &str| {
        assert_eq!(substitute(text, &variables).unwrap(), expected);
    };
    check(
        "SELECT :n, ':n', n::text -- :n",
        "SELECT 7, ':n', n::text -- :n",
    );
    check("SELECT :'who', :\"n\"", "SELECT 'O''Hara', \"7\"");
    check("SELECT a[1:2]", "SELECT a[1:2]");
    assert!(matches!(
        substitute("SELECT :m", &variables),
        Err(Error::UnknownVariable { name }) if name == "m"
    ));
    assert_eq!(
        substitute("SELECT :m", &BTreeMap::new()).unwrap(),
        "SELECT :m"
    );
}

#[test]
fn drops_and_whole_table_writes_are_destructive() {
    assert_eq!(
        detect_destructive("DELETE FROM t"),
        Some(Destructive::WholeTable)
    );
    assert_eq!(
        detect_destructive("update t set a = 'where'"),
        Some(Destructive::WholeTable)
    );
    assert_eq!(detect_destructive("UPDATE t SET a = 1 WHERE b = 2"), None);
    assert_eq!(
        detect_destructive("BEGIN; DROP TABLE t; COMMIT"),
        Some(Destructive::Drop)
    );
    assert_eq!(
        detect_destructive("truncate t"),
        Some(Destructive::WholeTable)
    );
    assert_eq!(detect_destructive("DELETE FROM t LIMIT 10"), None);
    assert_eq!(detect_destructive("SELECT 'DROP'"), None);
    let as_user = "EXECUTE AS USER 'u' ";
    assert_eq!(
        detect_destructive(&format!("{as_user}(DELETE FROM t)")),
        Some(Destructive::WholeTable)
    );
    assert_eq!(
        detect_destructive(&format!("{as_user}(DELETE FROM t WHERE a = 1)")),
        None
    );
    assert_eq!(detect_destructive("ALTER TABLE t DROP COLUMN c"), None);
}

#[test]
fn where_in_a_subquery_does_not_limit_the_outer_statement() {
    let whole = "UPDATE t SET a = (SELECT max(b) FROM u WHERE c = ')')";
    let part = format!("{whole} WHERE b IN (SELECT 1)");
    for (sql, expected) in [
        (whole, Some(Destructive::WholeTable)),
        (part.as_str(), None),
    ] {
        assert_eq!(detect_destructive(sql), expected, "{sql}");
        let as_user = format!("EXECUTE AS USER 'u' ({sql})");
        assert_eq!(detect_destructive(&as_user), expected, "{as_user}");
        let for_all = format!("EXECUTE FOR ALL USERS ({sql})");
        assert_eq!(detect_destructive(&for_all), expected, "{for_all}");
    }
}

#[test]
fn writes_in_and_after_with_are_destructive() {
    for (sql, is_destructive) in [
        ("WITH a AS (SELECT 1 WHERE true) DELETE FROM t", true),
        (
            "WITH a AS ( DELETE FROM t), b AS (SELECT 1 WHERE true) SELECT 1",
            true,
        ),
        ("WITH a AS (DELETE FROM t WHERE b) UPDATE u SET c = 1", true),
        ("WITH a AS (DELETE FROM t WHERE b) SELECT 1", false),
        ("WITH a AS (SELECT b FROM t FOR UPDATE) SELECT 1", false),
    ] {
        assert_eq!(detect_destructive(sql).is_some(), is_destructive, "{sql}");
    }
}

#[test]
fn use_statement_selects_a_namespace() {
    assert_eq!(chosen_namespace("USE Chat"), Some("chat".into()));
    assert_eq!(
        chosen_namespace("use namespace \"Chat\""),
        Some("Chat".into())
    );
    assert_eq!(chosen_namespace("SET NAMESPACE chat"), Some("chat".into()));
    let block = "BEGIN; USE a; USE b; COMMIT";
    assert_eq!(chosen_namespace(block), Some("b".into()));
    assert_eq!(chosen_namespace("SELECT 1"), None);
    assert_eq!(chosen_namespace("SET x = 1"), None);
}

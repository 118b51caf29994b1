//! Tests that error messages expose no internals: Rust names, debug output, Arrow types or DataFusion's advice to its
//! developers.
//!
//! `tests/cases` contains statements as PostgreSQL users write them, each under a `## name` line.

use kalam_link_core::ErrorCode;
use kalam_model::ServerError;
use regex::Regex;

use crate::support::database::Db;
use crate::support::requests::root;

const SETUP: &str = include_str!("../cases/setup.sql");
const INVALID_STATEMENTS: &str = include_str!("../cases/invalid-statements.sql");
const CASES: [&str; 5] = [
    include_str!("../cases/ddl-and-writes.sql"),
    include_str!("../cases/functions.sql"),
    include_str!("../cases/numbers-and-times.sql"),
    include_str!("../cases/queries.sql"),
    include_str!("../cases/writes.sql"),
];

const INTERNALS: [&str; 9] = [
    r"\w::\w+::|\w \{ |Some\(|\n",
    // The name of a Rust type or variant.
    r"\b[A-Z][a-z]+[A-Z][a-z]+",
    r"\b(Utf8|U?Int\d+|Float\d+|Date\d\d|Time\d\d|Decimal\d+|Boolean|Timestamp\()",
    r"(?i:datafusion|arrow_|sqlparser|internal error|execution error|error during planning)",
    r"(?i:physical (plan|expr)|logical expr|infix parser|signature|coercion|wildcard)",
    r"(?i:(unsupported|not supported|must be).* is not supported)",
    r"(CREATE|ALTER|DROP) (OR|MATERIALIZED|TEMP|TEMPORARY|FOREIGN|EXTERNAL) is",
    r"DECIMAL\(38,\d+\) does",
    r"Did you mean",
];

async fn shop() -> Db {
    let db = Db::open();
    db.run(&root(), SETUP).await;
    db
}

async fn rejection(db: &Db, sql: &str) -> Option<ServerError> {
    db.try_run(&root(), &format!("USE shop; {sql}"), &[])
        .await
        .err()
}

fn assert_no_internals(errors: &[(&str, ServerError)]) {
    let internals = Regex::new(&INTERNALS.join("|")).unwrap();
    let leaks: Vec<String> = errors
        .iter()
        .filter(|(_, error)| {
            let hint = error.hint.as_deref().unwrap_or_default();
            error.code == ErrorCode::InternalError
                || internals.is_match(&error.message)
                || internals.is_match(hint)
        })
        .map(|(sql, error)| format!("{sql}\n  {error:?}"))
        .collect();
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
}

#[tokio::test]
#[ignore = "slow"]
async fn rejected_postgresql_statements_show_no_internals() {
    let db = shop().await;
    let created = Regex::new(r"(?i)create table (?:if not exists )?(\w+)").unwrap();
    let mut errors = Vec::new();
    for case in CASES.iter().flat_map(|file| file.split("## ").skip(1)) {
        let (_name, sql) = case.split_once('\n').unwrap();
        errors.extend(rejection(&db, sql).await.map(|error| (sql, error)));
        // A case that fails does not reach its own DROP TABLE.
        for table in created.captures_iter(sql) {
            if !["customers", "orders"].contains(&&table[1]) {
                rejection(&db, &format!("DROP TABLE IF EXISTS {}", &table[1])).await;
            }
        }
    }
    assert!(errors.len() > 50, "{}", errors.len());
    assert_no_internals(&errors);
}

#[tokio::test]
#[ignore = "slow"]
async fn common_mistakes_show_no_internals() {
    let db = shop().await;
    let mut errors = Vec::new();
    for sql in INVALID_STATEMENTS.lines().skip(1) {
        errors.push((sql, rejection(&db, sql).await.expect(sql)));
    }
    assert_no_internals(&errors);
}

#[tokio::test]
async fn errors_name_the_mistake() {
    use ErrorCode::{InvalidSql, SqlExecutionError, Unsupported};
    let db = shop().await;
    for (sql, code, message, hint) in [
        (
            "SELECT 'sea' ~ '('",
            SqlExecutionError,
            "invalid regular expression: unclosed group",
            None,
        ),
        (
            "SELECT crc64('a')",
            InvalidSql,
            "function not found: `crc64`",
            None,
        ),
        (
            "SELECT lenght('a')",
            InvalidSql,
            "function not found: `lenght`",
            Some("did you mean `length`?"),
        ),
        (
            "SELECT id + name FROM shop.customers",
            InvalidSql,
            "operator does not exist: INT + TEXT",
            None,
        ),
        (
            "SELECT sum(name) FROM shop.customers",
            InvalidSql,
            "function sum(TEXT) does not exist: check the number and types of its arguments",
            None,
        ),
        (
            "ALTER FUNCTION f() RENAME TO g",
            Unsupported,
            "changing the name or the body of a routine with ALTER is not supported",
            Some("use CREATE OR REPLACE"),
        ),
        (
            "SELECT random() FROM shop.customers c, LATERAL (SELECT * FROM shop.orders WHERE customer_id = c.id LIMIT 1) o",
            Unsupported,
            "this use of an outer column in a LATERAL or correlated subquery is not supported",
            Some(
                "for the first rows of each group, filter on row_number() OVER (PARTITION BY … ORDER BY …); \
                 the query needs the planner because direct reads do not support one of the expressions: random()",
            ),
        ),
    ] {
        let error = db.error(&root(), sql).await;
        let found = (error.code, error.message.as_str(), error.hint.as_deref());
        assert_eq!(found, (code, message, hint), "{sql}");
    }
}

#[tokio::test]
async fn localtimestamp_is_rejected_with_its_replacement() {
    let db = shop().await;
    for sql in [
        "SELECT LOCALTIMESTAMP",
        "SELECT id, LOCALTIMESTAMP FROM shop.customers",
        "INSERT INTO shop.orders (id, created_at) VALUES (9, LOCALTIMESTAMP)",
        "UPDATE shop.orders SET created_at = LOCALTIMESTAMP WHERE id = 1",
        "CREATE TABLE shop.clocks (id INT PRIMARY KEY, seen TIMESTAMP DEFAULT LOCALTIMESTAMP)",
    ] {
        let error = db.error(&root(), sql).await;
        let expected = "use NOW() for the current date and time";
        assert_eq!(error.hint.as_deref(), Some(expected), "{sql}");
    }
}

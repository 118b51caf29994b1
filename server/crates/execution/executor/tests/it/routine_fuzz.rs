//! Feeds damaged bodies to the compiler and the interpreter, which must never panic or report an internal error.

use std::fs;
use std::path::Path;

use kalam_executor::Limits;
use kalam_link_core::ErrorCode;
use kalam_link_core::statements::{Piece, pieces};

use crate::support::database::Db;
use crate::support::random::Random;
use crate::support::requests::{outcome_of, root};

const EXTRA_PIECES: [&str; 16] = [
    "(", ")", ";", ".", "..", ".*", ",", "'", "\"", "é", "$1", "=>", "/*", "\r\n", " END ",
    " INTO ",
];

/// Returns the bodies of the comparison with PostgreSQL.
fn bodies() -> Vec<String> {
    let package = std::env::var("CARGO_MANIFEST_DIR").unwrap();
    let mut bodies = Vec::new();
    for file in fs::read_dir(Path::new(&package).join("../../../tests/postgres-routines")).unwrap()
    {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        let strings = pieces(&text).filter(|(kind, _)| *kind == Piece::String);
        bodies.extend(
            strings.filter_map(|(_, text)| {
                Some(text.strip_prefix("$$")?.strip_suffix("$$")?.to_owned())
            }),
        );
    }
    bodies.sort();
    bodies
}

fn damage(random: &mut Random, body: &str, other: &str) -> String {
    let [mut own, other] =
        [body, other].map(|text| Vec::from_iter(pieces(text).map(|(_, piece)| piece).chain([" "])));
    for _ in 0..=random.below(3) {
        let at = random.below(own.len() as i64) as usize;
        match random.below(8) {
            0 => own.truncate(at + 1),
            1 | 2 => own[at] = "",
            3 | 4 => own[at] = random.pick(&other),
            5 => own.insert(at, random.pick(&own)),
            _ => own.insert(at, random.pick(&EXTRA_PIECES)),
        }
    }
    own.concat()
}

#[tokio::test]
async fn a_damaged_body_fails_with_an_ordinary_error() {
    let db = Db::with_limits(Limits {
        statement_timeout_ms: 200,
        ..Limits::default()
    });
    let (bodies, mut random) = (bodies(), Random::new(1));
    let bodies = Vec::from_iter(bodies.iter().map(String::as_str));
    let (rounds, mut created) = (kalam_testkit::by_form(2_000, 20_000, 500_000), 0);
    for _ in 0..rounds {
        let (body, other) = (random.pick(&bodies), random.pick(&bodies));
        let language = if body.contains("BEGIN") {
            "plpgsql"
        } else {
            "sql"
        };
        let body = damage(&mut random, body, other);
        let returns = random.pick(&[
            "void",
            "text",
            "int",
            "trigger",
            "SETOF int",
            "TABLE (a int, b text)",
        ]);
        let arguments = if returns == "trigger" {
            ""
        } else {
            "n int = 3, x text = '1'"
        };
        let create = format!(
            "CREATE FUNCTION f({arguments}) RETURNS {returns} LANGUAGE {language} AS $fuzz${body}$fuzz$"
        );
        let outcome = outcome_of(&db, &root(), &create).await;
        assert_ne!(outcome, Err(ErrorCode::InternalError), "{create}");
        if outcome.is_ok() {
            created += 1;
            assert_ne!(
                outcome_of(&db, &root(), "CALL f()").await,
                Err(ErrorCode::InternalError),
                "{create}"
            );
            db.run(&root(), "DROP FUNCTION f").await;
        }
    }
    assert!(created > rounds / 50, "only {created} bodies were valid");
}

#[tokio::test]
async fn deep_nesting_is_rejected() {
    let db = Db::open();
    for (before, open, inner, close, after) in [
        ("", "BEGIN ", "NULL;", " END;", ""),
        ("", "IF true THEN ", "NULL;", " END IF;", ""),
        ("", "LOOP ", "RETURN;", " END LOOP;", ""),
        ("PERFORM ", "f(", "1", ")", ";"),
    ] {
        for depth in [40, 2_000] {
            let sql = format!(
                "DO $$ BEGIN {before}{}{inner}{}{after} END $$",
                open.repeat(depth),
                close.repeat(depth)
            );
            let error = db.error(&root(), &sql).await;
            assert!(error.message.contains("nested too deeply"), "{error:?}");
        }
    }
}

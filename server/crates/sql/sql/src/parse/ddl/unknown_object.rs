//! Rejects CREATE, ALTER and DROP of the objects that other databases have, with a hint that names an alternative.

use crate::error::Error;
use crate::token_reader::TokenReader;

const TEMPORARY_HINT: &str = "use a CTE, or a STREAM table, whose rows expire";
const TYPE_HINT: &str =
    "use a column with a CHECK constraint, such as TEXT CHECK (c IN ('a', 'b'))";
const REPLACE_HINT: &str = "use CREATE OR REPLACE, or DROP and CREATE";

/// The first word of each object type that some verb does not support, with its hint.
const OBJECTS: [(&str, Option<&str>); 24] = [
    ("AGGREGATE", None),
    ("CAST", None),
    ("COLLATION", None),
    (
        "DATABASE",
        Some("tables are grouped in namespaces: use CREATE NAMESPACE ns"),
    ),
    ("DOMAIN", Some(TYPE_HINT)),
    ("EXTENSION", None),
    ("EXTERNAL", None),
    ("FOREIGN", None),
    ("FUNCTION", Some(REPLACE_HINT)),
    ("GLOBAL", Some(TEMPORARY_HINT)),
    ("GROUP", None),
    ("LOCAL", Some(TEMPORARY_HINT)),
    ("MACRO", None),
    (
        "MATERIALIZED",
        Some("use CREATE VIEW, or CREATE TABLE … AS and refresh that table yourself"),
    ),
    ("OPERATOR", None),
    ("OR", None),
    ("POLICY", None),
    ("PROCEDURE", Some(REPLACE_HINT)),
    (
        "ROLE",
        Some("the roles are fixed: use CREATE USER … ROLE user, service or dba"),
    ),
    (
        "SEQUENCE",
        Some("use a SERIAL or BIGSERIAL column, and ALTER TABLE … ALTER COLUMN … RESTART WITH n"),
    ),
    ("SERVER", None),
    ("TEMP", Some(TEMPORARY_HINT)),
    ("TEMPORARY", Some(TEMPORARY_HINT)),
    ("TRIGGER", Some(REPLACE_HINT)),
];

/// Returns the error for an object type that `verb` does not apply to, naming the type if other databases have it.
pub(crate) fn unknown_object(input: &TokenReader<'_>, verb: &str) -> Error {
    let find = |index| {
        let word = input.word(index)?;
        OBJECTS.into_iter().find(|(known, _)| *known == word)
    };
    let hint = match find(0) {
        Some(("OR", _)) => find(2).and_then(|(_, hint)| hint),
        Some((_, hint)) => hint,
        None if verb == "ALTER" && (input.is("VIEW") || input.is("INDEX")) => {
            Some("create a new one, and drop the old one")
        }
        None => return input.expected(supported_objects(verb)),
    };
    Error::UnsupportedClause {
        clause: format!("{verb} {}", object_type(input)),
        hint,
    }
}

fn supported_objects(verb: &str) -> &'static str {
    match verb {
        "CREATE" => {
            "TABLE, VIEW, INDEX, NAMESPACE, POLICY, FUNCTION, PROCEDURE, TRIGGER, TOPIC, SCHEDULE, SINK, SOURCE, STORAGE, USER or API KEY"
        }
        "ALTER" => "TABLE, NAMESPACE, POLICY, TOPIC, SCHEDULE, SINK, SOURCE, STORAGE or USER",
        _ => {
            "TABLE, VIEW, INDEX, NAMESPACE, POLICY, FUNCTION, PROCEDURE, TRIGGER, TOPIC, SCHEDULE, SINK, SOURCE, STORAGE, USER, API KEY or SAVED QUERY"
        }
    }
}

/// Returns the next words up to and including the first non-modifier, such as `OR REPLACE FUNCTION`.
fn object_type(input: &TokenReader<'_>) -> String {
    const MODIFIERS: [&str; 9] = [
        "EXTERNAL",
        "FOREIGN",
        "GLOBAL",
        "LOCAL",
        "MATERIALIZED",
        "OR",
        "REPLACE",
        "TEMP",
        "TEMPORARY",
    ];
    let mut words = Vec::new();
    for word in (0..MODIFIERS.len()).map_while(|index| input.word(index)) {
        let is_modifier = MODIFIERS.contains(&word.as_str());
        words.push(word);
        if !is_modifier {
            break;
        }
    }
    words.join(" ")
}

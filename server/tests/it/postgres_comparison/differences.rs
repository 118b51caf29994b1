//! Finds the differences between two outcomes, and checks them against `differences.toml`.

use std::fmt;

use regex::Regex;
use serde::Deserialize;
use serde_json::Value;

use super::connection::{Outcome, ResultSet};
use super::data_file;

/// One aspect in which the outcomes of a statement differ. `differences.toml` describes the format of the two sides.
#[derive(Clone)]
pub struct Difference {
    pub sql: String,
    server: &'static str,
    postgres: String,
    kalamdb: String,
}

/// Returns every difference in the types and values. Two errors are equal, unless KalamDB's is an internal error.
pub fn between(
    sql: &str,
    server: &'static str,
    expected: &Outcome,
    actual: &Outcome,
) -> Vec<Difference> {
    let sides = match (expected, actual) {
        (Err(_), Err(error)) if !error.starts_with("XX") => Vec::new(),
        (Ok(expected), Ok(actual)) if shape(expected) == shape(actual) => {
            unequal_parts(expected, actual)
        }
        _ => vec![(summary(expected), summary(actual))],
    };
    let difference = |(postgres, kalamdb)| Difference {
        sql: sql.to_owned(),
        server,
        postgres,
        kalamdb,
    };
    sides.into_iter().map(difference).collect()
}

fn shape(result: &ResultSet) -> (usize, usize) {
    (result.rows.len(), result.types.len())
}

fn summary(outcome: &Outcome) -> String {
    match outcome {
        Err(error) => format!("error {error}"),
        Ok(result) => {
            let values = result.rows.iter().flatten();
            let values = Vec::from_iter(values.map(|value| value.as_deref().unwrap_or("NULL")));
            format!("rows {}: {}", result.rows.len(), values.join(" | "))
        }
    }
}

fn unequal_parts(expected: &ResultSet, actual: &ResultSet) -> Vec<(String, String)> {
    let typed = |name: &str, value: &Option<String>| match value {
        Some(value) => format!("{name} {value}"),
        None => "NULL".to_owned(),
    };
    let mut parts = Vec::new();
    for (column, (left_type, right_type)) in expected.types.iter().zip(&actual.types).enumerate() {
        if left_type != right_type {
            parts.push((format!("type {left_type}"), format!("type {right_type}")));
        }
        for (left, right) in expected.rows.iter().zip(&actual.rows) {
            if left[column] != right[column] {
                parts.push((
                    typed(left_type, &left[column]),
                    typed(right_type, &right[column]),
                ));
            }
        }
    }
    parts
}

impl Difference {
    /// Returns whether KalamDB has NULL or an error in place of a value.
    pub fn is_null_or_error(&self) -> bool {
        self.kalamdb == "NULL" || self.kalamdb.starts_with("error ")
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  {}", self.sql)?;
        writeln!(f, "    PostgreSQL: {:.300}", self.postgres)?;
        writeln!(f, "    KalamDB:    {:.300} ({})", self.kalamdb, self.server)
    }
}

/// The contents of `differences.toml`.
#[derive(Deserialize)]
pub struct AllowedDifferences {
    pub difference: Vec<Rule>,
}

impl AllowedDifferences {
    pub fn load() -> Self {
        toml::from_str(&data_file("differences.toml")).unwrap()
    }

    pub fn contains(&self, found: &Difference) -> bool {
        self.difference.iter().any(|rule| rule.allows(found))
    }
}

/// One allowed difference.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    pub manual: String,
    pub example: String,
    sql: Option<Pattern>,
    postgres: Pattern,
    kalamdb: Pattern,
    equal: Option<Equivalence>,
}

impl Rule {
    pub fn allows(&self, found: &Difference) -> bool {
        let [left, right] = [&found.postgres, &found.kalamdb]
            .map(|side| side.split_once(' ').unwrap_or_default().1);
        self.postgres.0.is_match(&found.postgres)
            && self.kalamdb.0.is_match(&found.kalamdb)
            && self.sql.iter().all(|sql| sql.0.is_match(&found.sql))
            && self.equal.iter().all(|equal| equal.holds(left, right))
    }
}

/// A regular expression that is compiled when the file is read.
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Pattern(Regex);

impl TryFrom<String> for Pattern {
    type Error = regex::Error;

    fn try_from(pattern: String) -> Result<Self, Self::Error> {
        Regex::new(&pattern).map(Self)
    }
}

/// The sense in which two values with different text must still be equal.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Equivalence {
    /// The same JSON value.
    Json,
    /// Numbers whose distance is at most this fraction of the first number.
    Relative(f64),
    /// Numbers with at most this distance.
    Absolute(f64),
    /// The same text after each match is replaced with its first group.
    Without(Pattern),
}

impl Equivalence {
    fn holds(&self, left: &str, right: &str) -> bool {
        let number = |text: &str| text.parse().unwrap_or(f64::NAN);
        let json = |text: &str| serde_json::from_str::<Value>(text).ok();
        let distance = (number(left) - number(right)).abs();
        match self {
            Self::Json => json(left).is_some() && json(left) == json(right),
            Self::Relative(fraction) => {
                distance == 0.0 || distance / number(left).abs() <= *fraction
            }
            Self::Absolute(limit) => distance <= *limit,
            Self::Without(Pattern(noise)) => {
                noise.replace_all(left, "$1") == noise.replace_all(right, "$1")
            }
        }
    }
}

//! Fails if the stress test neither runs nor excuses a kind of statement, so that a new statement is not forgotten.

use std::collections::BTreeSet;

/// The variants of `Statement` that the stress test does not run, by reason.
const EXCUSED: [(&str, &[&str]); 5] = [
    (
        "it stores nothing",
        &[
            "Explain",
            "Rollback",
            "ShowNamespaces",
            "UseNamespace",
            "ShowTables",
            "Describe",
            "ShowStats",
            "NoEffect",
            "Subscribe",
            "KillLiveQuery",
            "KillQuery",
            "KillSession",
        ],
    ),
    (
        "it stores one record that no table depends on",
        &["AlterNamespace", "Extension", "ApiKey", "SavedQuery"],
    ),
    ("it only runs other statements", &["DoWithDdl"]),
    ("only the runs on a cluster have it", &["Cluster"]),
    (
        "the connectors have their own fault tests, with a broker and a receiver",
        &["Connector"],
    ),
];

/// Returns the variant of each statement.
pub fn kinds_of(sql: &str) -> Vec<String> {
    let statements = kalam_sql::parse(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
    statements
        .iter()
        .map(|parsed| first_word(&format!("{:?}", parsed.statement)))
        .collect()
}

pub fn check(executed: &BTreeSet<String>) {
    let source = include_str!("../../../crates/sql/sql/src/statement.rs");
    let lines = source
        .lines()
        .skip_while(|line| *line != "pub enum Statement {");
    let variants = lines
        .take_while(|line| *line != "}")
        .filter_map(|line| line.strip_prefix("    "))
        .map(first_word);
    let missing =
        BTreeSet::from_iter(variants.filter(|name| !name.is_empty() && !executed.contains(name)));
    let excused = EXCUSED
        .iter()
        .flat_map(|(_, names)| names.iter().map(|name| (*name).to_owned()));
    assert_eq!(
        missing,
        excused.collect(),
        "add an operation for each new kind of statement"
    );
}

fn first_word(text: &str) -> String {
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}

//! Fails if the stress test neither runs nor excuses a kind of statement, so that a new statement is not forgotten.

use std::collections::BTreeSet;

use crate::harness::statement_kinds;

/// The variants of `Statement` that the stress test does not run, by reason.
const EXCUSED: [(&str, &[&str]); 5] = [
    (
        "it stores nothing",
        &[
            "Explain",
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

pub fn check(executed: &BTreeSet<String>) {
    let missing = &statement_kinds::all() - executed;
    let excused = EXCUSED
        .iter()
        .flat_map(|(_, names)| names.iter().map(|name| (*name).to_owned()));
    assert_eq!(
        missing,
        excused.collect(),
        "add an operation for each new kind of statement"
    );
}

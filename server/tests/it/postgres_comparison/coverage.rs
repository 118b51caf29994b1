//! Checks that the templates use every function and operator that both databases have.

use std::collections::BTreeSet;

use regex::Regex;
use serde::Deserialize;

use super::connection::Connection;
use super::{data_file, generator};
use crate::harness::postgres_server::PostgresServer;

/// The contents of `not_compared.toml`. Each field holds names that are separated by whitespace.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NotCompared {
    functions_absent_from_postgres: String,
    functions_of_newer_postgres: String,
    operators_absent_from_kalamdb: String,
}

#[tokio::test]
#[ignore = "slow"]
async fn every_function_and_operator_is_generated_or_listed() {
    let listed: NotCompared = toml::from_str(&data_file("not_compared.toml")).unwrap();
    let mut server = PostgresServer::spawn();
    let mut postgres = Connection::to_postgres(&mut server).await;
    let templates = generator::templates().join("\n");

    // Functions such as `current_date` are called without parentheses.
    let calls = Regex::new(r"\w+\(|current_\w+").unwrap();
    let calls = calls
        .find_iter(&templates)
        .map(|call| call.as_str().trim_end_matches('(').to_owned());
    let called: BTreeSet<String> = calls.collect();
    let exposed = kalam_planner_rules::function_names();
    let absent = words(&listed.functions_absent_from_postgres);
    let skipped = &absent | &words(&listed.functions_of_newer_postgres);
    let functions = column(&mut postgres, "SELECT proname FROM pg_proc").await;
    let operators = column(&mut postgres, "SELECT oprname FROM pg_operator").await;
    let known_operators = &words(&templates) | &words(&listed.operators_absent_from_kalamdb);

    let mut problems = vec![
        (
            "functions without a template",
            &exposed - &(&called | &skipped),
        ),
        (
            "functions that built_in_names.txt lacks",
            exposed
                .iter()
                .filter(|name| !kalam_sql::functions::is_built_in(name))
                .cloned()
                .collect(),
        ),
        ("listed functions that KalamDB lacks", &skipped - &exposed),
        ("listed functions that PostgreSQL has", &absent & &functions),
        (
            "operators without a template",
            &operators - &known_operators,
        ),
    ];
    problems.retain(|(_, names)| !names.is_empty());
    assert!(problems.is_empty(), "{problems:?}");
}

fn words(text: &str) -> BTreeSet<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

async fn column(postgres: &mut Connection, sql: &str) -> BTreeSet<String> {
    let rows = postgres.query(sql).await.unwrap().rows;
    rows.into_iter().flatten().flatten().collect()
}

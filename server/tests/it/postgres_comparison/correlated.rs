//! Compares the product of the correlated subqueries in `correlated.toml` with PostgreSQL. No difference is allowed.
//!
//! The short form runs a share of the product, which `KALAMDB_COMPARISON_SEED` selects.

use std::collections::BTreeMap;

use kalam_testkit::short_or_long;
use serde::Deserialize;

use super::connection::{Connection, Outcome};
use super::{CLIENTS, SERVER_NAMES, Servers, data_file, differences, setting};
use crate::text_generator::SeededRng;

/// The average number of statements that the short form runs.
const SHORT_STATEMENTS: usize = 400;

/// The number of differences that the report shows.
const REPORTED_MAX: usize = 30;

/// The contents of `correlated.toml`, which describes each field.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Product {
    direct_rows_max: usize,
    setup: Vec<String>,
    positions: Vec<String>,
    bodies: Vec<String>,
    correlations: Vec<String>,
    aliases: Vec<BTreeMap<String, String>>,
}

impl Product {
    fn statements(&self) -> Vec<String> {
        let mut statements = self.positions.clone();
        for (name, choices) in [("$body", &self.bodies), ("$match", &self.correlations)] {
            let fill =
                |sql: &String| Vec::from_iter(choices.iter().map(|one| sql.replace(name, one)));
            statements = statements.iter().flat_map(fill).collect();
        }
        let with_aliases = |sql: &String| {
            Vec::from_iter(self.aliases.iter().map(|aliases| {
                (aliases.iter()).fold(sql.clone(), |sql, (name, alias)| {
                    sql.replace(&format!("${name}"), alias)
                })
            }))
        };
        statements.iter().flat_map(with_aliases).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn correlated_subqueries_match_postgres() {
    let product: Product = toml::from_str(&data_file("correlated.toml")).unwrap();
    let mut statements = product.statements();
    let period = short_or_long(statements.len().div_ceil(SHORT_STATEMENTS), 1);
    let mut rng = SeededRng::seeded(setting("SEED").unwrap_or(1));
    statements.retain(|_| rng.one_in(period as u64));

    let mut servers = Servers::start(product.direct_rows_max, &product.setup).await;
    // Only one client writes, so that no transaction waits for another.
    let (reads, writes): (Vec<_>, Vec<_>) = statements.iter().partition(|sql| is_query(sql));
    let shares: [_; CLIENTS] = [reads, writes];
    let mut runs = Vec::new();
    for share in shares {
        let mut client = servers.connect().await;
        runs.push(async move {
            let mut found = Vec::new();
            for sql in share {
                let expected = sorted_outcome(&mut client.postgres, sql).await;
                assert!(super::is_valid(sql, &expected), "{sql}: {expected:?}");
                for (server, kalamdb) in SERVER_NAMES.into_iter().zip(&mut client.kalamdb) {
                    let actual = sorted_outcome(kalamdb, sql).await;
                    found.extend(difference(sql, server, &expected, &actual));
                }
            }
            found
        });
    }
    let found = futures::future::join_all(runs).await.concat();
    servers.stop().await;
    assert!(
        found.is_empty(),
        "{} differences in {} statements:\n{}",
        found.len(),
        statements.len(),
        found[..found.len().min(REPORTED_MAX)].concat()
    );
}

fn is_query(sql: &str) -> bool {
    sql.starts_with("SELECT ")
}

/// Runs a statement, and rolls it back if it writes.
async fn sorted_outcome(connection: &mut Connection, sql: &str) -> Outcome {
    let mut outcome;
    if is_query(sql) {
        outcome = connection.query(sql).await;
    } else {
        connection.query("BEGIN").await.unwrap();
        outcome = connection.query(sql).await;
        connection.query("ROLLBACK").await.unwrap();
    }
    if let Ok(result) = &mut outcome {
        result.rows.sort();
    }
    outcome
}

/// Describes the first difference. Two errors are equal only if they have the same SQLSTATE.
fn difference(
    sql: &str,
    server: &'static str,
    expected: &Outcome,
    actual: &Outcome,
) -> Option<String> {
    match (expected, actual) {
        (Err(left), Err(right)) if left[..5] != right[..5] => {
            Some(format!("  {sql}\n    {left}, but {right} ({server})\n"))
        }
        _ => (differences::between(sql, server, expected, actual).first()).map(ToString::to_string),
    }
}

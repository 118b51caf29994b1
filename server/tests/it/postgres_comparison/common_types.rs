//! Compares choices such as `coalesce(day, $1)` with PostgreSQL, for every type. `common_types.toml` has their parts.
//!
//! The short form runs a share of the product, which `KALAMDB_COMPARISON_SEED` selects.

use kalam_testkit::short_or_long;
use regex::Regex;
use serde::Deserialize;

use super::connection::{Connection, Outcome};
use super::{SERVER_NAMES, Servers, data_file, setting};
use crate::text_generator::SeededRng;

/// The average number of statements that the short form runs.
const SHORT_STATEMENTS: usize = 250;

/// The contents of `common_types.toml`, which describes each field.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Product {
    setup: Vec<String>,
    uses: Vec<String>,
    choices: Vec<String>,
    values: Vec<(String, String)>,
    skipped: Vec<String>,
    rejected: Vec<String>,
}

/// A query, with its parameter if it has one.
struct Statement {
    sql: String,
    params: Vec<Option<String>>,
}

impl Product {
    fn statements(&self) -> Vec<Statement> {
        let mut statements = Vec::new();
        for query in &self.uses {
            for choice in &self.choices {
                for (column, text) in &self.values {
                    let sql = (query.replace("$choice", choice).replace("$column", column))
                        .replace("$literal", &literal(text));
                    if sql.contains("$untyped") {
                        statements.push(Statement {
                            sql: sql.replace("$untyped", "$1"),
                            params: vec![Some(text.clone())],
                        });
                    }
                    statements.push(Statement {
                        sql: sql.replace("$untyped", &literal(text)),
                        params: Vec::new(),
                    });
                }
            }
        }
        let skipped = Regex::new(&self.skipped.join("|")).unwrap();
        statements.retain(|statement| !skipped.is_match(&statement.sql));
        statements
    }
}

impl Statement {
    async fn run(&self, connection: &mut Connection) -> Outcome {
        connection.execute(&self.sql, &self.params).await
    }
}

fn literal(text: &str) -> String {
    kalam_link_core::quote::literal(text)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn choices_have_the_types_of_postgres() {
    let product: Product = toml::from_str(&data_file("common_types.toml")).unwrap();
    let mut statements = product.statements();
    let period = short_or_long(statements.len().div_ceil(SHORT_STATEMENTS), 1);
    let mut rng = SeededRng::seeded(setting("SEED").unwrap_or(1));
    statements.retain(|_| rng.one_in(period as u64));

    let mut servers = Servers::start(1_000, &product.setup).await;
    let mut client = servers.connect().await;
    let (rejected, mut found) = (Regex::new(&product.rejected.join("|")).unwrap(), Vec::new());
    for statement in &statements {
        let sql = &statement.sql;
        let expected = statement.run(&mut client.postgres).await.expect(sql).rows;
        for (server, kalamdb) in SERVER_NAMES.into_iter().zip(&mut client.kalamdb) {
            let actual = statement.run(kalamdb).await.map(|result| result.rows);
            let is_expected = match &actual {
                Ok(rows) => *rows == expected && !rejected.is_match(sql),
                Err(_) => rejected.is_match(sql),
            };
            if !is_expected {
                found.push(format!(
                    "{sql}\n  {expected:?}, but {actual:?} ({server})\n"
                ));
            }
        }
    }
    servers.stop().await;
    assert!(
        found.is_empty(),
        "{} differences in {} statements:\n{}",
        found.len(),
        statements.len(),
        found.concat()
    );
}

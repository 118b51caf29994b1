//! Compares the results of generated queries with those of a real PostgreSQL server. The templates, sample values and
//! allowed differences are data files in `tests/postgres-comparison`. Every statement runs on two KalamDB servers, one with
//! direct reads and one without.
//!
//! | Variable | Effect |
//! |---|---|
//! | `KALAMDB_COMPARISON_STATEMENTS=5000` | Runs that many statements. |
//! | `KALAMDB_COMPARISON_SEED=7` | Generates other rows and statements. |
//! | `KALAMDB_COMPARISON_TEMPLATES='^array_'` | Uses only the templates that match the regular expression. |
//! | `KALAMDB_SERVER_BINARY=path` | Compares another build of the server. |

mod common_types;
pub mod connection;
mod correlated;
mod coverage;
mod differences;
pub mod generator;
pub mod grammar;
mod statements;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::str::FromStr;

use kalam_testkit::by_form;
use regex::Regex;

use crate::harness::postgres_server::PostgresServer;
use crate::harness::{FULL_DRAIN, RESULT_CACHE, ServerProcess, unused_address};
use crate::text_generator::SeededRng;
use connection::{Connection, Outcome};
use differences::{AllowedDifferences, Difference};
use generator::Generator;

/// The number of statements that are in flight concurrently.
const CLIENTS: usize = 2;

/// The KalamDB servers, as the report names them.
const SERVER_NAMES: [&str; 2] = ["direct reads on", "direct reads off"];

/// The session time zones of the second run of a template with times. Lord Howe's clocks change by half an hour.
const ZONES: [&str; 2] = ["America/New_York", "Australia/Lord_Howe"];

/// The parts of the templates whose result can depend on the time zone.
const ZONE_WORDS: [&str; 5] = [
    "moment",
    "timestamptz",
    "TIMESTAMPTZ",
    "to_timestamp",
    "date_trunc",
];

/// The number of attempts to fill a template with arguments whose types PostgreSQL accepts.
const ATTEMPTS_MAX: usize = 50;

/// The number of differences that the report shows for each template.
const EXAMPLES_MAX: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn generated_queries_match_postgres() {
    let (generator, allowed) = (Generator::load(), AllowedDifferences::load());
    let mut templates = generator::templates();
    if let Some(filter) = setting::<Regex>("TEMPLATES") {
        templates.retain(|template| filter.is_match(template));
    }
    assert!(!templates.is_empty(), "no template matches");
    let count =
        setting("STATEMENTS").unwrap_or(by_form(templates.len(), 3 * templates.len(), 100_000));
    let seed: u64 = setting("SEED").unwrap_or(1);

    let mut servers = Servers::with_generated_rows(&generator, seed).await;
    let mut runs = Vec::new();
    for first in 0..CLIENTS {
        let mut client = servers.connect().await;
        let (generator, allowed, templates) = (&generator, &allowed, &templates);
        runs.push(async move {
            let mut unlisted = Vec::new();
            for number in (first..count).step_by(CLIENTS) {
                let mut rng = SeededRng::seeded((seed << 32) + number as u64);
                let index = number % templates.len();
                let mut generate = || generator.statement(&templates[index], first, &mut rng);
                let mut found = client.compare(&mut generate).await;
                if ZONE_WORDS
                    .iter()
                    .any(|word| templates[index].contains(word))
                {
                    let zone = ZONES[(index + number / templates.len()) % ZONES.len()];
                    found.extend(client.compare_in(zone, generate).await);
                }
                let found = found
                    .into_iter()
                    .rev()
                    .find(|found| !allowed.contains(found));
                unlisted.extend(found.map(|found| (index, found)));
            }
            unlisted
        });
    }
    let unlisted = futures::future::join_all(runs).await.concat();
    servers.stop().await;
    assert!(
        unlisted.is_empty(),
        "{} of {count} statements differ with seed {seed}:\n{}",
        unlisted.len(),
        report(&templates, &unlisted)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_allowed_difference_exists_and_is_in_the_manual() {
    let manual = crate::package_dir().join("../docs/sql/postgresql-differences.md");
    let manual = std::fs::read_to_string(manual).unwrap();
    let mut servers = Servers::with_generated_rows(&Generator::load(), 1).await;
    let mut client = servers.connect().await;
    let mut problems = Vec::new();
    for rule in AllowedDifferences::load().difference {
        if !manual.contains(&rule.manual) {
            problems.push(format!("the manual lacks: {}", rule.manual));
        }
        let found = client.compare(|| rule.example.clone()).await;
        if !found.iter().any(|found| rule.allows(found)) {
            let found: String = found.iter().take(2).map(Difference::to_string).collect();
            problems.push(format!("no such difference: {}\n{found}", rule.example));
        }
    }
    servers.stop().await;
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// The databases, with the same tables and rows.
struct Servers {
    postgres: PostgresServer,
    /// Each server with the address of its PostgreSQL listener, in the order of [`SERVER_NAMES`].
    kalamdb: Vec<(ServerProcess, SocketAddr)>,
}

impl Servers {
    async fn with_generated_rows(generator: &Generator, seed: u64) -> Self {
        let setup = generator.setup(&mut SeededRng::seeded(seed));
        Self::start(generator.direct_rows_max, &setup).await
    }

    async fn start(direct_rows_max: usize, setup: &[String]) -> Self {
        let mut servers = Self {
            postgres: PostgresServer::spawn(),
            kalamdb: Vec::new(),
        };
        for limit in [direct_rows_max, 0].map(|limit| limit.to_string()) {
            let listener = unused_address();
            let settings = [
                ("KALAMDB_LIMITS_DIRECT_ROWS_MAX", limit.as_str()),
                ("KALAMDB_POSTGRES_LISTEN", listener.as_str()),
                ("KALAMDB_POSTGRES_AUTH_TIMEOUT_MS", "60000"),
                (RESULT_CACHE.0, "0"),
                (FULL_DRAIN.0, "20"),
            ];
            let process = ServerProcess::start(&settings).await;
            servers.kalamdb.push((process, listener.parse().unwrap()));
        }
        let mut client = servers.connect().await;
        for connection in client.kalamdb.iter_mut().chain([&mut client.postgres]) {
            for sql in setup {
                connection.query(sql).await.unwrap();
            }
        }
        servers
    }

    async fn connect(&mut self) -> Client {
        let mut kalamdb = Vec::new();
        for (process, listener) in &self.kalamdb {
            kalamdb.push(Connection::to_listener(*listener, process.token()).await);
        }
        Client {
            postgres: Connection::to_postgres(&mut self.postgres).await,
            kalamdb,
        }
    }

    async fn stop(self) {
        for (process, _) in self.kalamdb {
            process.stop().await;
        }
    }
}

/// One connection to each database.
struct Client {
    postgres: Connection,
    kalamdb: Vec<Connection>,
}

impl Client {
    /// Generates statements until one is valid in PostgreSQL, and returns the differences in its outcome.
    async fn compare(&mut self, mut generate: impl FnMut() -> String) -> Vec<Difference> {
        let mut invalid = String::new();
        for _ in 0..ATTEMPTS_MAX {
            let generated = generate();
            let mut parts = generated.split(generator::VALUE_QUERY_SEPARATOR);
            let sql = parts.next().unwrap();
            let expected = self.postgres.query(sql).await;
            if is_valid(sql, &expected) {
                return self.differences(sql, &expected, parts.next()).await;
            }
            invalid = format!("{sql}: {expected:?}");
        }
        panic!("PostgreSQL rejects every statement of a template, such as {invalid}");
    }

    /// Works like [`compare`](Self::compare) in a session time zone.
    async fn compare_in(
        &mut self,
        zone: &str,
        generate: impl FnMut() -> String,
    ) -> Vec<Difference> {
        self.set_time_zone(zone).await;
        let mut found = self.compare(generate).await;
        for difference in &mut found {
            difference.sql += &format!(" -- in {zone}");
        }
        self.set_time_zone("UTC").await;
        found
    }

    async fn set_time_zone(&mut self, zone: &str) {
        for connection in self.kalamdb.iter_mut().chain([&mut self.postgres]) {
            connection
                .query(&format!("SET TIME ZONE '{zone}'"))
                .await
                .unwrap();
        }
    }

    /// Runs a statement on each KalamDB server. If the statement hides its value, `value_query` can explain a difference.
    async fn differences(
        &mut self,
        sql: &str,
        expected: &Outcome,
        value_query: Option<&str>,
    ) -> Vec<Difference> {
        let mut all = Vec::new();
        for (server, kalamdb) in SERVER_NAMES.into_iter().zip(&mut self.kalamdb) {
            let mut found = differences::between(sql, server, expected, &kalamdb.query(sql).await);
            if let Some(query) = value_query.filter(|_| !found.is_empty()) {
                let expected = self.postgres.query(query).await;
                let mut causes =
                    differences::between(query, server, &expected, &kalamdb.query(query).await);
                causes.retain(Difference::is_null_or_error);
                found = if causes.is_empty() { found } else { causes };
            }
            all.append(&mut found);
        }
        all
    }
}

/// Returns false for errors in the syntax or the types of a statement (class 42), and for unsupported features (0A). A form that
/// does not show the value also cannot show whether an invalid value (class 22) is an allowed difference.
fn is_valid(sql: &str, outcome: &Outcome) -> bool {
    let classes = if sql.starts_with("/* hidden */") {
        &["42", "0A", "22"][..]
    } else {
        &["42", "0A"]
    };
    !matches!(outcome, Err(error) if classes.iter().any(|class| error.starts_with(class)))
}

fn report(templates: &[String], unlisted: &[(usize, Difference)]) -> String {
    let mut groups = BTreeMap::<usize, Vec<String>>::new();
    for (index, found) in unlisted {
        groups.entry(*index).or_default().push(found.to_string());
    }
    let groups = groups.into_iter().map(|(index, found)| {
        let examples = found[..found.len().min(EXAMPLES_MAX)].concat();
        format!("{} from {}\n{examples}", found.len(), templates[index])
    });
    groups.collect()
}

fn setting<T: FromStr<Err: Debug>>(name: &str) -> Option<T> {
    let value = std::env::var(format!("KALAMDB_COMPARISON_{name}")).ok()?;
    Some(value.parse().unwrap())
}

fn data_file(name: &str) -> String {
    let directory = crate::package_dir().join("tests/postgres-comparison");
    std::fs::read_to_string(directory.join(name)).unwrap()
}

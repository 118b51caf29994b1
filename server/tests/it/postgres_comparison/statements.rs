//! Compares the queries, writes and live queries of `statements.grammar` with PostgreSQL. Each statement must return
//! PostgreSQL's values, or fail as unsupported. Result types are left to the templates.

use std::sync::LazyLock;

use futures::StreamExt as _;
use futures::future::join_all;
use kalam_link::{Auth, Live};
use kalam_testkit::short_or_long;
use regex::Regex;
use serde_json::Value;

use super::connection::{Connection, Outcome, ResultSet};
use super::grammar::Grammar;
use super::{ATTEMPTS_MAX, Client, SERVER_NAMES, Servers, is_valid, setting};
use crate::text_generator::SeededRng;
use crate::ws::raw_client::HANG_TIMEOUT;

/// The default of `limits.direct_rows_max`, which is less than the rows of [`LARGE_TABLE`].
const DIRECT_ROWS_MAX: usize = 4_096;

const LARGE_TABLE: &str = "events";

/// One of this many statements reads [`LARGE_TABLE`].
const LARGE_PERIOD: u64 = 8;

/// One of this many statements is a live query.
const LIVE_PERIOD: u64 = 11;

/// The only SQLSTATE with which a statement may fail. The statements are valid, so any other error comes from a bug.
const UNSUPPORTED: &str = "0A000";

/// The number of rows that the report shows for each result.
const SHOWN_ROWS_MAX: usize = 20;

static SMALL_TABLE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\b(teams|people|tasks)\b").unwrap());

static WRITTEN_TABLE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^(?:UPDATE|DELETE FROM) (\w+)").unwrap());

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generated_statements_match_postgres_on_hot_rows() {
    check(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generated_statements_match_postgres_on_cold_rows() {
    check(Some("STORAGE FLUSH ALL")).await;
}

async fn check(flush: Option<&str>) {
    let count = setting("STATEMENTS").unwrap_or(short_or_long(120, 200_000));
    let seed = setting("SEED").unwrap_or(1);
    let grammar = Grammar::load("statements.grammar");
    let mut rng = SeededRng::seeded(seed);
    let setup = grammar.alternatives("setup").into_iter();
    let setup = Vec::from_iter(setup.map(|sql| grammar.expand(sql, &mut rng)));
    let mut servers = Servers::start(DIRECT_ROWS_MAX, &setup).await;
    if let Some(flush) = flush {
        for (process, _) in &servers.kalamdb {
            process.sql_ok(flush).await;
        }
    }
    let mut run = Run {
        grammar,
        client: servers.connect().await,
        subscribers: Vec::new(),
        seed,
        mismatches: Vec::new(),
        rejections: Vec::new(),
    };
    // Live queries run last, because their writes are committed and turn cold rows into hot rows.
    let is_live = |number: &u64| number.is_multiple_of(LIVE_PERIOD);
    for number in (0..count).filter(|number| !is_live(number)) {
        run.compare_statement(number).await;
    }
    for (process, _) in &servers.kalamdb {
        let subscriber = kalam_link::Client::connect(process.url(), Auth::jwt(process.token()));
        run.subscribers.push(subscriber.await.unwrap());
    }
    for number in (0..count).filter(is_live) {
        run.compare_live_query(number).await;
    }
    let (mismatches, rejections) = (run.mismatches.clone(), run.rejections.clone());
    drop(run);
    servers.stop().await;
    let summary = format!(
        "of {count} statements with seed {seed}, {} differ and {} are rejected",
        mismatches.len(),
        rejections.len()
    );
    eprintln!("{summary}");
    assert!(mismatches.is_empty(), "{summary}: {mismatches:?}");
    assert!(
        (rejections.len() as u64) * 100 < count,
        "{summary}: {rejections:?}"
    );
}

/// The connections of a test, and the numbers of the statements that have not returned PostgreSQL's result.
struct Run {
    grammar: Grammar,
    client: Client,
    /// In the order of [`SERVER_NAMES`].
    subscribers: Vec<kalam_link::Client>,
    seed: u64,
    mismatches: Vec<u64>,
    rejections: Vec<u64>,
}

impl Run {
    async fn compare_statement(&mut self, number: u64) {
        let (sql, expected) = self.generate("{statement}", number, 30_000).await;
        let connections = self.client.kalamdb.iter_mut();
        let actual = join_all(connections.map(|connection| execute(connection, &sql))).await;
        self.record(number, &sql, &expected, &actual);
    }

    /// Compares the initial snapshot, the rows after a change, and the rows after the change is undone.
    async fn compare_live_query(&mut self, number: u64) {
        let (sql, initial) = self.generate("{live}", number, 1_000).await;
        let (mut queries, mut actual) = (Vec::new(), Vec::new());
        for subscriber in &self.subscribers {
            let mut live = subscriber.live(sql.as_str(), &[]).await.unwrap();
            actual.push(next_result(&mut live, &sql, &initial).await.expect(&sql));
            queries.push(live);
        }
        let mut case = format!("SUBSCRIBE TO {sql}");
        let mut agrees = self.record(number, &case, &initial, &actual);
        let mut rng = self.rng(number);
        for symbol in ["{change}", "{undo}"] {
            let writes = self.grammar.expand(symbol, &mut rng);
            let Client { postgres, kalamdb } = &mut self.client;
            for connection in kalamdb.iter_mut().chain([&mut *postgres]) {
                connection.query(&writes).await.expect(&writes);
            }
            if agrees {
                let expected = execute(postgres, &sql).await.expect(&sql);
                for (live, outcome) in queries.iter_mut().zip(&mut actual) {
                    while outcome
                        .as_ref()
                        .is_ok_and(|ours| ours.rows != expected.rows)
                        && let Some(next) = next_result(live, &sql, &expected).await
                    {
                        *outcome = next;
                    }
                }
                case += &format!("\n  after {writes}");
                agrees = self.record(number, &case, &expected, &actual);
            }
        }
    }

    /// Returns a statement that PostgreSQL accepts, with its result. The bounds on its tables and rows keep it quick.
    async fn generate(
        &mut self,
        symbol: &str,
        number: u64,
        rows_max: usize,
    ) -> (String, ResultSet) {
        let mut rng = self.rng(number);
        let is_large = number % LARGE_PERIOD == LARGE_PERIOD - 1;
        for _ in 0..ATTEMPTS_MAX {
            let mut sql = self.grammar.expand(symbol, &mut rng);
            let tables = SMALL_TABLE.find_iter(&sql);
            let tables = Vec::from_iter(tables.map(|table| (table.start(), table.end())));
            if tables.len() > if is_large { 4 } else { 7 } {
                continue;
            }
            if is_large {
                let (start, end) = rng.pick(&tables);
                sql.replace_range(start..end, LARGE_TABLE);
            }
            let outcome = execute(&mut self.client.postgres, &sql).await;
            if is_valid(&sql, &outcome) {
                let result = outcome.expect(&sql);
                if result.rows.len() <= rows_max {
                    return (sql, result);
                }
            }
        }
        panic!("no attempt at statement {number} is usable");
    }

    fn rng(&self, number: u64) -> SeededRng {
        SeededRng::seeded((self.seed << 32) + number)
    }

    /// Returns whether every server agrees with PostgreSQL. Prints the others immediately, in case a server crashes later.
    fn record(&mut self, number: u64, sql: &str, expected: &ResultSet, actual: &[Outcome]) -> bool {
        let (mut is_wrong, mut is_rejected) = (false, false);
        for (server, outcome) in SERVER_NAMES.into_iter().zip(actual) {
            let (verdict, theirs, ours) = match outcome {
                Ok(ours) if ours.rows == expected.rows && ours.tag == expected.tag => continue,
                Ok(ours) => ("mismatch", show(expected, ours), show(ours, expected)),
                Err(error) => {
                    let is_clear = error.starts_with(UNSUPPORTED);
                    let verdict = if is_clear { "rejection" } else { "mismatch" };
                    (verdict, show(expected, expected), error.clone())
                }
            };
            is_wrong |= verdict == "mismatch";
            is_rejected |= verdict == "rejection";
            eprintln!(
                "{verdict} in statement {number} of seed {} ({server}): {sql}\n  PostgreSQL: {theirs}\n  KalamDB:    {ours}",
                self.seed
            );
        }
        self.mismatches.extend(is_wrong.then_some(number));
        self.rejections.extend(is_rejected.then_some(number));
        !is_wrong && !is_rejected
    }
}

/// Runs a statement. A write is rolled back, and its result also has the rows that it left in its table.
async fn execute(connection: &mut Connection, sql: &str) -> Outcome {
    let Some(target) = WRITTEN_TABLE.captures(sql) else {
        return Ok(comparable(sql, connection.query(sql).await?));
    };
    connection.query("BEGIN").await.unwrap();
    let mut outcome = connection.query(sql).await;
    if let Ok(result) = &mut outcome {
        let stored = format!("SELECT * FROM {}", &target[1]);
        let stored = connection.query(&stored).await.expect(sql);
        result.rows.extend(stored.rows);
    }
    connection.query("ROLLBACK").await.unwrap();
    Ok(comparable(sql, outcome?))
}

/// Waits for the next result of a live query, and returns the columns of `expected` in PostgreSQL's text format.
async fn next_result(live: &mut Live, sql: &str, expected: &ResultSet) -> Option<Outcome> {
    let snapshot = match tokio::time::timeout(HANG_TIMEOUT, live.next()).await {
        Ok(Some(Ok(snapshot))) => snapshot,
        Ok(Some(Err(error))) => {
            // The error of a subscription has no SQLSTATE.
            let is_clear = error.code() == Some("UNSUPPORTED");
            let state = if is_clear { UNSUPPORTED } else { "XX000" };
            return Some(Err(format!("{state} {error}")));
        }
        Ok(None) | Err(_) => return None,
    };
    let text = |value: Value| match value {
        Value::Null => None,
        Value::Bool(value) => Some(if value { "t" } else { "f" }.to_owned()),
        Value::String(text) => Some(text),
        number => Some(number.to_string()),
    };
    let mut result = ResultSet::default();
    for row in &snapshot.rows {
        let values = expected
            .names
            .iter()
            .map(|name| row.get(name).and_then(text));
        result.rows.push(values.collect());
    }
    Some(Ok(comparable(sql, result)))
}

/// Sorts the rows unless the statement defines their order. Only a write keeps its command tag.
fn comparable(sql: &str, mut result: ResultSet) -> ResultSet {
    if !sql.ends_with("/* ordered */") {
        result.rows.sort();
    }
    if !WRITTEN_TABLE.is_match(sql) {
        result.tag.clear();
    }
    result
}

/// Formats a result. A long result is shown from the first row that `other` does not have at that position.
fn show(result: &ResultSet, other: &ResultSet) -> String {
    let count = result.rows.len();
    let first = if count.max(other.rows.len()) > SHOWN_ROWS_MAX && result.rows != other.rows {
        let pairs = result.rows.iter().zip(&other.rows);
        pairs.take_while(|(left, right)| left == right).count()
    } else {
        0
    };
    let mut text = format!("{count} rows, from row {}:", first + 1);
    for row in result.rows.iter().skip(first).take(SHOWN_ROWS_MAX) {
        let values = Vec::from_iter(row.iter().map(|value| value.as_deref().unwrap_or("NULL")));
        text += &format!(" ({})", values.join(", "));
    }
    format!("{text} {}", result.tag)
}

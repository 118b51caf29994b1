//! Tests that random queries return the same columns, rows and errors as direct reads and through the planner, with and
//! without indexes, and on hot, cold and uncommitted rows.

mod generator;

use kalam_executor::{Autocommit, IsolationLevel, RequestMeta, Session};
use kalam_link_core::http::SqlRequest;
use kalam_model::ServerError;
use kalam_testkit::{by_form, is_long};
use serde_json::Value as Json;

use crate::support::database::Db;
use crate::support::requests::{alice, root};
use generator::{Generator, Query};

/// The number of queries per database. A write runs after every `PER_WRITE` queries.
const PER_DATABASE: u64 = 250;
const PER_WRITE: u64 = 10;

/// The short form stops after this many queries, as soon as they have covered every case.
const SHORT_QUERIES_MIN: u64 = 75;

/// The namespace without indexes. `INDEXED` has the same rows.
const UNINDEXED: &str = "bare";
const INDEXED: &str = "indexed";

#[tokio::test]
#[ignore = "slow"]
async fn both_engines_agree_with_and_without_indexes() {
    check(0, Rows::Hot).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn i15_both_engines_agree_over_hot_cold_and_dead_rows() {
    check(1 << 32, Rows::HotAndCold).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn uncommitted_rows_give_the_same_results_as_committed_rows() {
    check(2 << 32, Rows::HalfUncommitted).await;
}

/// The state of the rows in `INDEXED`. Those in `UNINDEXED` are always hot and committed.
#[derive(Clone, Copy, PartialEq)]
enum Rows {
    Hot,
    HotAndCold,
    /// Like `HotAndCold`, but the second half of the rows and all later writes are in a transaction that stays open.
    HalfUncommitted,
}

/// Counts of the cases that the queries have covered.
#[derive(Debug, Default)]
struct Counts {
    with_rows: u64,
    errors: u64,
    explained: u64,
    direct: u64,
    direct_by_index: u64,
    direct_with_probes: u64,
    planned_by_index: u64,
    planned_by_partner: u64,
}

impl Counts {
    fn has_every_case(&self) -> bool {
        self.errors > 0
            && self.direct_by_index > 0
            && self.direct_with_probes > 0
            && self.planned_by_index > 0
            && self.planned_by_partner > 0
    }
}

#[expect(
    clippy::print_stdout,
    reason = "reports which cases the queries covered"
)]
async fn check(first_seed: u64, rows: Rows) {
    let databases = match rows {
        Rows::Hot | Rows::HotAndCold => by_form(1, 9, 300),
        Rows::HalfUncommitted => by_form(1, 3, 100),
    };
    let mut queries = 0;
    let (mut counts, mut differences) = (Counts::default(), Vec::new());
    for seed in first_seed..first_seed + databases {
        let mut generator = Generator::new(seed);
        let mut executors = Executors::new(&mut generator, rows).await;
        for number in 0..PER_DATABASE {
            if !is_long() && number >= SHORT_QUERIES_MIN && counts.has_every_case() {
                break;
            }
            queries += 1;
            let query = generate(rows, || generator.query());
            differences.extend(
                executors
                    .compare(&query, &mut counts)
                    .await
                    .map(|difference| format!("seed {seed}: {query:?}\n{difference}")),
            );
            if number % PER_WRITE == 0 || !counts.has_every_case() {
                executors.explain(&query, &mut counts).await;
            }
            if number % PER_WRITE == 0 {
                executors.write(&generate(rows, || generator.write())).await;
            }
        }
    }
    println!("{queries} queries: {counts:?}");
    assert!(
        differences.is_empty(),
        "{} differ:\n{}",
        differences.len(),
        differences.join("\n\n")
    );
    assert!(counts.with_rows > queries / 2 && counts.direct > counts.explained / 2);
    assert!(counts.has_every_case());
}

/// Returns the next statement that can run on the rows. An uncommitted row has no `_seq`.
fn generate(rows: Rows, next: impl FnMut() -> Query) -> Query {
    let can_run = |query: &Query| rows != Rows::HalfUncommitted || !query.sql.contains("_seq");
    std::iter::repeat_with(next).find(can_run).unwrap()
}

/// Three executors for the same data, with different limits for direct reads.
struct Executors {
    direct: Client,
    /// An executor whose low row limit makes many direct reads fall back to the planner partway through.
    low_limit: Client,
    planner: Client,
}

/// Alice's connection to one executor.
struct Client {
    db: Db,
    /// The open transaction for the statements in `INDEXED`, if there is one.
    transaction: Option<Session>,
}

impl Executors {
    async fn new(generator: &mut Generator, rows: Rows) -> Self {
        let direct = if rows == Rows::Hot {
            Db::open()
        } else {
            Db::on_disk()
        };
        let client = |db| Client {
            db,
            transaction: None,
        };
        let mut executors = Self {
            low_limit: client(direct.with_direct_rows(20)),
            planner: client(direct.with_direct_rows(0)),
            direct: client(direct),
        };
        let (db, tables) = (&executors.direct.db, generator.tables());
        for namespace in [UNINDEXED, INDEXED] {
            db.run(
                &root(),
                &format!("CREATE NAMESPACE {namespace}; USE {namespace}; {tables}"),
            )
            .await;
        }
        // Add rows of another user, which no query may see. Some indexes are created before the rows, and some after.
        db.run(
            &root(),
            &format!("USE {INDEXED}; {}", generator.insert("t", 20).sql),
        )
        .await;
        for _ in 0..3 {
            if rows != Rows::Hot {
                let flush = format!("STORAGE FLUSH ALL IN {INDEXED}");
                executors.direct.db.run(&root(), &flush).await;
            }
            let count = if rows == Rows::HalfUncommitted {
                20
            } else {
                40
            };
            for (table, count) in [("t", count), ("u", count / 13)] {
                executors.write(&generator.insert(table, count)).await;
            }
            for table in ["t", "t", "t", "u"] {
                let index = format!("USE {INDEXED}; {}", generator.index(table));
                executors.direct.db.run(&root(), &index).await;
            }
        }
        if rows == Rows::HalfUncommitted {
            for client in [
                &mut executors.direct,
                &mut executors.low_limit,
                &mut executors.planner,
            ] {
                client.transaction =
                    Some(Session::new(IsolationLevel::Serializable, Autocommit::Off));
                client.control("BEGIN").await;
            }
            for (table, count) in [("t", 80), ("u", 6)] {
                executors.write(&generator.insert(table, count)).await;
            }
        }
        executors
    }

    async fn write(&mut self, write: &Query) {
        let expected = self.planner.run(UNINDEXED, write).await;
        assert!(expected.is_ok(), "{write:?}: {expected:?}");
        if self.direct.transaction.is_none() {
            return assert_eq!(self.direct.run(INDEXED, write).await, expected, "{write:?}");
        }
        for client in [&mut self.direct, &mut self.low_limit, &mut self.planner] {
            assert_eq!(client.run(INDEXED, write).await, expected, "{write:?}");
            client.control("SAVEPOINT written").await;
        }
    }

    async fn compare(&mut self, query: &Query, counts: &mut Counts) -> Option<String> {
        let expected = self.planner.run(UNINDEXED, query).await;
        counts.errors += u64::from(expected.is_err());
        counts.with_rows += u64::from(
            expected
                .as_ref()
                .is_ok_and(|result| result["row_count"] != 0),
        );
        for (name, namespace, found) in [
            ("direct", UNINDEXED, self.direct.run(UNINDEXED, query).await),
            ("direct", INDEXED, self.direct.run(INDEXED, query).await),
            (
                "low limit",
                INDEXED,
                self.low_limit.run(INDEXED, query).await,
            ),
            ("planner", INDEXED, self.planner.run(INDEXED, query).await),
        ] {
            if found != expected {
                let shown = |result: Result<Json, ServerError>| {
                    result.map_or_else(
                        |error| error.message,
                        |result| format!("{} {}", result["schema"], result["rows"]),
                    )
                };
                return Some(format!(
                    "  planner, {UNINDEXED}: {}\n  {name}, {namespace}: {}",
                    shown(expected),
                    shown(found)
                ));
            }
        }
        None
    }

    async fn explain(&mut self, query: &Query, counts: &mut Counts) {
        let explain = Query {
            sql: format!("EXPLAIN {}", query.sql),
            params: query.params.clone(),
            has_order: true,
        };
        let Ok(plans) = self.direct.run(INDEXED, &explain).await else {
            return;
        };
        let has = |row: usize, part| {
            u64::from(
                plans["rows"][row][1]
                    .as_str()
                    .is_some_and(|plan| plan.contains(part)),
            )
        };
        counts.explained += 1;
        counts.planned_by_index += has(1, "index=");
        counts.planned_by_partner += has(1, " for ");
        counts.direct += has(2, "DirectRead");
        counts.direct_by_index += has(2, "index=");
        counts.direct_with_probes += has(2, ", table=");
    }
}

impl Client {
    async fn run(&mut self, namespace: &str, query: &Query) -> Result<Json, ServerError> {
        let request = SqlRequest {
            sql: query.sql.clone(),
            params: Some(query.params.clone()),
            namespace_id: Some(namespace.to_owned()),
            ..SqlRequest::default()
        };
        let (executor, meta) = (&self.db.executor, RequestMeta::default());
        let transaction = self.transaction.as_mut().filter(|_| namespace == INDEXED);
        let is_in_transaction = transaction.is_some();
        let outcome = match transaction {
            Some(session) => executor.execute_in(session, &alice(), &request, meta).await,
            None => executor.execute(&alice(), &request, meta).await,
        };
        if let Some(error) = outcome.error {
            if is_in_transaction {
                self.control("ROLLBACK TO written").await;
            }
            return Err(error);
        }
        let mut result =
            serde_json::from_str::<Json>(&serde_json::to_string(&outcome.results[0]).unwrap())
                .unwrap();
        if !query.has_order
            && let Some(rows) = result["rows"].as_array_mut()
        {
            rows.sort_by_cached_key(Json::to_string);
        }
        Ok(result)
    }

    /// Runs a statement that controls the transaction.
    async fn control(&mut self, sql: &str) {
        let request = SqlRequest {
            sql: sql.to_owned(),
            ..SqlRequest::default()
        };
        let (session, meta) = (self.transaction.as_mut().unwrap(), RequestMeta::default());
        let outcome = self
            .db
            .executor
            .execute_in(session, &alice(), &request, meta)
            .await;
        assert_eq!(outcome.error, None, "{sql}");
    }
}

//! Tests that random queries return the same columns, rows and errors as direct reads and through the planner, with and
//! without indexes, and on hot and cold rows.
//!
//! `KALAMDB_LONG_TESTS=1` runs 100,000 queries.

mod generator;

use kalam_link_core::ServerError;
use kalam_link_core::http::SqlRequest;
use serde_json::Value as Json;

use crate::support::database::Db;
use crate::support::requests::{alice, root, send};
use generator::{Generator, Query};

/// The number of queries in each of the two tests.
const QUERIES: u64 = 1_500;
const QUERIES_LONG: u64 = 50_000;

/// The number of queries per database. A write runs after every `PER_WRITE` queries.
const PER_DATABASE: u64 = 250;
const PER_WRITE: u64 = 10;

/// The namespace without indexes. `INDEXED` has the same rows.
const UNINDEXED: &str = "bare";
const INDEXED: &str = "indexed";

#[tokio::test]
async fn both_engines_agree_with_and_without_indexes() {
    check(0, None).await;
}

#[tokio::test]
async fn i15_both_engines_agree_over_hot_cold_and_dead_rows() {
    check(1 << 32, Some("STORAGE FLUSH ALL IN indexed")).await;
}

/// Counts of the cases that the queries have covered.
#[derive(Debug, Default)]
struct Counts {
    with_rows: u64,
    errors: u64,
    explained: u64,
    direct: u64,
    direct_by_index: u64,
    planned_by_index: u64,
    planned_by_partner: u64,
}

#[expect(
    clippy::print_stdout,
    reason = "reports which cases the queries covered"
)]
async fn check(first_seed: u64, flush: Option<&str>) {
    let queries = std::env::var_os("KALAMDB_LONG_TESTS").map_or(QUERIES, |_| QUERIES_LONG);
    let (mut counts, mut differences) = (Counts::default(), Vec::new());
    for seed in first_seed..first_seed + queries / PER_DATABASE {
        let mut generator = Generator::new(seed);
        let executors = Executors::new(&mut generator, flush).await;
        for number in 0..PER_DATABASE {
            let query = generator.query();
            differences.extend(
                executors
                    .compare(&query, &mut counts)
                    .await
                    .map(|difference| format!("seed {seed}: {query:?}\n{difference}")),
            );
            if number % PER_WRITE == 0 {
                executors.explain(&query, &mut counts).await;
                executors.write(&generator.write()).await;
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
    assert!(
        [
            counts.errors,
            counts.direct_by_index,
            counts.planned_by_index,
            counts.planned_by_partner
        ]
        .iter()
        .all(|count| *count > 0)
    );
}

/// Three executors for the same data, with different limits for direct reads.
struct Executors {
    direct: Db,
    /// An executor whose low row limit makes many direct reads fall back to the planner partway through.
    low_limit: Db,
    planner: Db,
}

impl Executors {
    async fn new(generator: &mut Generator, flush: Option<&str>) -> Self {
        let direct = if flush.is_some() {
            Db::on_disk()
        } else {
            Db::open()
        };
        let executors = Self {
            low_limit: direct.with_direct_rows(20),
            planner: direct.with_direct_rows(0),
            direct,
        };
        let (db, tables) = (&executors.direct, generator.tables());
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
            if let Some(flush) = flush {
                db.run(&root(), flush).await;
            }
            for (table, rows) in [("t", 40), ("u", 3)] {
                executors.write(&generator.insert(table, rows)).await;
            }
            for table in ["t", "t", "t", "u"] {
                db.run(
                    &root(),
                    &format!("USE {INDEXED}; {}", generator.index(table)),
                )
                .await;
            }
        }
        executors
    }

    async fn write(&self, write: &Query) {
        let expected = run_query(&self.planner, UNINDEXED, write).await;
        assert!(expected.is_ok(), "{write:?}: {expected:?}");
        assert_eq!(
            run_query(&self.direct, INDEXED, write).await,
            expected,
            "{write:?}"
        );
    }

    async fn compare(&self, query: &Query, counts: &mut Counts) -> Option<String> {
        let expected = run_query(&self.planner, UNINDEXED, query).await;
        counts.errors += u64::from(expected.is_err());
        counts.with_rows += u64::from(
            expected
                .as_ref()
                .is_ok_and(|result| result["row_count"] != 0),
        );
        for (name, db, namespace) in [
            ("direct", &self.direct, UNINDEXED),
            ("direct", &self.direct, INDEXED),
            ("low limit", &self.low_limit, INDEXED),
            ("planner", &self.planner, INDEXED),
        ] {
            let found = run_query(db, namespace, query).await;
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

    async fn explain(&self, query: &Query, counts: &mut Counts) {
        let explain = Query {
            sql: format!("EXPLAIN {}", query.sql),
            params: query.params.clone(),
            has_order: true,
        };
        let Ok(plans) = run_query(&self.direct, INDEXED, &explain).await else {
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
    }
}

async fn run_query(db: &Db, namespace: &str, query: &Query) -> Result<Json, ServerError> {
    let request = SqlRequest {
        sql: query.sql.clone(),
        params: Some(query.params.clone()),
        namespace_id: Some(namespace.to_owned()),
        ..SqlRequest::default()
    };
    let mut result =
        serde_json::from_str::<Json>(&send(db, &alice(), &request).await?).unwrap()[0].take();
    if !query.has_order
        && let Some(rows) = result["rows"].as_array_mut()
    {
        rows.sort_by_cached_key(Json::to_string);
    }
    Ok(result)
}

//! Random vectors. The seeds are fixed, so the index is expected to find exactly the nearest rows.

use std::ops::Range;

use kalam_executor::{Autocommit, IsolationLevel, RequestMeta, Session};
use kalam_link_core::http::SqlRequest;
use serde_json::Value as Json;

use super::POLICIES;
use crate::support::database::Db;
use crate::support::random::Random;
use crate::support::requests::{alice, root, send_with_id};

const FILTERS: [&str; 7] = [
    "true",
    "room = 1",
    "room = 2 AND id % 3 = 0",
    "id % 10 = 1",
    "id % 700 = 1",
    "e IS NULL",
    "id < 0",
];

fn vector(random: &mut Random) -> Json {
    let scale = 1 + random.below(3);
    (0..24)
        .map(|_| ((random.below(2_000) - 700) * scale) as f64 / 1_024.0)
        .collect()
}

fn insert(random: &mut Random, ids: Range<i64>) -> String {
    let row = |id| {
        let value = match id % 500 {
            1 => "NULL".to_owned(),
            2 => format!("'{:?}'", [0; 24]),
            _ => format!("'{}'", vector(random)),
        };
        format!("({0}, {id}, {0}, {value})", id % 4)
    };
    format!(
        "INSERT INTO @ VALUES {}",
        Vec::from_iter(ids.map(row)).join(",")
    )
}

/// Runs statements on the indexed table `t` and on `plain`, whose names replace `@`.
async fn on_both(db: &Db, sql: &str) {
    for table in ["t", "plain"] {
        db.run(&root(), &sql.replace('@', table)).await;
    }
}

async fn setup(random: &mut Random, thousands: i64) -> Db {
    let db = Db::on_disk();
    on_both(&db, "CREATE SHARED TABLE @ (room INT, id INT, room_copy INT, e EMBEDDING(24), PRIMARY KEY (room, id))").await;
    for first in (0..thousands).map(|part| part * 1_000) {
        on_both(&db, &insert(random, first..first + 1_000)).await;
        db.run(&root(), "CREATE INDEX IF NOT EXISTS ON t USING vector (e)")
            .await;
    }
    db
}

async fn compare(db: &Db, caller: &kalam_model::Caller, random: &mut Random, filter: &str) {
    let (operator, limit) = (
        random.pick(&["<=>", "<->", "<#>"]),
        random.pick(&["1", "10", "10 OFFSET 25"]),
    );
    let sql = |table| {
        // Only a query without a filter can search the index as a direct read.
        let filter = format!("WHERE {filter}").replace("WHERE true", "");
        format!(
            "SELECT id, e {operator} $1 AS distance FROM {table} {filter} ORDER BY distance LIMIT {limit}"
        )
    };
    let query = [vector(random)];
    assert_eq!(
        db.rows_with(caller, &sql("t"), &query).await,
        db.rows_with(&root(), &sql("plain"), &query).await,
        "{}",
        sql("t")
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn i15_the_index_finds_the_nearest_rows_after_every_kind_of_change() {
    let mut random = Random::new(1);
    let db = setup(&mut random, 17).await;
    let refill = format!("TRUNCATE @; {}", insert(&mut random, 0..1_100));
    for change in [
        "SELECT 1",
        "STORAGE FLUSH TABLE @",
        &insert(&mut random, 20_000..20_100),
        "DELETE FROM @ WHERE id % 3 = 1",
        &refill,
    ] {
        on_both(&db, change).await;
        for filter in FILTERS {
            compare(&db, &root(), &mut random, filter).await;
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn i16_hidden_rows_neither_shorten_nor_change_the_result() {
    for policy in POLICIES {
        let mut random = Random::new(2);
        let db = setup(&mut random, 5).await;
        db.run(
            &root(),
            &format!("CREATE POLICY p ON t USING ({policy}); DELETE FROM plain WHERE NOT {policy}"),
        )
        .await;
        for step in [
            "SELECT 1",
            "STORAGE FLUSH TABLE t",
            "CREATE INDEX ON t (room_copy)",
        ] {
            db.run(&root(), step).await;
            // The division fails for the hidden room 0.
            for filter in FILTERS.into_iter().chain(["9 / room > 0"]) {
                compare(&db, &alice(), &mut random, filter).await;
            }
        }
    }
}

#[tokio::test]
async fn cached_codes_follow_committed_and_uncommitted_writes() {
    let mut random = Random::new(3);
    let (db, query) = (setup(&mut random, 2).await, vector(&mut random));
    let nearest = format!("SELECT id FROM t ORDER BY e <=> '{query}' LIMIT 1");
    let before = db.rows(&root(), &nearest).await;
    assert!(db.stat("vector_cache_bytes").await > 0);
    let update = format!("UPDATE t SET e = '{query}' WHERE id = 7");
    let inside = send_with_id(
        &db,
        &root(),
        "1",
        &format!("BEGIN; {update}; {nearest}; ROLLBACK"),
    )
    .await
    .unwrap();
    assert!(inside.contains("[[7]]"), "{inside}");
    for (write, expected) in [
        ("SELECT 1", &*before),
        (&update, "[[7]]"),
        ("DELETE FROM t WHERE id = 7", &before),
    ] {
        assert_eq!(
            db.rows(&root(), &format!("{write}; {nearest}")).await,
            expected
        );
    }
}

#[tokio::test]
async fn each_way_to_write_a_distance_reads_few_rows() {
    let mut random = Random::new(4);
    let (db, query) = (setup(&mut random, 2).await, vector(&mut random));
    let subquery = "e <=> (SELECT e FROM plain WHERE room = 0 AND id = 8)";
    for distance in [
        "cosine_distance(e, $1)",
        "cosine_distance($1, e)",
        "$1 <-> e",
        "e <#> $1",
        "e <=> $1::vector(24)",
        &format!("e <=> {query}"),
        subquery,
    ] {
        let params = Vec::from_iter(distance.contains('$').then(|| query.clone()));
        let sql = format!(
            "EXPLAIN ANALYZE SELECT id, 1 - ({distance}) AS similarity FROM t ORDER BY {distance} LIMIT 3"
        );
        let plan = db.rows_with(&root(), &sql, &params).await;
        let (_, rest) = plan
            .split_once("nearest=3, vector_index=t_e_idx, metrics=[output_rows=")
            .expect(&plan);
        assert!(
            rest.split(',').next().unwrap().parse::<u32>().unwrap() < 200,
            "{plan}"
        );
    }
}

#[tokio::test]
async fn a_direct_read_searches_cached_codes() {
    let mut random = Random::new(6);
    let db = setup(&mut random, 1).await;
    compare(&db, &root(), &mut random, "true").await;
    let query = vector(&mut random);
    let sql = |table| format!("SELECT id FROM {table} ORDER BY e <=> '{query}' LIMIT 10");
    for change in [
        "SELECT 1",
        &insert(&mut random, 1_000..1_050),
        "DELETE FROM @ WHERE id < 20",
    ] {
        on_both(&db, change).await;
        assert_eq!(
            db.rows(&root(), &sql("t")).await,
            db.rows(&root(), &sql("plain")).await
        );
        let plan = db.rows(&root(), &format!("EXPLAIN {}", sql("t"))).await;
        let (_, rows) = plan
            .split_once("DirectRead: table=default.t, index=t_e_idx, rows_read=")
            .expect(&plan);
        assert!(
            rows.trim_end_matches(['"', ']']).parse::<u32>().unwrap() < 200,
            "{plan}"
        );
    }
}

#[tokio::test]
async fn a_few_visible_rows_are_compared_without_reading_the_index() {
    let mut random = Random::new(5);
    let db = setup(&mut random, 2).await;
    db.run(
        &root(),
        "CREATE POLICY p ON t USING (room_copy = 1); DELETE FROM plain WHERE room <> 1",
    )
    .await;
    compare(&db, &alice(), &mut random, "true").await;
    assert_eq!(db.stat("vector_cache_bytes").await, 0);
}

/// Returns a vector near one of 100 centres. It has enough dimensions for a search to skip rows by their signs.
fn clustered_vector(random: &mut Random) -> Json {
    let mut center = Random::new(random.below(100) as u64 + 1);
    (0..72)
        .map(|_| center.below(19) + random.below(9) - 13)
        .collect()
}

#[tokio::test]
#[ignore = "slow"]
async fn i15_changes_are_appended_to_cached_codes_that_older_snapshots_still_use() {
    let (db, mut random) = (Db::on_disk(), Random::new(7));
    let query = clustered_vector(&mut random);
    let mut insert = |ids: Range<i64>| {
        let rows = ids.map(|id| format!("({id}, '{}')", clustered_vector(&mut random)));
        format!("INSERT INTO @ VALUES {}", Vec::from_iter(rows).join(","))
    };
    let nearest = |source: &str, operator: &str| {
        format!("SELECT id FROM {source} ORDER BY e {operator} '{query}' LIMIT 5")
    };
    on_both(
        &db,
        "CREATE SHARED TABLE @ (id INT PRIMARY KEY, e EMBEDDING(72))",
    )
    .await;
    on_both(&db, &insert(0..1_200)).await;
    let policy = "CREATE INDEX ON t USING vector (e); CREATE POLICY p ON t USING (id > 2)";
    db.run(&root(), policy).await;
    let mut session = Session::new(IsolationLevel::Serializable, Autocommit::On);
    let mut in_transaction = async |sql: String| {
        let request = SqlRequest {
            sql,
            ..SqlRequest::default()
        };
        let (caller, meta) = (root(), RequestMeta::default());
        let mut outcome = db
            .executor
            .execute_in(&mut session, &caller, &request, meta)
            .await;
        assert!(outcome.error.is_none(), "{:?}", outcome.error);
        serde_json::to_string(&outcome.results.pop().unwrap().rows).unwrap()
    };
    let before = in_transaction(format!("BEGIN; {}", nearest("t", "<=>"))).await;
    let mut changes = Vec::from_iter((12..22).map(|part| insert(part * 100..part * 100 + 100)));
    // These leave more stale codes near the query than a search expects.
    changes.push(format!("UPDATE @ SET e = '{query}' WHERE id >= 2100"));
    changes.push("DELETE FROM @ WHERE id >= 2102".to_owned());
    for (change, operator) in changes
        .iter()
        .zip(["<=>", "<->", "<#>"].into_iter().cycle())
    {
        on_both(&db, change).await;
        // A direct read searches only cached codes.
        let plan = db
            .rows(&root(), &format!("EXPLAIN {}", nearest("t", operator)))
            .await;
        assert!(
            plan.contains("DirectRead: table=default.t, index="),
            "{plan}"
        );
        for (caller, plain) in [(root(), "plain"), (alice(), "plain WHERE id > 2")] {
            assert_eq!(
                db.rows(&caller, &nearest("t", operator)).await,
                db.rows(&root(), &nearest(plain, operator)).await
            );
        }
    }
    let bytes = db.stat("vector_cache_bytes").await;
    assert_eq!(in_transaction(nearest("t", "<=>")).await, before);
    assert_eq!(db.stat("vector_cache_bytes").await, bytes);
}

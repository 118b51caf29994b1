//! Tests that lookups in the decoded pages of segments return the same rows as lookups in the hot tier.

use crate::support::database::Db;
use crate::support::random::Random;
use crate::support::requests::root;

const ROWS: i64 = 2_500;

/// `word` stays in its dictionary, and `body` outgrows it. `long` fills two row groups, with pages too large to cache.
const CREATE: &str = "CREATE SHARED TABLE @ (
    id INT PRIMARY KEY, room SMALLINT, word TEXT, body TEXT, flag BOOLEAN, price DECIMAL(20, 2), ratio DOUBLE,
    e EMBEDDING(20), absent BYTES, long TEXT
); CREATE INDEX ON @ (room)";

fn row(id: i64) -> String {
    let or_null = |step: i64, value: String| {
        if id % step == 0 {
            "NULL".to_owned()
        } else {
            value
        }
    };
    let body = or_null(7, format!("repeat('{id}é', {})", id % 90));
    let vector = or_null(5, format!("'{:?}'", Vec::from_iter(id * 20..id * 20 + 20)));
    let (room, word, flag) = (id % 97, id % 3, or_null(11, (id % 2 == 0).to_string()));
    format!(
        "({id}, {room}, 'word {word}', {body}, {flag}, {id}.25, {id}.5, {vector}, NULL, repeat('x', 4000))"
    )
}

async fn on_both(db: &Db, sql: &str) {
    for table in ["hot", "cold"] {
        db.run(&root(), &sql.replace('@', table)).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn i14_a_lookup_finds_the_same_rows_in_any_page() {
    let (db, mut random) = (Db::on_disk(), Random::new(1));
    on_both(&db, CREATE).await;
    for first in (0..ROWS).step_by(500) {
        let rows = Vec::from_iter((first..first + 500).map(row)).join(",");
        on_both(&db, &format!("INSERT INTO @ VALUES {rows}")).await;
    }
    db.run(&root(), "STORAGE FLUSH TABLE cold").await;
    for change in ["SELECT 1", "DELETE FROM @ WHERE id % 13 = 5"] {
        on_both(&db, change).await;
        let keys = [0, 1_023, 1_024, ROWS - 1, random.below(ROWS)].map(|id| format!("id = {id}"));
        let lists = [
            format!("room = {} ORDER BY id", random.below(97)),
            format!(
                "room = {} AND sqrt(id) > 20 ORDER BY id DESC",
                random.below(97)
            ),
            "id BETWEEN 1000 AND 1100 ORDER BY id".to_owned(),
            "true ORDER BY _seq DESC LIMIT 30".to_owned(),
        ];
        for condition in keys.iter().chain(&lists) {
            for columns in [
                "e, id, word, body, flag, price, ratio, absent",
                "body, long",
            ] {
                let sql = |table| format!("SELECT {columns} FROM {table} WHERE {condition}");
                let found = db.rows(&root(), &sql("cold")).await;
                assert_eq!(found, db.rows(&root(), &sql("hot")).await, "{condition}");
            }
        }
    }
}

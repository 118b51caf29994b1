//! Tests that cached rows never change a result.

use kalam_executor::{RequestMeta, Session};
use kalam_link_core::http::SqlRequest;
use kalam_model::{Command, GroupId};
use kalam_sql::parse::transaction::TransactionModes;
use serde_json::{Value as Json, json};

use crate::support::database::Db;
use crate::support::random::Random;
use crate::support::requests::{alice, root, send_with_id};

const PAGE: &str = "SELECT id, body FROM t WHERE room = 1 ORDER BY id";

async fn setup(more: &str) -> Db {
    let db = Db::on_disk();
    let sql = format!(
        "CREATE SHARED TABLE t (id INT PRIMARY KEY, room INT, owner TEXT, body TEXT); CREATE INDEX ON t (room);
        CREATE POLICY p ON t FOR SELECT USING (owner IS NULL OR owner = CURRENT_USER());
        INSERT INTO t VALUES (1, 1, 'alice', 'a'), (2, 1, 'bob', 'b'); {more}"
    );
    db.run(&root(), &sql).await;
    db
}

#[tokio::test]
async fn i16_a_row_that_another_query_has_cached_is_complete_and_checked() {
    for tier in ["", "STORAGE FLUSH TABLE t"] {
        let db = setup(tier).await;
        db.run(&root(), "SELECT id FROM t WHERE room = 1").await;
        assert_eq!(db.rows(&root(), PAGE).await, r#"[[1,"a"],[2,"b"]]"#);
        let hits = db.stat("row_cache_hits").await;
        assert_eq!(db.rows(&root(), PAGE).await, r#"[[1,"a"],[2,"b"]]"#);
        assert_eq!(db.stat("row_cache_hits").await, hits + 2);
        assert_eq!(db.rows(&alice(), PAGE).await, r#"[[1,"a"]]"#);
        db.run(
            &root(),
            "UPDATE t SET body = 'c' WHERE id = 1; DELETE FROM t WHERE id = 2",
        )
        .await;
        assert_eq!(db.rows(&root(), PAGE).await, r#"[[1,"c"]]"#);
    }
}

#[tokio::test]
async fn uncommitted_rows_are_not_cached() {
    let db = setup("").await;
    for body in ["first", "second"] {
        let sql = format!("BEGIN; UPDATE t SET body = '{body}' WHERE id = 1; {PAGE}; ROLLBACK");
        let results = send_with_id(&db, &root(), body, &sql).await.unwrap();
        assert!(
            results.contains(&format!(r#"[[1,"{body}"],[2,"b"]]"#)),
            "{results}"
        );
    }
}

#[tokio::test]
async fn a_write_does_not_cache_the_versions_that_it_replaces() {
    let db = setup("UPDATE t SET body = repeat('c', 4000) WHERE room = 1").await;
    db.run(&root(), "UPDATE t SET owner = NULL WHERE room = 1")
        .await;
    assert_eq!(db.stat("row_cache_misses").await, 0);
    assert!(db.stat("row_cache_bytes").await < 4_000);
}

const CHAT: &str = "CREATE SHARED TABLE posts (room INT, id INT, likes INT, owner TEXT, body TEXT, PRIMARY KEY (room, id));
    CREATE INDEX ON posts (likes); CREATE INDEX ON posts (room, owner) INCLUDE (likes);
    CREATE USER TABLE notes (room INT, id INT, likes INT, owner TEXT, body TEXT, PRIMARY KEY (room, id));
    CREATE INDEX ON notes (room, likes DESC);
    CREATE POLICY p ON posts FOR SELECT USING (room IN (1, 2))";

/// Queries of the table `t`, for a room and a number.
const QUERIES: [&str; 8] = [
    "SELECT * FROM t WHERE room = $1 AND id = $2",
    "SELECT * FROM t WHERE room = $1 AND id <= $2 ORDER BY id DESC LIMIT 9",
    "SELECT id, body FROM t WHERE room = $1 AND id > $2 ORDER BY id LIMIT 5",
    "SELECT id, likes FROM t WHERE room = $1 AND id <> $2 ORDER BY likes DESC, id LIMIT 7",
    "SELECT count(*), sum(likes) FROM t WHERE room = $1 AND id >= $2",
    "SELECT id, likes FROM t WHERE room = $1 AND owner = 'alice' AND id <> $2 ORDER BY id",
    "SELECT a.id, b.body FROM t a JOIN t b ON b.room = a.room AND b.id = a.likes WHERE a.room = $1 AND a.id < $2 ORDER BY 1",
    "SELECT id, (SELECT max(id) FROM t b WHERE b.room = a.likes) FROM t a WHERE room = $1 AND id < $2 ORDER BY 1",
];

fn insert(table: &str, room: i64, first: i64, last: i64) -> String {
    format!(
        "INSERT INTO {table} (room, id, likes, owner, body) SELECT {room}, value, value % 4,
        CASE WHEN value % 2 = 0 THEN 'alice' ELSE 'bob' END, repeat('x', value % 5 * 400) FROM generate_series({first}, {last})
        ON CONFLICT DO NOTHING"
    )
}

fn of_table(query: &str, table: &str) -> String {
    query.replace(" t ", &format!(" {table} "))
}

#[tokio::test]
async fn a_repeated_read_misses_nothing_and_a_write_replaces_only_its_own_rows() {
    let db = Db::on_disk();
    db.run(&root(), CHAT).await;
    let misses = async || {
        let keys = db.stat("row_cache_key_misses").await;
        (keys, db.stat("row_cache_misses").await)
    };
    for (writer, table) in [(root(), "posts"), (alice(), "notes")] {
        db.run(&writer, &insert(table, 1, 1, 30)).await;
        db.run(&root(), &format!("STORAGE FLUSH TABLE {table}"))
            .await;
        db.run(&writer, &insert(table, 1, 31, 60)).await;
        for query in QUERIES.map(|query| of_table(query, table)) {
            let read = async || db.rows_with(&alice(), &query, &[json!(1), json!(40)]).await;
            let (rows, _) = (read().await, read().await);
            let before = misses().await;
            assert_eq!((read().await, misses().await), (rows, before), "{query}");
        }
        let page = format!("SELECT * FROM {table} WHERE room = 1 ORDER BY id DESC LIMIT 50");
        db.run(&alice(), &page).await;
        let writes = format!(
            "INSERT INTO {table} (room, id) VALUES (1, 61); UPDATE {table} SET likes = 9 WHERE room = 1 AND id = 20"
        );
        db.run(&writer, &writes).await;
        let (keys, rows) = misses().await;
        db.run(&alice(), &page).await;
        assert_eq!(misses().await, (keys, rows + 2));
    }
}

async fn rows_in(db: &Db, session: &mut Session, sql: &str, params: &[Json]) -> String {
    let request = SqlRequest {
        sql: sql.to_owned(),
        params: Some(params.to_vec()),
        ..SqlRequest::default()
    };
    let meta = RequestMeta::default();
    let mut outcome = db
        .executor
        .execute_in(session, &alice(), &request, meta)
        .await;
    assert!(outcome.error.is_none(), "{sql}: {:?}", outcome.error);
    let rows = outcome.results.pop().unwrap().rows;
    rows.map_or_else(|| "[]".to_owned(), |rows| rows.get().to_owned())
}

async fn write_randomly(db: &Db, random: &mut Random) {
    let (writer, table) = random.pick(&[(root as fn() -> _, "posts"), (alice, "notes")]);
    let (room, id) = (random.below(4), random.below(40));
    let rows = format!(
        "room = {room} AND id BETWEEN {id} AND {}",
        id + random.below(6)
    );
    let (caller, sql) = match random.below(40) {
        0 => (writer(), format!("TRUNCATE {table}")),
        1 => {
            let purge = Command::PurgeUser { user: alice().user };
            return drop(db.engine.propose(GroupId::LOCAL, purge).await.unwrap());
        }
        2..5 => (root(), format!("STORAGE FLUSH TABLE {table}")),
        // This is large enough for a draft.
        5 => {
            let large = insert(table, room, id, id + 1_200);
            (
                writer(),
                format!("{large}; DELETE FROM {table} WHERE id > 60"),
            )
        }
        6..20 => (writer(), insert(table, room, id, id + random.below(20))),
        20..32 => (
            writer(),
            format!("UPDATE {table} SET likes = (likes + 1) % 5 WHERE {rows}"),
        ),
        _ => (writer(), format!("DELETE FROM {table} WHERE {rows}")),
    };
    db.run(&caller, &sql).await;
}

/// The planner does not use cached keys, and so is the reference.
#[tokio::test]
#[ignore = "slow"]
async fn i4_random_histories_give_the_rows_of_each_snapshot() {
    let is_long = std::env::var("KALAMDB_LONG_TESTS").is_ok_and(|value| value != "0");
    for seed in 0..if is_long { 40 } else { 1 } {
        let (db, mut random) = (Db::on_disk(), Random::new(seed));
        let planner = db.with_direct_rows(0);
        db.run(&root(), CHAT).await;
        for round in 0..12 {
            let mut old = db
                .executor
                .begin(&alice(), TransactionModes::default())
                .unwrap();
            let mut results = Vec::new();
            for step in 0..16 {
                let query = of_table(random.pick(&QUERIES), random.pick(&["posts", "notes"]));
                let params = [json!(random.below(4)), json!(random.below(50))];
                let caller = if step < 4 {
                    alice()
                } else {
                    random.pick(&[root, alice])()
                };
                let rows = db.rows_with(&caller, &query, &params).await;
                let expected = planner.rows_with(&caller, &query, &params).await;
                assert_eq!(rows, expected, "seed {seed}: {query} {params:?}");
                if step < 4 {
                    results.push((query, params, rows));
                    rows_in(&db, &mut old, "SELECT * FROM notes WHERE room = 9", &[]).await;
                } else {
                    write_randomly(&db, &mut random).await;
                }
            }
            for (query, params, rows) in results {
                assert_eq!(
                    rows_in(&db, &mut old, &query, &params).await,
                    rows,
                    "seed {seed}: {query}"
                );
            }
            drop(old);
            let alter = match round % 4 {
                1 => "ALTER TABLE posts ADD COLUMN more INT DEFAULT 3",
                3 => "ALTER TABLE posts DROP COLUMN more",
                0 => "ALTER POLICY p ON posts USING (owner = CURRENT_USER())",
                _ => "ALTER POLICY p ON posts USING (room IN (1, 2))",
            };
            db.run(&root(), alter).await;
        }
    }
}

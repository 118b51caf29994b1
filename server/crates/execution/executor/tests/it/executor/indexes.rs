//! Tests of index selection and of the removal of index entries.

use std::ops::ControlFlow;
use std::time::Duration;

use futures::future::join_all;
use kalam_model::{Command, GroupId};
use kalam_store::{Family, Reader as _, system_records};

use crate::support::database::Db;
use crate::support::requests::{alice, outcome_of, root};

/// Creates 100 rooms with more messages in total than a direct read accepts.
async fn chat() -> Db {
    let db = Db::on_disk();
    for sql in [
        "CREATE TABLE m (id INT PRIMARY KEY, room INT, sent INT, author INT, seen BOOLEAN, body TEXT)",
        "INSERT INTO m SELECT value, value % 100, -value, value % 500, true, 'text ' || value FROM generate_series(1, 5000)",
        "CREATE TABLE a (id BIGINT PRIMARY KEY, name TEXT)",
        "INSERT INTO a SELECT value, 'name ' || value FROM generate_series(0, 499)",
        "CREATE INDEX by_seen ON m (seen); CREATE INDEX by_room ON m (room, sent); CREATE INDEX by_author ON m (author)",
        "CREATE UNIQUE INDEX by_body ON m (body)",
    ] {
        db.run(&root(), sql).await;
    }
    db
}

/// Counts the stored primary keys and index entries.
fn stored_keys(db: &Db) -> usize {
    let mut count = 0;
    db.engine
        .snapshot()
        .scan(Family::Keys, &[]..&[0xff], &mut |_, _| {
            count += 1;
            Ok(ControlFlow::Continue(()))
        })
        .unwrap();
    count
}

#[tokio::test]
async fn explain_names_the_index_and_the_rows_that_are_read() {
    let db = chat().await;
    for (sql, expected) in [
        ("* FROM m WHERE room = 7", "index=by_room, rows_read=50"),
        (
            "* FROM m WHERE room = 7 ORDER BY sent LIMIT 5",
            "index=by_room, in order, rows_read=5",
        ),
        (
            "* FROM m WHERE room = 7 AND sent < -99 ORDER BY sent DESC LIMIT 5",
            "index=by_room, in order, rows_read=6",
        ),
        (
            "max(sent) FROM m WHERE room = 7",
            "index=by_room, in order, rows_read=1",
        ),
        (
            "* FROM m WHERE author = 7 AND id < 4000 ORDER BY id DESC LIMIT 2",
            "index=by_author, in order, rows_read=2",
        ),
        (
            "* FROM m WHERE seen AND room = 7 AND author IN (7, 8)",
            "index=by_author, rows_read=20",
        ),
        (
            "* FROM m WHERE room = 7 ORDER BY id DESC LIMIT 5",
            "index=by_room, rows_read=50",
        ),
        (
            "* FROM m WHERE body LIKE 'text 499%'",
            "index=by_body, rows_read=11",
        ),
        (
            "* FROM m ORDER BY id DESC LIMIT 3 OFFSET 4",
            "keys=range, in order, rows_read=7",
        ),
        ("* FROM m ORDER BY _seq DESC LIMIT 3", "scan, rows_read=3"),
        (
            "body, name FROM m JOIN a ON a.id = author WHERE room = 7",
            "joined_by_key=default.a, rows_read=55",
        ),
        (
            "author, count(*) FROM m WHERE room = 7 GROUP BY author",
            "index=by_room",
        ),
        (
            "body FROM a JOIN m ON a.id = author WHERE name = 'name 7'",
            "index=by_author for default.a.id",
        ),
        (
            "name, count(*) FROM m JOIN a ON a.id = author WHERE room = 7 GROUP BY name",
            "keys for default.m.author",
        ),
    ] {
        let plans: Vec<[String; 2]> =
            serde_json::from_str(&db.rows(&root(), &format!("EXPLAIN SELECT {sql}")).await)
                .unwrap();
        // The physical plan precedes that of a direct read.
        let [_, plan] = &plans[1 + usize::from(expected.contains("rows_read"))];
        assert!(
            plan.lines().any(|line| line.ends_with(expected)),
            "{sql}: {plan}"
        );
    }
    let large = db.rows(&root(), "EXPLAIN SELECT sum(sent) FROM m").await;
    assert!(!large.contains("DirectRead"), "{large}");
}

#[tokio::test]
#[ignore = "slow"]
async fn i15_stale_entries_of_cold_rows_are_ignored_and_removed() {
    let db = chat().await;
    let (root, before) = (root(), stored_keys(&db));
    // The old rows are too large in total to be included in a command.
    db.run(
        &root,
        "UPDATE m SET body = body || repeat('x', 500); STORAGE FLUSH TABLE m",
    )
    .await;
    db.run(
        &root,
        "UPDATE m SET room = room + 1, body = 'text ' || (5001 - id) || repeat('x', 500)",
    )
    .await;
    assert_eq!(db.rows(&root, "SELECT min(room) FROM m").await, "[[1]]");
    assert_eq!(
        db.rows(&root, "SELECT count(*) FROM m WHERE room < 3")
            .await,
        r#"[["100"]]"#
    );
    while !system_records::SWEEPS
        .all(&db.engine.snapshot())
        .unwrap()
        .is_empty()
    {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(stored_keys(&db), before);
    assert_eq!(
        db.rows(
            &root,
            "SELECT status FROM system.jobs WHERE parameters->>'work' = 'sweep'"
        )
        .await,
        r#"[["completed"]]"#
    );
}

#[tokio::test]
async fn entries_are_removed_with_their_row_user_index_or_table() {
    let db = chat().await;
    db.run(&alice(), "INSERT INTO m (id) VALUES (1)").await;
    db.engine
        .propose(GroupId::LOCAL, Command::PurgeUser { user: alice().user })
        .await
        .unwrap();
    for (sql, keys) in [
        ("DROP TABLE a", 25_000),
        ("DELETE FROM m WHERE id > 4000", 20_000),
        ("DROP INDEX by_room", 16_000),
        ("DROP TABLE m", 0),
    ] {
        db.run(&root(), sql).await;
        assert_eq!(stored_keys(&db), keys, "{sql}");
    }
}

#[tokio::test]
async fn only_one_concurrent_insert_of_a_unique_value_succeeds() {
    let db = Db::open();
    let root = root();
    db.run(&root, "CREATE TABLE t (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), name TEXT, hits INT DEFAULT 1); CREATE UNIQUE INDEX ON t (name)").await;
    for (sql, successes) in [
        ("INSERT INTO t (name) VALUES ('a')", 1),
        (
            "INSERT INTO t (name) VALUES ('b') ON CONFLICT (name) DO UPDATE SET hits = hits + 1",
            50,
        ),
    ] {
        let outcomes = join_all((0..50).map(|_| outcome_of(&db, &root, sql))).await;
        assert_eq!(outcomes.iter().flatten().count(), successes, "{outcomes:?}");
    }
    assert_eq!(
        db.rows(&root, "SELECT name, hits FROM t").await,
        r#"[["a",1],["b",50]]"#
    );
}

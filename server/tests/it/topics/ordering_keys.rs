//! A user's messages are ordered per ordering key, and concurrent across keys (I17).

use std::collections::BTreeMap;

use kalam_link::Client;

use super::{NONE, connect, consume_offsets, events, report, run_as, start};
use crate::harness::TestNode;

/// Makes `body` the ordering key.
pub(super) const KEYED: &str = "ALTER TOPIC ai.news DROP SOURCE ai.notes ON INSERT;
    ALTER TOPIC ai.news ADD SOURCE ai.notes ON INSERT WITH (ordering_key = 'body')";

async fn start_keyed() -> TestNode {
    let node = start().await;
    node.sql_ok("root", KEYED).await;
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_keys_of_one_user_are_delivered_concurrently_and_each_in_order() {
    let node = start_keyed().await;
    let notes = "INSERT INTO ai.notes VALUES (0, 'a'), (1, 'a'), (2, 'b'), (3, NULL), (4, NULL)";
    run_as(&node, "ann", notes).await;
    run_as(&node, "bob", "INSERT INTO ai.notes VALUES (0, 'a')").await;
    let (first, second) = (connect(&node).await, connect(&node).await);
    assert_eq!(consume_offsets(&first, "LIMIT 1").await, [0]);
    assert_eq!(consume_offsets(&second, "ONE PER USER").await, [2, 3, 5]);

    // A delay holds back only its own key.
    report(&first, "NACK", "OFFSETS (0) DELAY 300").await;
    report(&second, "ACK", "OFFSETS (2, 3, 5)").await;
    assert_eq!(consume_offsets(&first, "").await, [4]);
    assert_eq!(consume_offsets(&second, "").await, NONE);
    node.stop().await;
}

/// Consumes until nothing is left, and adds the offsets to the list of their key.
async fn drain(worker: &Client, rounds: usize, by_key: &mut BTreeMap<String, Vec<u64>>) {
    for _ in 0..rounds {
        let sql = "CONSUME FROM ai.news GROUP 'g' FROM EARLIEST LIMIT 500";
        let events = events(worker, sql).await;
        if events.is_empty() {
            return;
        }
        for event in &events {
            let key = event.row["body"].as_str().unwrap().to_owned();
            by_key.entry(key).or_default().push(event.offset);
        }
        let offsets = Vec::from_iter(events.iter().map(|event| event.offset.to_string()));
        report(worker, "ACK", &format!("OFFSETS ({})", offsets.join(", "))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_a_backlog_of_one_key_hides_no_other_key_and_stays_in_order_across_a_restart() {
    let node = start_keyed().await;
    let notes = "INSERT INTO ai.notes SELECT value, CASE WHEN value < 3000 THEN 'k' || value % 2 ELSE 'late' END
        FROM generate_series(0, 3000)";
    run_as(&node, "ann", notes).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "ONE PER USER").await, [0, 1, 3000]);
    report(&worker, "NACK", "OFFSETS (0, 1, 3000)").await;
    let mut by_key = BTreeMap::new();
    drain(&worker, 2, &mut by_key).await;
    drop(worker);

    let node = node.restart().await;
    drain(&connect(&node).await, usize::MAX, &mut by_key).await;
    assert_eq!(by_key["k0"], Vec::from_iter((0..3000_u64).step_by(2)));
    assert_eq!(by_key["k1"], Vec::from_iter((1..3000_u64).step_by(2)));
    assert_eq!(by_key["late"], [3000]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ordering_column_can_be_renamed_but_not_dropped() {
    let node = start_keyed().await;
    run_as(&node, "ann", "INSERT INTO ai.notes VALUES (0, 'a')").await;
    let rename = "ALTER TABLE ai.notes RENAME COLUMN body TO text";
    node.sql_ok("root", rename).await;
    let notes = "INSERT INTO ai.notes VALUES (1, 'a'), (2, 'b')";
    run_as(&node, "ann", notes).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "ONE PER USER").await, [0, 2]);
    for (sql, message) in [
        ("ALTER TABLE ai.notes DROP COLUMN text", "ordering key"),
        (
            "ALTER TOPIC ai.news ADD SOURCE ai.notes ON UPDATE WITH (ordering_key = 'body')",
            "ORDERING_KEY names no column: `body`",
        ),
    ] {
        let error = node.sql("root", sql).await["error"]["message"].to_string();
        assert!(error.contains(message), "{sql}: {error}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_equal_keys_share_a_queue_whatever_their_type() {
    let node = start().await;
    let keys = [
        ("BIGINT", "10"),
        ("INT", "10"),
        ("DECIMAL(6, 2)", "10"),
        ("DOUBLE", "10"),
        ("INT", "1"),
        ("CITEXT", "'Ada'"),
        ("CITEXT", "'aDA'"),
        ("TEXT", "'ADA'"),
    ];
    for (number, (data_type, value)) in keys.iter().enumerate() {
        let table = format!("ai.t{number}");
        let source = format!(
            "CREATE TABLE {table} (id INT PRIMARY KEY, k {data_type});
            ALTER TOPIC ai.news ADD SOURCE {table} ON INSERT WITH (ordering_key = 'k')"
        );
        node.sql_ok("root", &source).await;
        let insert = format!("INSERT INTO {table} VALUES (0, {value})");
        run_as(&node, "ann", &insert).await;
    }
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "ONE PER USER").await, [0, 4, 5, 7]);
    node.stop().await;
}

//! Acknowledgements that arrive after their topic or group was dropped and re-created.

use kalam_link::{Error, Event};
use serde_json::json;
use tokio::sync::Notify;

use super::routes::{ack, post};
use super::{NONE, connect, consume_offsets, events, group_columns, report, start, write};
use crate::harness::TestNode;

const CONSUME: &str = "CONSUME FROM ai.news GROUP 'g' FROM EARLIEST";
const CREATE: &str = "CREATE TOPIC ai.news; ALTER TOPIC ai.news ADD SOURCE ai.notes ON INSERT";

/// Statements after which the group receives offset 0 again.
const DROPS: [&str; 5] = [
    "DROP TOPIC ai.news",
    "CLEAR TOPIC ai.news; DROP TOPIC ai.news",
    "ALTER TOPIC ai.news DROP GROUP 'g'; DROP TOPIC ai.news",
    "DROP TOPIC ai.news; CREATE TOPIC ai.news; CONSUME FROM ai.news GROUP 'g'; DROP TOPIC ai.news",
    "DROP NAMESPACE ai CASCADE; CREATE NAMESPACE ai; CREATE TABLE ai.notes (id INT PRIMARY KEY, body TEXT)",
];

/// Runs `drop`, re-creates the topic, and writes a message for `bob` at offset 0.
async fn recreate(node: &TestNode, drop: &str, id: u32) {
    node.sql_ok("root", &format!("{drop}; {CREATE}")).await;
    write(node, id, &["bob"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i17_a_late_ack_does_not_acknowledge_the_message_of_a_new_topic() {
    for drop in DROPS {
        let node = start().await;
        write(&node, 0, &["ann"]).await;
        let (worker, other) = (connect(&node).await, connect(&node).await);
        assert_eq!(consume_offsets(&worker, "").await, [0]);
        recreate(&node, drop, 1).await;

        assert_eq!(report(&worker, "KEEP", "OFFSETS (0)").await, 0);
        for late in ["OFFSETS (0)", "UPTO OFFSET 0"] {
            report(&worker, "ACK", late).await;
            report(&other, "ACK", late).await;
            let sql = format!("ACK ai.news GROUP 'g' {late}");
            let message = node.sql_ok("bot", &sql).await["results"][0]["message"].take();
            assert!(message.as_str().unwrap().starts_with("Ignored"), "{drop}");
        }
        let (status, response) = post(&node, "bot", "ack", &ack(0)).await;
        assert_eq!((status, &response["success"]), (200, &json!(false)));

        assert_eq!(consume_offsets(&worker, "").await, [0], "{drop}");
        report(&worker, "ACK", "OFFSETS (0)").await;
        assert_eq!(group_columns(&node, "lag").await, json!(["0"]), "{drop}");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_a_late_ack_is_ignored_after_restarts() {
    let node = start().await;
    write(&node, 0, &["ann"]).await;
    node.sql_ok("bot", CONSUME).await;
    let node = node.restart().await;
    recreate(&node, DROPS[0], 1).await;
    let node = node.restart().await;
    assert_eq!(post(&node, "bot", "ack", &ack(0)).await.1["success"], false);

    // A delivery can still be acknowledged from another connection, and repeatedly.
    assert_eq!(consume_offsets(&connect(&node).await, "").await, [0]);
    for _ in 0..2 {
        assert_eq!(post(&node, "bot", "ack", &ack(0)).await.1["success"], true);
    }
    assert_eq!(group_columns(&node, "lag").await, json!(["0"]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_an_ack_up_to_an_offset_from_before_a_restart_skips_no_message() {
    let node = start().await;
    write(&node, 0, &["ann", "bob", "bob"]).await;
    let one = format!("{CONSUME} LIMIT 1");
    for _ in 0..3 {
        node.sql_ok("bot", &one).await;
    }
    let node = node.restart().await;
    assert_eq!(post(&node, "bot", "ack", &ack(2)).await.1["success"], false);
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "LIMIT 1").await, [0]);
    report(&worker, "ACK", "UPTO OFFSET 2").await;
    assert_eq!(group_columns(&node, "lag").await, json!(["3"]));
    assert_eq!(consume_offsets(&worker, "").await, [1, 2]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_a_late_http_ack_after_a_restart_covers_no_message_of_another_consumer() {
    async fn poll(node: &TestNode, limit: u32) -> Vec<u64> {
        let request =
            json!({"topic_id": "ai.news", "group_id": "g", "limit": limit, "timeout_seconds": 0});
        let (_, response) = post(node, "bot", "consume", &request).await;
        let messages = response["messages"].as_array().unwrap().iter();
        Vec::from_iter(messages.map(|message| message["offset"].as_u64().unwrap()))
    }
    let node = start().await;
    write(&node, 0, &["ann", "ann", "bob", "bob"]).await;
    assert_eq!(poll(&node, 2).await, [0, 1]);
    assert_eq!(poll(&node, 2).await, [2, 3]);
    let node = node.restart().await;
    assert_eq!(poll(&node, 9).await, [0, 1, 2, 3]);
    post(&node, "bot", "ack", &ack(3)).await;
    assert_eq!(group_columns(&node, "lag").await, json!(["3"]));

    // The other messages are redelivered in responses that can be acknowledged.
    node.sql_ok("bot", "NACK ai.news GROUP 'g' OFFSETS (0, 2)")
        .await;
    for offset in 0..3 {
        assert_eq!(poll(&node, 9).await, [offset]);
        post(&node, "bot", "ack", &ack(offset)).await;
    }

    // A single consumer acknowledges a whole response, also after a restart.
    write(&node, 4, &["ann", "bob", "ann"]).await;
    assert_eq!(poll(&node, 9).await, [4, 5, 6]);
    let node = node.restart().await;
    assert_eq!(poll(&node, 9).await, [4, 5, 6]);
    post(&node, "bot", "ack", &ack(6)).await;
    assert_eq!(group_columns(&node, "lag").await, json!(["0"]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_a_late_ack_neither_restores_nor_advances_a_dropped_group() {
    let node = start().await;
    write(&node, 0, &["ann", "bob", "ann"]).await;
    let (first, second) = (connect(&node).await, connect(&node).await);
    assert_eq!(consume_offsets(&first, "").await, [0, 1, 2]);
    node.sql_ok("root", "ALTER TOPIC ai.news DROP GROUP 'g'")
        .await;
    report(&first, "ACK", "UPTO OFFSET 2").await;
    assert!(group_columns(&node, "lag").await.is_null());

    assert_eq!(consume_offsets(&second, "LIMIT 1").await, [0]);
    assert_eq!(consume_offsets(&first, "").await, [1]);
    report(&first, "ACK", "UPTO OFFSET 2").await;
    assert_eq!(group_columns(&node, "lag").await, json!(["3"]));
    // Only offset 1 was delivered to this socket by the new group.
    report(&first, "ACK", "UPTO OFFSET 1").await;
    report(&first, "ACK", "OFFSETS (0, 1, 2)").await;
    assert_eq!(group_columns(&node, "lag").await, json!(["2"]));
    second.close().await;
    assert_eq!(consume_offsets(&first, "WAIT 300").await, [0, 2]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_the_incarnation_distinguishes_two_deliveries_of_an_offset() {
    let node = start().await;
    write(&node, 0, &["ann"]).await;
    let worker = connect(&node).await;
    let old = events(&worker, CONSUME).await[0].incarnation.unwrap();
    recreate(&node, DROPS[0], 1).await;
    let new = events(&worker, CONSUME).await[0].incarnation.unwrap();
    for verb in ["KEEP", "NACK", "ACK"] {
        let late = format!("INCARNATION {old} OFFSETS (0)");
        assert_eq!(report(&worker, verb, &late).await, 0);
    }
    let mut body = ack(0);
    body["incarnation"] = json!(old);
    assert_eq!(post(&node, "bot", "ack", &body).await.1["success"], false);
    assert_eq!(
        group_columns(&node, "lag, in_flight").await,
        json!(["1", "1"])
    );

    worker.close().await;
    let node = node.restart().await;
    body["incarnation"] = json!(new);
    assert_eq!(post(&node, "bot", "ack", &body).await.1["success"], true);
    assert_eq!(consume_offsets(&connect(&node).await, "").await, NONE);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_the_rust_consumer_acknowledges_only_what_it_handled() {
    let node = start().await;
    write(&node, 0, &["ann"]).await;
    let (client, handled) = (connect(&node).await, Notify::new());
    let handler = |_: Event| async {
        recreate(&node, DROPS[0], 1).await;
        // The same socket now has the new message too, so only the incarnation tells them apart.
        assert_eq!(consume_offsets(&client, "").await, [0]);
        handled.notify_one();
        Ok::<_, Error>(())
    };
    let consumer = client.consume("ai.news", "g");
    let consumer = consumer.concurrency(std::num::NonZeroU16::MIN);
    consumer
        .run_until(handled.notified(), handler)
        .await
        .unwrap();
    assert_eq!(group_columns(&node, "lag").await, json!(["1"]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_only_stores_offsets_keeps_working_after_a_drop() {
    let node = start().await;
    write(&node, 0, &["ann"]).await;
    assert_eq!(post(&node, "bot", "ack", &ack(0)).await.1["success"], true);
    recreate(&node, DROPS[0], 1).await;
    assert_eq!(post(&node, "bot", "ack", &ack(0)).await.1["success"], true);
    assert_eq!(group_columns(&node, "lag").await, json!(["0"]));
    node.stop().await;
}

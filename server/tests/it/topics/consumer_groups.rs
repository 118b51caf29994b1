//! Consumer groups: which worker receives a message, and when it is redelivered.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde_json::json;

use super::{
    NONE, connect, consume_offsets, events, group_columns, report, run_as, start, start_with,
    until_group_has, write,
};
use crate::harness::FULL_DRAIN;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_a_users_messages_go_to_one_worker_at_a_time() {
    let node = start().await;
    write(&node, 0, &["ann", "ann", "bob", "ann", "bob"]).await;
    let (first, second) = (connect(&node).await, connect(&node).await);
    assert_eq!(consume_offsets(&first, "LIMIT 1").await, [0]);
    assert_eq!(consume_offsets(&second, "ONE PER USER").await, [2]);
    assert_eq!(consume_offsets(&second, "ONE PER USER").await, NONE);
    assert_eq!(consume_offsets(&first, "").await, [1, 3]);
    let state = group_columns(&node, "lag, in_flight, positions").await;
    assert_eq!(state, json!(["5", "4", "[0]"]));

    report(&second, "ACK", "OFFSETS (2)").await;
    report(&first, "ACK", "OFFSETS (0, 1)").await;
    assert_eq!(consume_offsets(&first, "ONE PER USER").await, [4]);
    let state = group_columns(&node, "lag, in_flight, positions").await;
    assert_eq!(state, json!(["2", "2", "[3]"]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_of_a_closed_socket_go_to_a_waiting_worker() {
    let node = start().await;
    write(&node, 0, &["ann", "ann"]).await;
    let (first, second) = (connect(&node).await, connect(&node).await);
    assert_eq!(consume_offsets(&first, "LIMIT 1").await, [0]);
    assert_eq!(report(&first, "KEEP", "OFFSETS (0) FOR 3600").await, 1);
    let waiting = events(&second, "CONSUME FROM ai.news GROUP 'g' WAIT 300");
    let (again, ()) = tokio::join!(waiting, first.close());
    let again = Vec::from_iter(again.iter().map(|event| (event.offset, event.attempt)));
    assert_eq!(again, [(0, 2), (1, 1)]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_with_an_expired_lease_goes_to_another_worker() {
    let node = start().await;
    write(&node, 0, &["ann", "ann"]).await;
    let (first, second) = (connect(&node).await, connect(&node).await);
    assert_eq!(consume_offsets(&first, "ONE PER USER").await, [0]);
    assert_eq!(report(&first, "KEEP", "OFFSETS (0) FOR 1").await, 1);
    assert_eq!(consume_offsets(&second, "ONE PER USER WAIT 300").await, [0]);
    assert_eq!(report(&first, "KEEP", "OFFSETS (0)").await, 0);
    assert_eq!(report(&first, "NACK", "OFFSETS (0)").await, 0);

    // A late ACK is accepted, but the user's next message still waits for the worker that is busy.
    report(&first, "ACK", "OFFSETS (0)").await;
    assert_eq!(consume_offsets(&first, "ONE PER USER").await, NONE);
    report(&second, "NACK", "OFFSETS (0)").await;
    assert_eq!(consume_offsets(&first, "ONE PER USER").await, [1]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nacked_message_blocks_only_its_user() {
    let node = start().await;
    write(&node, 0, &["ann", "ann", "bob"]).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "LIMIT 2").await, [0, 1]);
    assert_eq!(report(&worker, "NACK", "OFFSETS (0) DELAY 1").await, 1);
    report(&worker, "ACK", "OFFSETS (2)").await;
    assert_eq!(consume_offsets(&worker, "WAIT 300").await, [0, 1]);

    report(&worker, "NACK", "OFFSETS (0) DELAY 3600").await;
    write(&node, 3, &["ann", "bob"]).await;
    assert_eq!(consume_offsets(&worker, "").await, [4]);
    assert_eq!(
        group_columns(&node, "lag, in_flight").await,
        json!(["4", "1"])
    );
    // Give up on the message by acknowledging it.
    node.sql_ok("root", "ACK ai.news GROUP 'g' OFFSETS (0)")
        .await;
    assert_eq!(consume_offsets(&worker, "").await, [1, 3]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_acknowledgements_and_the_start_of_a_group_survive_a_restart() {
    let node = start().await;
    write(&node, 0, &["ann"]).await;
    node.sql_ok("bot", "CONSUME FROM ai.news GROUP 'g' FROM LATEST")
        .await;
    write(&node, 1, &["ann"]).await;
    let many = "INSERT INTO ai.notes SELECT value, 'x' FROM generate_series(1, 200)";
    run_as(&node, "bob", many).await;
    let worker = connect(&node).await;
    let taken = consume_offsets(&worker, "LIMIT 1000").await;
    assert_eq!(taken, Vec::from_iter(1..=201));
    let of_bob = Vec::from_iter(taken[1..].iter().map(u64::to_string)).join(", ");
    report(&worker, "ACK", &format!("OFFSETS ({of_bob})")).await;
    worker.close().await;

    let node = node.restart().await;
    write(&node, 2, &["ann"]).await;
    let worker = connect(&node).await;
    assert_eq!(
        group_columns(&node, "lag, positions").await,
        json!(["2", "[1]"])
    );
    assert_eq!(consume_offsets(&worker, "").await, [1, 202]);
    report(&worker, "ACK", "OFFSETS (1)").await;
    let state = group_columns(&node, "lag, positions").await;
    assert_eq!(state, json!(["1", "[202]"]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_wait_outlasts_the_statement_timeout_and_does_not_block_other_queries() {
    let node = start_with(&[("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "2000")]).await;
    let worker = connect(&node).await;
    let (taken, ()) = tokio::join!(consume_offsets(&worker, "WAIT 300"), async {
        let nothing = events(&worker, "CONSUME FROM ai.news WAIT 3").await;
        assert!(nothing.is_empty());
        write(&node, 0, &["ann"]).await;
    });
    assert_eq!(taken, [0]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waits_are_limited_and_end_with_their_topic() {
    let node = start().await;
    let worker = connect(&node).await;
    let wait = |_| worker.query_over_socket("CONSUME FROM ai.news GROUP 'g' WAIT 300", &[]);
    let mut waits = FuturesUnordered::from_iter((0..65).map(wait));
    let rejected = waits.next().await.unwrap().unwrap_err();
    assert_eq!(rejected.code(), Some("RATE_LIMIT_EXCEEDED"));
    worker.query_over_socket("SELECT 1", &[]).await.unwrap();
    node.sql_ok("root", "DROP TOPIC ai.news").await;
    while let Some(outcome) = waits.next().await {
        assert_eq!(outcome.unwrap_err().code(), Some("NOT_FOUND"));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_completes_waiting_consumes() {
    let node = start_with(&[FULL_DRAIN]).await;
    let worker = connect(&node).await;
    let (taken, ()) = tokio::join!(consume_offsets(&worker, "WAIT 300"), async {
        until_group_has(&node, "lag", 0).await;
        node.stop().await;
    });
    assert_eq!(taken, NONE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_stays_in_one_partition_and_offsets_start_at_zero_in_each() {
    let node = start().await;
    let setup =
        "CREATE TOPIC ai.parts PARTITIONS 4; ALTER TOPIC ai.parts ADD SOURCE ai.notes ON INSERT";
    node.sql_ok("root", setup).await;
    for number in 0..12 {
        let user = format!("user{number}");
        node.sql_ok("root", &format!("CREATE USER '{user}' WITH INTERNAL"))
            .await;
        write(&node, 0, &[&user, &user]).await;
    }
    let worker = connect(&node).await;
    let all = events(&worker, "CONSUME FROM ai.parts GROUP 'g' FROM EARLIEST").await;
    assert_eq!(all.len(), 24);
    let (mut of_users, mut ends) = (BTreeMap::new(), BTreeMap::new());
    for event in all {
        let partition = event.partition;
        assert_eq!(*of_users.entry(event.user).or_insert(partition), partition);
        let end = ends.entry(partition).or_insert(0);
        assert_eq!(std::mem::replace(end, event.offset + 1), event.offset);
    }
    assert!(ends.len() > 1);
    node.stop().await;
}

//! One user's backlog delays only that user, and is still delivered completely and in order (I17).

use kalam_link::Client;

use super::{NONE, SETUP, connect, consume_offsets, group_columns, report, run_as, start, write};
use crate::harness::TestNode;

/// Inserts notes with the ids `first..first + count`.
async fn write_many(node: &TestNode, user: &str, first: u64, count: u64) {
    const STATEMENT_ROWS: u64 = 20_000;
    let end = first + count;
    let mut from = first;
    while from < end {
        let last = (from + STATEMENT_ROWS).min(end) - 1;
        let sql =
            format!("INSERT INTO ai.notes (id) SELECT value FROM generate_series({from}, {last})");
        run_as(node, user, &sql).await;
        from = last + 1;
    }
}

async fn acknowledge(client: &Client, offsets: &[u64]) {
    let list = Vec::from_iter(offsets.iter().map(u64::to_string)).join(", ");
    report(client, "ACK", &format!("OFFSETS ({list})")).await;
}

/// Consumes and acknowledges until nothing is deliverable. Returns the offsets in delivery order.
async fn drain(client: &Client) -> Vec<u64> {
    let mut all = Vec::new();
    loop {
        let offsets = consume_offsets(client, "LIMIT 700").await;
        if offsets.is_empty() {
            return all;
        }
        acknowledge(client, &offsets).await;
        all.extend(offsets);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i17_a_long_backlog_does_not_hide_other_users_from_an_idle_worker() {
    const BACKLOG: u64 = 100_100;
    let node = start().await;
    write_many(&node, "ann", 0, BACKLOG).await;
    write(&node, 0, &["bob", "bob"]).await;
    let (busy, idle) = (connect(&node).await, connect(&node).await);
    assert_eq!(consume_offsets(&busy, "LIMIT 1").await, [0]);
    assert_eq!(consume_offsets(&idle, "").await, [BACKLOG, BACKLOG + 1]);
    assert_eq!(consume_offsets(&idle, "").await, NONE);
    let rest = consume_offsets(&busy, "LIMIT 1000").await;
    assert_eq!(rest, Vec::from_iter(1..=1_000_u64));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_overtaken_backlogs_arrive_in_offset_order_across_a_restart() {
    let node = start().await;
    for round in 0..3 {
        write_many(&node, "ann", round * 400, 400).await;
        write_many(&node, "bob", round * 400, 400).await;
    }
    write(&node, 0, &["bot"]).await;
    let worker = connect(&node).await;
    let heads = consume_offsets(&worker, "ONE PER USER").await;
    assert_eq!(heads, [0, 400, 2_400]);
    acknowledge(&worker, &heads).await;
    // A worker that takes all users gets no message ahead of an older one, which UPTO would acknowledge unseen.
    let batch = consume_offsets(&worker, "LIMIT 999").await;
    assert_eq!(batch, Vec::from_iter((1..400_u64).chain(401..=1_000)));
    report(&worker, "ACK", "UPTO OFFSET 1000").await;
    assert_eq!(consume_offsets(&worker, "LIMIT 1").await, [1_001]);
    drop(worker);

    let node = node.restart().await;
    let worker = connect(&node).await;
    let heads = consume_offsets(&worker, "ONE PER USER").await;
    assert_eq!(heads, [1_001, 1_200]);
    report(&worker, "NACK", "OFFSETS (1001, 1200)").await;
    assert_eq!(drain(&worker).await, Vec::from_iter(1_001..2_400_u64));
    assert_eq!(group_columns(&node, "lag").await[0], "0");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overtaken_backlog_omits_acknowledged_and_cleared_messages() {
    let node = start().await;
    write_many(&node, "ann", 0, 1_000).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "ONE PER USER").await, [0]);
    acknowledge(&worker, &Vec::from_iter(0..600)).await;
    acknowledge(&worker, &[601, 602]).await;
    assert_eq!(consume_offsets(&worker, "LIMIT 2").await, [600, 603]);

    node.sql_ok("root", "CLEAR TOPIC ai.news").await;
    write(&node, 1_000, &["ann"]).await;
    assert_eq!(drain(&worker).await, [1_000]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i17_a_new_leader_continues_an_overtaken_backlog() {
    let [leader, follower, third] = TestNode::start_cluster(&[]).await;
    follower.create_user("bot", "service").await;
    follower.sql_ok("root", SETUP).await;
    write_many(&follower, "ann", 0, 1_000).await;
    write(&follower, 0, &["bob"]).await;
    let worker = connect(&follower).await;
    assert_eq!(consume_offsets(&worker, "ONE PER USER").await, [0, 1_000]);
    acknowledge(&worker, &[1_000]).await;
    let batch = consume_offsets(&worker, "LIMIT 499").await;
    assert_eq!(batch, Vec::from_iter(1..500_u64));
    acknowledge(&worker, &Vec::from_iter(0..400_u64)).await;
    drop(worker);

    leader.stop().await;
    // A write waits for the next leader.
    write(&third, 1_000, &["ann"]).await;
    let auth = kalam_link::Auth::jwt(third.token("root").await);
    let worker = Client::connect(third.url(), auth).await.unwrap();
    let expected = Vec::from_iter((400..1_000_u64).chain([1_001]));
    assert_eq!(drain(&worker).await, expected);
    tokio::join!(follower.stop(), third.stop());
}

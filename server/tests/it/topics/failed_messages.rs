//! Attempt limits, and the messages that a consumer group has given up on.

use kalam_link::{Auth, Client};
use serde_json::{Value, json};

use super::ordering_keys::KEYED;
use super::{NONE, SETUP, connect, consume_offsets, events, group_columns, report, start, write};
use crate::backup::restored;
use crate::harness::{TestCluster, TestNode, TestResponse, eventually};

const LIMIT: &str = "ALTER TOPIC ai.news SET MAX_ATTEMPTS 2 FOR GROUP 'g'";
const FAILED: &str =
    "SELECT \"offset\"::INT, user_id, attempts::INT, error FROM system.failed_messages ORDER BY 1";
const RETRY: &str = "ALTER TOPIC ai.news RETRY FAILED FOR GROUP 'g'";

async fn failed(node: &TestNode) -> Value {
    node.sql_ok("root", FAILED).await["results"][0]["rows"].take()
}

async fn row_count(node: &TestNode, sql: &str) -> Value {
    node.sql_ok("root", sql).await["results"][0]["row_count"].take()
}

/// Starts a node on which the offsets 0 and 1, of `ann` and `bob`, have failed.
async fn start_with_failures() -> TestNode {
    let node = start().await;
    write(&node, 0, &["ann", "bob"]).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "").await, [0, 1]);
    report(&worker, "ACK", "OFFSETS (0, 1) FAILED 'no credit'").await;
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_fails_at_the_attempt_limit_and_unblocks_its_user() {
    let node = start().await;
    node.sql_ok("root", LIMIT).await;
    write(&node, 0, &["ann", "ann"]).await;
    let worker = connect(&node).await;
    // A message that no handler has seen uses no attempt.
    for clause in ["UNHANDLED", "", "UNHANDLED", ""] {
        assert_eq!(consume_offsets(&worker, "ONE PER USER").await, [0]);
        report(&worker, "NACK", &format!("OFFSETS (0) {clause}")).await;
    }
    assert_eq!(consume_offsets(&worker, "ONE PER USER").await, [1]);
    let error = "no worker acknowledged the message within MAX_ATTEMPTS deliveries";
    assert_eq!(failed(&node).await, json!([[0, "ann", 2, error]]));
    let columns = group_columns(&node, "lag::INT, failed::INT").await;
    assert_eq!(columns, json!([1, 1]));

    // Other groups have no limit.
    for attempt in 1..=4 {
        let sql = "CONSUME FROM ai.news GROUP 'other' FROM EARLIEST LIMIT 1";
        let event = events(&worker, sql).await.remove(0);
        assert_eq!((event.attempt, event.max_attempts), (attempt, None));
        let nack = "NACK ai.news GROUP 'other' OFFSETS (0)";
        worker.query_over_socket(nack, &[]).await.unwrap();
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_reaches_only_its_group_and_a_drop_reaches_none() {
    let node = start_with_failures().await.restart().await;
    let expected = json!([[0, "ann", 1, "no credit"], [1, "bob", 1, "no credit"]]);
    assert_eq!(failed(&node).await, expected);
    let metrics = node.get("/metrics").bearer_auth(node.token("root").await);
    let metrics = TestResponse::of(metrics).await;
    let is_gauge = |line: &&str| line.starts_with("kalamdb_topic_failed_messages{");
    let gauge = metrics.text().lines().find(is_gauge).unwrap();
    assert!(gauge.ends_with(" 2"), "{gauge}");
    for (sql, denial) in [(RETRY, "PERMISSION_DENIED"), (FAILED, "TABLE_NOT_FOUND")] {
        let code = &node.sql("bot", sql).await["error"]["code"];
        assert_eq!(code, denial, "{sql}");
    }

    let drop = "ALTER TOPIC ai.news DROP FAILED FOR GROUP 'g' OFFSETS (1, 7)";
    for (sql, count) in [(drop, 1), (drop, 0), (RETRY, 1), (RETRY, 0)] {
        assert_eq!(row_count(&node, sql).await, count, "{sql}");
    }
    assert_eq!(group_columns(&node, "failed::INT").await, json!([0]));
    let worker = connect(&node).await;
    let copies = events(&worker, "CONSUME FROM ai.news GROUP 'g'").await;
    let copies = Vec::from_iter(
        copies
            .iter()
            .map(|event| (event.offset, &event.row["body"])),
    );
    assert_eq!(copies, [(2, &json!("note of ann"))]);
    for group in ["", "GROUP 'other'"] {
        let sql = format!("CONSUME FROM ai.news {group} FROM EARLIEST");
        let events = events(&worker, &sql).await;
        let offsets = Vec::from_iter(events.iter().map(|event| event.offset));
        assert_eq!(offsets, [0, 1], "{sql}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledged_message_cannot_fail() {
    let node = start().await;
    write(&node, 0, &["ann"]).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "").await, [0]);
    report(&worker, "ACK", "OFFSETS (0)").await;
    report(&worker, "ACK", "OFFSETS (0) FAILED 'late'").await;
    assert_eq!(group_columns(&node, "failed::INT").await, json!([0]));
    assert_eq!(row_count(&node, RETRY).await, 0);
    assert_eq!(consume_offsets(&worker, "").await, NONE);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failures_are_deleted_with_their_message_user_group_or_topic() {
    for (sql, left) in [
        ("DROP USER 'ann' PURGE", 1),
        ("CLEAR TOPIC ai.news", 0),
        ("ALTER TOPIC ai.news DROP GROUP 'g'", 0),
        ("DROP TOPIC ai.news", 0),
    ] {
        let node = start_with_failures().await;
        node.sql_ok("root", sql).await;
        let counts = "SELECT count(*)::INT FROM system.failed_messages
            UNION ALL SELECT coalesce(sum(failed), 0)::INT FROM system.topics";
        eventually(sql, async || {
            let response = node.sql_ok("root", counts).await;
            (response["results"][0]["rows"] == json!([[left], [left]])).then_some(())
        })
        .await;
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_backup_can_retry_its_failed_messages() {
    let (node, directory) = (start_with_failures().await, tempfile::tempdir().unwrap());
    let path = directory.path().to_str().unwrap();
    let backup = format!("BACKUP DATABASE TO '{path}'");
    node.sql_ok("root", &backup).await;
    let copy = restored(&[path], &Vec::new()).await;
    let sql = format!("{FAILED}; {RETRY}; CONSUME FROM ai.news GROUP 'g'");
    let results = copy.sql_ok(&sql).await["results"].take();
    assert_eq!(results[0]["rows"], failed(&node).await);
    assert_eq!(results[2]["row_count"], 2);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_and_failures_work_through_a_follower_of_a_split_cluster() {
    let cluster = TestCluster::start(3, &[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")]).await;
    let node = &cluster[cluster.follower().await];
    let notes = "EXECUTE AS USER 'ann' (INSERT INTO ai.notes VALUES (0, 'a'), (1, 'a'), (2, 'b'))";
    for sql in [SETUP, KEYED, LIMIT, notes] {
        node.sql_ok(sql).await;
    }
    let auth = Auth::jwt(node.session().token);
    let worker = Client::connect(node.url(), auth).await.unwrap();
    let next = async || consume_offsets(&worker, "ONE PER USER WAIT 300").await;
    assert_eq!(next().await, [0, 2]);
    report(&worker, "ACK", "OFFSETS (2) FAILED 'no credit'").await;
    report(&worker, "NACK", "OFFSETS (0)").await;
    assert_eq!(next().await, [0]);
    report(&worker, "NACK", "OFFSETS (0)").await;
    assert_eq!(next().await, [1]);
    let failed = "SELECT \"offset\"::INT, attempts::INT FROM system.failed_messages ORDER BY 1";
    for node in &cluster.nodes {
        assert_eq!(node.rows(failed).await, json!([[0, 2], [2, 1]]));
    }

    // The copy of the offset 0 waits for the offset 1, which has the same key.
    node.sql_ok(RETRY).await;
    assert_eq!(next().await, [4]);
    report(&worker, "ACK", "OFFSETS (1)").await;
    assert_eq!(next().await, [3]);
    cluster[0].assert_replicas_agree(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_crashes_its_worker_fails_alone() {
    let node = start().await;
    node.sql_ok("root", LIMIT).await;
    write(&node, 0, &["ann", "bob", "ann"]).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "").await, [0, 1, 2]);
    worker.close().await;

    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "WAIT 300").await, [0]);
    assert_eq!(consume_offsets(&worker, "").await, NONE);
    worker.close().await;

    let worker = connect(&node).await;
    for offset in [1_u64, 2] {
        assert_eq!(consume_offsets(&worker, "WAIT 300").await, [offset]);
        report(&worker, "ACK", &format!("OFFSETS ({offset})")).await;
    }
    let columns = group_columns(&node, "lag::INT, failed::INT").await;
    assert_eq!(columns, json!([0, 1]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_a_message_that_one_consumer_may_not_read_fails_and_can_be_retried() {
    let node = start().await;
    write(&node, 0, &["root", "ann"]).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "").await, [1]);
    report(&worker, "ACK", "OFFSETS (1)").await;
    let listed = "SELECT user_id, error LIKE '%may not read%' FROM system.failed_messages";
    let response = node.sql_ok("root", listed).await;
    assert_eq!(response["results"][0]["rows"], json!([["root", true]]));
    let retry = format!("{RETRY}; CONSUME FROM ai.news GROUP 'g'");
    let response = node.sql_ok("root", &retry).await;
    assert_eq!(response["results"][1]["rows"][0][6], "root", "{response}");
    node.stop().await;
}

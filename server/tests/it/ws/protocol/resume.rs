//! Resuming from a seq sends each key that has changed since then once, in its latest state.

use serde_json::{Value, json};

use super::{board, ids, post, root, selected, seq};
use crate::harness::TestNode;
use crate::ws::client_rows::ClientRows;
use crate::ws::test_client::{Client, InitialSnapshot};

const ALL: &str = "SELECT * FROM app.board";

/// Starts a server with the ids 1 to 5, and returns the seq at which a client saw them.
async fn board_with_resume_point() -> (TestNode, u64) {
    let node = board().await;
    post(&node, 1..=5).await;
    let mut client = Client::open(&node, "root").await;
    let load = client.subscribe("s", ALL).await;
    (node, load.last_seq())
}

async fn resumed(node: &TestNode, sql: &str, options: Value) -> InitialSnapshot {
    let mut client = Client::open(node, "root").await;
    let load = client.subscribe_with("s", sql, options).await;
    client.assert_quiet().await;
    load
}

/// Returns the keys of the deletes in a resume.
fn deleted(load: &InitialSnapshot) -> Vec<Value> {
    load.changes
        .iter()
        .map(|change| {
            assert_eq!(change["change_type"], "delete", "{change}");
            change["old_values"][0]["id"].clone()
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_nothing_comes_when_nothing_changed() {
    let (node, from) = board_with_resume_point().await;
    let load = resumed(&node, ALL, json!({"from": from})).await;
    assert_eq!((load.rows.len(), load.changes.len()), (0, 0));
    assert!(load.last_seq() >= from);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_a_checksum_avoids_the_deletes_of_other_rows() {
    let (node, from) = board_with_resume_point().await;
    let sql = "SELECT * FROM app.board WHERE n < 7";
    let mut client = Client::open(&node, "root").await;
    let sum: u64 = client
        .subscribe("old", sql)
        .await
        .rows
        .iter()
        .map(seq)
        .sum();
    let subscription = json!({"id": "s", "sql": sql, "options": {"from": from, "batch_size": 1}});
    let message =
        |sum: Value| json!({"type": "subscribe", "subscription": subscription, "seq_sum": sum});
    post(&node, [7, 6, 8, 0]).await;
    root(&node, "STORAGE FLUSH TABLE app.board").await;
    for (sum, deletes) in [(sum, ids([])), (sum + 1, ids([7, 8]))] {
        let mut client = Client::open(&node, "root").await;
        client.send(message(json!(sum))).await;
        let load = client.load("s").await;
        assert_eq!((load.column("id"), deleted(&load)), (ids([6, 0]), deletes));
    }
    client.send_unchecked(message(json!(sum.to_string()))).await;
    assert_eq!(client.code_of("s").await, "INVALID_SQL");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_each_changed_key_comes_once_in_its_latest_state() {
    let (node, from) = board_with_resume_point().await;
    for n in 10..15 {
        root(&node, &format!("UPDATE app.board SET n = {n} WHERE id = 2")).await;
    }
    post(&node, [6, 7]).await;
    root(&node, "UPDATE app.board SET n = 20 WHERE id = 6").await;
    root(&node, "DELETE FROM app.board WHERE id IN (1, 7)").await;
    root(&node, "DELETE FROM app.board WHERE id = 3").await;
    post(&node, [3]).await;
    for options in [
        json!({"from": from}),
        json!({"from": from, "batch_size": 1}),
        json!({"from": from, "last_rows": 1}),
        json!({"from": from, "last_rows": 0}),
    ] {
        let load = resumed(&node, ALL, options.clone()).await;
        assert_eq!(load.column("id"), ids([2, 6, 3]), "{options}: in seq order");
        assert_eq!(
            load.column("n"),
            [json!(14), json!(20), json!(3)],
            "{options}"
        );
        let seqs: Vec<u64> = load.rows.iter().map(seq).collect();
        assert!(seqs.iter().all(|seq| *seq > from), "{options}");
        let mut gone = deleted(&load);
        // It is unspecified whether a key that was inserted and deleted within the gap is reported.
        gone.retain(|id| id != "7");
        assert_eq!(gone, ids([1]), "{options}");
        for change in &load.changes {
            let row = &change["old_values"][0];
            assert!(seq(row) > from, "the seq of the delete itself: {change}");
            assert_eq!(change["seq"], seq(row), "{change}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_a_row_that_left_the_filter_comes_as_a_delete() {
    let (node, _) = board_with_resume_point().await;
    let filtered = "SELECT * FROM app.board WHERE n < 4";
    let mut client = Client::open(&node, "root").await;
    let load = client.subscribe("s", filtered).await;
    assert_eq!(load.column("id"), ids([1, 2, 3]));
    let from = load.last_seq();
    drop(client);
    root(&node, "UPDATE app.board SET n = 100 WHERE id = 1").await;
    root(&node, "UPDATE app.board SET n = 0 WHERE id = 5").await;
    root(&node, "UPDATE app.board SET body = 'same' WHERE id = 2").await;
    let load = resumed(&node, filtered, json!({"from": from})).await;
    assert_eq!(load.column("id"), ids([5, 2]));
    assert_eq!(deleted(&load), ids([1]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_resuming_from_any_seq_yields_the_same_rows() {
    let node = board().await;
    let mut client = Client::open(&node, "root").await;
    let load = client.subscribe("s", ALL).await;
    let mut points = vec![load.last_seq()];
    let mut views = vec![ClientRows::new("s", &load)];
    post(&node, 1..=4).await;
    root(&node, "UPDATE app.board SET n = 9 WHERE id = 2").await;
    root(&node, "DELETE FROM app.board WHERE id = 1").await;
    post(&node, [1]).await;
    root(&node, "DELETE FROM app.board WHERE id = 4").await;
    for change in client.changes("s", 8).await {
        let mut next = ClientRows::new("s", &load);
        // All changes up to this one.
        points.push(change["seq"].as_u64().unwrap());
        next.copy(views.last().unwrap());
        next.change(&change);
        views.push(next);
    }
    let expected = selected(&node, "SELECT id, n FROM app.board ORDER BY id").await;
    for (from, mut view) in points.into_iter().zip(views) {
        let load = resumed(&node, ALL, json!({"from": from, "batch_size": 2})).await;
        view.load(&load);
        assert_eq!(json!(view.cells(&["id", "n"])), expected, "from {from}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn from_seq_id_is_an_alias_of_from() {
    let (node, from) = board_with_resume_point().await;
    post(&node, [6]).await;
    for name in ["from", "from_seq_id"] {
        let load = resumed(&node, ALL, json!({name: from})).await;
        assert_eq!(load.column("id"), ids([6]), "{name}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn from_zero_returns_all_rows() {
    let (node, _) = board_with_resume_point().await;
    root(&node, "DELETE FROM app.board WHERE id = 2").await;
    let mut client = Client::open(&node, "root").await;
    client.request("s", ALL, json!({"from": 0})).await;
    let first = client.next_of("s").await;
    let load = if first["type"] == "resync" {
        client.load("s").await
    } else {
        client.unsubscribe("s").await;
        client.ping().await;
        client.received_of("s");
        resumed(&node, ALL, json!({"from": 0})).await
    };
    assert_eq!(load.column("id"), ids([1, 3, 4, 5]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_follow_a_resume() {
    let (node, from) = board_with_resume_point().await;
    post(&node, [6]).await;
    let mut client = Client::open(&node, "root").await;
    client.subscribe_with("s", ALL, json!({"from": from})).await;
    post(&node, [7]).await;
    root(&node, "DELETE FROM app.board WHERE id = 6").await;
    let changes = client.changes("s", 2).await;
    assert_eq!(changes[0]["rows"][0]["id"], "7");
    assert_eq!(changes[1]["old_values"][0]["id"], "6");
    client.assert_quiet().await;
    node.stop().await;
}

/// Every seq stays valid across a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_a_resume_outlives_a_restart() {
    let (node, from) = board_with_resume_point().await;
    root(&node, "DELETE FROM app.board WHERE id = 2").await;
    let node = node.restart().await;
    post(&node, [6]).await;
    let load = resumed(&node, ALL, json!({"from": from})).await;
    assert_eq!(load.column("id"), ids([6]));
    assert_eq!(deleted(&load), ids([2]));
    node.stop().await;
}

/// A LIMIT window is reloaded, because changes to rows outside of it may have pushed rows out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_window_cannot_be_resumed() {
    let (node, from) = board_with_resume_point().await;
    post(&node, [6]).await;
    let mut client = Client::open(&node, "root").await;
    let window = "SELECT * FROM app.board ORDER BY n DESC LIMIT 2";
    client.request("s", window, json!({"from": from})).await;
    let resync = client.next_typed("s", "resync").await;
    assert_eq!(resync["reason"], "window_reloaded");
    assert_eq!(client.load("s").await.column("id"), ids([6, 5]));
    client.assert_quiet().await;
    node.stop().await;
}

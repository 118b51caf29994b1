//! Subscriptions to rows in the cold tier.

use serde_json::json;

use super::{board, ids, post, root, selected};
use crate::ws::client_rows::ClientRows;
use crate::ws::test_client::Client;

const ALL: &str = "SELECT * FROM app.board";
const FLUSH: &str = "STORAGE FLUSH TABLE app.board";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i14_a_flush_is_invisible_and_changes_have_their_old_rows() {
    let node = board().await;
    post(&node, 1..=6).await;
    let mut client = Client::open(&node, "root").await;
    let hot = client.subscribe("s", ALL).await;
    root(&node, FLUSH).await;
    assert_eq!(
        Client::open(&node, "root")
            .await
            .subscribe("s", ALL)
            .await
            .rows,
        hot.rows
    );

    root(
        &node,
        "UPDATE app.board SET body = 'new' WHERE id = 1; DELETE FROM app.board WHERE id % 6 = 2",
    )
    .await;
    let [update, delete] = client.changes("s", 2).await.try_into().unwrap();
    assert_eq!(update["old_values"][0], hot.rows[0]);
    let mut deleted = hot.rows[1].clone();
    deleted["_seq"] = json!(delete["seq"].to_string());
    assert_eq!(delete["old_values"][0], deleted);

    root(&node, FLUSH).await;
    let resumed = client
        .subscribe_with("resumed", ALL, json!({"from": hot.last_seq()}))
        .await;
    assert_eq!((resumed.column("id"), resumed.changes.len()), (ids([1]), 1));
    assert_eq!(
        client
            .subscribe_with("last", ALL, json!({"last_rows": 2}))
            .await
            .column("id"),
        ids([6, 1])
    );
    client.assert_quiet().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_more_old_rows_than_a_command_carries_are_read_from_storage() {
    let node = board().await;
    root(&node, "INSERT INTO app.board (id, body, n) SELECT value, repeat('x', 100000), 0 FROM generate_series(1, 40)").await;
    root(&node, FLUSH).await;
    let query = "SELECT id, n FROM app.board WHERE id > 15";
    let mut client = Client::open(&node, "root").await;
    let mut view = ClientRows::new("s", &client.subscribe("s", query).await);
    for change in [
        "DELETE FROM app.board WHERE id % 2 = 0",
        "UPDATE app.board SET n = 1",
    ] {
        root(&node, change).await;
        view.follow(&mut client, &["id", "n"], &selected(&node, query).await)
            .await;
    }
    node.stop().await;
}

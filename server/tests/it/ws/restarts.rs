//! Subscribers that reconnect after the server was killed or shut down.

use serde_json::{Value, json};

use super::test_client::{Client, InitialSnapshot};
use crate::harness::ServerProcess;

const ALL: &str = "SELECT * FROM app.board";

async fn started(durability: &str) -> ServerProcess {
    let server = ServerProcess::start(&[("KALAMDB_DURABILITY", durability)]).await;
    server.sql_ok("CREATE NAMESPACE app").await;
    server
        .sql_ok(
            "CREATE TABLE app.board (id BIGINT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED', ACCESS_LEVEL='PUBLIC')",
        )
        .await;
    server
        .sql_ok("INSERT INTO app.board VALUES (1, 'a'), (2, 'b'), (3, 'c')")
        .await;
    server
}

async fn connected(server: &ServerProcess) -> Client {
    let mut client = Client::connect(server.url(), "", Some(server.token())).await;
    let success = client.next().await;
    assert_eq!(success["type"], "auth_success", "{success}");
    client
}

async fn loaded(server: &ServerProcess) -> InitialSnapshot {
    connected(server).await.subscribe("s", ALL).await
}

/// Makes two changes that a subscriber misses: one delete and one insert.
async fn change(server: &ServerProcess) {
    server.sql_ok("DELETE FROM app.board WHERE id = 1").await;
    server.sql_ok("INSERT INTO app.board VALUES (4, 'd')").await;
}

/// Asserts that a subscriber can resume from `from` and receives the missed changes.
async fn assert_resumes(server: &ServerProcess, from: u64) {
    let mut client = connected(server).await;
    let load = client.subscribe_with("s", ALL, json!({"from": from})).await;
    assert_eq!(load.column("id"), [json!("4")]);
    let deleted: Vec<&Value> = load
        .changes
        .iter()
        .map(|change| &change["old_values"][0]["id"])
        .collect();
    assert_eq!(deleted, [&json!("1")]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_reconnecting_after_a_kill_with_relaxed_resyncs() {
    let mut server = started("relaxed:60000ms").await;
    let from = loaded(&server).await.last_seq();
    change(&server).await;
    server.kill();
    let server = server.start_again().await;
    server.sql_ok("INSERT INTO app.board VALUES (5, 'e')").await;

    let mut client = connected(&server).await;
    client.request("s", ALL, json!({"from": from})).await;
    let resync = client.next_typed("s", "resync").await;
    assert_eq!(resync["reason"], "below_resume_floor", "{resync}");
    let load = client.load("s").await;
    let expected: Vec<Value> = ["2", "3", "4", "5"].map(Value::from).to_vec();
    assert_eq!(load.column("id"), expected);

    // A seq seen after the restart can be resumed from.
    let mut again = connected(&server).await;
    let rest = again
        .subscribe_with("s", ALL, json!({"from": load.last_seq()}))
        .await;
    assert_eq!((rest.rows.len(), rest.changes.len()), (0, 0));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_reconnecting_after_a_shutdown_with_relaxed_resumes() {
    let server = started("relaxed:60000ms").await;
    let from = loaded(&server).await.last_seq();
    change(&server).await;
    let server = server.stop_and_start_again().await;
    assert_resumes(&server, from).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_reconnecting_after_a_kill_with_sync_resumes() {
    let mut server = started("sync").await;
    let from = loaded(&server).await.last_seq();
    change(&server).await;
    server.kill();
    let server = server.start_again().await;
    assert_resumes(&server, from).await;
    server.stop().await;
}

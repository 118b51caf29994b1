//! Presence rows are deleted when their socket or its node goes away, and the rows of other nodes stay.

use kalam_testkit::is_long;
use serde_json::{Value, json};

use super::topics::{deliveries, open_socket, query_ok};
use crate::harness::{ClusterProcess, TestCluster, eventually, unused_address};
use crate::ws::test_client::{Client, CloseStatus};

const SETUP: &str = "CREATE STREAM TABLE online (name TEXT)
        WITH (TTL_SECONDS=3600, ACCESS_LEVEL='PUBLIC', ON_DISCONNECT='DELETE');
    CREATE TOPIC departures;
    ALTER TOPIC departures ADD SOURCE online ON DELETE";

const CONSUME: &str = "CONSUME FROM departures GROUP 'g' FROM EARLIEST";

/// Opens a socket that owns one row.
async fn enter(node: &ClusterProcess, name: &str) -> Client {
    let mut client = open_socket(node).await;
    query_ok(
        &mut client,
        &format!("INSERT INTO online VALUES ('{name}')"),
    )
    .await;
    client
}

/// Waits until the row is deleted, and asserts that it is the next change that the subscriber receives.
async fn expect_delete(node: &ClusterProcess, subscriber: &mut Client, name: &str) {
    let count = format!("SELECT count(*)::INT FROM online WHERE name = '{name}'");
    eventually("the delete of a presence row", async || {
        subscriber.ping().await;
        (node.rows(&count).await == json!([[0]])).then_some(())
    })
    .await;
    let is_delete = |message: &Value| message["change_type"] == "delete";
    let change = subscriber.next_where(is_delete).await;
    assert_eq!(change["old_values"][0]["name"], name, "{change}");
}

/// The long form also pauses a node, which takes as long as losing one.
#[tokio::test]
#[ignore = "slow"]
async fn only_the_rows_of_a_closed_socket_or_a_lost_node_are_deleted() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let (victim, survivor) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster[leader].sql_ok(SETUP).await;
    let _on_leader = enter(&cluster[leader], "on leader").await;
    let mut subscriber = enter(&cluster[survivor], "on survivor").await;
    subscriber.subscribe("s", "SELECT * FROM online").await;
    let mut departed = vec!["closed", "stopped", "restarted", "killed"];

    let stopped = enter(&cluster[victim], "stopped").await;
    drop(enter(&cluster[victim], "closed").await);
    expect_delete(&cluster[survivor], &mut subscriber, "closed").await;

    cluster[victim].stop().await;
    drop(stopped);
    let names = "SELECT name FROM online ORDER BY name";
    let remaining = json!([["on leader"], ["on survivor"]]);
    assert_eq!(cluster[survivor].rows(names).await, remaining);
    expect_delete(&cluster[survivor], &mut subscriber, "stopped").await;

    cluster[victim].start().await;
    let _restarted = enter(&cluster[victim], "restarted").await;
    cluster[victim].kill();
    cluster[victim].start().await;
    let mut killed = enter(&cluster[victim], "killed").await;
    expect_delete(&cluster[survivor], &mut subscriber, "restarted").await;

    let leased = killed.query(&format!("{CONSUME} LIMIT 1")).await;
    assert_eq!(deliveries(&leased), [(0, 1)]);
    query_ok(
        &mut killed,
        "KEEP departures GROUP 'g' OFFSETS (0) FOR 3600",
    )
    .await;
    cluster[victim].kill();
    expect_delete(&cluster[survivor], &mut subscriber, "killed").await;

    if is_long() {
        cluster[victim].start().await;
        let mut paused = enter(&cluster[victim], "paused").await;
        cluster[victim].signal(libc::SIGSTOP);
        expect_delete(&cluster[survivor], &mut subscriber, "paused").await;
        cluster[victim].signal(libc::SIGCONT);
        assert_eq!(paused.read_until_closed().await.1, CloseStatus(Some(1013)));
        departed.push("paused");
    }

    assert_eq!(cluster[leader].rows(names).await, remaining);
    let messages = cluster[survivor]
        .sql_ok(&format!("{CONSUME} WAIT 60"))
        .await;
    let rows = messages["results"][0]["rows"].as_array().unwrap();
    let name_in = |row: &Value| {
        let payload: Value = serde_json::from_str(row[4].as_str().unwrap()).unwrap();
        payload["name"].as_str().unwrap().to_owned()
    };
    assert_eq!(Vec::from_iter(rows.iter().map(name_in)), departed);
}

#[tokio::test]
async fn a_single_node_that_becomes_a_cluster_loses_its_presence_rows() {
    let peers = [unused_address()];
    let mut node = ClusterProcess::new(&peers[0], &peers, &[]);
    let member_settings = std::mem::take(&mut node.settings);
    node.start().await;
    node.sql_ok(SETUP).await;
    let _before = enter(&node, "before").await;
    node.kill();
    node.settings = member_settings;
    node.start().await;
    let _after = enter(&node, "after").await;
    assert_eq!(
        node.rows("SELECT name FROM online").await,
        json!([["after"]])
    );
}

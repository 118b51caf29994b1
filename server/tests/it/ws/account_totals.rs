//! The limits on what all connections of one account hold together. Another account is never affected.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::prepared_with;
use super::test_client::Client;
use crate::harness::{PgClient, TestNode, TestResponse, USER_PASSWORD, client, eventually};

const NOTES: &str = "CREATE USER TABLE app.notes (id INT PRIMARY KEY, body TEXT)";

async fn start(settings: &[(&str, &str)]) -> TestNode {
    let node = prepared_with(settings, &[NOTES]).await;
    for user in ["alice", "bob"] {
        node.create_user(user, "user").await;
    }
    node
}

async fn usage(node: &TestNode, user: &str, column: &str) -> u64 {
    let sql = format!("SELECT {column} FROM system.storage_usage WHERE user_id = '{user}'");
    let response = node.sql_ok("root", &sql).await;
    let value = response["results"][0]["rows"][0][0].as_str();
    value.unwrap().parse().unwrap()
}

/// Opens sockets until the server closes one with 1013, and returns the others.
async fn open_all(node: &TestNode, token: &str) -> Vec<Client> {
    let mut sockets = Vec::new();
    loop {
        let mut socket = Client::connect(&node.url(), "", Some(token)).await;
        match socket.receive().await {
            Ok(_) => sockets.push(socket),
            Err(status) => {
                assert_eq!(status.0, Some(1013));
                return sockets;
            }
        }
        assert!(sockets.len() <= 100, "the limit had no effect");
    }
}

async fn insert(node: &TestNode, user: &str, id: u32, bytes: usize) {
    let sql = format!("INSERT INTO app.notes VALUES ({id}, repeat('ab', {bytes} / 2))");
    node.sql_ok(user, &sql).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_has_a_limited_number_of_connections() {
    let node = start(&[
        ("KALAMDB_LIMITS_CONNECTIONS_PER_USER", "3"),
        ("KALAMDB_ACCOUNTS_GUESTS", "true"),
    ])
    .await;
    let guest = TestResponse::of(node.post("/v1/api/auth/guest"))
        .await
        .json();
    let of_guest = open_all(&node, guest["access_token"].as_str().unwrap()).await;
    assert_eq!(of_guest.len(), 64);

    let postgres = PgClient::open(&node, "alice").await;
    let token = node.token("alice").await;
    let sockets = open_all(&node, &token).await;
    assert_eq!(sockets.len(), 2);
    assert_eq!(usage(&node, "alice", "connections").await, 3);
    let mut late = Client::connect(&node.url(), "", None).await;
    late.send(json!({"type": "authenticate", "method": "jwt", "token": token}))
        .await;
    assert_eq!(late.read_until_closed().await.1.0, Some(1013));
    let log_in = async || {
        PgClient::log_in(node.postgres_address(), &[("user", "alice")], USER_PASSWORD).await
    };
    let rejected = format!("{:?}", log_in().await.err());
    assert!(
        rejected.contains("limits.connections_per_user"),
        "{rejected}"
    );
    Client::open(&node, "bob").await.ping().await;

    drop(postgres);
    eventually("a free connection", async || log_in().await.ok()).await;
    drop((sockets, of_guest));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_has_a_limited_number_of_requests_in_flight() {
    let node = start(&[("KALAMDB_LIMITS_CONNECTIONS_PER_USER", "1")]).await;
    let (url, token) = (node.url(), node.token("alice").await);
    let address = url.trim_start_matches("http://");
    let head = format!(
        "POST /v1/api/sql HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\
         Content-Type: application/json\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n"
    );
    let mut unfinished = TcpStream::connect(address).await.unwrap();
    unfinished.write_all(head.as_bytes()).await.unwrap();
    // The server asks for the body once it has authenticated the request.
    unfinished.read_u8().await.unwrap();
    let error = node.sql("alice", "SELECT 1").await["error"].take();
    assert_eq!(error["code"], "RATE_LIMIT_EXCEEDED");
    assert!(error.to_string().contains("limits.connections_per_user"));
    node.sql_ok("bob", "SELECT 1").await;
    drop(unfinished);
    eventually("the request has ended", async || {
        let response = node.sql("alice", "SELECT 1").await;
        response["error"].is_null().then_some(())
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_subscriptions_of_all_accounts_share_a_quarter_of_the_memory() {
    let node = start(&[
        ("KALAMDB_LIMITS_MEMORY_BYTES", "68000000"),
        ("KALAMDB_LIMITS_LIVE_MEMORY_PER_USER_BYTES", "17000000"),
        ("KALAMDB_LIMITS_REQUEST_MEMORY_BYTES", "100000000"),
        ("KALAMDB_LIMITS_QUERY_MEMORY_BYTES", "100000000"),
    ])
    .await;
    for user in ["alice", "bob"] {
        insert(&node, user, 0, 6_000_000).await;
    }
    let window = "SELECT * FROM app.notes ORDER BY id LIMIT 10";
    let mut first = Client::open(&node, "alice").await;
    let mut second = Client::open(&node, "bob").await;
    first.subscribe("a", window).await;
    second.request("a", window, json!({})).await;
    let error = second.error_of("a").await;
    assert_eq!(error["code"], "SUBSCRIPTION_LIMIT_EXCEEDED");
    assert!(error.to_string().contains("limits.memory_bytes"));
    let small = second.subscribe("b", "SELECT id FROM app.notes").await;
    assert_eq!(small.rows.len(), 1);
    drop((first, second));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_checks_and_administrators_get_through_a_full_server() {
    let node = start(&[("KALAMDB_SERVER_CONNECTIONS_MAX", "32")]).await;
    let (alice, root) = (node.token("alice").await, node.token("root").await);
    let sockets = open_all(&node, &alice).await;
    assert_eq!(sockets.len(), 8);
    let (url, mut idle) = (node.url(), Vec::new());
    for _ in 0..26 {
        let address = url.trim_start_matches("http://");
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    let health = TestResponse::of(client().get(format!("{url}/health"))).await;
    assert_eq!(health.json()["status"], "healthy");
    let mut socket = Client::open_by_token(&node, &root).await;
    socket.ping().await;
    drop((sockets, idle, socket));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_windows_of_all_sockets_share_the_memory_of_their_account() {
    let node = start(&[("KALAMDB_LIMITS_LIVE_MEMORY_PER_USER_BYTES", "1000000")]).await;
    for (user, id) in [("alice", 0), ("alice", 1), ("bob", 0), ("bob", 1)] {
        insert(&node, user, id, 200_000).await;
    }
    let window = |limit: u32| format!("SELECT * FROM app.notes ORDER BY id LIMIT {limit}");
    let mut first = Client::open(&node, "alice").await;
    let mut second = Client::open(&node, "alice").await;
    first.subscribe("a", &window(10)).await;
    second.subscribe("b", &window(11)).await;
    assert!(usage(&node, "alice", "subscription_bytes").await > 800_000);
    second.request("c", &window(12), json!({})).await;
    let error = second.error_of("c").await;
    assert_eq!(error["code"], "SUBSCRIPTION_LIMIT_EXCEEDED");
    let message = error["message"].as_str().unwrap();
    assert!(message.contains("limits.live_memory_per_user_bytes"));
    let mut other = Client::open(&node, "bob").await;
    assert_eq!(other.subscribe("a", &window(10)).await.rows.len(), 2);

    // A window that grows beyond the limit fails too.
    second.unsubscribe("b").await;
    second.ping().await;
    insert(&node, "alice", 2, 700_000).await;
    first
        .next_where(|message| message["code"] == "SUBSCRIPTION_LIMIT_EXCEEDED")
        .await;
    assert_eq!(usage(&node, "alice", "subscription_bytes").await, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i7_sockets_that_do_not_read_stay_within_the_memory_of_their_account() {
    const LIMIT_BYTES: u64 = 2_000_000;
    const ROWS: u32 = 60;
    let limit = LIMIT_BYTES.to_string();
    let node = start(&[("KALAMDB_LIMITS_LIVE_MEMORY_PER_USER_BYTES", &limit)]).await;
    let mut sockets = Vec::new();
    for _ in 0..3 {
        let mut socket = Client::open(&node, "alice").await;
        socket.subscribe("s", "SELECT * FROM app.notes").await;
        sockets.push(socket);
    }
    for id in 0..ROWS {
        insert(&node, "alice", id, 300_000).await;
        assert!(usage(&node, "alice", "queued_bytes").await < 3 * LIMIT_BYTES);
    }
    let read_all = async |socket: &mut Client| {
        let changes = socket.changes("s", ROWS as usize).await;
        let ids = changes.iter().map(|change| change["rows"][0]["id"].clone());
        assert_eq!(Value::from_iter(ids), Value::from_iter(0..ROWS));
    };
    futures::future::join_all(sockets.iter_mut().map(read_all)).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i7_an_account_with_expensive_filters_falls_behind_alone() {
    let node = start(&[("KALAMDB_LIMITS_LIVE_TIME_PER_USER_MS", "1")]).await;
    let mut greedy = Client::open(&node, "alice").await;
    for k in 1..=10 {
        let sql = format!("SELECT id FROM app.notes WHERE levenshtein(body, reverse(body)) = -{k}");
        greedy.subscribe(&k.to_string(), &sql).await;
    }
    let mut other = Client::open(&node, "bob").await;
    other.subscribe("s", "SELECT * FROM app.notes").await;
    for id in 0..10 {
        insert(&node, "alice", id, 2_000).await;
    }
    insert(&node, "bob", 0, 2).await;
    other.next_typed("s", "change").await;
    // The router has passed all of alice's rows, and has left them to her subscriptions.
    let behind = "SELECT DISTINCT user_id FROM system.live WHERE status = 'catching_up'";
    eventually("the subscriptions fall behind", async || {
        let response = node.sql_ok("root", behind).await;
        (response["results"][0]["rows"] == json!([["alice"]])).then_some(())
    })
    .await;
    assert!(usage(&node, "alice", "filter_ms").await > 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_an_account_that_has_fallen_behind_receives_every_row() {
    let node = start(&[("KALAMDB_LIMITS_LIVE_TIME_PER_USER_MS", "50")]).await;
    let mut socket = Client::open(&node, "alice").await;
    let sql = "SELECT id FROM app.notes WHERE levenshtein(body, reverse(body)) > 0";
    socket.subscribe("s", sql).await;
    let rows = "INSERT INTO app.notes SELECT n, repeat('ab', 300) FROM generate_series(0, 29) AS series(n) ORDER BY n";
    node.sql_ok("alice", rows).await;
    let changes = socket.changes("s", 30).await;
    let ids = changes.iter().map(|change| change["rows"][0]["id"].clone());
    assert_eq!(Value::from_iter(ids), Value::from_iter(0..30));
    node.stop().await;
}

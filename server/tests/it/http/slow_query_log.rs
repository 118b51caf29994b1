//! The slow-query log names the statement, its user and its outcome, and never contains a value.

use serde_json::{Value, json};

use crate::harness::{ServerProcess, TestResponse, eventually};
use crate::ws::test_client::Client;

/// A query that takes longer than a millisecond on any machine, and its logged form.
const SLOW: &str = "SELECT value  FROM range(2000000) /* hidden */\n\
    WHERE value % 1000000 IN (987654, 987655, 987656) AND concat(value, E'hidden\\'hidden') <> $1";
const LOGGED: &str =
    "SELECT value FROM range(?) WHERE value % ? IN (?, …) AND concat(value, ?) <> $1";

async fn start(threshold_ms: &str) -> ServerProcess {
    ServerProcess::start(&[
        ("KALAMDB_LOG_FORMAT", "json"),
        ("KALAMDB_LOG_SLOW_QUERY_MS", threshold_ms),
    ])
    .await
}

fn request(server: &ServerProcess, id: &str, body: &Value) -> reqwest::RequestBuilder {
    let url = format!("{}/v1/api/sql", server.url());
    let request = server.client().post(url).bearer_auth(server.token());
    request.header("x-request-id", id).json(body)
}

fn entries(server: &ServerProcess) -> Vec<Value> {
    let log = server.log();
    let lines = log.lines().filter(|line| line.contains("\"slow query\""));
    lines
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Waits for the entry of a request, and returns its SQL, row count and result.
async fn entry(server: &ServerProcess, id: &str) -> Value {
    let entry = eventually(id, async || {
        let mut entries = entries(server).into_iter();
        entries.find(|entry| entry["request_id"] == id)
    })
    .await;
    assert_eq!(entry["user"], "root");
    assert!(entry["duration_ms"].as_u64().unwrap() >= 1);
    json!([entry["sql"], entry["rows"], entry["result"]])
}

async fn metrics(server: &ServerProcess) -> String {
    let request = server
        .client()
        .get(format!("{}/metrics", server.url()))
        .bearer_auth(server.token());
    TestResponse::of(request).await.text().to_owned()
}

async fn assert_counted(server: &ServerProcess, count: usize) {
    let line = format!("\nkalamdb_slow_queries_total {count}\n");
    assert!(metrics(server).await.contains(&line), "{}", server.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_queries_are_logged_on_every_transport() {
    let server = start("1").await;
    let body = json!({"sql": SLOW, "params": ["hidden"]});
    TestResponse::of(request(&server, "http", &body)).await;
    let streamed = request(&server, "stream", &body).header("accept", "application/x-ndjson");
    TestResponse::of(streamed).await;
    let mut socket = Client::connect(server.url(), "", None).await;
    socket.authenticate(server.token()).await;
    socket.query_with(SLOW, json!({"params": ["hidden"]})).await;
    for id in ["http", "stream", "query-1"] {
        assert_eq!(entry(&server, id).await, json!([LOGGED, 6, "OK"]));
    }
    let planned = entries(&server)
        .into_iter()
        .filter(|entry| entry["sql"] == LOGGED);
    let reasons = Vec::from_iter(planned.map(|entry| entry["fallback_reason"].clone()));
    assert_eq!(
        reasons,
        ["direct reads do not support one of the items in FROM"; 3]
    );

    let endless = json!({"sql": "SELECT max(value % 7) FROM range(1000000000000000)"});
    let in_flight = tokio::spawn(request(&server, "gone", &endless).send());
    let listed = "SELECT count(*) FROM system.queries WHERE query LIKE 'SELECT max%'";
    for _ in 0..2 {
        eventually("the query to start", async || {
            (server.sql_ok(listed).await["results"][0]["rows"] == json!([["1"]])).then_some(())
        })
        .await;
    }
    in_flight.abort();
    let expected = json!(["SELECT max(value % ?) FROM range(?)", 0, "CANCELLED"]);
    assert_eq!(entry(&server, "gone").await, expected);

    assert_counted(&server, entries(&server).len()).await;
    let log = server.log();
    assert!(!log.contains("hidden") && !log.contains("987655"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_are_never_logged() {
    let server = start("1").await;
    server.sql_ok("CREATE TOPIC events").await;
    // Reading this comment makes every request slow.
    let padding = "/**/".repeat(100_000);
    let cases = [
        (
            "CREATE USER bob WITH PASSWORD 'hunter-password' ROLE user",
            "CREATE USER …",
            "OK",
        ),
        (
            "ALTER USER bob PASSWORD hunter",
            "(not parsed)",
            "INVALID_SQL",
        ),
        ("SELECT 'hunter", "(not parsed)", "INVALID_SQL"),
        ("hunter", "(not parsed)", "INVALID_SQL"),
        ("SELECT 1 WHERE 'a' = \"hunter\"", "SELECT …", "INVALID_SQL"),
        (
            "SELECT CAST($$hunter$$ AS INT)",
            "SELECT CAST(? AS INT)",
            "SQL_EXECUTION_ERROR",
        ),
        (
            "BEGIN; SELECT 'hunter'; COMMIT; SELECT 2 AS later",
            "BEGIN; SELECT ?; COMMIT",
            "OK",
        ),
    ];
    let poll = json!({"sql": "CONSUME FROM events GROUP 'workers' WAIT 1"});
    let polled = TestResponse::of(request(&server, "poll", &poll)).await;
    assert_eq!(polled.status, 200, "{}", polled.text());
    for (number, (sql, logged, result)) in cases.into_iter().enumerate() {
        let (id, body) = (
            number.to_string(),
            json!({"sql": format!("{padding}{sql}")}),
        );
        TestResponse::of(request(&server, &id, &body)).await;
        let entry = entry(&server, &id).await;
        assert_eq!(
            [&entry[0], &entry[2]],
            [&json!(logged), &json!(result)],
            "{sql}"
        );
    }
    let log = server.log();
    assert!(!log.contains("hunter") && !log.contains("CONSUME"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_logged_below_the_threshold_or_without_one() {
    for threshold_ms in ["3600000", "0"] {
        let server = start(threshold_ms).await;
        server
            .sql_ok("SELECT max(value % 7) FROM range(500000)")
            .await;
        assert_counted(&server, 0).await;
    }
}

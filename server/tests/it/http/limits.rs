//! Size, time and rate limits. Each has its own error code, and no result is ever truncated (I13).

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::harness::{ROOT_PASSWORD, TestNode, TestResponse};

const BODY_BYTES_MAX: usize = 10 * 1024 * 1024;

/// A statement that never finishes.
const ENDLESS: &str =
    "WITH RECURSIVE t AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM t) SELECT count(*) FROM t";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_over_ten_megabytes_is_rejected() {
    let node = TestNode::start().await;
    let token = node.token("root").await;
    let post = |body: reqwest::Body| node.post("/v1/api/sql").bearer_auth(&token).body(body);
    let padded = |bytes: usize| {
        let mut body = br#"{"sql":"SELECT 1"}"#.to_vec();
        body.resize(bytes, b' ');
        body
    };
    let chunked = |bytes: Vec<u8>| {
        let chunks: Vec<Result<Vec<u8>, std::io::Error>> = bytes
            .chunks(65_536)
            .map(|chunk| Ok(chunk.to_vec()))
            .collect();
        reqwest::Body::wrap_stream(futures::stream::iter(chunks))
    };
    for body in [
        padded(BODY_BYTES_MAX).into(),
        chunked(padded(BODY_BYTES_MAX)),
    ] {
        assert_eq!(
            TestResponse::of(post(body)).await.status,
            200,
            "as large as allowed"
        );
    }
    for body in [
        padded(BODY_BYTES_MAX + 1).into(),
        chunked(padded(BODY_BYTES_MAX + 1)),
    ] {
        let response = TestResponse::of(post(body)).await;
        assert_eq!(
            response.status_and_code(),
            (413, "BODY_TOO_LARGE".to_owned())
        );
    }
    node.sql_ok("root", "SELECT 1").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_body_is_limited_to_sixteen_kilobytes() {
    const BYTES_MAX: usize = 16 * 1024;
    let node = TestNode::start().await;
    let log_in = async |bytes: usize| {
        let mut body = json!({"user": "root", "password": ROOT_PASSWORD})
            .to_string()
            .into_bytes();
        body.resize(bytes, b' ');
        TestResponse::of(node.post("/v1/api/auth/login").body(body)).await
    };
    assert_eq!(log_in(BYTES_MAX).await.status, 200);
    for bytes in [BYTES_MAX + 1, BODY_BYTES_MAX + 1] {
        let response = log_in(bytes).await;
        assert_eq!(
            (response.status, &response.json()["error"]),
            (413, &json!("body_too_large")),
            "{bytes}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_malformed_body_is_rejected() {
    let node = TestNode::start().await;
    let token = node.token("root").await;
    let post = |body: &'static str| node.post("/v1/api/sql").bearer_auth(&token).body(body);
    for body in [
        "",
        "{",
        "[]",
        "null",
        "{}",
        r#"{"sql":1}"#,
        r#"{"sql":"SELECT 1","params":{}}"#,
        "SELECT 1",
        "\u{feff}{}",
    ] {
        let response = TestResponse::of(post(body)).await;
        assert_eq!(
            response.status_and_code(),
            (400, "INVALID_INPUT".to_owned()),
            "{body}"
        );
    }
    let deep = "[".repeat(100_000);
    let response = TestResponse::of(node.post("/v1/api/sql").bearer_auth(&token).body(deep)).await;
    assert_eq!(
        response.status_and_code(),
        (400, "INVALID_INPUT".to_owned())
    );
    let response =
        TestResponse::of(post(r#"{"sql":"SELECT 1"}"#).header("content-type", "text/xml")).await;
    assert_eq!(
        response.status_and_code(),
        (400, "INVALID_INPUT".to_owned())
    );
    let form = "multipart/mixed; boundary=x";
    let response = TestResponse::of(post("--x--").header("content-type", form)).await;
    assert_eq!(response.status_and_code(), (501, "UNSUPPORTED".to_owned()));
    assert!(response.text().contains("multipart/mixed"));
    for kind in [
        "application/json",
        "application/json; charset=utf-8",
        "text/plain",
        "application/x-www-form-urlencoded",
    ] {
        let response = TestResponse::of(
            post(r#"{"sql":"SELECT 1","unknown":true}"#).header("content-type", kind),
        )
        .await;
        assert_eq!(response.status, 200, "{kind}");
    }
    for body in ["", "{", r#"{"user":"root"}"#, r#"{"password":"x"}"#] {
        let response = TestResponse::of(node.post("/v1/api/auth/login").body(body)).await;
        assert_eq!(
            (response.status, &response.json()["error"]),
            (400, &json!("invalid_input")),
            "{body}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incomplete_body_times_out() {
    let node = TestNode::start_with(&[("KALAMDB_SERVER_BODY_TIMEOUT_MS", "1")]).await;
    let address = node.url().replace("http://", "");
    let request = "POST /v1/api/auth/login HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\nConnection: close\r\n\r\n{";
    let read = tokio::task::spawn_blocking(move || {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    });
    let response = read.await.unwrap();
    assert!(response.starts_with("HTTP/1.1 400 "), "{response}");
    assert!(
        response.contains("invalid_input") && response.contains("did not arrive"),
        "{response}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i13_a_result_over_a_limit_is_an_error_and_never_truncated() {
    let settings = [
        ("KALAMDB_LIMITS_RESULT_ROWS_MAX", "10"),
        ("KALAMDB_LIMITS_RESULT_BYTES_MAX", "4000"),
    ];
    let node = TestNode::start_with(&settings).await;
    node.sql_ok("root", "CREATE NAMESPACE app").await;
    node.sql_ok(
        "root",
        "CREATE TABLE app.t (id BIGINT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED')",
    )
    .await;
    let values: Vec<String> = (1..=11).map(|id| format!("({id}, 'x')")).collect();
    node.sql_ok(
        "root",
        &format!("INSERT INTO app.t VALUES {}", values.join(", ")),
    )
    .await;
    node.sql_ok("root", "INSERT INTO app.t VALUES (100, repeat('y', 5000))")
        .await;

    let whole = node
        .sql_ok("root", "SELECT id FROM app.t ORDER BY id LIMIT 10")
        .await;
    assert_eq!(whole["results"][0]["row_count"], 10);
    let ids: Vec<String> = (1..=11).map(|id| id.to_string()).collect();
    for sql in [
        "SELECT id FROM app.t ORDER BY id LIMIT 11".to_owned(),
        "SELECT id FROM app.t".to_owned(),
        format!("SELECT id FROM app.t WHERE id IN ({})", ids.join(", ")),
        "SELECT body FROM app.t WHERE id = 100".to_owned(),
        "SELECT body FROM app.t WHERE body LIKE 'yy%'".to_owned(),
        "UPDATE app.t SET body = body WHERE id > 0 RETURNING id".to_owned(),
    ] {
        let response = node.sql_response("root", &json!({"sql": sql})).await;
        assert_eq!(
            response.status_and_code(),
            (413, "RESULT_TOO_LARGE".to_owned()),
            "{sql}: {}",
            response.text()
        );
        assert_eq!(response.json()["results"], json!([]), "{sql}");
    }
    let streamed = node
        .sql_request("root", &json!({"sql": "SELECT id, body FROM app.t"}))
        .await;
    let streamed = TestResponse::of(streamed.header("accept", "application/x-ndjson")).await;
    assert_eq!(
        streamed.text().lines().count(),
        12,
        "result limits do not apply to a stream"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_over_a_limit_writes_nothing() {
    let settings = [
        ("KALAMDB_LIMITS_COMMAND_BYTES_MAX", "10000"),
        ("KALAMDB_LIMITS_SQL_BYTES_MAX", "2000"),
    ];
    let node = TestNode::start_with(&settings).await;
    node.sql_ok("root", "CREATE NAMESPACE app").await;
    node.sql_ok(
        "root",
        "CREATE TABLE app.t (id BIGINT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED')",
    )
    .await;
    let write = json!({"sql": "INSERT INTO app.t VALUES (1, 'small'), (2, $1)", "params": ["x".repeat(10_001)]});
    assert_eq!(
        node.sql_response("root", &write).await.status_and_code(),
        (413, "STATEMENT_TOO_LARGE".to_owned())
    );
    let text = json!({"sql": format!("SELECT '{}'", "x".repeat(2_000))});
    assert_eq!(
        node.sql_response("root", &text).await.status_and_code(),
        (413, "STATEMENT_TOO_LARGE".to_owned())
    );
    let left = node.sql_ok("root", "SELECT count(*) FROM app.t").await;
    assert_eq!(left["results"][0]["rows"], json!([["0"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_statement_that_takes_too_long_is_cancelled() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "1000")]).await;
    for accept in [
        "application/json",
        "application/x-ndjson",
        "application/vnd.apache.arrow.stream",
    ] {
        let request = node
            .sql_request("root", &json!({"sql": ENDLESS}))
            .await
            .header("accept", accept);
        let response = TestResponse::of(request).await;
        assert_eq!(
            response.status_and_code(),
            (422, "STATEMENT_TIMEOUT".to_owned()),
            "{accept}: {}",
            response.text()
        );
    }
    node.sql_ok("root", "SELECT 1").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn expensive_rankings_are_stopped_and_leave_the_server_responsive() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "1000")]).await;
    node.sql_ok("root", "CREATE TABLE docs (id INT PRIMARY KEY, body TEXT)")
        .await;
    let rows = Vec::from_iter((0..20).map(|id| format!("({id}, repeat('cat dog ', 250))")));
    node.sql_ok(
        "root",
        &format!("INSERT INTO docs VALUES {}", rows.join(", ")),
    )
    .await;
    let body = json!({
        "sql": "SELECT ts_rank_cd(to_tsvector(body), websearch_to_tsquery($1)) FROM docs",
        "params": ["cat dog or ".repeat(450)],
    });
    let request = node.sql_request("root", &body).await;
    let mut ranking = Box::pin(TestResponse::of(request));
    let response = loop {
        tokio::select! {
            response = &mut ranking => break response,
            health = TestResponse::of(node.get("/health")) => assert_eq!(health.status, 200),
        }
    };
    // A fast machine exhausts the budget of one row before the timeout.
    let text = response.text();
    assert!(
        text.contains("STATEMENT_TIMEOUT") || text.contains("would take too long"),
        "{text}"
    );
    node.sql_ok("root", "SELECT 1").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i13_a_stream_that_times_out_is_aborted() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "1000")]).await;
    // Only the wait for rows counts towards the timeout, so a query that stays ahead of its reader would not time out.
    let sql =
        "SELECT value FROM generate_series(1, 1000000000000) WHERE value < 20000 OR value % 7 = 9";
    let body = json!({"sql": sql});
    // The first plan starts the planner, which can use up the timeout on a busy machine.
    node.sql("root", &format!("EXPLAIN {sql}")).await;
    for accept in [
        "application/x-ndjson",
        "application/vnd.apache.arrow.stream",
    ] {
        let request = node
            .sql_request("root", &body)
            .await
            .header("accept", accept);
        let mut response = request.send().await.unwrap();
        assert_eq!(response.status(), 200, "{accept}");
        let end = loop {
            match response.chunk().await {
                Ok(Some(_)) => {}
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        assert!(end.is_err(), "{accept}: a truncated result looks complete");
    }
    let broken = super::metric(&node, "kalamdb_streams_broken_total").await;
    assert_eq!(broken.to_bits(), 2.0_f64.to_bits());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_of_a_network_listener_has_a_rate_limit() {
    let settings = [
        ("KALAMDB_SERVER_HOST", "0.0.0.0"),
        ("KALAMDB_LIMITS_STATEMENTS_PER_SECOND", "3"),
    ];
    let node = TestNode::start_with(&settings).await;
    let batch = json!({"sql": "SELECT 1; SELECT 2; SELECT 3; SELECT 4"});
    let check = |response: &TestResponse| {
        assert_eq!(
            response.status_and_code(),
            (429, "RATE_LIMIT_EXCEEDED".to_owned()),
            "{}",
            response.text()
        );
        assert_eq!(
            response.json()["results"],
            json!([]),
            "a rate-limited request runs no statement"
        );
    };
    let never = node.sql_response("root", &batch).await;
    check(&never);
    assert_eq!(
        never.header("retry-after"),
        None,
        "retrying cannot help a request that exceeds the limit"
    );
    // Send the requests concurrently, because sequential ones might stay below the limit.
    let single = json!({"sql": "SELECT 1"});
    let rejected = loop {
        let responses =
            futures::future::join_all((0..32).map(|_| node.sql_response("root", &single))).await;
        if let Some(rejected) = responses
            .into_iter()
            .find(|response| response.status != 200)
        {
            break rejected;
        }
    };
    check(&rejected);
    let seconds: u64 = rejected.header("retry-after").unwrap().parse().unwrap();
    assert!(seconds >= 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loopback_listener_has_no_rate_limit() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_STATEMENTS_PER_SECOND", "1")]).await;
    let batch: Value = node
        .sql_ok("root", "SELECT 1; SELECT 2; SELECT 3; SELECT 4")
        .await;
    assert_eq!(batch["results"].as_array().unwrap().len(), 4);
    node.stop().await;
}

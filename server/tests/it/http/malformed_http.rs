//! Malformed, incomplete and oversized HTTP, sent over a raw TCP connection.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::harness::TestNode;

/// Sends `bytes` without closing the connection. Returns the response once `enough` accepts it or the server closes.
async fn exchange(node: &TestNode, bytes: Vec<u8>, enough: fn(&str) -> bool) -> String {
    let address = node.url().replace("http://", "");
    let exchange = tokio::task::spawn_blocking(move || {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.write_all(&bytes).unwrap();
        let mut response = Vec::new();
        let mut chunk = [0; 1_024];
        loop {
            let text = String::from_utf8_lossy(&response).into_owned();
            if enough(&text) {
                return text;
            }
            match stream.read(&mut chunk) {
                Ok(read) if read > 0 => response.extend_from_slice(&chunk[..read]),
                Ok(_) | Err(_) => return text,
            }
        }
    });
    exchange.await.unwrap()
}

fn has_head(response: &str) -> bool {
    response.contains("\r\n\r\n")
}

fn never(_: &str) -> bool {
    false
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_headers_are_rejected() {
    let node = TestNode::start().await;
    let long = format!(
        "GET /livez HTTP/1.1\r\nHost: x\r\nA: {}\r\n\r\n",
        "a".repeat(40_000)
    );
    let many = format!(
        "GET /livez HTTP/1.1\r\nHost: x\r\n{}\r\n",
        "a: b\r\n".repeat(1_000)
    );
    for request in [long, many] {
        let response = exchange(&node, request.into_bytes(), has_head).await;
        assert!(response.starts_with("HTTP/1.1 431 "), "{response}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_http_is_rejected() {
    let node = TestNode::start().await;
    for request in [
        "GARBAGE\r\n\r\n",
        "GET / HTTP/9.9\r\n\r\n",
        "\u{0}\u{1}\u{2}\r\n\r\n",
    ] {
        let response = exchange(&node, request.into(), has_head).await;
        assert!(
            response.starts_with("HTTP/1.1 400 "),
            "{request:?}: {response}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_does_not_wait_for_the_next_pipelined_request() {
    let node = TestNode::start().await;
    let pipelined = "GET /livez HTTP/1.1\r\nHost: x\r\n\r\nGET /readyz HTTP/1.1\r\nHo";
    let response = exchange(&node, pipelined.into(), has_head).await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incomplete_headers_time_out() {
    let node = TestNode::start_with(&[("KALAMDB_SERVER_HEADER_TIMEOUT_MS", "1")]).await;
    for prefix in ["", "GET /livez HTTP/1.1\r\nHost:"] {
        // The exchange ends because the server closes the connection.
        let response = exchange(&node, prefix.into(), never).await;
        assert!(!response.contains(" 200 "), "{response}");
    }
    node.stop().await;
}

/// A body size that exceeds the connection's buffers.
const LARGE_BODY_BYTES: usize = 9_000_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_response_reaches_a_client_that_is_still_sending() {
    let node = TestNode::start().await;
    for (request, status) in [
        ("POST /v1/api/sql", 401),
        ("PUT /v1/api/sql", 405),
        ("POST /nowhere", 404),
        ("POST /v1/api/auth/login", 413),
        ("POST /v1/api/auth/refresh", 401),
    ] {
        let head =
            format!("{request} HTTP/1.1\r\nHost: x\r\nContent-Length: {LARGE_BODY_BYTES}\r\n\r\n");
        let mut bytes = head.into_bytes();
        bytes.resize(bytes.len() + LARGE_BODY_BYTES, b' ');
        let response = exchange(&node, bytes, has_head).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{request}: {response}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_content_length_is_rejected_without_waiting_for_the_body() {
    let node = TestNode::start_with(&[("KALAMDB_SERVER_BODY_TIMEOUT_MS", "1")]).await;
    for (header, prefix) in [("", "{"), ("Expect: 100-continue\r\n", "")] {
        let request = format!(
            "POST /v1/api/auth/login HTTP/1.1\r\nHost: x\r\n{header}Content-Length: 100000000\r\n\r\n{prefix}"
        );
        let response = exchange(&node, request.into_bytes(), has_head).await;
        assert!(
            response.starts_with("HTTP/1.1 413 "),
            "the server neither waits for the body nor requests it: {response}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i13_http_1_0_has_no_streams() {
    let node = TestNode::start().await;
    let token = node.token("root").await;
    let body = r#"{"sql":"SELECT 1"}"#;
    for (accept, status) in [
        ("application/json", 200),
        ("application/x-ndjson", 501),
        ("application/vnd.apache.arrow.stream", 501),
    ] {
        let request = format!(
            "POST /v1/api/sql HTTP/1.0\r\nAuthorization: Bearer {token}\r\nAccept: {accept}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let response = exchange(&node, request.into_bytes(), never).await;
        assert!(
            response.starts_with(&format!("HTTP/1.0 {status} ")),
            "{accept}: {response}"
        );
        assert_eq!(
            response.contains("UNSUPPORTED"),
            status == 501,
            "{response}"
        );
    }
    node.stop().await;
}

//! The upgrade request: the allowed origins, and requests that are not valid upgrades.

use crate::harness::TestNode;
use crate::ws::raw_client::{RawSocket, RejectedUpgrade};

async fn upgrade(node: &TestNode, origin: &str) -> Result<RawSocket, RejectedUpgrade> {
    RawSocket::open(&node.url(), "/v1/ws", &[("Origin", origin)]).await
}

async fn assert_allowed(node: &TestNode, origin: &str) {
    let socket = upgrade(node, origin).await;
    assert!(socket.is_ok(), "{origin}: {:?}", socket.err());
}

async fn assert_rejected(node: &TestNode, origin: &str) {
    match upgrade(node, origin).await {
        Err(rejected) => assert_eq!(rejected.status, 403, "{origin}: {}", rejected.head),
        Ok(_) => panic!("{origin} may upgrade"),
    }
}

const DISALLOWED_ORIGINS: [&str; 8] = [
    "https://evil.example.com",
    "http://localhost.evil.org",
    "http://127.0.0.1.evil.org",
    "http://evil.org:80",
    "null",
    "*",
    "file://",
    "ftp://localhost",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loopback_origins_may_upgrade_on_a_loopback_address() {
    let node = TestNode::start().await;
    for origin in [
        node.url().as_str(),
        "http://localhost:5173",
        "http://127.0.0.1:1",
        "http://127.0.0.2:5173",
        "http://app.localhost:5173",
        "https://localhost",
        "http://[::1]:3000",
    ] {
        assert_allowed(&node, origin).await;
    }
    for origin in DISALLOWED_ORIGINS {
        assert_rejected(&node, origin).await;
    }
    let non_browser = RawSocket::open(&node.url(), "/v1/ws", &[]).await;
    assert!(non_browser.is_ok(), "non-browser clients send no origin");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn configured_and_same_origins_may_upgrade_on_other_addresses() {
    let settings = [
        ("KALAMDB_SERVER_HOST", "0.0.0.0"),
        (
            "KALAMDB_SECURITY_ALLOWED_ORIGINS",
            "https://app.example.com",
        ),
    ];
    let node = TestNode::start_with(&settings).await;
    assert_allowed(&node, "https://app.example.com").await;
    assert_allowed(&node, &node.url()).await;
    for origin in [
        "http://localhost:5173",
        "http://127.0.0.1:1",
        "http://app.example.com",
    ]
    .into_iter()
    .chain(DISALLOWED_ORIGINS)
    {
        assert_rejected(&node, origin).await;
    }
    node.stop().await;
}

/// A disallowed origin gets the same response for a valid and an invalid token.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_origin_is_checked_before_the_token() {
    let node = TestNode::start().await;
    let bearer = format!("Bearer {}", node.token("root").await);
    let mut heads = Vec::new();
    for token in [bearer.as_str(), "Bearer abc"] {
        let headers = [
            ("Origin", "https://evil.example.com"),
            ("Authorization", token),
        ];
        let rejected = RawSocket::open(&node.url(), "/v1/ws", &headers)
            .await
            .err()
            .unwrap();
        assert_eq!(rejected.status, 403);
        heads.push(rejected.status);
    }
    assert_eq!(heads[0], heads[1]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_is_not_an_upgrade_is_rejected() {
    let node = TestNode::start().await;
    let response = node.get("/v1/ws").send().await.unwrap();
    assert!(response.status().is_client_error(), "{}", response.status());
    let response = node.post("/v1/ws").send().await.unwrap();
    assert_eq!(response.status(), 405);
    let upgrade = "GET /v1/ws HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n";
    for rest in [
        "Sec-WebSocket-Version: 13\r\n",
        "Sec-WebSocket-Version: 8\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n",
    ] {
        let request = format!("{upgrade}{rest}\r\n");
        let socket = RawSocket::request(&node.url(), request.as_bytes()).await;
        assert!(
            socket.head.starts_with("HTTP/1.1 4"),
            "{rest}: {}",
            socket.head
        );
    }
    node.sql_ok("root", "SELECT 1").await;
    node.stop().await;
}

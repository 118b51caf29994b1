//! Token expiry on an open socket: the warning, renewal on the same socket, and the close.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};

use super::{BOARD, post, prepared_with};
use crate::harness::{TestNode, poll_pause};
use crate::ws::test_client::{Client, CloseStatus, is_type};

const JWT_SECRET: &str = "a-secret-of-the-tests-with-enough-bytes";
const EXPIRED: CloseStatus = CloseStatus(Some(4401));
const ALL: &str = "SELECT * FROM app.board";

async fn node() -> TestNode {
    prepared_with(&[("KALAMDB_JWT_SECRET", JWT_SECRET)], &[BOARD]).await
}

/// Returns a token of the user's session, re-signed with a different lifetime.
async fn token(node: &TestNode, user: &str, lifetime: Duration) -> String {
    let token = node.token(user).await;
    let payload = token.split('.').nth(1).unwrap();
    let mut claims: Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).unwrap()).unwrap();
    let end = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + lifetime;
    claims["exp"] = json!(end.as_secs());
    let key = EncodingKey::from_secret(JWT_SECRET.as_bytes()).unwrap();
    jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key).unwrap()
}

const SOON: Duration = Duration::from_secs(3);
const LATER: Duration = Duration::from_secs(3_600);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_expires_within_a_minute_triggers_a_warning() {
    let node = node().await;
    let token = token(&node, "root", Duration::from_secs(50)).await;
    let mut client = Client::open_by_token(&node, &token).await;
    let message = client.next().await;
    assert_eq!(message["type"], "auth_expiring", "{message}");
    let end = message["expires_at"].as_str().unwrap();
    let end = chrono::DateTime::parse_from_rfc3339(end).unwrap();
    let left = end.signed_duration_since(chrono::Utc::now()).num_seconds();
    assert!(left <= 50, "{left}");
    client.assert_quiet().await;
    node.stop().await;
}

/// Otherwise short-lived tokens would cause an endless renewal loop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_freshly_renewed_token_does_not_trigger_an_immediate_warning() {
    let node = node().await;
    let short = token(&node, "root", Duration::from_secs(50)).await;
    let mut client = Client::open_by_token(&node, &short).await;
    assert_eq!(client.next().await["type"], "auth_expiring");
    client
        .send(json!({"type": "authenticate", "method": "jwt", "token": short}))
        .await;
    assert_eq!(client.next().await["type"], "auth_success");
    client.assert_quiet().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_expires_later_triggers_no_warning() {
    let node = node().await;
    let token = token(&node, "root", LATER).await;
    let mut client = Client::open_by_token(&node, &token).await;
    client.assert_quiet().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_closes_when_its_token_expires() {
    let node = node().await;
    let expiring = token(&node, "root", SOON).await;
    let mut in_band = Client::open_by_token(&node, &expiring).await;
    let mut on_upgrade = Client::connect(&node.url(), "", Some(&expiring)).await;
    for client in [&mut in_band, &mut on_upgrade] {
        let (messages, expiring) = client.read_until_closed().await;
        assert_eq!(expiring, EXPIRED, "{messages:?}");
        assert!(
            messages
                .iter()
                .any(|message| is_type(message, "auth_expiring"))
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_new_token_keeps_the_socket_and_its_subscriptions() {
    let node = node().await;
    let expiring = token(&node, "root", SOON).await;
    let until = Instant::now() + SOON + Duration::from_secs(2);
    let mut client = Client::open_by_token(&node, &expiring).await;
    client.subscribe("s", ALL).await;
    let later = token(&node, "root", LATER).await;
    client.authenticate(&later).await;
    let mut id = 0;
    while Instant::now() < until {
        poll_pause().await;
        id += 1;
        post(&node, [id]).await;
        let change = client.next_typed("s", "change").await;
        assert_eq!(change["rows"][0]["id"], id.to_string());
    }
    client.ping().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_with_a_bad_token_closes_the_socket() {
    let node = node().await;
    node.create_user("alice", "user").await;
    let bad = [
        "abc".to_owned(),
        String::new(),
        token(&node, "alice", LATER).await,
    ];
    for bad in bad {
        let mut client = Client::open(&node, "root").await;
        client.subscribe("s", ALL).await;
        client
            .send(json!({"type": "authenticate", "method": "jwt", "token": bad}))
            .await;
        let (messages, expiring) = client.read_until_closed().await;
        assert!(is_type(&messages[0], "auth_error"), "{messages:?}");
        assert!(expiring.0.is_some());
    }
    node.stop().await;
}

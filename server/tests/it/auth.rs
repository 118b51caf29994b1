//! Authentication tests: passwords, tokens, API keys, OIDC providers, sessions and browser cookies.

mod accounts;
mod api_keys;
mod credentials;
mod lockout;
mod login;
pub mod mock_oidc_provider;
mod oidc;
mod revoke_slow_reader;
mod sessions;
pub mod user_tokens;

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};

use crate::harness::{ROOT_PASSWORD, TestNode, TestResponse, USER_PASSWORD, poll_pause};
use crate::ws::test_client::{Client, CloseStatus};

/// A known signing secret, for tests that forge tokens.
const JWT_SECRET: &str = "a-secret-of-the-tests-with-enough-bytes";

const INVALID: &str = "INVALID_CREDENTIALS";

/// The close code of a socket whose credentials expired or were revoked.
const CREDENTIALS_ENDED: CloseStatus = CloseStatus(Some(4401));

async fn log_in(node: &TestNode, user: &str) -> TestResponse {
    let password = if user == "root" {
        ROOT_PASSWORD
    } else {
        USER_PASSWORD
    };
    log_in_with(node, user, password).await
}

async fn log_in_with(node: &TestNode, user: &str, password: &str) -> TestResponse {
    TestResponse::of(
        node.post("/v1/api/auth/login")
            .json(&json!({"user": user, "password": password})),
    )
    .await
}

fn field(response: &TestResponse, name: &str) -> String {
    let body = response.json();
    body[name]
        .as_str()
        .unwrap_or_else(|| panic!("no {name}: {body}"))
        .to_owned()
}

/// Logs in and returns the access token and the refresh token.
async fn session(node: &TestNode, user: &str) -> (String, String) {
    tokens(&log_in(node, user).await)
}

fn tokens(response: &TestResponse) -> (String, String) {
    (
        field(response, "access_token"),
        field(response, "refresh_token"),
    )
}

async fn refresh(node: &TestNode, token: &str) -> TestResponse {
    TestResponse::of(node.post("/v1/api/auth/refresh").bearer_auth(token)).await
}

async fn me(node: &TestNode, token: &str) -> TestResponse {
    TestResponse::of(node.get("/v1/api/auth/me").bearer_auth(token)).await
}

async fn log_out(node: &TestNode, token: &str) -> TestResponse {
    TestResponse::of(node.post("/v1/api/auth/logout").bearer_auth(token)).await
}

async fn sql_with(node: &TestNode, token: &str) -> TestResponse {
    TestResponse::of(
        node.post("/v1/api/sql")
            .bearer_auth(token)
            .json(&json!({"sql": "SELECT CURRENT_USER()"})),
    )
    .await
}

/// Returns the user that a token authenticates, or the error code with which it is rejected.
async fn user_or_error_code(node: &TestNode, token: &str) -> String {
    let response = sql_with(node, token).await;
    let user = response.json()["results"][0]["rows"][0][0].clone();
    user.as_str().map_or_else(|| response.code(), str::to_owned)
}

async fn socket(node: &TestNode, token: &str) -> Client {
    Client::open_by_token(node, token).await
}

/// Runs `CREATE API KEY` with these clauses and returns the key.
async fn api_key(node: &TestNode, clauses: &str) -> String {
    let created = rows(node, &format!("CREATE API KEY {clauses}")).await;
    created[0][2].as_str().unwrap().to_owned()
}

async fn rows(node: &TestNode, sql: &str) -> Value {
    node.sql_ok("root", sql).await["results"][0]["rows"].take()
}

/// Waits until a condition holds. Panics after a generous timeout.
async fn until(holds: impl AsyncFn() -> bool) {
    let waiting = async {
        while !holds().await {
            poll_pause().await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(60), waiting).await;
    waited.expect("the condition holds before the timeout");
}

/// Asserts that every route rejects the token.
async fn assert_revoked(node: &TestNode, token: &str) {
    for response in [
        me(node, token).await,
        refresh(node, token).await,
        log_out(node, token).await,
    ] {
        assert_eq!(
            (response.status, &response.json()["error"]),
            (401, &json!("unauthorized")),
            "{}",
            response.text()
        );
    }
    let response = sql_with(node, token).await;
    assert_eq!(
        response.status_and_code(),
        (401, "INVALID_CREDENTIALS".to_owned()),
        "{}",
        response.text()
    );
}

/// Decodes a token's claims without verifying it.
fn claims(token: &str) -> Value {
    let payload = token.split('.').nth(1).unwrap();
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).unwrap()).unwrap()
}

fn signed(claims: &Value, algorithm: Algorithm, secret: &str) -> String {
    jsonwebtoken::encode(
        &Header::new(algorithm),
        claims,
        &EncodingKey::from_secret(secret.as_bytes()).unwrap(),
    )
    .unwrap()
}

//! Tests for obtaining and renewing tokens, and for authentication errors.

use std::sync::{Arc, Mutex};

use futures::StreamExt as _;
use kalam_link::{
    Auth, AuthenticateBy, Client, CredentialsReason, DisconnectReason, Error, LiveStatus,
    ProviderError, SessionError, SubscribeOptions, json,
};
use tokio::join;

use crate::mock_server::{Server, row};
use crate::{NO_BACKOFF, builder};

fn signing_in(server: &Server) -> Client {
    let auth = Auth::basic("alice", "secret");
    Client::builder(&server.url)
        .auth(auth)
        .backoff(NO_BACKOFF)
        .build()
        .unwrap()
}

/// Receives a login request and accepts it.
async fn log_in(server: &mut Server, access: &str) {
    let request = server.request().await;
    assert_eq!(request.path, "/v1/api/auth/login");
    assert_eq!(request.body, json!({"user": "alice", "password": "secret"}));
    request.sign_in(access, &format!("{access}-refresh"));
}

/// Receives a refresh request and accepts it.
async fn refresh(server: &mut Server, used: &str, access: &str) {
    let request = server.request().await;
    assert_eq!(request.path, "/v1/api/auth/refresh");
    assert_eq!(request.authorization, format!("Bearer {used}-refresh"));
    request.sign_in(access, &format!("{access}-refresh"));
}

async fn accept_sql(server: &mut Server, token: &str) {
    let request = server.request().await;
    assert_eq!(request.authorization, format!("Bearer {token}"));
    request.succeed(&json!([]));
}

async fn reject_sql(server: &mut Server, token: &str) {
    let request = server.request().await;
    assert_eq!(request.authorization, format!("Bearer {token}"));
    request.fail(401, "TOKEN_EXPIRED");
}

#[tokio::test]
async fn concurrent_requests_sign_in_once() {
    let mut server = Server::start().await;
    let client = signing_in(&server);
    let (one, two, ()) = join!(
        client.query("SELECT 1", &[]),
        client.query("SELECT 2", &[]),
        async {
            log_in(&mut server, "first").await;
            accept_sql(&mut server, "first").await;
            accept_sql(&mut server, "first").await;
        }
    );
    one.unwrap();
    two.unwrap();
}

#[tokio::test]
async fn an_expired_token_is_renewed_and_the_statement_retried() {
    let mut server = Server::start().await;
    let client = signing_in(&server);
    let (response, ()) = join!(client.query("SELECT 1", &[]), async {
        log_in(&mut server, "first").await;
        reject_sql(&mut server, "first").await;
        refresh(&mut server, "first", "second").await;
        accept_sql(&mut server, "second").await;
    });
    response.unwrap();
    // The client retries only once, and returns the second rejection.
    let (response, ()) = join!(client.query("SELECT 1", &[]), async {
        reject_sql(&mut server, "second").await;
        refresh(&mut server, "second", "third").await;
        reject_sql(&mut server, "third").await;
    });
    assert_eq!(response.unwrap_err().code(), Some("TOKEN_EXPIRED"));
    assert!(server.is_idle());
}

#[tokio::test]
async fn an_expired_refresh_token_falls_back_to_the_password() {
    let mut server = Server::start().await;
    let client = signing_in(&server);
    let (response, ()) = join!(client.query("SELECT 1", &[]), async {
        log_in(&mut server, "first").await;
        reject_sql(&mut server, "first").await;
        let request = server.request().await;
        assert_eq!(request.path, "/v1/api/auth/refresh");
        request.reject_sign_in(401, "unauthorized");
        log_in(&mut server, "second").await;
        accept_sql(&mut server, "second").await;
    });
    response.unwrap();
}

#[tokio::test]
async fn a_401_of_a_gateway_keeps_the_refresh_token() {
    let mut server = Server::start().await;
    let client = signing_in(&server);
    let (response, ()) = join!(client.query("SELECT 1", &[]), async {
        log_in(&mut server, "first").await;
        reject_sql(&mut server, "first").await;
        server.request().await.reject_sign_in(401, "Unauthorized");
    });
    response.unwrap_err();
    let (response, ()) = join!(client.query("SELECT 1", &[]), async {
        let request = server.request().await;
        assert_eq!(request.path, "/v1/api/auth/refresh");
        request.reject_sign_in(401, "Unauthorized");
    });
    response.unwrap_err();
}

#[tokio::test]
async fn a_wrong_password_is_reported() {
    let mut server = Server::start().await;
    let client = signing_in(&server);
    let (response, ()) = join!(client.query("SELECT 1", &[]), async {
        let request = server.request().await;
        request.reject_sign_in(401, "unauthorized");
    });
    let error = response.unwrap_err();
    assert_eq!(error.code(), Some("unauthorized"));
    assert!(matches!(error, Error::SignIn { status: 401, .. }));
    // The WebSocket reports it too, without sending the password again.
    let response = client.query_over_socket("SELECT 1", &[]).await;
    assert!(
        matches!(response, Err(Error::SignIn { .. })),
        "{response:?}"
    );
    assert!(matches!(
        &*client.link().borrow(),
        kalam_link::Link::Failed { .. }
    ));
}

#[tokio::test]
async fn a_temporarily_locked_login_is_retried() {
    let mut server = Server::start().await;
    let client = signing_in(&server);
    let (response, ()) = join!(client.query_over_socket("SELECT 1", &[]), async {
        let request = server.request().await;
        request.reject_sign_in(429, "account_locked");
        log_in(&mut server, "first").await;
        let mut peer = server.socket().await;
        assert_eq!(peer.authenticate().await, "first");
        respond_over_socket(&mut peer).await;
    });
    response.unwrap();
}

async fn respond_over_socket(peer: &mut crate::mock_server::Peer) {
    let query = peer.receive().await;
    assert_eq!(query["type"], "query");
    let mut response = crate::mock_server::success(&json!([]));
    response["type"] = json!("query_result");
    response["id"] = query["id"].clone();
    peer.send(&response).await;
}

#[tokio::test]
async fn a_token_that_cannot_be_renewed_fails_permanently() {
    let mut server = Server::start().await;
    let client = builder(&server).build().unwrap();
    let (response, ()) = join!(
        client.query("SELECT 1", &[]),
        reject_sql(&mut server, "token")
    );
    assert_eq!(response.unwrap_err().code(), Some("TOKEN_EXPIRED"));
    let connect = builder(&server).connect();
    let (connected, ()) = join!(connect, async {
        for _ in 0..2 {
            let mut peer = server.socket().await;
            assert_eq!(peer.token().await, "token");
            peer.reject().await;
        }
    });
    match connected.unwrap_err() {
        Error::Session(SessionError::CredentialsRefused { message }) => {
            assert_eq!(message, "invalid token");
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_socket_needs_credentials() {
    let server = Server::start().await;
    let client = Client::builder(&server.url).build().unwrap();
    let response = client.query_over_socket("SELECT 1", &[]).await;
    assert!(
        matches!(response, Err(Error::NoCredentials)),
        "{response:?}"
    );
    let connected = Client::connect(&server.url, Auth::none()).await;
    assert!(matches!(connected, Err(Error::NoCredentials)));
}

/// Returns a provider whose tokens are `1`, `2`, …, and the reasons for which it was called.
fn counting() -> (Auth, Arc<Mutex<Vec<CredentialsReason>>>) {
    let reasons = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&reasons);
    let auth = Auth::provider(move |reason| {
        let mut recorded = recorded.lock().unwrap();
        recorded.push(reason);
        let token = recorded.len().to_string();
        async move { Ok(token) }
    });
    (auth, reasons)
}

#[tokio::test]
async fn a_provider_is_called_before_each_connection_and_after_each_rejection() {
    let mut server = Server::start().await;
    let (auth, reasons) = counting();
    let (client, mut peer) = join!(builder(&server).auth(auth).connect(), async {
        let mut peer = server.socket().await;
        assert_eq!(peer.token().await, "1");
        peer.reject().await;
        let mut peer = server.socket().await;
        assert_eq!(peer.authenticate().await, "2");
        peer
    });
    let client = client.unwrap();
    // An expiring token is renewed on the same socket.
    let expiring = json!({"type": "auth_expiring", "expires_at": "2026-01-31T10:00:00Z"});
    peer.send(&expiring).await;
    assert_eq!(peer.authenticate().await, "3");
    drop(peer);
    let mut peer = server.socket().await;
    assert_eq!(peer.authenticate().await, "4");
    // HTTP uses the cached token.
    let (response, ()) = join!(client.query("SELECT 1", &[]), accept_sql(&mut server, "4"));
    response.unwrap();
    assert_eq!(
        *reasons.lock().unwrap(),
        [
            CredentialsReason::Connect,
            CredentialsReason::Refused,
            CredentialsReason::Expiring,
            CredentialsReason::Connect
        ]
    );
}

#[tokio::test]
async fn a_provider_error_determines_whether_it_is_retried() {
    let mut server = Server::start().await;
    let provider_results = Mutex::new(vec![
        Err(ProviderError::Permanent("gone".into())),
        Ok("token".to_owned()),
        Err(ProviderError::Temporary("busy".into())),
    ]);
    let auth = Auth::provider(move |_| {
        let response = provider_results.lock().unwrap().pop().unwrap();
        async move { response }
    });
    let client = builder(&server).auth(auth).build().unwrap();
    let (response, mut peer) = join!(client.query_over_socket("SELECT 1", &[]), async {
        let mut peer = server.ready().await;
        respond_over_socket(&mut peer).await;
        peer
    });
    response.unwrap();
    let mut subscription = client
        .subscribe("SELECT * FROM t", &[], SubscribeOptions::default())
        .await
        .unwrap();
    peer.subscribe().await;
    drop(peer);
    assert_eq!(crate::next_summary(&mut subscription).await, "offline");
    let words = crate::next_summaries(&mut subscription, 2).await;
    assert_eq!(words, ["error: the token provider failed: gone", "end"]);
}

#[tokio::test]
async fn a_live_query_resumes_once_the_provider_has_a_valid_token() {
    let mut server = Server::start().await;
    let client = builder(&server).auth(counting().0).build().unwrap();
    let mut live = client.live("SELECT * FROM t", &[]).await.unwrap();
    // Two rounds of two rejections each are reported to the reader only once.
    for _ in 0..4 {
        let mut peer = server.socket().await;
        peer.token().await;
        peer.reject().await;
    }
    let error = live.next().await.unwrap().unwrap_err();
    assert!(matches!(
        error,
        Error::Session(SessionError::CredentialsRefused { .. })
    ));
    assert_eq!(live.status(), LiveStatus::Failed);

    let mut peer = server.ready().await;
    peer.serve(&[row(1, "a", 1)], 1).await;
    let snapshot = live.next().await.unwrap().unwrap();
    assert_eq!(
        (snapshot.rows.len(), snapshot.status),
        (1, LiveStatus::Live)
    );
}

#[tokio::test]
async fn a_live_query_ends_when_the_attempts_are_used_up() {
    let mut server = Server::start().await;
    let backoff = kalam_link::BackoffOptions {
        attempts_max: Some(1),
        ..NO_BACKOFF
    };
    let settings = builder(&server).auth(counting().0).backoff(backoff);
    let client = settings.build().unwrap();
    let mut live = client.live("SELECT * FROM t", &[]).await.unwrap();
    for _ in 0..4 {
        let mut peer = server.socket().await;
        peer.token().await;
        peer.reject().await;
    }
    while let Some(item) = live.next().await {
        item.unwrap_err();
    }
}

#[tokio::test]
async fn an_exchanged_token_is_sent_once_and_its_session_is_refreshed() {
    let mut server = Server::start().await;
    let auth = Auth::exchange("id-token");
    let client = builder(&server).auth(auth).build().unwrap();
    let (response, ()) = join!(client.query("SELECT 1", &[]), async {
        let request = server.request().await;
        assert_eq!(request.path, "/v1/api/auth/exchange");
        assert_eq!(request.authorization, "Bearer id-token");
        request.sign_in("first", "first-refresh");
        reject_sql(&mut server, "first").await;
        refresh(&mut server, "first", "second").await;
        accept_sql(&mut server, "second").await;
    });
    response.unwrap();
}

#[tokio::test]
async fn a_token_that_expires_during_a_subscription_is_replaced() {
    let mut server = Server::start().await;
    let client = signing_in(&server);
    let subscribed = client.subscribe("SELECT * FROM t", &[], SubscribeOptions::default());
    let mut subscription = subscribed.await.unwrap();
    log_in(&mut server, "first").await;
    let mut peer = server.socket().await;
    assert_eq!(peer.authenticate().await, "first");
    peer.serve(&[], 1).await;
    crate::next_summaries(&mut subscription, 3).await;
    peer.close(4401).await;
    refresh(&mut server, "first", "second").await;
    let mut peer = server.socket().await;
    assert_eq!(peer.authenticate().await, "second");
    let (_, request) = peer.subscribe().await;
    assert_eq!(request["options"]["from"], 1);
    assert_eq!(crate::next_summary(&mut subscription).await, "offline");
}

#[tokio::test]
async fn a_token_can_be_sent_in_the_upgrade_request() {
    let mut server = Server::start().await;
    server.reject_upgrade(401);
    let (auth, reasons) = counting();
    let connect = builder(&server)
        .auth(auth)
        .authenticate_by(AuthenticateBy::Upgrade)
        .connect();
    let (client, _peer) = join!(connect, async {
        let mut peer = server.socket().await;
        assert_eq!(peer.authorization, "Bearer 2");
        assert_eq!(peer.query, "deltas=true");
        peer.accept().await;
        peer
    });
    client.unwrap();
    let expected = [CredentialsReason::Connect, CredentialsReason::Refused];
    assert_eq!(*reasons.lock().unwrap(), expected);
}

#[tokio::test]
async fn an_upgrade_rejected_for_another_reason_reports_its_status() {
    let server = Server::start().await;
    server.reject_upgrade(503);
    match builder(&server).connect().await.unwrap_err() {
        Error::Disconnected(DisconnectReason::Unreachable { status, .. }) => {
            assert_eq!(status, Some(503));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn secrets_are_not_shown() {
    for auth in [
        Auth::basic("alice", "secret"),
        Auth::jwt("secret"),
        Auth::exchange("secret"),
        Auth::provider(|_| async { Ok("secret".to_owned()) }),
    ] {
        let shown = format!(
            "{:?} {:?}",
            auth,
            Client::builder("http://x").auth(auth.clone())
        );
        assert!(!shown.contains("secret"), "{shown}");
    }
}

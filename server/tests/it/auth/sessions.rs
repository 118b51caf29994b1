//! Sessions: refresh tokens are single-use, and revoking a session revokes all of its tokens.

use jsonwebtoken::Algorithm;
use serde_json::Value;

use super::{
    JWT_SECRET, assert_revoked, claims, log_in, log_in_with, log_out, me, refresh, session, signed,
    sql_with, tokens,
};
use crate::harness::{TestNode, USER_PASSWORD};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refresh_returns_new_tokens() {
    let node = TestNode::start().await;
    let login = log_in(&node, "root").await;
    let (first_access, first_refresh) = tokens(&login);
    let response = refresh(&node, &first_refresh).await;
    assert_eq!(response.status, 200, "{}", response.text());
    let names = |response: &crate::harness::TestResponse| {
        response
            .json()
            .as_object()
            .unwrap()
            .keys()
            .cloned()
            .collect::<Vec<_>>()
    };
    assert_eq!(
        names(&response),
        names(&login),
        "the same fields as a login response"
    );
    assert_eq!(response.json()["user"], login.json()["user"]);
    let (second_access, second_refresh) = tokens(&response);
    assert!(second_access != first_access && second_refresh != first_refresh);
    assert_eq!(sql_with(&node, &second_access).await.status, 200);
    let third = refresh(&node, &second_refresh).await;
    assert_eq!(third.status, 200, "{}", third.text());
    let access_token_as_refresh = refresh(&node, &second_access).await;
    assert_eq!(access_token_as_refresh.status, 401);
    assert_eq!(
        sql_with(&node, &tokens(&third).0).await.status,
        200,
        "the session is not revoked"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reusing_a_refresh_token_revokes_its_session() {
    let node = TestNode::start().await;
    let (other_access, other_refresh) = session(&node, "root").await;
    let (first_access, first_refresh) = session(&node, "root").await;
    let (second_access, second_refresh) = tokens(&refresh(&node, &first_refresh).await);
    let reused = refresh(&node, &first_refresh).await;
    assert_eq!(reused.status, 401, "{}", reused.text());
    let node = assert_all_revoked(
        node,
        [first_access, first_refresh, second_access, second_refresh],
    )
    .await;
    assert_eq!(
        sql_with(&node, &other_access).await.status,
        200,
        "other sessions of the account stay valid"
    );
    assert_eq!(refresh(&node, &other_refresh).await.status, 200);
    node.stop().await;
}

/// Asserts that the tokens are rejected both before and after a restart.
async fn assert_all_revoked<const N: usize>(node: TestNode, tokens: [String; N]) -> TestNode {
    for token in &tokens {
        assert_revoked(&node, token).await;
    }
    let node = node.restart().await;
    for token in &tokens {
        assert_revoked(&node, token).await;
    }
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_concurrent_refreshes_counts_as_reuse() {
    let node = TestNode::start().await;
    let (_, token) = session(&node, "root").await;
    let (one, two) = tokio::join!(refresh(&node, &token), refresh(&node, &token));
    let granted = [one, two]
        .into_iter()
        .filter(|response| response.status == 200)
        .collect::<Vec<_>>();
    assert!(granted.len() <= 1);
    for response in &granted {
        let (access, token) = tokens(response);
        assert_revoked(&node, &access).await;
        assert_revoked(&node, &token).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logout_revokes_the_session_permanently() {
    let node = TestNode::start().await;
    let (other, _) = session(&node, "root").await;
    let (access, refresh_token) = session(&node, "root").await;
    let (by_refresh_access, by_refresh) = session(&node, "root").await;
    assert_eq!(sql_with(&node, &access).await.status, 200);
    assert_eq!(log_out(&node, &access).await.status, 200);
    assert_eq!(log_out(&node, &by_refresh).await.status, 200);
    let node =
        assert_all_revoked(node, [access, refresh_token, by_refresh_access, by_refresh]).await;
    assert_eq!(
        sql_with(&node, &other).await.status,
        200,
        "other sessions stay valid, even after a restart"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logout_accepts_an_expired_access_token() {
    let node = TestNode::start_with(&[("KALAMDB_JWT_SECRET", JWT_SECRET)]).await;
    let (access, refresh_token) = session(&node, "root").await;
    let mut token_claims = claims(&access);
    token_claims["exp"] = 1_700_000_000.into();
    let expired = signed(&token_claims, Algorithm::HS256, JWT_SECRET);
    assert_eq!(sql_with(&node, &expired).await.code(), "TOKEN_EXPIRED");
    assert_eq!(log_out(&node, &expired).await.status, 200);
    assert_revoked(&node, &refresh_token).await;
    assert_revoked(&node, &access).await;
    assert_eq!(log_out(&node, &expired).await.status, 401);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changing_an_account_revokes_its_tokens() {
    let node = TestNode::start().await;
    for (name, change) in [
        (
            "changed_password",
            "ALTER USER 'changed_password' SET PASSWORD 'another-password-of-tests'",
        ),
        (
            "changed_role",
            "ALTER USER 'changed_role' SET ROLE 'service'",
        ),
        ("dropped", "DROP USER 'dropped'"),
    ] {
        node.create_user(name, "user").await;
        let (access, refresh_token) = session(&node, name).await;
        assert_eq!(sql_with(&node, &access).await.status, 200, "{name}");
        node.sql_ok("root", change).await;
        assert_revoked(&node, &access).await;
        assert_revoked(&node, &refresh_token).await;
        assert_eq!(me(&node, &access).await.status, 401, "{name}");
    }
    assert_eq!(
        log_in_with(&node, "changed_password", USER_PASSWORD)
            .await
            .status,
        401
    );
    assert_eq!(
        log_in_with(&node, "changed_password", "another-password-of-tests")
            .await
            .status,
        200
    );
    assert_eq!(
        log_in(&node, "changed_role").await.json()["user"]["role"],
        "service"
    );
    assert_eq!(log_in(&node, "dropped").await.status, 401);
    node.stop().await;
}

/// Returns alice's `last_seen` in microseconds since 1970, or null.
async fn last_seen_of_alice(node: &TestNode) -> Value {
    let sql = "SELECT last_seen FROM system.users WHERE user_id = 'alice'";
    let response = node.sql_ok("root", sql).await;
    response["results"][0]["rows"][0][0].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_seen_survives_a_restart() {
    let node = TestNode::start().await;
    node.create_user("alice", "user").await;
    assert_eq!(last_seen_of_alice(&node).await, Value::Null);
    node.sql_ok("alice", "SELECT 1").await;
    let last_seen = last_seen_of_alice(&node).await;
    assert!(last_seen.is_i64(), "{last_seen}");
    let node = node.restart().await;
    assert_eq!(last_seen_of_alice(&node).await, last_seen);
    node.stop().await;
}

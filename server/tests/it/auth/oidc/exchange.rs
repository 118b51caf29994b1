//! `POST /v1/api/auth/exchange`, which exchanges an OIDC token for a session.

use jsonwebtoken::get_current_timestamp;
use kalam_link::{Auth, Client as Link};
use serde_json::json;

use super::with;
use crate::auth::mock_oidc_provider::{Issuer, Key, start_with_providers};
use crate::auth::{
    CREDENTIALS_ENDED, INVALID, api_key, assert_revoked, claims, field, log_out, refresh, rows,
    socket, tokens, user_or_error_code,
};
use crate::harness::{TestNode, TestResponse};

const PATH: &str = "/v1/api/auth/exchange";

async fn start_with_exchange(issuer: &Issuer) -> TestNode {
    let fields = json!({"allow_exchange": true, "sign_up_prefix": "id:"});
    start_with_providers(&json!([with(issuer.setting(), &fields)]), &[]).await
}

async fn exchange(node: &TestNode, token: &str) -> TestResponse {
    TestResponse::of(node.post(PATH).bearer_auth(token)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_outlives_the_token_and_a_restart_until_logout() {
    let issuer = Issuer::start().await;
    let node = start_with_exchange(&issuer).await;
    let token = issuer.token("42");
    let (access, renewal) = tokens(&exchange(&node, &token).await);
    assert_eq!(user_or_error_code(&node, &access).await, "id:42");
    assert!(claims(&renewal)["exp"].as_u64() > claims(&token)["exp"].as_u64());

    issuer.publish(&[]);
    let node = node.restart().await;
    let (access, renewal) = tokens(&refresh(&node, &renewal).await);
    assert_eq!(user_or_error_code(&node, &access).await, "id:42");
    assert_eq!(log_out(&node, &access).await.status, 200);
    assert_revoked(&node, &renewal).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_the_account_revokes_the_session() {
    let issuer = Issuer::start().await;
    let node = start_with_exchange(&issuer).await;
    let relink = format!("ALTER USER 'id:1' SET OAUTH '{}'", issuer.identity("1"));
    for (subject, change) in [("1", relink.as_str()), ("2", "DROP USER 'id:2'")] {
        let earlier = json!({"iat": get_current_timestamp() - 1});
        let token = Key::numbered(0).sign(&with(issuer.claims(subject), &earlier));
        let (access, renewal) = tokens(&exchange(&node, &token).await);
        let mut client = socket(&node, &access).await;
        node.sql_ok("root", change).await;
        assert_eq!(
            client.read_until_closed().await.1,
            CREDENTIALS_ENDED,
            "{change}"
        );
        assert_eq!(
            user_or_error_code(&node, &access).await,
            INVALID,
            "{change}"
        );
        assert_eq!(refresh(&node, &renewal).await.status, 401, "{change}");
        assert_eq!(exchange(&node, &token).await.status, 401, "{change}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sign_in_procedure_runs_for_a_token_with_or_without_an_exchange() {
    let issuer = Issuer::start().await;
    let fields = json!({"allow_exchange": true, "sign_up_prefix": "id:"});
    let hook = [("KALAMDB_ACCOUNTS_ON_SIGN_IN", "app.signed_in")];
    let node = start_with_providers(&json!([with(issuer.setting(), &fields)]), &hook).await;
    let setup = "CREATE NAMESPACE app; CREATE USER TABLE app.visits (n INT);
        CREATE PROCEDURE app.signed_in() LANGUAGE plpgsql AS $$ BEGIN
          IF CURRENT_USER() = 'id:2' THEN RAISE 'not invited'; END IF;
          INSERT INTO visits VALUES (1);
        END $$";
    node.sql_ok("root", setup).await;
    let (invited, stranger) = (issuer.token("1"), issuer.token("2"));
    for _ in 0..2 {
        assert_eq!(user_or_error_code(&node, &invited).await, "id:1");
        assert_eq!(
            user_or_error_code(&node, &stranger).await,
            "PERMISSION_DENIED"
        );
        assert_eq!(exchange(&node, &stranger).await.status, 403);
    }
    let visitors = rows(&node, "SELECT DISTINCT _user FROM all_users('app.visits')").await;
    assert_eq!(visitors, json!([["id:1"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_valid_provider_token_is_exchanged() {
    let issuer = Issuer::start().await;
    let node = start_with_exchange(&issuer).await;
    node.create_user("worker", "service").await;
    let changed = |fields| Key::numbered(0).sign(&with(issuer.claims("42"), &fields));
    for token in [
        node.token("worker").await,
        api_key(&node, "'key' FOR 'worker'").await,
        changed(json!({"exp": 1})),
        changed(json!({"aud": "other"})),
        Key::numbered(1).sign(&issuer.claims("42")),
    ] {
        assert_eq!(exchange(&node, &token).await.status, 401, "{token}");
    }
    assert_eq!(TestResponse::of(node.post(PATH)).await.status, 401);
    let foreign = node
        .post(PATH)
        .header("origin", "https://other.example")
        .header("sec-fetch-site", "cross-site");
    let response = TestResponse::of(foreign.bearer_auth(issuer.token("42"))).await;
    assert_eq!(response.status, 403);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_exchange_is_off_by_default() {
    let issuer = Issuer::start().await;
    let node = issuer.node(&[]).await;
    let response = exchange(&node, &issuer.token("42")).await;
    assert_eq!(response.status, 403);
    assert!(field(&response, "message").contains("`allow_exchange`"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_client_exchanges_a_token() {
    let issuer = Issuer::start().await;
    let node = start_with_exchange(&issuer).await;
    let auth = Auth::exchange(issuer.token("42"));
    let link = Link::connect(node.url(), auth).await.unwrap();
    let access = link.sign_in().await.unwrap().unwrap();
    assert_eq!(claims(&access)["sub"], "id:42");
    link.close().await;
    node.stop().await;
}

//! Fetching, caching and rotating a provider's keys, including when the provider misbehaves.

use futures::future::join_all;
use serde_json::json;

use super::{UNSIGNED, with};
use crate::auth::mock_oidc_provider::{DISCOVERY, Issuer, KEYS, Key, Reply, start_with_providers};
use crate::auth::{me, until, user_or_error_code};
use crate::ws::test_client::{Client, CloseStatus};

const UNAVAILABLE: &str = "STORAGE_UNAVAILABLE";
const SHORT_COOLDOWN: (&str, &str) = ("KALAMDB_OIDC_REFETCH_MS", "10");
const LONG_COOLDOWN: (&str, &str) = ("KALAMDB_OIDC_REFETCH_MS", "3600000");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_key_is_fetched_when_a_token_names_it() {
    let issuer = Issuer::start().await;
    let node = issuer.node(&[SHORT_COOLDOWN]).await;
    let (old, new) = (issuer.token("42"), Key::numbered(1));
    assert_eq!(user_or_error_code(&node, &old).await, "ann");
    issuer.publish(&[new.public()]);
    let new = new.sign(&issuer.claims("42"));
    until(async || user_or_error_code(&node, &new).await == "ann").await;
    assert_eq!(user_or_error_code(&node, &old).await, UNSIGNED);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_periodic_fetch_revokes_the_tokens_of_a_withdrawn_key() {
    let issuer = Issuer::start().await;
    let frequent_refresh = ("KALAMDB_OIDC_KEYS_SECONDS", "1");
    let node = issuer.node(&[SHORT_COOLDOWN, frequent_refresh]).await;
    let token = issuer.token("42");
    assert_eq!(user_or_error_code(&node, &token).await, "ann");
    issuer.publish(&[]);
    until(async || user_or_error_code(&node, &token).await == UNSIGNED).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_keys_trigger_one_fetch_per_cooldown() {
    let issuer = Issuer::start().await;
    let node = issuer.node(&[LONG_COOLDOWN]).await;
    let tokens = Vec::from_iter((1..=50).map(|key| Key::numbered(key).sign(&issuer.claims("42"))));
    let responses = join_all(tokens.iter().map(|token| user_or_error_code(&node, token))).await;
    assert_eq!(responses, [UNSIGNED; 50]);
    assert_eq!(user_or_error_code(&node, &issuer.token("42")).await, "ann");
    assert_eq!(
        (issuer.request_count(DISCOVERY), issuer.request_count(KEYS)),
        (1, 1)
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_keys_stay_valid_during_a_provider_outage() {
    let issuer = Issuer::start().await;
    let node = issuer.node(&[SHORT_COOLDOWN]).await;
    assert_eq!(user_or_error_code(&node, &issuer.token("42")).await, "ann");
    issuer.reply(KEYS, Reply::Failure);
    let new = Key::numbered(1);
    let token = new.sign(&issuer.claims("42"));
    until(async || user_or_error_code(&node, &token).await == UNAVAILABLE).await;
    assert_eq!(user_or_error_code(&node, &issuer.token("42")).await, "ann");

    let response = me(&node, &token).await;
    assert_eq!(
        (response.status, response.header("retry-after")),
        (503, Some("1"))
    );
    assert_eq!(response.json()["error"], "provider_unavailable");
    // The server must not send `auth_error`, which would make a client give up.
    let mut client = Client::connect(&node.url(), "", None).await;
    let authenticate = json!({"type": "authenticate", "method": "jwt", "token": token});
    client.send(authenticate).await;
    assert_eq!(
        client.read_until_closed().await,
        (Vec::new(), CloseStatus(Some(1013)))
    );

    issuer.publish(&[new.public()]);
    until(async || user_or_error_code(&node, &token).await == "ann").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_from_an_unresponsive_provider_times_out() {
    let issuer = Issuer::start().await;
    issuer.reply(DISCOVERY, Reply::Silence);
    let node = issuer.node(&[("KALAMDB_OIDC_TIMEOUT_MS", "50")]).await;
    assert_eq!(
        user_or_error_code(&node, &issuer.token("42")).await,
        UNAVAILABLE
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_not_loaded_from_invalid_documents() {
    let elsewhere = Issuer::start().await;
    let key = Key::numbered(0).public();
    let large = json!({"keys": [key], "more": " ".repeat(300_000)}).to_string();
    let faults: [&dyn Fn(&Issuer); 6] = [
        &|issuer| issuer.reply(KEYS, Reply::Body(large.clone())),
        &|issuer| issuer.reply(KEYS, Reply::Body("<html>".to_owned())),
        &|issuer| issuer.publish(&vec![key.clone(); 65]),
        &|issuer| issuer.reply(KEYS, Reply::Redirect(elsewhere.at(KEYS))),
        &|issuer| issuer.describe(&issuer.url, &elsewhere.at(KEYS)),
        &|issuer| issuer.describe(&elsewhere.url, &issuer.at(KEYS)),
    ];
    let issuers = join_all(faults.iter().map(|_| Issuer::start())).await;
    for (fault, issuer) in faults.iter().zip(&issuers) {
        fault(issuer);
    }
    let settings = Vec::from_iter(issuers.iter().map(Issuer::setting));
    let node = start_with_providers(&json!(settings), &[]).await;
    for (number, issuer) in issuers.iter().enumerate() {
        assert_eq!(
            user_or_error_code(&node, &issuer.token("42")).await,
            UNAVAILABLE,
            "{number}"
        );
    }
    assert_eq!(elsewhere.request_count(KEYS), 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_urls_can_be_configured() {
    let site = Issuer::start().await;
    site.describe("urn:described", &site.at(KEYS));
    let providers = json!([
        {"issuer": "urn:direct", "audience": ["web", "app"], "jwks_url": site.at(KEYS), "sign_up_prefix": "a:"},
        {"issuer": "urn:described", "audience": "app", "discovery_url": site.at(DISCOVERY), "sign_up_prefix": "b:"},
    ]);
    let node = start_with_providers(&providers, &[]).await;
    for (issuer, user) in [("urn:direct", "a:42"), ("urn:described", "b:42")] {
        let token = Key::numbered(0).sign(&with(site.claims("42"), &json!({"iss": issuer})));
        assert_eq!(user_or_error_code(&node, &token).await, user);
    }
    node.stop().await;
}

//! OIDC tokens: which ones are accepted, and which account they map to.

mod exchange;
mod keys;
mod providers;
mod settings;

use futures::future::join_all;
use jsonwebtoken::{Algorithm, get_current_timestamp};
use kalam_link::{Auth, Client as Link};
use serde_json::{Value, json};

use super::mock_oidc_provider::{AUDIENCE, DISCOVERY, Issuer, KEYS, Key, start_with_providers};
use super::{
    CREDENTIALS_ENDED, INVALID, field, log_in_with, log_out, me, refresh, rows, signed, socket,
    sql_with, user_or_error_code,
};
use crate::harness::USER_PASSWORD;
use crate::ws::test_client::Client;

const UNSIGNED: &str = "INVALID_SIGNATURE";

/// Merges `fields` into `object`. A `null` removes the field.
fn with(mut object: Value, fields: &Value) -> Value {
    let all = object.as_object_mut().unwrap();
    all.extend(fields.as_object().unwrap().clone());
    all.retain(|_, value| !value.is_null());
    object
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oidc_token_works_wherever_a_token_does() {
    let issuer = Issuer::start().await;
    let node = issuer.node(&[]).await.restart().await;
    let token = issuer.token("42");
    assert_eq!(user_or_error_code(&node, &token).await, "ann");
    assert_eq!(me(&node, &token).await.json()["user"]["id"], "ann");
    for response in [refresh(&node, &token).await, log_out(&node, &token).await] {
        assert_eq!(response.status, 401);
        assert!(field(&response, "message").contains("provider"));
    }
    let mut on_upgrade = Client::connect(&node.url(), "", Some(&token)).await;
    assert_eq!(on_upgrade.next().await["user_id"], "ann");
    let mut in_band = Client::open_by_token(&node, &token).await;
    in_band.authenticate(&issuer.token("42")).await;
    let response = in_band.query("SELECT CURRENT_USER()").await;
    assert_eq!(
        response["results"][0]["rows"],
        json!([["ann"]]),
        "{response}"
    );

    let auth = Auth::provider(move |_| std::future::ready(Ok(token.clone())));
    let link = Link::builder(node.url()).auth(auth).build().unwrap();
    link.query("SELECT 1", &[]).await.unwrap();
    link.query_over_socket("SELECT 1", &[]).await.unwrap();
    link.close().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_asymmetric_algorithms_are_accepted() {
    use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
    let keys = [
        RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA,
    ]
    .map(Key::of);
    let (issuer, encrypting) = (Issuer::start().await, Key::numbered(1));
    let claims = issuer.claims("42");
    let (weak_key, weak_token) = super::mock_oidc_provider::weak_key_and_token(&claims);
    let mut published = keys.iter().map(Key::public).collect::<Vec<_>>();
    // Some providers publish integers with leading zeros.
    for field in ["n", "e"] {
        published[1][field] = json!(format!("AAAA{}", published[1][field].as_str().unwrap()));
    }
    published.extend([
        weak_key,
        with(encrypting.public(), &json!({"use": "enc"})),
        json!({"kty": "oct", "k": "c2hhcmVk"}),
        json!({"kty": "OKP", "crv": "Ed25519", "x": "c2hvcnQ"}),
        json!("no key"),
    ]);
    issuer.publish(&published);
    let node = issuer.node(&[]).await;
    for mut key in keys {
        assert_eq!(user_or_error_code(&node, &key.sign(&claims)).await, "ann");
        key.header.kid = None;
        assert_eq!(user_or_error_code(&node, &key.sign(&claims)).await, "ann");
    }
    let mut other_algorithm = Key::of(RS256);
    other_algorithm.header.alg = PS256;
    assert_eq!(user_or_error_code(&node, &weak_token).await, UNSIGNED);
    for key in [encrypting, other_algorithm] {
        assert_eq!(
            user_or_error_code(&node, &key.sign(&claims)).await,
            UNSIGNED
        );
    }
    let shared = signed(&claims, Algorithm::HS256, "shared");
    assert_eq!(user_or_error_code(&node, &shared).await, UNSIGNED);
    // {"alg":"none"}
    let unsigned = format!("eyJhbGciOiJub25lIn0.{}.", shared.split('.').nth(1).unwrap());
    assert_eq!(user_or_error_code(&node, &unsigned).await, INVALID);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_claim_is_checked() {
    let issuer = Issuer::start().await;
    let (node, now) = (issuer.node(&[]).await, get_current_timestamp());
    for (fields, expected) in [
        (json!({"aud": ["other", AUDIENCE]}), "ann"),
        (json!({"nbf": now + 30, "iat": null, "exp": 1e300}), "ann"),
        (json!({"aud": "other"}), INVALID),
        (json!({"aud": []}), INVALID),
        (json!({"aud": null}), INVALID),
        (json!({"iss": issuer.at("/")}), INVALID),
        (json!({"iss": null}), INVALID),
        (json!({"sub": 42}), INVALID),
        (json!({"sub": null}), INVALID),
        (json!({"exp": null}), INVALID),
        (json!({"exp": "tomorrow"}), INVALID),
        (json!({"exp": now - 1}), "TOKEN_EXPIRED"),
        (json!({"exp": -1}), "TOKEN_EXPIRED"),
        (json!({"nbf": now + 3_000}), INVALID),
        (json!({"iat": now + 3_000}), INVALID),
    ] {
        let token = Key::numbered(0).sign(&with(issuer.claims("42"), &fields));
        // The second attempt hits the cache.
        for _ in 0..2 {
            assert_eq!(
                user_or_error_code(&node, &token).await,
                expected,
                "{fields}"
            );
        }
    }
    let mut critical = Key::numbered(0);
    critical.header.crit = Some(vec!["b64".to_owned()]);
    let token = critical.sign(&issuer.claims("42"));
    assert_eq!(user_or_error_code(&node, &token).await, INVALID);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn urls_and_keys_in_a_token_are_ignored() {
    let (issuer, untrusted) = (Issuer::start().await, Issuer::start().await);
    let node = issuer.node(&[]).await;
    let mut key = Key::numbered(7);
    untrusted.publish(&[key.public()]);
    key.header.jwk = Some(serde_json::from_value(key.public()).unwrap());
    key.header.jku = Some(untrusted.at(KEYS));
    key.header.x5u = Some(untrusted.at(KEYS));
    assert_eq!(
        user_or_error_code(&node, &key.sign(&issuer.claims("42"))).await,
        UNSIGNED
    );
    assert_eq!(
        user_or_error_code(&node, &key.sign(&untrusted.claims("42"))).await,
        INVALID
    );
    assert_eq!(
        untrusted.request_count(KEYS) + untrusted.request_count(DISCOVERY),
        0
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accounts_match_by_issuer_and_subject_alone() {
    let (one, other) = (Issuer::start().await, Issuer::start().await);
    other.publish(&[Key::numbered(1).public()]);
    let node = start_with_providers(&json!([one.setting(), other.setting()]), &[]).await;
    let create = format!(
        "CREATE USER 'ann' WITH OAUTH '{}' EMAIL 'ann@example.com'",
        one.identity("42")
    );
    node.sql_ok("root", &create).await;
    let lookalike = json!({"email": "ann@example.com", "preferred_username": "ann"});
    for subject in ["ann", "root", "ann@example.com"] {
        let token = Key::numbered(0).sign(&with(one.claims(subject), &lookalike));
        assert_eq!(
            user_or_error_code(&node, &token).await,
            INVALID,
            "{subject}"
        );
    }
    let of_other = |claims: Value| Key::numbered(1).sign(&claims);
    assert_eq!(
        user_or_error_code(&node, &of_other(other.claims("42"))).await,
        INVALID
    );
    assert_eq!(
        user_or_error_code(&node, &of_other(one.claims("42"))).await,
        UNSIGNED
    );
    assert_eq!(user_or_error_code(&node, &one.token("42")).await, "ann");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_changes_between_password_and_provider() {
    let issuer = Issuer::start().await;
    let node = issuer.node(&[]).await;
    node.create_user("ben", "user").await;
    let of_password = node.token("ben").await;
    let older = with(issuer.claims("7"), &json!({"iat": 1}));
    let of_provider = Key::numbered(0).sign(&older);
    let link = format!("ALTER USER 'ben' SET OAUTH '{}'", issuer.identity("7"));
    node.sql_ok("root", &link).await;
    assert_eq!(user_or_error_code(&node, &of_provider).await, "ben");
    assert_eq!(user_or_error_code(&node, &of_password).await, INVALID);
    assert_eq!(log_in_with(&node, "ben", USER_PASSWORD).await.status, 401);

    let mut client = socket(&node, &of_provider).await;
    let password = format!("ALTER USER 'ben' SET PASSWORD '{USER_PASSWORD}'");
    node.sql_ok("root", &password).await;
    assert_eq!(client.read_until_closed().await.1, CREDENTIALS_ENDED);
    assert_eq!(user_or_error_code(&node, &issuer.token("7")).await, INVALID);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changing_an_account_revokes_its_oidc_tokens() {
    let issuer = Issuer::start().await;
    let node = issuer.node(&[]).await;
    for (user, change) in [
        ("ben", "ALTER USER 'ben' SET ROLE dba".to_owned()),
        ("cat", "DROP USER 'cat'; RESTORE USER 'cat'".to_owned()),
        (
            "dot",
            format!("ALTER USER 'dot' SET OAUTH '{}'", issuer.identity("dot")),
        ),
    ] {
        let create = format!(
            "CREATE USER '{user}' WITH OAUTH '{}'",
            issuer.identity(user)
        );
        node.sql_ok("root", &create).await;
        let before = json!({"iat": get_current_timestamp() - 1});
        let old = Key::numbered(0).sign(&with(issuer.claims(user), &before));
        let mut client = socket(&node, &old).await;
        let email = format!("ALTER USER '{user}' SET EMAIL 'a@example.com'");
        node.sql_ok("root", &email).await;
        assert_eq!(user_or_error_code(&node, &old).await, user);
        node.sql_ok("root", &change).await;
        assert_eq!(
            client.read_until_closed().await.1,
            CREDENTIALS_ENDED,
            "{change}"
        );
        assert_eq!(user_or_error_code(&node, &old).await, INVALID, "{change}");
        assert_eq!(
            user_or_error_code(&node, &issuer.token(user)).await,
            user,
            "{change}"
        );
    }
    node.sql_ok("root", "DROP USER 'ann'").await;
    assert_eq!(
        user_or_error_code(&node, &issuer.token("42")).await,
        INVALID
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subject_signs_up_once_and_cannot_take_over_an_account() {
    let issuer = Issuer::start().await;
    let setting = with(issuer.setting(), &json!({"sign_up_prefix": "id:"}));
    let node = start_with_providers(&json!([setting]), &[]).await;
    let token = Key::numbered(0).sign(&with(issuer.claims("42"), &json!({"role": "dba"})));
    let tabs = join_all((0..8).map(|_| user_or_error_code(&node, &token))).await;
    assert_eq!(tabs, ["id:42"; 8]);
    let accounts =
        "SELECT user_id, role, oauth_subject FROM system.users WHERE auth_type = 'oauth'";
    assert_eq!(
        rows(&node, accounts).await,
        json!([["id:42", "user", "42"]])
    );
    let audited = "SELECT target, details FROM system.audit_log WHERE action = 'SIGN_UP'";
    assert_eq!(rows(&node, audited).await, json!([["id:42", issuer.url]]));

    node.create_user("id:7", "dba").await;
    node.sql_ok("root", "DROP USER 'id:42'").await;
    for (subject, reason) in [("7", "taken"), ("a/b", "user name"), ("42", "no account")] {
        let response = sql_with(&node, &issuer.token(subject)).await;
        assert_eq!(response.code(), INVALID, "{subject}");
        assert!(response.text().contains(reason), "{}", response.text());
    }
    node.stop().await;
}

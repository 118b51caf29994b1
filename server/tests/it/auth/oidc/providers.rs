//! The differences between real providers: audience claims, issuer aliases, plain HTTP and logout tokens.

use serde_json::{Value, json};

use super::with;
use crate::auth::mock_oidc_provider::{AUDIENCE, Issuer, KEYS, Key, start_with_providers};
use crate::auth::{INVALID, rows, until, user_or_error_code};
use crate::harness::{ServerProcess, TestResponse};

const GUIDE: &str = include_str!("../../../../../docs/guides/oidc-providers.md");

fn token(issuer: &Issuer, subject: &str, fields: &Value) -> String {
    Key::numbered(0).sign(&with(issuer.claims(subject), fields))
}

/// Returns the guide's JSON blocks that have this tag.
fn blocks(tag: &str) -> Vec<Value> {
    let opening = format!("```json {tag}\n");
    let parse = |rest: &str| serde_json::from_str(rest.split("```").next().unwrap()).unwrap();
    GUIDE.split(&opening).skip(1).map(parse).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_documented_configuration_accepts_its_documented_token() {
    let issuer = Issuer::start().await;
    let (settings, examples) = (blocks("providers"), blocks("claims"));
    assert_eq!((settings.len(), examples.len()), (4, 4));
    // The keys come from this machine, so that no real provider is contacted.
    let local = json!({"jwks_url": issuer.at(KEYS)});
    let localize = |list: &Value| with(list[0].clone(), &local);
    let providers: Value = settings.iter().map(localize).collect();
    let node = start_with_providers(&providers, &[]).await;
    for (setting, example) in settings.iter().zip(&examples) {
        let claims = with(json!({"exp": issuer.claims("")["exp"]}), example);
        let prefix = setting[0]["sign_up_prefix"].as_str().unwrap();
        let user = format!("{prefix}{}", example["sub"].as_str().unwrap());
        assert_eq!(
            user_or_error_code(&node, &Key::numbered(0).sign(&claims)).await,
            user
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_configured_claim_names_the_application() {
    const CLAIMS: [&str; 3] = ["aud", "azp", "client_id"];
    let issuer = Issuer::start().await;
    for configured in CLAIMS {
        let fields = json!({"audience_claim": configured, "sign_up_prefix": "id:"});
        let node = start_with_providers(&json!([with(issuer.setting(), &fields)]), &[]).await;
        for claim in CLAIMS {
            let expected = if claim == configured {
                "id:42"
            } else {
                INVALID
            };
            for other in [Value::Null, json!("account"), json!(7)] {
                let mut fields = json!({"aud": other, "azp": other, "client_id": other});
                fields[claim] = json!(AUDIENCE);
                let found = user_or_error_code(&node, &token(&issuer, "42", &fields)).await;
                assert_eq!(found, expected, "{configured}: {fields}");
            }
        }
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_spellings_of_an_issuer_share_their_accounts() {
    let issuer = Issuer::start().await;
    issuer.describe("alias", &issuer.at(KEYS));
    let fields = json!({"issuer_aliases": ["alias"], "sign_up_prefix": "id:"});
    let node = start_with_providers(&json!([with(issuer.setting(), &fields)]), &[]).await;
    let create = r#"CREATE USER 'ben' WITH OAUTH '{"issuer": "alias", "subject": "7"}'"#;
    node.sql_ok("root", create).await;
    for spelling in ["alias", issuer.url.as_str()] {
        let fields = json!({"iss": spelling});
        assert_eq!(
            user_or_error_code(&node, &token(&issuer, "42", &fields)).await,
            "id:42"
        );
        assert_eq!(
            user_or_error_code(&node, &token(&issuer, "7", &fields)).await,
            "ben"
        );
    }
    let stored = "SELECT oauth_issuer FROM system.users WHERE user_id = 'id:42'";
    assert_eq!(rows(&node, stored).await, json!([[issuer.url]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn allow_http_accepts_keys_from_another_origin() {
    let (issuer, keys) = (Issuer::start().await, Issuer::start().await);
    issuer.describe(&issuer.url, &keys.at(KEYS));
    let fields = json!({"allow_http": true, "sign_up_prefix": "id:"});
    let node = start_with_providers(&json!([with(issuer.setting(), &fields)]), &[]).await;
    assert_eq!(
        user_or_error_code(&node, &issuer.token("42")).await,
        "id:42"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logout_tokens_are_rejected() {
    let issuer = Issuer::start().await;
    let node = issuer.node(&[]).await;
    let logout = json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}});
    assert_eq!(
        user_or_error_code(&node, &token(&issuer, "42", &logout)).await,
        INVALID
    );
    let custom = json!({"events": ["concert"]});
    assert_eq!(
        user_or_error_code(&node, &token(&issuer, "42", &custom)).await,
        "ann"
    );
    for (typ, expected) in [
        ("logout+jwt", INVALID),
        ("application/Logout+JWT", INVALID),
        ("secevent+jwt", INVALID),
        ("at+jwt", "ann"),
    ] {
        let mut key = Key::numbered(0);
        key.header.typ = Some(typ.to_owned());
        let token = key.sign(&issuer.claims("42"));
        assert_eq!(user_or_error_code(&node, &token).await, expected, "{typ}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_issuer_is_logged_on_one_line_even_without_providers() {
    let issuer = Issuer::start().await;
    let server = ServerProcess::start(&[]).await;
    let token = token(&issuer, "42", &json!({"iss": "https://id.example/\nnext"}));
    let me = server
        .client()
        .get(format!("{}/v1/api/auth/me", server.url()));
    let response = TestResponse::of(me.bearer_auth(token)).await;
    assert_eq!(response.status, 401);
    assert!(response.text().contains("https://id.example/"));
    until(async || server.log().contains("https://id.example/")).await;
    assert!(!server.log().contains("\nnext"));
}

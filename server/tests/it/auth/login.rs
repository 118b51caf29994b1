//! The login route: its response, the allowed roles and origins, and its cookies.

use chrono::{DateTime, Utc};
use serde_json::{Value, json};

use super::{claims, field, log_in, log_in_with, me, session, tokens};
use crate::harness::{ROOT_PASSWORD, TestNode, TestResponse};

fn keys(object: &Value) -> Vec<&str> {
    let mut keys: Vec<&str> = object
        .as_object()
        .unwrap()
        .keys()
        .map(String::as_str)
        .collect();
    keys.sort_unstable();
    keys
}

fn time(value: &Value) -> DateTime<Utc> {
    DateTime::parse_from_rfc3339(value.as_str().unwrap())
        .unwrap()
        .to_utc()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_returns_the_account_and_tokens() {
    let node = TestNode::start().await;
    let response = log_in(&node, "root").await;
    let body = response.json();
    assert_eq!(response.status, 200);
    assert_eq!(response.header("cache-control"), Some("no-store"));
    assert_eq!(
        keys(&body),
        [
            "access_token",
            "admin_ui_access",
            "expires_at",
            "refresh_expires_at",
            "refresh_token",
            "user"
        ]
    );
    let user = &body["user"];
    assert_eq!(
        keys(user),
        [
            "created_at",
            "email",
            "id",
            "role",
            "updated_at",
            "username"
        ]
    );
    assert_eq!(
        (&user["id"], &user["username"], &user["role"]),
        (&json!("root"), &json!("root"), &json!("system"))
    );
    assert_eq!(
        (&user["email"], &body["admin_ui_access"]),
        (&Value::Null, &json!(true))
    );
    assert!(time(&user["created_at"]) <= Utc::now() && time(&user["updated_at"]) <= Utc::now());
    for (token, expiry, seconds) in [
        ("access_token", "expires_at", 3_600),
        ("refresh_token", "refresh_expires_at", 604_800),
    ] {
        let token_claims = claims(&field(&response, token));
        assert_eq!(
            token_claims["exp"].as_i64().unwrap(),
            time(&body[expiry]).timestamp(),
            "{token}"
        );
        assert_eq!(
            token_claims["exp"].as_i64().unwrap() - token_claims["iat"].as_i64().unwrap(),
            seconds,
            "{token}"
        );
        assert!(!token_claims.to_string().contains(ROOT_PASSWORD));
    }
    let again = TestResponse::of(
        node.post("/v1/api/auth/login")
            .json(&json!({"user": "root", "password": ROOT_PASSWORD, "more": 1})),
    )
    .await;
    assert_eq!(again.status, 200, "an unknown field is ignored");
    let account = me(&node, &field(&again, "access_token")).await;
    assert_eq!(
        (account.status, account.json()),
        (200, json!({"user": user, "admin_ui_access": true}))
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_role_may_log_in() {
    let node = TestNode::start().await;
    for (role, admin) in [
        ("user", false),
        ("service", false),
        ("dba", true),
        ("system", true),
    ] {
        let name = format!("a_{role}");
        node.create_user(&name, role).await;
        let body = log_in(&node, &name).await.json();
        assert_eq!(
            (&body["user"]["role"], &body["admin_ui_access"]),
            (&json!(role), &json!(admin))
        );
    }
    node.sql_ok("root", "ALTER USER 'a_user' SET EMAIL 'a@example.com'")
        .await;
    assert_eq!(
        log_in(&node, "a_user").await.json()["user"]["email"],
        "a@example.com"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_login_does_not_reveal_the_reason() {
    let node = TestNode::start().await;
    for name in ["alice", "gone"] {
        node.create_user(name, "user").await;
    }
    node.sql_ok("root", "DROP USER 'gone'").await;
    let wrong = log_in_with(&node, "alice", "wrong-password").await;
    assert_eq!(wrong.status, 401);
    assert_eq!(wrong.header("www-authenticate"), Some("Bearer"));
    assert!(wrong.headers.get("set-cookie").is_none());
    assert_eq!(keys(&wrong.json()), ["error", "message"]);
    assert_eq!(wrong.json()["error"], "unauthorized");
    for (name, password) in [
        ("nobody", "wrong-password"),
        ("gone", crate::harness::USER_PASSWORD),
        ("", "x"),
        ("a/b", "x"),
        ("alice", ""),
    ] {
        let response = log_in_with(&node, name, password).await;
        assert_eq!(
            (response.status, response.text()),
            (401, wrong.text()),
            "{name}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disallowed_origin_can_neither_log_in_nor_lock_an_account() {
    let node = TestNode::start().await;
    // Send it as an HTML form does, without a CORS preflight.
    let send = async |site: &str, origin: &str, password: &str| {
        let body = json!({"user": "root", "password": password}).to_string();
        let request = node
            .post("/v1/api/auth/login")
            .header("content-type", "text/plain")
            .header("sec-fetch-site", site)
            .header("origin", origin);
        TestResponse::of(request.body(body)).await
    };
    for origin in ["https://evil.example.com", "null"] {
        for site in ["cross-site", "same-site"] {
            for password in ["wrong-password", "wrong-password", ROOT_PASSWORD] {
                let response = send(site, origin, password).await;
                assert_eq!(
                    (response.status, &response.json()["error"]),
                    (403, &json!("forbidden"))
                );
                assert!(response.headers.get("set-cookie").is_none());
            }
        }
    }
    for (site, origin) in [
        ("cross-site", "http://localhost:5173"),
        ("same-origin", "https://name.of.a.proxy"),
    ] {
        let response = send(site, origin, ROOT_PASSWORD).await;
        assert_eq!(response.status, 200, "{origin}: {}", response.text());
    }
    node.stop().await;
}

/// Returns the name, value and attributes of each cookie that a response sets.
fn cookies(response: &TestResponse) -> Vec<(String, String, Vec<String>)> {
    let headers = response
        .headers
        .get_all("set-cookie")
        .iter()
        .map(|header| header.to_str().unwrap());
    let read = |header: &str| {
        let mut parts = header.split("; ").map(str::to_owned);
        let (name, value) = parts
            .next()
            .unwrap()
            .split_once('=')
            .map(|(n, v)| (n.to_owned(), v.to_owned()))
            .unwrap();
        (name, value, parts.collect())
    };
    headers.map(read).collect()
}

fn check_cookies(response: &TestResponse, secure: bool) {
    let cookies = cookies(response);
    let names: Vec<&str> = cookies.iter().map(|(name, ..)| name.as_str()).collect();
    assert_eq!(names, ["kalamdb_access", "kalamdb_refresh"]);
    for ((_, value, attributes), (token, seconds)) in cookies
        .iter()
        .zip([("access_token", 3_600_u64), ("refresh_token", 604_800)])
    {
        assert_eq!(*value, field(response, token));
        let age = attributes
            .iter()
            .find_map(|attribute| attribute.strip_prefix("Max-Age="))
            .unwrap();
        assert!((1..=seconds).contains(&age.parse().unwrap()), "{age}");
        for attribute in ["Path=/v1/api/auth", "HttpOnly", "SameSite=Strict"] {
            assert!(
                attributes.iter().any(|found| found == attribute),
                "{attributes:?}"
            );
        }
        assert_eq!(
            attributes.iter().any(|found| found == "Secure"),
            secure,
            "{attributes:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cookies_are_accepted_on_auth_routes_only() {
    let node = TestNode::start().await;
    let first = log_in(&node, "root").await;
    check_cookies(&first, false);
    let cookie = |response: &TestResponse| {
        let pairs: Vec<String> = cookies(response)
            .into_iter()
            .map(|(name, value, _)| format!("{name}={value}"))
            .collect();
        pairs.join("; ")
    };
    let with_cookies = async |request: reqwest::RequestBuilder, cookie: String| {
        TestResponse::of(request.header("cookie", cookie)).await
    };
    assert_eq!(
        with_cookies(node.get("/v1/api/auth/me"), cookie(&first))
            .await
            .json()["user"]["id"],
        "root"
    );
    let sql = node.post("/v1/api/sql").json(&json!({"sql": "SELECT 1"}));
    let response = with_cookies(sql, cookie(&first)).await;
    assert_eq!(
        response.status_and_code(),
        (401, "MISSING_AUTHORIZATION".to_owned()),
        "a cookie alone cannot run statements"
    );

    let second = with_cookies(node.post("/v1/api/auth/refresh"), cookie(&first)).await;
    check_cookies(&second, false);
    assert_ne!(cookie(&second), cookie(&first));
    let out = with_cookies(node.post("/v1/api/auth/logout"), cookie(&second)).await;
    assert_eq!((out.status, keys(&out.json())), (200, vec!["message"]));
    for (_, value, attributes) in cookies(&out) {
        assert!(
            value.is_empty() && attributes.iter().any(|attribute| attribute == "Max-Age=0"),
            "{attributes:?}"
        );
    }
    assert_eq!(cookies(&out).len(), 2);
    assert_eq!(
        with_cookies(node.get("/v1/api/auth/me"), cookie(&second))
            .await
            .status,
        401
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_origin_can_neither_use_nor_replace_the_cookies() {
    let node = TestNode::start().await;
    let session = log_in(&node, "root").await;
    let cookie = format!(
        "kalamdb_access_admin={}; kalamdb_refresh_admin={}",
        field(&session, "access_token"),
        field(&session, "refresh_token")
    );
    let send = async |mut request: reqwest::RequestBuilder, origin: &str, site: Option<&str>| {
        if let Some(site) = site {
            request = request.header("sec-fetch-site", site);
        }
        TestResponse::of(request.header("origin", origin).header("cookie", &cookie)).await
    };
    let refresh = || node.post("/v1/api/auth/refresh?session=admin");
    let credentials = json!({"user": "root", "password": ROOT_PASSWORD});
    for site in [Some("same-site"), None] {
        let login = node.post("/v1/api/auth/login?session=admin");
        for (request, status) in [
            (refresh(), 401),
            (node.get("/v1/api/auth/me?session=admin"), 401),
            (node.post("/v1/api/auth/logout?session=admin"), 401),
            (login.json(&credentials), 200),
        ] {
            let response = send(request, "http://127.0.0.1:5173", site).await;
            assert_eq!((response.status, cookies(&response).len()), (status, 0));
        }
    }
    let stranger = node.post("/v1/api/auth/login").json(&credentials);
    assert_eq!(
        send(stranger, "http://other.example", None).await.status,
        403
    );
    let own = send(refresh(), &node.url(), None).await;
    assert_eq!((own.status, cookies(&own).len()), (200, 2));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cookie_with_a_key_is_useless_without_that_key() {
    let node = TestNode::start().await;
    let post = |path: &str, key: &str| node.post(path).header("x-cookie-key", key);
    let credentials = json!({"user": "root", "password": ROOT_PASSWORD});
    let login = TestResponse::of(post("/v1/api/auth/login", "right").json(&credentials)).await;
    let [(_, access, _), (name, refresh, _)] = &cookies(&login)[..] else {
        panic!("{}", login.text());
    };
    let path = "/v1/api/auth/refresh";
    let cookie = format!("{name}={refresh}");
    for (request, status) in [
        (node.get("/v1/api/auth/me").bearer_auth(access), 401),
        (node.post(path).bearer_auth(refresh), 401),
        (node.post(path).header("cookie", &cookie), 401),
        (post(path, "wrong").header("cookie", &cookie), 401),
        (post(path, "right").header("cookie", &cookie), 200),
    ] {
        assert_eq!(TestResponse::of(request).await.status, status);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cookies_of_a_network_listener_are_secure() {
    let node = TestNode::start_with(&[("KALAMDB_SERVER_HOST", "0.0.0.0")]).await;
    check_cookies(&log_in(&node, "root").await, true);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refresh_can_be_repeated_only_with_its_retry_key() {
    const KEY: &str = "the-key-of-the-client";
    let node = TestNode::start().await;
    let refresh = async |token: &str, key: &str| {
        let request = node.post("/v1/api/auth/refresh").bearer_auth(token);
        TestResponse::of(request.json(&json!({"retry_key": key}))).await
    };
    let (_, first) = session(&node, "root").await;
    assert_eq!(refresh(&first, "short").await.status, 400);
    assert_eq!(refresh(&first, KEY).await.status, 200);
    let (_, second) = tokens(&refresh(&first, KEY).await);
    let (access, _) = tokens(&refresh(&second, KEY).await);

    // An abandoned attempt that arrives late gets no tokens, and does not revoke the session.
    assert_eq!(refresh(&first, KEY).await.status, 401);
    assert_eq!(me(&node, &access).await.status, 200);

    assert_eq!(
        refresh(&second, "the-key-of-someone-else").await.status,
        401
    );
    assert_eq!(me(&node, &access).await.status, 401);
    node.stop().await;
}

//! Every route responds as documented, and unknown routes return an error.

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::json;

use super::keys;
use crate::harness::{ROOT_PASSWORD, TestNode, TestResponse};

/// The method and path of every route.
const ROUTES: &[(&str, &str)] = &[
    ("GET", "/livez"),
    ("GET", "/readyz"),
    ("GET", "/health"),
    ("GET", "/metrics"),
    ("GET", "/v1/openapi.json"),
    ("GET", "/v1/api/healthcheck"),
    ("POST", "/v1/api/auth/login"),
    ("POST", "/v1/api/auth/exchange"),
    ("POST", "/v1/api/auth/refresh"),
    ("POST", "/v1/api/auth/logout"),
    ("POST", "/v1/api/auth/token"),
    ("GET", "/v1/api/auth/me"),
    ("POST", "/v1/api/auth/signup"),
    ("POST", "/v1/api/auth/recover"),
    ("POST", "/v1/api/auth/confirm"),
    ("POST", "/v1/api/auth/guest"),
    ("POST", "/v1/api/auth/email"),
    ("POST", "/v1/api/auth/password"),
    ("POST", "/v1/api/auth/delete"),
    ("GET", "/v1/api/cluster/health"),
    ("POST", "/v1/api/sql"),
    ("POST", "/v1/api/sql/batch"),
    ("POST", "/v1/api/sql/describe"),
    ("POST", "/v1/api/agent/token"),
    ("POST", "/v1/api/agent/sql"),
    ("POST", "/v1/api/writes"),
    ("POST", "/v1/api/tables/{namespace}/{table}/rows"),
    ("POST", "/v1/api/topics/consume"),
    ("POST", "/v1/api/topics/ack"),
    ("GET", "/v1/exports/{user_id}/{export_id}"),
    ("GET", "/v1/files/{namespace}/{table}"),
    ("POST", "/v1/files/{namespace}/{table}"),
    ("GET", "/v1/files/{namespace}/{table}/{sub}/{file}"),
    ("POST", "/v1/files/{namespace}/{table}/{sub}/{file}/copy"),
    ("POST", "/v1/files/{namespace}/{table}/{sub}/{file}/link"),
    ("GET", "/v1/ws"),
];

fn request(node: &TestNode, method: &str, path: &str) -> reqwest::RequestBuilder {
    node.client().request(
        Method::from_bytes(method.as_bytes()).unwrap(),
        node.url() + path,
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_routes_describe_the_server() {
    let node = TestNode::start().await;
    for path in ["/livez", "/readyz"] {
        let response = TestResponse::of(node.get(path)).await;
        assert_eq!(
            (response.status, response.json()),
            (200, json!({"status": "ok"})),
            "{path}"
        );
    }
    for path in ["/health", "/v1/api/healthcheck"] {
        let response = TestResponse::of(node.get(path)).await;
        let body = response.json();
        assert_eq!(response.status, 200, "{path}");
        assert_eq!(
            keys(&body),
            ["api_version", "build_date", "status", "version"],
            "{path}"
        );
        assert_eq!(body["status"], "healthy");
        assert_eq!(body["api_version"], "v1");
        assert_eq!(body["version"], env!("CARGO_PKG_VERSION"));
        chrono::NaiveDate::parse_from_str(body["build_date"].as_str().unwrap(), "%Y-%m-%d")
            .unwrap();
        assert_eq!(response.header("content-type"), Some("application/json"));
        assert_eq!(response.header("cache-control"), Some("no-store"));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openapi_lists_every_route_and_each_one_responds() {
    let node = TestNode::start().await;
    let response = TestResponse::of(node.get("/v1/openapi.json")).await;
    let description = response.json();
    assert_eq!(response.status, 200);
    assert!(description["openapi"].as_str().unwrap().starts_with("3."));
    assert_eq!(description["info"]["version"], env!("CARGO_PKG_VERSION"));

    let mut described = BTreeSet::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys() {
            described.insert((method.to_uppercase(), path.clone()));
        }
    }
    let expected = ROUTES
        .iter()
        .map(|(method, path)| ((*method).to_owned(), (*path).to_owned()));
    assert_eq!(described, expected.collect());
    for (method, path) in ROUTES {
        let response = TestResponse::of(request(&node, method, path)).await;
        assert!(
            ![404, 405, 500].contains(&response.status),
            "{method} {path}: {}",
            response.status
        );
    }
    let text = description.to_string();
    for (_, reference) in text
        .match_indices("#/components/schemas/")
        .map(|(at, found)| (at, &text[at + found.len()..]))
    {
        let name = reference.split('"').next().unwrap();
        assert!(
            description["components"]["schemas"].get(name).is_some(),
            "{name} is referenced but not defined"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openapi_lists_the_cookies_that_each_route_accepts() {
    let node = TestNode::start().await;
    let description = TestResponse::of(node.get("/v1/openapi.json")).await.json();
    node.stop().await;
    let cookies = |method: &str, path: &str| -> Vec<String> {
        let schemes = &description["components"]["securitySchemes"];
        let required = description["paths"][path][method]["security"].as_array();
        let names = required
            .unwrap()
            .iter()
            .flat_map(|scheme| scheme.as_object().unwrap().keys());
        names
            .map(|name| schemes.get(name).unwrap())
            .filter(|scheme| scheme["in"] == "cookie")
            .map(|scheme| scheme["name"].as_str().unwrap().to_owned())
            .collect()
    };
    let (access, refresh) = ("kalamdb_access", "kalamdb_refresh");
    assert_eq!(cookies("get", "/v1/api/auth/me"), [access]);
    assert_eq!(cookies("post", "/v1/api/auth/refresh"), [refresh]);
    assert_eq!(cookies("post", "/v1/api/auth/logout"), [refresh, access]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_route_gets_a_typed_404() {
    let node = TestNode::start().await;
    for (method, path) in [
        ("GET", "/nowhere"),
        ("POST", "/v1/api/sqls"),
        ("GET", "/v1/api/sql/"),
        ("DELETE", "/"),
    ] {
        let response = TestResponse::of(request(&node, method, path)).await;
        let message = format!("not found: no route `{method} {path}`");
        let error = json!({"code": "NOT_FOUND", "message": message, "details": null});
        assert_eq!(response.status, 404);
        assert_eq!(
            response.json(),
            json!({"status": "error", "results": [], "took": 0.0, "error": error})
        );
        assert!(response.header("x-request-id").is_some());
    }
    let response = TestResponse::of(node.post("/v1/api/auth/nothing")).await;
    let message = "not found: no route `POST /v1/api/auth/nothing`";
    assert_eq!(
        (response.status, response.json()),
        (404, json!({"error": "not_found", "message": message}))
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_method_gets_the_list_of_allowed_methods() {
    let node = TestNode::start().await;
    for (method, path, allowed) in [
        ("GET", "/v1/api/sql", "POST"),
        ("PUT", "/v1/api/sql", "POST"),
        ("POST", "/health", "GET,HEAD"),
    ] {
        let response = TestResponse::of(request(&node, method, path)).await;
        assert_eq!(
            response.status_and_code(),
            (405, "INVALID_INPUT".to_owned()),
            "{method} {path}"
        );
        assert!(
            response
                .text()
                .contains(&format!("`{path}` does not support the method {method}")),
            "{}",
            response.text()
        );
        assert_eq!(response.header("allow"), Some(allowed), "{method} {path}");
    }
    let response = TestResponse::of(node.get("/v1/api/auth/login")).await;
    assert_eq!(
        (response.status, keys(&response.json())),
        (405, vec!["error", "message"])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_need_a_token_on_a_loopback_listener() {
    let node = TestNode::start().await;
    node.sql_ok("root", "SELECT 1").await;
    // A proxy that rewrites `Host` and adds no header sends exactly this request.
    assert_eq!(TestResponse::of(node.get("/metrics")).await.status, 401);
    let response = node.metrics().await;
    assert_eq!(response.status, 200);
    assert!(
        response
            .header("content-type")
            .unwrap()
            .starts_with("text/plain")
    );
    for line in [
        "# TYPE kalamdb_http_requests_total counter",
        "kalamdb_http_requests_total{route=\"/v1/api/sql\",status=\"2xx\"} 1",
        "kalamdb_statements_total{code=\"OK\"} 1",
        "kalamdb_logins_total{result=\"granted\"} 1",
        "kalamdb_accepting_writes 1",
        "kalamdb_sql_running 0",
    ] {
        assert!(
            response.text().lines().any(|found| found == line),
            "no `{line}` in:\n{}",
            response.text()
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarding_header_or_a_foreign_host_makes_a_request_external() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_STATEMENTS_PER_SECOND", "1")]).await;
    let batch = json!({"sql": "SELECT 1; SELECT 2"});
    assert_eq!(node.sql_response("root", &batch).await.status, 200);
    for (name, value) in [
        ("x-forwarded-for", "203.0.113.7"),
        ("forwarded", "for=203.0.113.7"),
        ("x-forwarded-proto", "https"),
        ("x-real-ip", "203.0.113.7"),
        ("via", "1.1 proxy"),
        ("host", "db.example"),
    ] {
        let metrics = || node.get("/metrics").header(name, value);
        let rejected = TestResponse::of(metrics()).await;
        assert_eq!(
            rejected.status_and_code(),
            (401, "MISSING_AUTHORIZATION".to_owned())
        );
        let granted = metrics().bearer_auth(node.token("root").await);
        assert_eq!(TestResponse::of(granted).await.status, 200, "{name}");
        let post = |path: &str| node.post(path).header(name, value);
        let sql = post("/v1/api/sql").bearer_auth(node.token("root").await);
        assert_eq!(TestResponse::of(sql.json(&batch)).await.status, 429);
        let login = json!({"user": "root", "password": ROOT_PASSWORD});
        let login = TestResponse::of(post("/v1/api/auth/login").json(&login)).await;
        assert!(login.header("set-cookie").unwrap().contains("; Secure"));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_of_a_network_listener_need_a_token() {
    let settings = [
        ("KALAMDB_SERVER_HOST", "0.0.0.0"),
        ("KALAMDB_METRICS_TOKEN", "metrics-token-of-tests"),
    ];
    let node = TestNode::start_with(&settings).await;
    node.create_user("alice", "user").await;
    node.create_user("ops", "dba").await;
    let (root, ops, alice) = (
        node.token("root").await,
        node.token("ops").await,
        node.token("alice").await,
    );
    let check = async |request: reqwest::RequestBuilder, expected: (u16, &str)| {
        let response = TestResponse::of(request).await;
        assert_eq!(response.status, expected.0, "{}", response.text());
        if expected.0 == 200 {
            assert!(response.text().contains(expected.1));
        } else {
            assert_eq!(response.code(), expected.1);
            assert!(!response.text().contains("kalamdb_"));
        }
    };
    let metrics = || node.get("/metrics");
    check(metrics(), (401, "MISSING_AUTHORIZATION")).await;
    check(
        metrics().basic_auth("root", Some(ROOT_PASSWORD)),
        (401, "MISSING_AUTHORIZATION"),
    )
    .await;
    check(
        metrics().bearer_auth("metrics-token-of-testz"),
        (401, "INVALID_CREDENTIALS"),
    )
    .await;
    check(metrics().bearer_auth(alice), (403, "PERMISSION_DENIED")).await;
    for token in ["metrics-token-of-tests", &root, &ops] {
        check(
            metrics().bearer_auth(token),
            (200, "kalamdb_uptime_seconds"),
        )
        .await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_configured_metrics_token_is_required_on_loopback_too() {
    let node = TestNode::start_with(&[("KALAMDB_METRICS_TOKEN", "metrics-token-of-tests")]).await;
    let rejected = TestResponse::of(node.get("/metrics")).await;
    assert_eq!(
        rejected.status_and_code(),
        (401, "MISSING_AUTHORIZATION".to_owned())
    );
    let request = node.get("/metrics").bearer_auth("metrics-token-of-tests");
    assert_eq!(TestResponse::of(request).await.status, 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loopback_listener_behind_a_proxy_is_treated_as_public() {
    let settings = [
        ("KALAMDB_SERVER_BEHIND_PROXY", "true"),
        ("KALAMDB_LIMITS_STATEMENTS_PER_SECOND", "1"),
    ];
    let node = TestNode::start_with(&settings).await;
    assert_eq!(TestResponse::of(node.get("/metrics")).await.status, 401);
    let batch = json!({"sql": "SELECT 1; SELECT 2"});
    assert_eq!(node.sql_response("root", &batch).await.status, 429);
    let login = json!({"user": "root", "password": ROOT_PASSWORD});
    let login = TestResponse::of(node.post("/v1/api/auth/login").json(&login)).await;
    assert!(login.header("set-cookie").unwrap().contains("; Secure"));
    node.stop().await;
}

//! `POST /v1/api/auth/token`: who may request a token for whom, and what revokes it.

use serde_json::json;

use super::{
    CREDENTIALS_ENDED, INVALID, api_key, field, log_out, refresh, rows, socket, user_or_error_code,
};
use crate::harness::{TestNode, TestResponse, USER_PASSWORD};

const PATH: &str = "/v1/api/auth/token";

pub async fn token_for(node: &TestNode, requester: &str, user: &str) -> TestResponse {
    let request = node.post(PATH).bearer_auth(requester);
    TestResponse::of(request.json(&json!({"user": user}))).await
}

/// Starts a server with the service `bot` and the passwordless user `ann`.
async fn node() -> TestNode {
    let node = TestNode::start().await;
    node.create_user("bot", "service").await;
    node.sql_ok("root", "CREATE USER 'ann' WITH INTERNAL").await;
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_gets_an_access_token_and_nothing_else() {
    let node = node().await;
    let request = node.post(PATH).basic_auth("bot", Some(USER_PASSWORD));
    let request = request.header("x-request-id", "r1");
    let response = TestResponse::of(request.json(&json!({"user": "ann"}))).await;
    let body = response.json();
    let names = Vec::from_iter(body.as_object().unwrap().keys());
    assert_eq!(names.len(), 3, "{body}");
    assert_eq!(body["user"]["id"], "ann");
    chrono::DateTime::parse_from_rfc3339(&field(&response, "expires_at")).unwrap();
    assert_eq!(response.header("set-cookie"), None);

    let (token, node) = (field(&response, "access_token"), node.restart().await);
    assert_eq!(user_or_error_code(&node, &token).await, "ann");
    assert_eq!(refresh(&node, &token).await.status, 401);
    let audited = "SELECT actor_user_id, target, result, ip_address, request_id \
                   FROM system.audit_log WHERE action = 'ISSUE_TOKEN'";
    let line = json!(["bot", "ann", "success", "127.0.0.1", "r1"]);
    assert_eq!(rows(&node, audited).await, json!([line]));

    let mut client = socket(&node, &token).await;
    assert_eq!(log_out(&node, &token).await.status, 200);
    assert_eq!(client.read_until_closed().await.1, CREDENTIALS_ENDED);
    assert_eq!(user_or_error_code(&node, &token).await, INVALID);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_privileged_roles_can_request_tokens_and_only_for_users() {
    let node = node().await;
    let gone = "CREATE USER 'gone' WITH INTERNAL; DROP USER 'gone'";
    node.sql_ok("root", gone).await;
    let (bot, root) = (node.token("bot").await, node.token("root").await);
    let ann = field(&token_for(&node, &root, "ann").await, "access_token");
    for (requester, user, status) in [
        (ann.as_str(), "ann", 403),
        (&ann, "nobody", 403),
        (&bot, "root", 404),
        (&root, "bot", 404),
        (&bot, "gone", 404),
        (&bot, "nobody", 404),
        (&bot, "a/b", 400),
        ("no token", "ann", 401),
    ] {
        let response = token_for(&node, requester, user).await;
        assert_eq!(response.status, status, "{user}: {}", response.text());
    }
    let denied =
        "SELECT count(*) FROM system.audit_log WHERE action = 'ISSUE_TOKEN' AND result = 'denied'";
    assert_eq!(rows(&node, denied).await, json!([["6"]]));

    let by_cookie = node
        .post(PATH)
        .header("cookie", format!("kalamdb_access={bot}"));
    let response = TestResponse::of(by_cookie.json(&json!({"user": "ann"}))).await;
    assert_eq!(response.status, 401);
    let more = json!({"user": "ann", "role": "dba"});
    let response = TestResponse::of(node.post(PATH).bearer_auth(&bot).json(&more)).await;
    assert_eq!(response.status, 400);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_gets_no_tokens_and_acknowledges_nothing_until_it_has_the_grant() {
    let node = node().await;
    let create = format!("CREATE USER tenant WITH PASSWORD '{USER_PASSWORD}' ROLE service");
    node.sql_ok("root", &create).await;
    let key = api_key(&node, "'key' FOR 'tenant'").await;
    let ack = json!({"topic_id": "news", "group_id": "workers", "upto_offset": 9});
    for (path, body) in [
        (PATH, json!({"user": "ann"})),
        (
            "/v1/api/agent/token",
            json!({"user": "ann", "run": "r", "tables": {}}),
        ),
        ("/v1/api/topics/ack", ack),
    ] {
        let response = TestResponse::of(node.post(path).bearer_auth(&key).json(&body)).await;
        assert_eq!(response.status, 403, "{path}");
        assert!(response.text().contains("GRANT IMPERSONATION"), "{path}");
    }
    node.sql_ok("root", "GRANT IMPERSONATION TO tenant").await;
    assert_eq!(token_for(&node, &key, "ann").await.status, 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_revoked_with_its_user_or_its_requester() {
    let node = node().await;
    let unaffected = token_for(&node, &node.token("bot").await, "ann").await;
    let mut unaffected = socket(&node, &field(&unaffected, "access_token")).await;
    for (number, change) in [
        "DROP API KEY 'key#'",
        "ALTER USER 'bot#' SET PASSWORD 'another long one'",
        "ALTER USER 'bot#' SET ROLE dba",
        "REVOKE IMPERSONATION FROM 'bot#'",
        "DROP USER 'bot#'; RESTORE USER 'bot#'",
        "ALTER USER 'user#' SET ROLE service",
        "DROP USER 'user#'",
    ]
    .into_iter()
    .enumerate()
    {
        let named = |text: &str| text.replace('#', &number.to_string());
        let (bot, user) = (named("bot#"), named("user#"));
        node.create_user(&bot, "service").await;
        node.create_user(&user, "user").await;
        let mut requester = vec![api_key(&node, &named("'key#' FOR 'bot#'")).await];
        if !change.contains("API KEY") {
            requester.push(node.token(&bot).await);
        }
        let mut issued = Vec::new();
        for requester in requester {
            let token = field(&token_for(&node, &requester, &user).await, "access_token");
            issued.push((socket(&node, &token).await, token));
        }
        node.sql_ok("root", &named(change)).await;
        for (mut client, token) in issued {
            assert_eq!(
                client.read_until_closed().await.1,
                CREDENTIALS_ENDED,
                "{change}"
            );
            assert_eq!(user_or_error_code(&node, &token).await, INVALID, "{change}");
        }
    }
    assert_eq!(unaffected.query("SELECT 1").await["status"], "success");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_socket_depends_on_its_newest_token() {
    let node = node().await;
    let mut tokens = Vec::new();
    for name in ["'old' FOR 'bot'", "'new' FOR 'root'"] {
        let response = token_for(&node, &api_key(&node, name).await, "ann").await;
        tokens.push(field(&response, "access_token"));
    }
    let mut client = socket(&node, &tokens[0]).await;
    client.authenticate(&tokens[1]).await;
    node.sql_ok("root", "DROP USER 'bot'").await;
    assert_eq!(client.query("SELECT 1").await["status"], "success");
    node.sql_ok("root", "DROP API KEY 'new'").await;
    assert_eq!(client.read_until_closed().await.1, CREDENTIALS_ENDED);
    node.stop().await;
}

async fn create(node: &TestNode, requester: &str, user: &str) -> TestResponse {
    let request = node.post(PATH).bearer_auth(requester);
    TestResponse::of(request.json(&json!({"user": user, "create": true}))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_creates_each_account_under_the_prefix_once() {
    let node = TestNode::start_with(&[("KALAMDB_ACCOUNTS_SERVICE_SIGN_UP_PREFIX", "app:")]).await;
    node.create_user("bot", "service").await;
    let others = "CREATE USER 'ann' WITH INTERNAL; CREATE USER 'app:admin' WITH INTERNAL ROLE dba";
    node.sql_ok("root", others).await;
    let bot = node.token("bot").await;

    let requests = (0..8).map(|_| create(&node, &bot, "app:1"));
    for response in futures::future::join_all(requests).await {
        let token = field(&response, "access_token");
        assert_eq!(user_or_error_code(&node, &token).await, "app:1");
        assert_eq!(response.json()["user"]["role"], "user");
    }
    let audited = "SELECT actor_user_id, target FROM system.audit_log WHERE action = 'SIGN_UP'";
    assert_eq!(rows(&node, audited).await, json!([["bot", "app:1"]]));

    let ann = field(&create(&node, &bot, "ann").await, "access_token");
    for name in ["app:dropped", "app:purged"] {
        assert_eq!(create(&node, &bot, name).await.status, 200);
    }
    let drop = "DROP USER 'app:dropped'; DROP USER 'app:purged' PURGE";
    node.sql_ok("root", drop).await;
    for (requester, user, status) in [
        (&ann, "app:2", 403),
        (&bot, "ben", 403),
        (&bot, "APP:2", 403),
        (&bot, "app:", 403),
        (&bot, "app:admin", 404),
        (&bot, "app:dropped", 404),
        (&bot, "app:purged", 404),
    ] {
        let response = create(&node, requester, user).await;
        assert_eq!(response.status, status, "{user}: {}", response.text());
    }
    assert_eq!(token_for(&node, &bot, "app:2").await.status, 404);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_creates_no_account_by_default() {
    let node = node().await;
    let response = create(&node, &node.token("bot").await, "app:1").await;
    assert_eq!(response.status, 403);
    assert!(response.text().contains("accounts.service_sign_up_prefix"));
    node.stop().await;
}

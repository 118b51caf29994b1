//! API keys: where they are accepted, how they are revoked, and that they are never stored or logged.

use std::path::Path;

use chrono::{TimeDelta, Utc};
use kalam_link::{Auth, Client as Link};
use serde_json::json;

use super::user_tokens::token_for;
use super::{
    CREDENTIALS_ENDED, INVALID, api_key, field, log_out, me, refresh, rows, socket,
    user_or_error_code,
};
use crate::harness::{ServerProcess, TestNode, TestResponse};
use crate::ws::test_client::Client;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_works_wherever_a_token_does() {
    let node = TestNode::start().await;
    node.create_user("bot", "service").await;
    node.sql_ok("root", "CREATE TABLE notes (id INT PRIMARY KEY)")
        .await;
    let key = api_key(&node, "'k' FOR 'bot'").await;
    let node = node.restart().await;
    assert_eq!(user_or_error_code(&node, &key).await, "bot");
    assert_eq!(me(&node, &key).await.json()["user"]["role"], "service");
    for response in [refresh(&node, &key).await, log_out(&node, &key).await] {
        assert_eq!(response.status, 401);
        assert!(field(&response, "message").contains("DROP API KEY"));
    }
    let mut on_upgrade = Client::connect(&node.url(), "", Some(&key)).await;
    assert_eq!(on_upgrade.next().await["user_id"], "bot");

    let link = Link::builder(node.url()).auth(Auth::jwt(&key));
    let link = link.build().unwrap();
    link.query("INSERT INTO notes VALUES (1)", &[])
        .await
        .unwrap();
    link.query_over_socket("SELECT * FROM notes", &[])
        .await
        .unwrap();
    link.close().await;

    let (known, secret) = key.rsplit_once('_').unwrap();
    for wrong in [
        format!("{known}_{}", "0".repeat(secret.len())),
        format!("{known}_"),
        format!("{key}0"),
        known.to_owned(),
        "kalam_".to_owned(),
    ] {
        assert_eq!(user_or_error_code(&node, &wrong).await, INVALID, "{wrong}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropping_a_key_permanently_revokes_only_that_key() {
    let node = TestNode::start().await;
    node.create_user("bot", "service").await;
    let key = api_key(&node, "'k' FOR 'bot'").await;
    let other = api_key(&node, "'other' FOR 'bot'").await;
    let (mut ending, mut staying) = (socket(&node, &key).await, socket(&node, &other).await);
    node.sql_ok("root", "DROP API KEY 'k'").await;
    assert_eq!(ending.read_until_closed().await.1, CREDENTIALS_ENDED);
    assert_eq!(staying.query("SELECT 1").await["status"], "success");
    api_key(&node, "'k' FOR 'bot'").await;
    assert_eq!(user_or_error_code(&node, &key).await, INVALID);
    assert_eq!(user_or_error_code(&node, &other).await, "bot");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changing_an_account_revokes_its_keys() {
    let node = TestNode::start().await;
    for (user, change) in [
        ("a", "ALTER USER 'a' SET PASSWORD 'another long one'"),
        ("b", "ALTER USER 'b' SET ROLE dba"),
        ("c", "DROP USER 'c'; RESTORE USER 'c'"),
    ] {
        node.create_user(user, "service").await;
        let key = api_key(&node, &format!("'{user}' FOR '{user}'")).await;
        let mut client = socket(&node, &key).await;
        node.sql_ok("root", change).await;
        assert_eq!(
            client.read_until_closed().await.1,
            CREDENTIALS_ENDED,
            "{change}"
        );
        assert_eq!(user_or_error_code(&node, &key).await, INVALID, "{change}");
    }
    node.stop().await;
}

/// This includes the sockets of clients that do not support token renewal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn key_expiry_also_expires_its_tokens_and_sockets() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let end = (Utc::now() + TimeDelta::seconds(5)).to_rfc3339();
    let key = api_key(&node, &format!("'k' FOR 'root' EXPIRES '{end}'")).await;
    let token = field(&token_for(&node, &key, "ann").await, "access_token");
    for mut client in [socket(&node, &key).await, socket(&node, &token).await] {
        assert_eq!(client.read_until_closed().await.1, CREDENTIALS_ENDED);
    }
    for expired in [key, token] {
        assert_eq!(user_or_error_code(&node, &expired).await, "TOKEN_EXPIRED");
    }
    let status = rows(&node, "SELECT status FROM system.api_keys").await;
    assert_eq!(status, json!([["expired"]]));
    node.stop().await;
}

fn is_in_files(dir: &Path, text: &str) -> bool {
    std::fs::read_dir(dir).unwrap().any(|entry| {
        let path = entry.unwrap().path();
        if path.is_dir() {
            return is_in_files(&path, text);
        }
        String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).contains(text)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_is_shown_once_and_written_nowhere() {
    let server = ServerProcess::start(&[("KALAMDB_LOG_LEVEL", "trace")]).await;
    let post = async |path: &str, token: &str, body| {
        let request = server.client().post(format!("{}{path}", server.url()));
        TestResponse::of(request.bearer_auth(token).json(&body)).await
    };
    let create = json!({"sql": "CREATE API KEY 'k' FOR 'root'", "request_id": "once"});
    let created = post("/v1/api/sql", server.token(), create.clone())
        .await
        .json();
    let key = created["results"][0]["rows"][0][2].as_str().unwrap();
    let (known, secret) = key.rsplit_once('_').unwrap();

    server.sql_ok("CREATE USER 'ann' WITH INTERNAL").await;
    let issued = post("/v1/api/auth/token", key, json!({"user": "ann"})).await;
    let token = field(&issued, "access_token");
    let repeated = post("/v1/api/sql", key, create).await;
    assert_eq!(repeated.code(), "ALREADY_EXISTS");
    let mut output = repeated.text().to_owned();
    for sql in [
        &format!("DROP API KEY '{key}'"),
        "SHOW API KEYS",
        "SELECT * FROM system.api_keys",
        "SELECT * FROM system.audit_log",
        "SELECT * FROM system.server_logs",
    ] {
        output += &server.sql(sql).await.to_string();
    }
    output += &server.log();
    let id = known.trim_start_matches("kalam_");
    assert!(output.contains(id) && is_in_files(&server.data(), id));
    for hidden in [secret, &token] {
        assert!(!output.contains(hidden), "{output}");
        assert!(!is_in_files(&server.data(), hidden));
    }
    server.stop().await;
}

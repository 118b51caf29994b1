//! Agent tokens, their journal and UNDO RUN.

mod model;
mod random_histories;
mod random_runs;
mod tokens;
mod undo;

use serde_json::{Value, json};

use crate::harness::{TestNode, TestResponse};

pub const JOURNAL: &str = include_str!("../../../link-ts/agent/migration.sql");

/// Starts a server with the journal, the schema and the user `ann`.
async fn start(schema: &str) -> TestNode {
    let node = TestNode::start().await;
    node.sql_ok("root", &format!("{JOURNAL}{schema}")).await;
    node.create_user("ann", "user").await;
    node
}

/// Requests a token as root. `request` adds to or replaces the user `ann` and the run `r`.
async fn request_token(node: &TestNode, mut request: Value) -> Value {
    let fields = request.as_object_mut().unwrap();
    fields.entry("user").or_insert(json!("ann"));
    fields.entry("run").or_insert(json!("r"));
    post(
        node,
        "/v1/api/agent/token",
        &node.token("root").await,
        &request,
    )
    .await
}

async fn token(node: &TestNode, request: Value) -> String {
    let response = request_token(node, request).await;
    let token = response["token"].as_str();
    token.unwrap_or_else(|| panic!("{response}")).to_owned()
}

async fn run(node: &TestNode, token: &str, sql: &str) -> Value {
    post(node, "/v1/api/agent/sql", token, &json!({"sql": sql})).await
}

async fn run_ok(node: &TestNode, token: &str, sql: &str) -> Value {
    let response = run(node, token, sql).await;
    assert_eq!(response["status"], "success", "{sql}: {response}");
    response
}

async fn post(node: &TestNode, path: &str, token: &str, body: &Value) -> Value {
    let request = node.post(path).bearer_auth(token).json(body);
    TestResponse::of(request).await.json()
}

async fn rows(node: &TestNode, sql: &str) -> Value {
    node.sql_ok("ann", sql).await["results"][0]["rows"].take()
}

#[track_caller]
fn assert_fails(response: &Value, code: &str, words: &str) {
    let error = &response["error"];
    let has_words = (error["message"].as_str()).is_some_and(|message| message.contains(words));
    assert!(error["code"] == code && has_words, "{response}");
}

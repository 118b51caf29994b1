//! Aliases and expressions in the select list of a live query that is evaluated one row at a time.

use serde_json::{Value, json};

use super::{TYPING, board, ids, keys, post, prepared, root, selected};
use crate::text_generator::SeededRng;
use crate::ws::client_rows::ClientRows;
use crate::ws::test_client::{Client, InitialSnapshot};

const SHOUTED: &str = "SELECT id AS post, upper(body) AS body, n + 1 AS later FROM app.board";
const RATIO: &str = "SELECT id, 60 / n AS ratio FROM app.board";

async fn subscribe_with_params(client: &mut Client, sql: &str, params: Value) -> InitialSnapshot {
    let subscription = json!({"id": "s", "sql": sql, "params": params, "options": {}});
    client
        .send(json!({"type": "subscribe", "subscription": subscription}))
        .await;
    client.load("s").await
}

async fn check_ratio_failed(client: &mut Client, id: &str) {
    let error = client.error_of(id).await;
    assert_eq!(error["code"], "SUBSCRIPTION_FAILED", "{error}");
    assert_eq!(error["message"], "column 'ratio': division by zero");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_types_and_values_equal_those_of_a_query() {
    let node = board().await;
    post(&node, 1..=3).await;
    let mut client = Client::open(&node, "root").await;
    for item in [
        "body AS title",
        "upper(body)",
        "n * 0.5 AS half",
        "id + n AS total",
        "CAST(n AS TEXT) || '!' AS loud",
        "CASE WHEN n > 1 THEN body END AS late",
        "n > 1 AS is_late",
        "CURRENT_USER() AS me",
        "_seq AS revision",
    ] {
        let sql = format!("SELECT id, {item} FROM app.board ORDER BY id");
        let load = client.subscribe("s", &sql).await;
        assert_eq!(load.ack.get("limit"), None, "{item} is not re-executed");
        let result = &node.sql_ok("root", &sql).await["results"][0];
        let (field, expected) = (&load.ack["schema"][1], &result["schema"][1]);
        assert_eq!(field["name"], expected["name"], "{item}");
        assert_eq!(field["data_type"], expected["data_type"], "{item}");
        let rows = result["rows"].as_array().unwrap();
        let values: Vec<Value> = rows.iter().map(|row| row[1].clone()).collect();
        let name = field["name"].as_str().unwrap();
        assert_eq!(load.column(name), values, "{item}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_changes_and_resumes_use_the_aliases() {
    let node = board().await;
    post(&node, 1..=2).await;
    let mut client = Client::open(&node, "root").await;
    let load = client.subscribe("s", SHOUTED).await;
    assert_eq!(load.ack["key"][0]["name"], "post");
    assert_eq!(keys(&load.rows[0]), ["_seq", "body", "later", "post"]);

    root(&node, "UPDATE app.board SET body = 'new' WHERE id = 1").await;
    root(&node, "DELETE FROM app.board WHERE id = 2").await;
    let changes = client.changes("s", 2).await;
    assert_eq!(changes[0]["old_values"][0]["body"], "ROW 1");
    assert_eq!(changes[0]["rows"][0]["body"], "NEW");
    assert_eq!(changes[1]["old_values"][0]["post"], "2");

    let options = json!({"from": load.last_seq()});
    let resumed = client.subscribe_with("r", SHOUTED, options).await;
    assert_eq!(resumed.column("body"), [json!("NEW")]);
    assert_eq!(resumed.changes[0]["old_values"][0]["post"], "2");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn computed_bytes_have_the_requested_encoding() {
    let node = board().await;
    let token = node.token("root").await;
    let query = "?bytes=base64";
    let mut base64 = Client::connect(&node.url(), query, Some(&token)).await;
    assert_eq!(base64.next().await["type"], "auth_success");
    let mut clients = [
        (base64, json!("+/8=")),
        (Client::open(&node, "root").await, json!([251, 255])),
    ];
    for (client, _) in &mut clients {
        let sql = "SELECT X'fbff' AS data FROM app.board";
        client.subscribe("s", sql).await;
    }
    post(&node, [1]).await;
    for (client, expected) in &mut clients {
        let change = client.next_typed("s", "change").await;
        assert_eq!(change["rows"][0]["data"], *expected);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscribers_of_one_text_get_their_own_parameters_and_user() {
    let node = board().await;
    node.create_user("alice", "user").await;
    let sql = "SELECT id, concat(CURRENT_USER(), CAST($1 AS TEXT)) AS tag FROM app.board";
    let mut clients = Vec::new();
    for (user, mark) in [("root", "!"), ("root", "!"), ("root", "?"), ("alice", "!")] {
        let mut client = Client::open(&node, user).await;
        subscribe_with_params(&mut client, sql, json!([mark])).await;
        clients.push((client, format!("{user}{mark}")));
    }
    post(&node, [1]).await;
    for (client, tag) in &mut clients {
        let change = client.next_typed("s", "change").await;
        assert_eq!(change["rows"][0]["tag"], *tag);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_window_equals_its_query_under_random_writes() {
    let node = board().await;
    post(&node, 1..=80).await;
    root(&node, "STORAGE FLUSH TABLE app.board").await;
    let sql = "SELECT n AS id, upper(body) AS body FROM app.board ORDER BY id DESC LIMIT 3";
    let mut client = Client::open(&node, "root").await;
    let load = client.subscribe("s", sql).await;
    assert_eq!(load.ack["key"][0]["name"], "_key_1");
    assert_eq!(load.ack["order_by"][0]["column"], "id");
    let mut rows = ClientRows::new("s", &load);
    let mut rng = SeededRng::seeded(7);
    for round in 0..20 {
        let (id, n) = (rng.below(80), rng.below(100));
        let write = match round % 5 {
            // Removes all rows that the window keeps, so that it is read again.
            2 => format!(
                "UPDATE app.board SET n = n - 100 WHERE n > {}",
                30 - round * 5
            ),
            3 => format!("DELETE FROM app.board WHERE id = {id}"),
            _ => format!("UPDATE app.board SET n = {n}, body = 'v{round}' WHERE id = {id}"),
        };
        root(&node, &write).await;
    }
    root(&node, "INSERT INTO app.board VALUES (99, 'last', 999)").await;
    let sql = "SELECT n, upper(body) FROM app.board ORDER BY n DESC, id LIMIT 3";
    let expected = selected(&node, sql).await;
    rows.follow(&mut client, &["id", "body"], &expected).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_expression_closes_only_the_subscriptions_that_need_the_row() {
    let node = board().await;
    post(&node, 1..=3).await;
    let mut client = Client::open(&node, "root").await;
    client.subscribe("all", RATIO).await;
    let filtered = format!("{RATIO} WHERE n <> 0");
    client.subscribe("filtered", &filtered).await;
    let top = format!("{RATIO} ORDER BY n DESC LIMIT 1");
    let mut window = ClientRows::new("top", &client.subscribe("top", &top).await);

    root(&node, "UPDATE app.board SET n = 0 WHERE id = 3").await;
    check_ratio_failed(&mut client, "all").await;
    let left = client.next_typed("filtered", "change").await;
    assert_eq!(left["old_values"][0]["ratio"], "20");
    window.follow(&mut client, &["id"], &json!([["2"]])).await;
    client.request("again", RATIO, json!({})).await;
    check_ratio_failed(&mut client, "again").await;

    root(&node, "DELETE FROM app.board WHERE id < 3").await;
    let is_error = |message: &Value| message["type"] == "error";
    assert_eq!(client.next_where(is_error).await["subscription_id"], "top");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_version_that_fails_does_not_close_the_subscription() {
    let node = board().await;
    post(&node, [0]).await;
    let mut client = Client::open(&node, "root").await;
    client
        .subscribe_with("s", RATIO, json!({"last_rows": 0}))
        .await;
    root(&node, "UPDATE app.board SET n = 2 WHERE id = 0").await;
    let change = client.next_typed("s", "change").await;
    assert_eq!(change["rows"][0]["ratio"], "30");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i16_an_expression_never_sees_a_hidden_row() {
    let node = prepared(&[
        "CREATE TABLE app.board (id BIGINT PRIMARY KEY, body TEXT, n INT) WITH (TYPE='SHARED')",
        "CREATE POLICY nonzero ON app.board FOR SELECT USING (n <> 0)",
    ])
    .await;
    node.create_user("alice", "user").await;
    post(&node, 0..=1).await;
    let mut alice = Client::open(&node, "alice").await;
    assert_eq!(alice.subscribe("s", RATIO).await.column("id"), ids([1]));
    root(&node, "UPDATE app.board SET n = 0 WHERE id = 1").await;
    root(&node, "UPDATE app.board SET n = 2 WHERE id = 0").await;
    let changes = alice.changes("s", 2).await;
    assert_eq!(changes[0]["change_type"], "delete");
    assert_eq!(changes[1]["rows"][0]["ratio"], "30");
    alice.assert_quiet().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_and_system_tables_support_expressions() {
    let node = prepared(&[TYPING]).await;
    let mut client = Client::open(&node, "root").await;
    let sql = "SELECT upper(user_id) AS who FROM system.users WHERE user_id = 'root'";
    let load = client.subscribe("users", sql).await;
    assert_eq!(load.column("who"), [json!("ROOT")]);
    let sql = "SELECT upper(what) AS what FROM app.typing";
    client.subscribe("typing", sql).await;
    root(&node, "INSERT INTO app.typing VALUES ('hi')").await;
    let change = client.next_typed("typing", "change").await;
    assert_eq!(change["rows"][0]["what"], "HI");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn computed_values_count_towards_the_size_of_a_batch() {
    let node = board().await;
    post(&node, 1..=3).await;
    let mut client = Client::open(&node, "root").await;
    for order in ["", "ORDER BY n"] {
        let sql = format!("SELECT repeat(body, 120000) AS large FROM app.board {order}");
        let load = client.subscribe("s", &sql).await;
        assert_eq!((load.rows.len(), load.batches.len()), (3, 3), "{order}");
    }
    node.stop().await;
}

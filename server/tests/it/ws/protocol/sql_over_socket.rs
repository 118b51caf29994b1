//! SQL over the socket, whose result is the HTTP envelope plus an id.

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use super::{BOARD, NOTES, board, ids, keys, post, prepared, selected};
use crate::harness::poll_pause;
use crate::ws::test_client::{Client, is_type};
use crate::ws::wait_for_metric;

/// Zeroes `took`, which differs on every request.
fn without_took(mut response: Value) -> Value {
    assert!(response["took"].is_number(), "{response}");
    response["took"] = json!(0);
    response
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_match_those_of_http_plus_an_id() {
    let node = board().await;
    post(&node, 1..=3).await;
    node.create_user("alice", "user").await;
    for user in ["root", "alice"] {
        let mut client = Client::open(&node, user).await;
        for body in [
            json!({"sql": "SELECT * FROM app.board ORDER BY id"}),
            json!({"sql": "SELECT id FROM board ORDER BY id", "namespace_id": "app"}),
            json!({"sql": "SELECT body FROM app.board WHERE id = $1 AND n = $2", "params": ["2", 2]}),
            json!({"sql": "SELECT CURRENT_USER()"}),
            json!({"sql": "SELECT 1; SELECT 2"}),
            json!({"sql": "SELECT 1; SELECT * FROM app.absent; SELECT 2"}),
            json!({"sql": "SELECT 1; SELECT 2", "params": [1]}),
            json!({"sql": "SELECT * FROM app.absent"}),
            json!({"sql": "SELECT"}),
            json!({"sql": ""}),
            json!({"sql": "SELECT 1 / 0"}),
            json!({"sql": "INSERT INTO app.board (id) VALUES (1)"}),
            json!({"sql": "UPDATE app.board SET n = n WHERE id = 2 RETURNING id, n"}),
            json!({"sql": "CREATE NAMESPACE app"}),
            json!({"sql": "SELECT * FROM board", "namespace_id": "no_such"}),
        ] {
            let http = without_took(node.post_sql(user, &body).await);
            let mut message = body.clone();
            message["type"] = json!("query");
            message["id"] = json!("the id");
            client.send(message).await;
            let response = client.next().await;
            assert!(is_type(&response, "query_result"), "{body}: {response}");
            let mut response = without_took(response);
            assert_eq!(response["id"], "the id", "{body}");
            let object = response.as_object_mut().unwrap();
            object.remove("type");
            object.remove("id");
            assert_eq!(response, http, "{body}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_has_the_fields_of_the_envelope() {
    let node = board().await;
    let mut client = Client::open(&node, "root").await;
    let response = client.query("SELECT 1").await;
    assert_eq!(keys(&response), ["id", "results", "status", "took", "type"]);
    let response = client.query("SELECT * FROM app.absent").await;
    assert_eq!(
        keys(&response),
        ["error", "id", "results", "status", "took", "type"]
    );
    assert_eq!(response["error"]["code"], "TABLE_NOT_FOUND");
    client.assert_quiet().await;
    node.stop().await;
}

/// The number as written has more digits than the parsed message keeps.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decimal_rejects_a_number_that_json_has_rounded() {
    let table =
        "CREATE TABLE app.sums (id BIGINT PRIMARY KEY, total DECIMAL(20,3)) WITH (TYPE='SHARED')";
    let node = prepared(&[table]).await;
    let mut client = Client::open(&node, "root").await;
    for (param, code) in [
        ("99999999999999.999", json!("INVALID_PARAMETER")),
        ("1e14", Value::Null),
    ] {
        let sql = "INSERT INTO app.sums VALUES (1, $1)";
        let text = format!(r#"{{"type":"query","id":"q","sql":"{sql}","params":[{param}]}}"#);
        client.send_frame(Message::text(text)).await;
        let response = client.next().await;
        assert_eq!(response["error"]["code"], code, "{response}");
    }
    let sql = "INSERT INTO app.sums VALUES (2, 99999999999999.999)";
    node.sql_ok("root", sql).await;
    let sql = "SELECT id FROM app.sums WHERE total = $1";
    let text = format!(
        r#"{{"type":"subscribe","subscription":{{"id":"s","sql":"{sql}","params":[99999999999999.999]}}}}"#
    );
    client.send_frame(Message::text(text)).await;
    assert_eq!(client.load("s").await.column("id"), ids([2]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_of_many_statements_gets_one_result() {
    let node = board().await;
    let mut client = Client::open(&node, "root").await;
    for n in 0..100 {
        let sql = format!("INSERT INTO app.board (id, n) VALUES ({n}, {n})");
        client
            .send(json!({"type": "query", "id": n.to_string(), "sql": sql}))
            .await;
    }
    let mut response_ids = Vec::new();
    for _ in 0..100 {
        let response = client.next().await;
        assert_eq!(response["status"], "success", "{response}");
        response_ids.push(response["id"].as_str().unwrap().parse::<u32>().unwrap());
    }
    response_ids.sort_unstable();
    assert_eq!(response_ids, (0..100).collect::<Vec<u32>>());
    assert_eq!(
        selected(&node, "SELECT count(*) FROM app.board").await,
        json!([["100"]])
    );
    client.assert_quiet().await;
    node.stop().await;
}

/// A slow statement blocks neither other statements nor changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_statement_blocks_nothing_else() {
    let settings = [("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "3600000")];
    let node = super::prepared_with(&settings, &[BOARD]).await;
    let mut client = Client::open(&node, "root").await;
    client.subscribe("s", "SELECT * FROM app.board").await;
    let endless =
        "WITH RECURSIVE t AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM t) SELECT count(*) FROM t";
    client
        .send(json!({"type": "query", "id": "endless", "sql": endless}))
        .await;
    post(&node, [1]).await;
    let change = client.next_typed("s", "change").await;
    assert_eq!(change["rows"][0]["id"], "1");
    client.ping().await;
    let response = client.query("SELECT count(*) FROM app.board").await;
    assert_eq!(response["results"][0]["rows"], json!([["1"]]));
    // The disconnect must cancel the statement, or the server would not shut down.
    drop(client);
    wait_for_metric(&node, "kalamdb_sql_running", |running| running == 0.0).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_write_is_executed_once() {
    let node = board().await;
    let mut client = Client::open(&node, "root").await;
    let insert = "INSERT INTO app.board (id) VALUES (1)";
    let once = json!({"request_id": "once"});
    let first = without_took(client.query_with(insert, once.clone()).await);
    let mut second = without_took(client.query_with(insert, once).await);
    second["id"] = first["id"].clone();
    assert_eq!(first["status"], "success", "{first}");
    assert_eq!(first, second);
    let third = client.query_with(insert, json!({})).await;
    assert_eq!(third["error"]["code"], "CONSTRAINT_VIOLATION");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_have_the_permissions_of_the_socket() {
    let node = prepared(&[NOTES]).await;
    node.create_user("alice", "user").await;
    let mut client = Client::open(&node, "alice").await;
    client
        .query("INSERT INTO app.notes (id, body) VALUES (1, 'mine')")
        .await;
    let response = client.query("CREATE NAMESPACE mine").await;
    assert_eq!(response["error"]["code"], "PERMISSION_DENIED");
    let response = client.query("SELECT body FROM app.notes").await;
    assert_eq!(response["results"][0]["rows"], json!([["mine"]]));
    assert_eq!(response["results"][0]["as_user"], "alice");
    assert_eq!(
        selected(&node, "SELECT body FROM app.notes").await,
        json!([])
    );
    node.stop().await;
}

/// The result is larger than the limit for client messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_results_arrive_complete() {
    let node = board().await;
    let mut client = Client::open(&node, "root").await;
    let response = client.query("SELECT repeat('x', 3000000)").await;
    let text = response["results"][0]["rows"][0][0].as_str().unwrap();
    assert_eq!(text.len(), 3_000_000);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_presence_insert_that_is_retried_on_a_new_socket_belongs_to_that_socket() {
    retry_presence_insert("INSERT INTO app.online VALUES ('home') RETURNING _seq").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_presence_insert_after_another_write_in_with_belongs_to_the_new_socket() {
    let sql = "WITH away AS (INSERT INTO app.away VALUES ('shop'))
        INSERT INTO app.online VALUES ('home') RETURNING _seq";
    retry_presence_insert(sql).await;
}

async fn retry_presence_insert(sql: &str) {
    let table =
        "CREATE STREAM TABLE app.online (page TEXT) WITH (TTL_SECONDS=600, ON_DISCONNECT='DELETE')";
    let node = prepared(&[table, &table.replace("online", "away")]).await;
    let insert = async |client: &mut Client| {
        let response = client.query_with(sql, json!({"request_id": "enter"})).await;
        assert_eq!(response["status"], "success", "{response}");
        response["results"][0]["rows"].clone()
    };
    let (mut old, mut new) = (
        Client::open(&node, "root").await,
        Client::open(&node, "root").await,
    );
    let first = insert(&mut old).await;
    let second = insert(&mut new).await;
    assert_ne!(first, second);
    assert_eq!(insert(&mut new).await, second);
    drop(old);
    while node.sql_ok("root", "SELECT _seq FROM app.online").await["results"][0]["rows"] != second {
        poll_pause().await;
    }
    node.stop().await;
}

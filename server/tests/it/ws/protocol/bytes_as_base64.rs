//! BYTES as base64, over HTTP and WebSocket. Only clients that request it receive it.

use serde_json::{Value, json};

use super::{prepared, root};
use crate::harness::{TestNode, TestResponse};
use crate::ws::test_client::Client;

const FILES: &str = "CREATE TABLE app.files (k BYTES PRIMARY KEY, data BYTES)";
const BASE64: &str = "application/json; bytes=base64";

async fn files() -> TestNode {
    let insert = "INSERT INTO app.files VALUES (X'01', X'fbff'), (X'02', NULL), (X'03', X'')";
    prepared(&[FILES, insert]).await
}

async fn accepting(node: &TestNode, accept: &str, sql: &str) -> TestResponse {
    let request = node.sql_request("root", &json!({"sql": sql})).await;
    TestResponse::of(request.header("accept", accept)).await
}

fn rows(response: &Value) -> &Value {
    assert_eq!(response["status"], "success", "{response}");
    &response["results"][0]["rows"]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_result_has_the_requested_encoding() {
    let node = files().await;
    for sql in [
        "SELECT data FROM app.files WHERE k = X'01'",
        "SELECT data FROM app.files ORDER BY k LIMIT 1",
        "SELECT a.data FROM app.files a JOIN app.files b ON a.k = b.k ORDER BY a.k LIMIT 1",
        "UPDATE app.files SET data = X'fbff' WHERE k = X'01' RETURNING data",
    ] {
        let response = accepting(&node, BASE64, sql).await.json();
        assert_eq!(*rows(&response), json!([["+/8="]]), "{sql}");
        let response = node.sql("root", sql).await;
        assert_eq!(*rows(&response), json!([[[251, 255]]]), "{sql}");
    }
    let all = "SELECT data FROM app.files ORDER BY k";
    let lines = accepting(&node, "application/x-ndjson;bytes=base64", all).await;
    assert_eq!(lines.text(), "[\"+/8=\"]\n[null]\n[\"\"]\n");
    let nested = "SELECT array_agg(data) FROM app.files WHERE k = X'01'";
    let response = accepting(&node, BASE64, nested).await.json();
    assert_eq!(*rows(&response), json!([[[[251, 255]]]]));
    let unknown = accepting(&node, "application/json; bytes=hex", all).await;
    assert_eq!(unknown.status_and_code(), (400, "INVALID_INPUT".to_owned()));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_base64_parameter_passes_through_coalesce_and_case() {
    let node = files().await;
    for value in [
        "COALESCE($1, data)",
        "CASE WHEN data IS NOT NULL THEN $1 ELSE data END",
        "CASE WHEN data IS NOT NULL THEN $1 END",
    ] {
        let sql = format!("UPDATE app.files SET data = {value} WHERE k = X'01' RETURNING data");
        let response = node.sql_params("root", &sql, json!(["AQID"])).await;
        assert_eq!(*rows(&response), json!([[[1, 2, 3]]]), "{value}");
        let response = node.sql_params("root", &sql, json!(["no base64"])).await;
        assert_eq!(response["status"], "error", "{value}");
    }
    let literal = "UPDATE app.files SET data = 'AQID' WHERE k = $1";
    root(&node, "INSERT INTO app.files (k) VALUES (X'010203')").await;
    let response = node.sql_params("root", literal, json!(["AQID"])).await;
    assert_eq!(response["status"], "error", "text is still no BYTES value");
    node.stop().await;
}

fn authenticate(token: &str, bytes: &str) -> Value {
    json!({"type": "authenticate", "method": "jwt", "token": token, "bytes": bytes})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscribers_of_one_query_each_get_their_own_encoding() {
    let node = files().await;
    let token = node.token("root").await;
    let mut in_band = Client::connect(&node.url(), "", None).await;
    in_band.send(authenticate(&token, "base64")).await;
    assert_eq!(in_band.next().await["type"], "auth_success");
    let query = "?bytes=base64";
    let mut on_upgrade = Client::connect(&node.url(), query, Some(&token)).await;
    assert_eq!(on_upgrade.next().await["type"], "auth_success");
    let mut clients = [
        (in_band, json!(["+/8=", "AA==", "Ag=="])),
        (on_upgrade, json!(["+/8=", "AA==", "Ag=="])),
        (
            Client::open(&node, "root").await,
            json!([[251, 255], [0], [2]]),
        ),
    ];
    let all = "SELECT * FROM app.files";
    let window = "SELECT * FROM app.files ORDER BY k LIMIT 1";
    let mut seq = 0;
    for (client, cells) in &mut clients {
        let load = client.subscribe("all", all).await;
        assert_eq!(load.rows[0]["data"], cells[0]);
        seq = load.last_seq();
        assert_eq!(
            client.subscribe("window", window).await.rows[0]["data"],
            cells[0]
        );
        assert_eq!(rows(&client.query(window).await)[0][1], cells[0]);
    }
    root(&node, "UPDATE app.files SET data = X'00' WHERE k = X'01'").await;
    root(&node, "DELETE FROM app.files WHERE k = X'02'").await;
    for (client, cells) in &mut clients {
        for id in ["all", "window"] {
            let change = client.next_typed(id, "change").await;
            assert_eq!(change["old_values"][0]["data"], cells[0], "{id}");
            assert_eq!(change["rows"][0]["data"], cells[1], "{id}");
        }
        let options = json!({"from": seq});
        let resumed = client.subscribe_with("resumed", all, options).await;
        let mut deletes = resumed.changes;
        if deletes.is_empty() {
            deletes = client.changes("resumed", 1).await;
        }
        assert_eq!(deletes[0]["old_values"][0]["k"], cells[2]);
    }

    let mut unknown = Client::connect(&node.url(), "", None).await;
    unknown.send_unchecked(authenticate(&token, "hex")).await;
    assert_eq!(unknown.next().await["code"], "PROTOCOL");
    node.stop().await;
}

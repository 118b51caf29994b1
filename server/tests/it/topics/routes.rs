//! The `/v1/api/topics/*` routes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{group_columns, start, until_group_has, write};
use crate::harness::{TestNode, TestResponse};

pub(super) async fn post(node: &TestNode, user: &str, route: &str, body: &Value) -> (u16, Value) {
    let request = node.post(&format!("/v1/api/topics/{route}"));
    let response = TestResponse::of(request.bearer_auth(node.token(user).await).json(body)).await;
    (response.status, response.json())
}

fn consume(start: Value, timeout_seconds: u32) -> Value {
    json!({"topic_id": "ai.news", "group_id": "g", "start": start, "limit": 2, "partition_id": 0,
        "timeout_seconds": timeout_seconds})
}

pub(super) fn ack(upto_offset: u64) -> Value {
    json!({"topic_id": "ai.news", "group_id": "g", "partition_id": 0, "upto_offset": upto_offset})
}

/// Returns the offsets of the messages, `next_offset` and `has_more`.
fn outline(response: &Value) -> Value {
    let messages = response["messages"].as_array().unwrap();
    let offsets = Value::from_iter(messages.iter().map(|message| message["offset"].clone()));
    json!([offsets, response["next_offset"], response["has_more"]])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_polls_and_acknowledges_up_to_an_offset() {
    let node = start().await;
    write(&node, 0, &["ann", "ann", "ann"]).await;
    let earliest = consume(json!("Earliest"), 0);
    let (status, first) = post(&node, "bot", "consume", &earliest).await;
    assert_eq!((status, outline(&first)), (200, json!([[0, 1], 2, true])));
    let mut message = first["messages"][0].clone();
    let payload = STANDARD.decode(message["payload"].take().as_str().unwrap());
    let row: Value = serde_json::from_slice(&payload.unwrap()).unwrap();
    assert_eq!(
        (&row["id"], &row["body"]),
        (&json!(0), &json!("note of ann"))
    );
    assert!(message["timestamp_ms"].take().is_u64());
    assert!(message["incarnation"].take().is_u64());
    let rest = json!({"topic_id": "ai.news", "partition_id": 0, "offset": 0, "payload": null,
        "key": "{\"id\":0}", "timestamp_ms": null, "user": "ann", "op": "Insert", "incarnation": null});
    assert_eq!(message, rest);

    let (_, second) = post(&node, "bot", "consume", &earliest).await;
    assert_eq!(outline(&second), json!([[2], 3, false]));
    let (_, third) = post(&node, "bot", "consume", &earliest).await;
    assert_eq!(outline(&third), json!([[], 3, false]));
    let acknowledged = json!({"success": true, "acknowledged_offset": 1});
    assert_eq!(
        post(&node, "bot", "ack", &ack(1)).await,
        (200, acknowledged)
    );
    assert_eq!(post(&node, "bot", "ack", &ack(0)).await.0, 200);
    assert_eq!(
        group_columns(&node, "lag, in_flight").await,
        json!(["1", "1"])
    );

    let node = node.restart().await;
    let (_, again) = post(&node, "bot", "consume", &earliest).await;
    assert_eq!(outline(&again), json!([[2], 3, false]));
    let reading = json!({"topic_id": "ai.news", "start": {"Offset": 1}, "limit": 1});
    let (_, read) = post(&node, "bot", "consume", &reading).await;
    assert_eq!(outline(&read), json!([[1], 2, true]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_a_consumer_acknowledges_only_the_messages_that_it_has_received() {
    let node = start().await;
    write(&node, 0, &["ann", "ann", "bob", "bob", "bob", "bob"]).await;
    let (socket, earliest) = (super::connect(&node).await, consume(json!("Earliest"), 0));
    assert_eq!(super::consume_offsets(&socket, "LIMIT 1").await, [0]);
    for offsets in [[2, 3], [4, 5]] {
        let (_, response) = post(&node, "bot", "consume", &earliest).await;
        assert_eq!(outline(&response)[0], json!(offsets));
    }
    for _ in 0..2 {
        assert_eq!(post(&node, "bot", "ack", &ack(5)).await.1["success"], true);
        assert_eq!(group_columns(&node, "lag").await, json!(["4"]));
    }
    super::report(&socket, "ACK", "UPTO OFFSET 0").await;
    post(&node, "bot", "ack", &ack(3)).await;
    assert_eq!(super::consume_offsets(&socket, "").await, [1]);
    assert_eq!(group_columns(&node, "lag").await, json!(["1"]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payload_names_its_table_and_says_whether_the_row_was_deleted() {
    let node = start().await;
    let changes = "ALTER TOPIC ai.news ADD SOURCE ai.notes ON UPDATE WITH (payload = 'diff');
        ALTER TOPIC ai.news ADD SOURCE ai.notes ON DELETE WITH (payload = 'key');
        INSERT INTO ai.notes VALUES (1, '}'); UPDATE ai.notes SET body = 'b' WHERE id = 1;
        DELETE FROM ai.notes WHERE id = 1";
    node.sql_ok("root", changes).await;
    let reading = json!({"topic_id": "ai.news", "start": "Earliest"});
    let (_, response) = post(&node, "root", "consume", &reading).await;
    let found = response["messages"]
        .as_array()
        .unwrap()
        .iter()
        .map(|message| {
            let payload = STANDARD.decode(message["payload"].as_str().unwrap());
            let row: Value = serde_json::from_slice(&payload.unwrap()).unwrap();
            json!([message["op"], row["id"], row["_deleted"], row["_table"]])
        });
    let expected = [("Insert", false), ("Update", false), ("Delete", true)];
    let expected = expected.map(|(op, is_deleted)| json!([op, 1, is_deleted, "ai:notes"]));
    assert_eq!(Vec::from_iter(found), expected);

    let over_sql = node.sql_ok("root", "CONSUME FROM ai.news FROM 2").await;
    assert_eq!(over_sql["results"][0]["rows"][0][7], "delete");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_poll_waits_for_the_first_message() {
    let node = start().await;
    write(&node, 0, &["ann"]).await;
    let latest = consume(json!("Latest"), 300);
    let ((_, response), ()) = tokio::join!(post(&node, "bot", "consume", &latest), async {
        until_group_has(&node, "lag", 0).await;
        write(&node, 1, &["bob"]).await;
    });
    assert_eq!(outline(&response), json!([[1], 2, false]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_poll_returns_nothing_if_the_account_loses_its_role_while_waiting() {
    let node = start().await;
    node.create_user("former", "service").await;
    let latest = consume(json!("Latest"), 300);
    let ((status, response), ()) = tokio::join!(post(&node, "former", "consume", &latest), async {
        until_group_has(&node, "lag", 0).await;
        node.sql_ok("root", "ALTER USER 'former' SET ROLE user")
            .await;
        write(&node, 0, &["ann"]).await;
    });
    assert_eq!((status, &response["code"]), (403, &json!("FORBIDDEN")));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_have_a_message_and_a_code() {
    let node = start().await;
    node.create_user("cleo", "user").await;
    let with = |field: &str, value: Value| {
        let mut body = consume(json!("Latest"), 0);
        body[field] = value;
        body
    };
    let missing = with("topic_id", json!("ai.nothing"));
    let (forbidden, not_found) = ((403, "FORBIDDEN"), (404, "NOT_FOUND"));
    let invalid = (400, "INVALID_INPUT");
    for (user, route, body, (status, code)) in [
        ("cleo", "consume", with("limit", json!(1)), forbidden),
        ("cleo", "consume", missing.clone(), forbidden),
        ("cleo", "ack", ack(0), forbidden),
        ("bot", "consume", missing, not_found),
        ("bot", "consume", with("topic_id", json!("a b")), not_found),
        ("bot", "consume", with("limit", json!(0)), invalid),
        ("bot", "consume", with("group_id", json!("")), invalid),
        ("bot", "consume", with("partition_id", json!(1)), invalid),
        ("bot", "consume", with("start", json!("Soon")), invalid),
        (
            "bot",
            "consume",
            with("timeout_seconds", json!(301)),
            invalid,
        ),
        ("bot", "ack", ack(u64::MAX), invalid),
    ] {
        let (found, response) = post(&node, user, route, &body).await;
        assert_eq!((found, &response["code"]), (status, &json!(code)), "{body}");
        assert!(response["error"].is_string());
    }
    let anonymous = TestResponse::of(node.post("/v1/api/topics/ack").json(&ack(0))).await;
    assert_eq!(anonymous.status, 401);
    node.stop().await;
}

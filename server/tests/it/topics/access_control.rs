//! Every write produces a message, and a consumer receives only the messages that it may read.

use kalam_link::{Auth, Client, SubscribeOptions};
use serde_json::{Value, json};

use super::routes::post;
use super::{
    NONE, POLL, connect, consume_offsets, group_columns, report, start, until_group_has, write,
};
use crate::harness::TestNode;

const WRITERS: [&str; 6] = ["root", "dora", "tenant", "open", "bot", "ann"];

async fn start_with_writers() -> TestNode {
    let node = start().await;
    node.create_user("dora", "dba").await;
    node.create_user("tenant", "service").await;
    let open = "CREATE USER 'open' WITH INTERNAL ROLE service ALLOW IMPERSONATION";
    node.sql_ok("root", open).await;
    node
}

/// Returns the `user` of each message that a CONSUME returns.
async fn users(node: &TestNode, consumer: &str, clauses: &str) -> Value {
    let sql = format!("CONSUME FROM ai.news {clauses} FROM EARLIEST");
    let response = node.sql_ok(consumer, &sql).await;
    let rows = response["results"][0]["rows"].as_array().unwrap();
    Value::from_iter(rows.iter().map(|row| row[6].clone()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_a_consumer_receives_per_user_rows_of_those_it_may_impersonate() {
    let node = start_with_writers().await;
    write(&node, 0, &WRITERS).await;
    let node = node.restart().await;
    for (consumer, expected) in [
        ("root", &WRITERS[..]),
        ("dora", &WRITERS[1..]),
        ("bot", &WRITERS[3..]),
        ("tenant", &["tenant", "open", "ann"]),
    ] {
        assert_eq!(users(&node, consumer, "").await, json!(expected));
        let group = format!("GROUP '{consumer}'");
        assert_eq!(users(&node, consumer, &group).await, json!(expected));
        let skipped = WRITERS.len() - expected.len();
        let reading = json!({"topic_id": "ai.news", "start": "Earliest"});
        let (_, response) = post(&node, consumer, "consume", &reading).await;
        assert_eq!(
            response["messages"].as_array().unwrap().len(),
            expected.len()
        );
        assert_eq!(response["skipped"], skipped);
        let sql = format!("SELECT skipped, lag FROM system.topics WHERE group_id = '{consumer}'");
        let counts = node.sql_ok(consumer, &sql).await["results"][0]["rows"].take();
        assert_eq!(
            counts,
            json!([[skipped.to_string(), expected.len().to_string()]])
        );
    }
    let as_bot = "EXECUTE AS USER 'bot' (CONSUME FROM ai.news FROM EARLIEST)";
    let result = node.sql_ok("root", as_bot).await["results"][0].take();
    assert_eq!(result["row_count"], 3);
    let message = "Skipped 3 message(s) that this account may not read";
    assert_eq!(result["message"], message);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_every_consumer_receives_shared_rows_including_cold_rows_and_rows_with_policies() {
    let node = start_with_writers().await;
    let setup = "CREATE SHARED TABLE ai.docs (owner TEXT PRIMARY KEY, id INT);
        CREATE POLICY own ON ai.docs FOR SELECT USING (owner = CURRENT_USER());
        ALTER TOPIC ai.news ADD SOURCE ai.docs ON INSERT;
        ALTER TOPIC ai.news ADD SOURCE ai.docs ON UPDATE;
        ALTER TOPIC ai.news ADD SOURCE ai.docs ON DELETE;
        INSERT INTO ai.docs VALUES ('ann', 1);
        INSERT INTO ai.notes VALUES (1, 'private');
        STORAGE FLUSH TABLE ai.docs";
    node.sql_ok("root", setup).await;
    let cold = "SELECT table_name FROM system.table_sizes WHERE hot_rows = 0 AND cold_rows > 0";
    while node.sql_ok("root", cold).await["results"][0]["row_count"] == 0 {
        tokio::time::sleep(POLL).await;
    }
    node.sql_ok("dora", "UPDATE ai.docs SET id = 2").await;
    node.sql_ok("tenant", "DELETE FROM ai.docs WHERE id = 2")
        .await;
    node.sql_ok("root", "DROP TABLE ai.docs").await;
    for clauses in ["", "GROUP 'g'"] {
        let expected = json!(["root", "dora", "tenant"]);
        assert_eq!(users(&node, "bot", clauses).await, expected);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn skipped_messages_delay_nobody_and_are_counted_once() {
    let node = start().await;
    let worker = connect(&node).await;
    let many = "INSERT INTO ai.notes SELECT value, 'x' FROM generate_series(1, 5000)";
    let (taken, ()) = tokio::join!(
        consume_offsets(&worker, "LIMIT 1 ONE PER USER WAIT 300"),
        async {
            until_group_has(&node, "lag", 0).await;
            node.sql_ok("root", many).await;
            write(&node, 9000, &["ann", "root"]).await;
        }
    );
    assert_eq!(taken, [5000]);
    report(&worker, "ACK", "OFFSETS (5000)").await;
    assert_eq!(consume_offsets(&worker, "").await, NONE);
    worker.close().await;

    let node = node.restart().await;
    assert_eq!(consume_offsets(&connect(&node).await, "").await, NONE);
    let state = group_columns(&node, "skipped, missed, lag, positions").await;
    assert_eq!(state, json!(["5001", "0", "0", "[5002]"]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permissions_are_checked_at_each_delivery() {
    let node = start_with_writers().await;
    write(&node, 0, &["open", "ann", "bob"]).await;
    let worker = connect(&node).await;
    assert_eq!(consume_offsets(&worker, "").await, [0, 1, 2]);
    report(&worker, "NACK", "OFFSETS (0, 1, 2)").await;
    let changes =
        "ALTER USER 'open' DENY IMPERSONATION; ALTER USER 'ann' SET ROLE dba; DROP USER 'bob'";
    node.sql_ok("root", changes).await;
    assert_eq!(consume_offsets(&worker, "").await, [2]);
    assert_eq!(group_columns(&node, "skipped").await, json!(["2"]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_on_behalf_of_a_service_ends_when_it_denies_impersonation() {
    let node = start_with_writers().await;
    let wait = "EXECUTE AS USER 'open' (CONSUME FROM ai.news GROUP 'g' WAIT 300)";
    let (response, ()) = tokio::join!(node.sql("tenant", wait), async {
        until_group_has(&node, "lag", 0).await;
        node.sql_ok("root", "ALTER USER 'open' DENY IMPERSONATION")
            .await;
        write(&node, 0, &["open"]).await;
    });
    assert_eq!(response["error"]["code"], "PERMISSION_DENIED");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_gets_neither_the_token_nor_the_live_queries_of_another() {
    let node = start_with_writers().await;
    let auth = Auth::jwt(node.token("tenant").await);
    let tenant = Client::connect(node.url(), auth).await.unwrap();
    let query = "SELECT * FROM ai.notes WHERE body = 'secret'";
    let _subscription = tenant
        .subscribe(query, &[], SubscribeOptions::default())
        .await
        .unwrap();
    let seen_by = async |user: &str| {
        let response = node.sql_ok(user, "SELECT query FROM system.live").await;
        response["results"][0]["row_count"].as_u64().unwrap()
    };
    while seen_by("dora").await == 0 {
        tokio::time::sleep(POLL).await;
    }
    assert_eq!((seen_by("tenant").await, seen_by("bot").await), (1, 0));

    let request = node
        .post("/v1/api/auth/token")
        .bearer_auth(node.token("bot").await);
    let response = request.json(&json!({"user": "tenant"})).send().await;
    assert_eq!(response.unwrap().status(), 404);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_administrator_who_receives_rows_of_other_users_is_audited() {
    let node = start().await;
    node.create_user("dora", "dba").await;
    let sql = "SELECT DISTINCT actor_user_id, target, details FROM system.audit_log
        WHERE action = 'READ_TOPIC' AND ip_address IS NOT NULL ORDER BY 1";
    write(&node, 0, &["root"]).await;
    assert_eq!(users(&node, "root", "").await, json!(["root"]));
    assert_eq!(node.sql_ok("root", sql).await["results"][0]["row_count"], 0);

    write(&node, 1, &["ann"]).await;
    assert_eq!(users(&node, "root", "").await, json!(["root", "ann"]));
    assert_eq!(users(&node, "bot", "").await, json!(["ann"]));
    let reading = json!({"topic_id": "ai.news", "group_id": "g", "start": "Earliest"});
    assert_eq!(post(&node, "dora", "consume", &reading).await.0, 200);
    let expected = ["dora", "root"].map(|actor| [actor, "ai.news", "ai.notes"]);
    let records = node.sql_ok("root", sql).await["results"][0]["rows"].take();
    assert_eq!(records, json!(expected));
    node.stop().await;
}

//! `system.failed_statements` lists recent failures without their values.

use serde_json::{Value, json};

use crate::harness::{PgClient, Protocol, TestNode, eventually};

const SCHEMA: &str = "CREATE TABLE notes (id TEXT PRIMARY KEY, n INT CHECK (n > 0));
    CREATE FUNCTION complain(said TEXT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'bad: %', said; END $$";

async fn start() -> TestNode {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    node.create_user("bot", "service").await;
    node.sql_ok("root", SCHEMA).await;
    node
}

async fn log(node: &TestNode, columns: &str) -> Value {
    let sql = format!("SELECT {columns} FROM system.failed_statements ORDER BY failure_id");
    node.sql_ok("root", &sql).await["results"][0]["rows"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_literal_or_parameter_is_logged() {
    let node = start().await;
    node.sql_ok("ann", "INSERT INTO notes VALUES ('canary', 1)")
        .await;
    let statements = [
        "INSERT INTO notes VALUES ({}, 1)",
        "INSERT INTO notes VALUES ({} || '2', 0)",
        "INSERT INTO notes VALUES ('a', {})",
        "SELECT {}::UUID",
        "SELECT complain({})",
        "SELECT missing FROM notes WHERE id = {}",
        "SELECT {} FROM nowhere",
        "SELEKT {}",
        "CREATE USER 'x' WITH PASSWORD {}",
    ];
    for sql in statements {
        for (value, params) in [("'canary'", json!([])), ("$1", json!(["canary"]))] {
            let sql = sql.replace("{}", value);
            let response = node.sql_params("ann", &sql, params).await;
            assert_eq!(response["status"], "error", "{sql}");
        }
    }
    let rows = log(&node, "*").await;
    assert_eq!(rows.as_array().unwrap().len(), 2 * statements.len());
    assert!(!rows.to_string().contains("canary"), "{rows:#}");
    let first = &log(&node, "user_id, query, error_code").await[0];
    let query = "INSERT INTO notes VALUES (?, …)";
    assert_eq!(*first, json!(["ann", query, "CONSTRAINT_VIOLATION"]));
    let denied = node.sql("bot", "SELECT * FROM system.failed_statements");
    assert_eq!(denied.await["error"]["code"], "TABLE_NOT_FOUND");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failure_on_the_postgres_listener_is_logged_once() {
    let node = start().await;
    let mut client = PgClient::open(&node, "ann").await;
    let statements = ["SELECT 1 FROM nowhere", "INSERT INTO notes VALUES ('a', 0)"];
    for sql in statements {
        client.sql(sql).await;
        client.run(Protocol::Extended, sql, &[]).await;
    }
    let (missing, violated) = (["TABLE_NOT_FOUND"], ["CONSTRAINT_VIOLATION"]);
    let expected = json!([missing, missing, violated, violated]);
    assert_eq!(log(&node, "error_code").await, expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_log_is_bounded_and_is_erased_with_its_user() {
    let node = start().await;
    for _ in 0..1_001 {
        node.sql("bot", "SELECT 1 FROM nowhere").await;
    }
    node.sql("ann", "SELECT 1 FROM nowhere").await;
    let as_ann = "EXECUTE AS USER $1 (SELECT 1 FROM nowhere)";
    node.sql_params("bot", as_ann, json!(["ann"])).await;
    let users = log(&node, "user_id, as_user").await;
    let last = [json!(["ann", null]), json!(["bot", "ann"])];
    assert_eq!(users.as_array().unwrap()[998..], last);

    node.sql_ok("root", "DROP USER 'ann' PURGE").await;
    eventually("the purge", async || {
        let users = log(&node, "user_id, as_user").await;
        (users == json!(vec![json!(["bot", null]); 998])).then_some(())
    })
    .await;
    node.stop().await;
}

//! The log of failed and slow operations outlasts a restart, and has no values.

use serde_json::{Value, json};

use crate::harness::{PgClient, Protocol, TestNode, TestResponse, eventually};
use crate::ws::test_client::Client;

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
    let misquoted = r#"SELECT * FROM "canary""#;
    node.sql("ann", misquoted).await;
    node.sql("ann", r#"DELETE FROM "canary"."canary""#).await;
    let mut socket = Client::open(&node, "ann").await;
    socket.request("s", misquoted, json!({})).await;
    socket.error_of("s").await;
    drop(socket);
    let rows = log(&node, "*").await;
    assert_eq!(rows.as_array().unwrap().len(), 2 * statements.len() + 3);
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
async fn a_request_id_finds_its_failure_after_a_restart() {
    let node = start().await;
    let mut socket = Client::open(&node, "ann").await;
    let sql = r#"SELECT "canary.id" FROM notes WHERE id = lower("canary") OR id = 'canary'"#;
    socket
        .send(json!({"type": "query", "id": "1", "sql": sql}))
        .await;
    let result = socket
        .next_where(|message| message["type"] == "query_result")
        .await;
    let query = &result["error"]["request_id"];
    socket.request("s", sql, json!({})).await;
    let subscription = socket.error_of("s").await["request_id"].take();
    assert!(query.is_string() && subscription.is_string());
    for (id, user) in [("known", "ann"), ("unknown", "canary")] {
        let request = node.post("/v1/api/auth/login").header("x-request-id", id);
        TestResponse::of(request.json(&json!({"user": user, "password": "canary-canary"}))).await;
    }
    drop(socket);

    let node = node
        .restart_after(|data| {
            let path = data.join("db/statement-log.jsonl");
            let saved = std::fs::read(&path).unwrap();
            assert!(!String::from_utf8_lossy(&saved).contains("canary"));
            let damaged = [b"\xff\0\n".as_slice(), &saved, b"{\"at\":"].concat();
            std::fs::write(path, damaged).unwrap();
        })
        .await;
    let logged = r#"SELECT "?" FROM notes WHERE id = lower("?") OR id = ?"#;
    let expected = json!([
        [query, "statement", "ann", logged, "INVALID_SQL"],
        [subscription, "subscription", "ann", logged, "INVALID_SQL"],
        ["known", "sign-in", "ann", null, "INVALID_CREDENTIALS"],
        ["unknown", "sign-in", null, null, "INVALID_CREDENTIALS"],
    ]);
    assert_eq!(
        log(&node, "request_id, operation, user_id, query, error_code").await,
        expected
    );
    assert!(!log(&node, "*").await.to_string().contains("canary"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_operations_are_listed_after_a_restart() {
    let node = TestNode::start_with(&[("KALAMDB_LOG_SLOW_QUERY_MS", "1")]).await;
    let rows = "CREATE SHARED TABLE t (id BIGINT PRIMARY KEY); INSERT INTO t SELECT value FROM range(20000)";
    node.sql_ok("root", rows).await;
    let mut socket = Client::open(&node, "root").await;
    socket
        .subscribe("a", "SELECT id FROM t WHERE id % 30000 = 7")
        .await;
    socket
        .subscribe("b", "SELECT count(DISTINCT id % 7) AS n FROM t")
        .await;
    drop(socket);
    let node = node.restart().await;
    let sql = "SELECT DISTINCT operation FROM system.slow_statements WHERE duration_ms >= 1 AND query LIKE '%?%' ORDER BY 1";
    let expected = json!([["re-execution"], ["statement"], ["subscription"]]);
    assert_eq!(
        node.sql_ok("root", sql).await["results"][0]["rows"],
        expected
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_erases_the_entries_of_its_user_from_the_file() {
    let node = start().await;
    node.sql("bot", "SELECT 1 FROM nowhere").await;
    node.sql("ann", "SELECT 1 FROM nowhere").await;
    let as_ann = "EXECUTE AS USER $1 (SELECT 1 FROM nowhere)";
    node.sql_params("bot", as_ann, json!(["ann"])).await;
    let node = node.restart().await;
    let users = log(&node, "user_id, as_user").await;
    assert_eq!(users, json!([["bot", null], ["ann", null], ["bot", "ann"]]));

    node.sql_ok("root", "DROP USER 'ann' PURGE").await;
    eventually("the purge", async || {
        (log(&node, "user_id, as_user").await == json!([["bot", null]])).then_some(())
    })
    .await;
    let node = node
        .restart_after(|data| {
            let saved = std::fs::read_to_string(data.join("db/statement-log.jsonl")).unwrap();
            assert!(
                saved.contains("\"bot\"") && !saved.contains("\"ann\""),
                "{saved}"
            );
        })
        .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn successful_statements_and_live_queries_have_totals() {
    let node = start().await;
    for id in ["canary1", "canary2", "canary2"] {
        let sql = format!("BEGIN; INSERT INTO notes VALUES ('{id}', 1); COMMIT");
        node.sql("ann", &sql).await;
        node.sql_ok("ann", "SELECT n FROM notes").await;
    }
    let mut socket = Client::open(&node, "ann").await;
    socket
        .subscribe("a", "SELECT id FROM notes WHERE id = 'canary1'")
        .await;
    socket
        .subscribe("b", "SELECT id FROM notes WHERE id = 'canary2'")
        .await;
    socket
        .subscribe("c", "SELECT count(*) AS n FROM notes")
        .await;
    let sql = "SELECT operation, query, calls::INT, row_count::INT FROM system.statements
        WHERE query LIKE '%notes%' AND total_ms >= max_ms ORDER BY 1, 2";
    let expected = json!([
        ["re-execution", "SELECT count(*) AS n FROM notes", 1, 1],
        [
            "statement",
            "BEGIN; INSERT INTO notes VALUES (?, …); COMMIT",
            2,
            2
        ],
        ["statement", "SELECT n FROM notes", 3, 5],
        ["subscription", "SELECT count(*) AS n FROM notes", 1, null],
        ["subscription", "SELECT id FROM notes WHERE id = ?", 2, null],
    ]);
    assert_eq!(
        node.sql_ok("root", sql).await["results"][0]["rows"],
        expected
    );
    let denied = node.sql("bot", "SELECT * FROM system.statements").await;
    assert_eq!(denied["error"]["code"], "TABLE_NOT_FOUND");
    drop(socket);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_log_names_a_policy_that_raises_an_error() {
    let node = start().await;
    let schema = "CREATE SHARED TABLE docs (id INT PRIMARY KEY, org TEXT);
        CREATE POLICY small ON docs FOR INSERT WITH CHECK (org::INT < 10)";
    node.sql_ok("root", schema).await;
    let rejected = node.sql("ann", "INSERT INTO docs VALUES (1, '11')").await;
    let failed = node
        .sql("ann", "INSERT INTO docs VALUES (1, 'canary')")
        .await;
    assert_eq!(rejected["error"], failed["error"]);
    let expected = json!([
        [rejected["error"]["message"]],
        [
            "policy 'small' of `default.docs` raised an error for the new row: invalid text representation"
        ],
    ]);
    assert_eq!(log(&node, "error").await, expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failure_is_logged_with_at_least_its_kind() {
    let node = start().await;
    let mut socket = Client::open(&node, "ann").await;
    socket
        .request("s", "SELECT gone FROM notes", json!({}))
        .await;
    let missing = socket.error_of("s").await["message"].take();
    drop(socket);
    node.sql_ok("root", "CREATE VIEW ids AS SELECT id FROM notes")
        .await;
    node.sql("root", "DROP TABLE notes").await;
    let expected = json!([[missing], ["dependent objects still exist"]]);
    assert_eq!(log(&node, "error").await, expected);
    node.stop().await;
}

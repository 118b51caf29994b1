//! A write with a `request_id` is idempotent: it is executed once, however often it is sent.

use serde_json::{Value, json};

use crate::harness::{TestNode, eventually};

async fn prepared() -> TestNode {
    let node = TestNode::start().await;
    for sql in [
        "CREATE NAMESPACE app",
        "CREATE TABLE app.t (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT) WITH (TYPE='SHARED', WRITE_LEVEL='PUBLIC', ACCESS_LEVEL='PUBLIC')",
    ] {
        node.sql_ok("root", sql).await;
    }
    node
}

async fn count(node: &TestNode) -> Value {
    node.sql_ok("root", "SELECT count(*) FROM app.t").await["results"][0]["rows"][0][0].clone()
}

fn insert(request_id: &str) -> Value {
    let sql = "INSERT INTO app.t (body) VALUES ($1) RETURNING id, body, _seq";
    json!({"sql": sql, "params": ["x"], "request_id": request_id})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_is_retried_after_a_rewrite_of_its_table_runs_once() {
    let node = prepared().await;
    let first = node.sql_response("root", &insert("one")).await;
    let rewrite = "ALTER TABLE app.t ALTER COLUMN body TYPE TEXT USING upper(body)";
    node.sql_ok("root", rewrite).await;
    let again = node.sql_response("root", &insert("one")).await;
    assert_eq!(again.text_without_took(), first.text_without_took());
    assert_eq!(count(&node).await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_write_returns_the_first_response_byte_for_byte() {
    let node = prepared().await;
    let first = node.sql_response("root", &insert("one")).await;
    assert_eq!(first.status, 200, "{}", first.text());
    let again = node.sql_response("root", &insert("one")).await;
    assert_eq!(again.text_without_took(), first.text_without_took());
    let other = node.sql_response("root", &insert("two")).await;
    assert_ne!(other.text_without_took(), first.text_without_took());
    assert_eq!(count(&node).await, "2");

    let batch = json!({"sql": "INSERT INTO app.t VALUES (1, 'a'); UPDATE app.t SET body = body || '+' WHERE id = 1 RETURNING body",
        "request_id": "batch"});
    let first_batch = node.sql_response("root", &batch).await;
    assert_eq!(first_batch.json()["results"][1]["rows"], json!([["a+"]]));
    assert_eq!(
        node.sql_response("root", &batch).await.text_without_took(),
        first_batch.text_without_took()
    );

    let transaction = json!({"sql": "BEGIN; INSERT INTO app.t VALUES (2, 'b') RETURNING _seq; DELETE FROM app.t WHERE id = 1; COMMIT",
        "request_id": "transaction"});
    let first_transaction = node.sql_response("root", &transaction).await;
    assert_eq!(
        first_transaction.status,
        200,
        "{}",
        first_transaction.text()
    );
    assert_eq!(
        node.sql_response("root", &transaction)
            .await
            .text_without_took(),
        first_transaction.text_without_took()
    );

    let node = node.restart().await;
    for (body, response) in [
        (insert("one"), first),
        (batch, first_batch),
        (transaction, first_transaction),
    ] {
        let again = node.sql_response("root", &body).await;
        assert_eq!(
            again.text_without_took(),
            response.text_without_took(),
            "after a restart"
        );
    }
    assert_eq!(count(&node).await, "3");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_id_belongs_to_one_statement_of_one_user() {
    let node = prepared().await;
    node.create_user("service", "service").await;
    assert_eq!(node.sql_response("root", &insert("one")).await.status, 200);
    let mut other_params = insert("one");
    other_params["params"] = json!(["y"]);
    let mut other_sql = insert("one");
    other_sql["sql"] = json!("INSERT INTO app.t (body) VALUES ($1)");
    for body in [other_params, other_sql] {
        let response = node.sql_response("root", &body).await;
        assert_eq!(
            response.status_and_code(),
            (409, "CONFLICT".to_owned()),
            "{}",
            response.text()
        );
        assert!(
            response.text().contains("request id `one`"),
            "{}",
            response.text()
        );
    }
    assert_eq!(count(&node).await, "1");
    assert_eq!(
        node.sql_response("service", &insert("one")).await.status,
        200,
        "request ids are scoped to the user"
    );
    assert_eq!(count(&node).await, "2");
    for id in ["", &"x".repeat(129)] {
        assert_eq!(
            node.sql_response("root", &insert(id))
                .await
                .status_and_code(),
            (400, "INVALID_INPUT".to_owned())
        );
    }
    let read = json!({"sql": "SELECT count(*) FROM app.t", "request_id": "one"});
    assert_eq!(
        node.sql_response("root", &read).await.json()["results"][0]["rows"],
        json!([["2"]]),
        "the results of reads are not replayed"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_retries_write_once() {
    let node = prepared().await;
    let body = insert("one");
    let tries = futures::future::join_all((0..16).map(|_| node.sql_response("root", &body))).await;
    for response in &tries {
        assert_eq!(response.text_without_took(), tries[0].text_without_took());
    }
    assert_eq!(tries[0].status, 200, "{}", tries[0].text());
    assert_eq!(count(&node).await, "1");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_write_is_executed_again_on_retry() {
    let node = prepared().await;
    node.sql_ok("root", "INSERT INTO app.t VALUES (1, 'in the way')")
        .await;
    let body = json!({"sql": "INSERT INTO app.t VALUES (1, 'x')", "request_id": "one"});
    assert_eq!(
        node.sql_response("root", &body).await.code(),
        "CONSTRAINT_VIOLATION"
    );
    node.sql_ok("root", "DELETE FROM app.t").await;
    assert_eq!(node.sql_response("root", &body).await.status, 200);
    assert_eq!(count(&node).await, "1");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stored_response_does_not_count_towards_the_write_limit() {
    let node = prepared().await;
    let sql = "INSERT INTO app.t (body) SELECT repeat('x', 100000) FROM generate_series(1, 90) RETURNING body";
    let request = json!({"sql": sql, "request_id": "large"});
    assert_eq!(node.sql_response("root", &request).await.status, 200);
    assert_eq!(count(&node).await, "90");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stored_response_has_stream_rows_only_for_their_ttl() {
    let node = prepared().await;
    let setup = "CREATE STREAM TABLE brief (body TEXT) WITH (TTL_SECONDS = 1); CREATE VIEW v AS SELECT body FROM brief;
        CREATE STREAM TABLE lasting (body TEXT) WITH (TTL_SECONDS = 3600)";
    node.sql_ok("root", setup).await;
    let brief = json!({"request_id": "brief", "sql": "BEGIN; INSERT INTO brief VALUES ('secret') RETURNING body;
        SELECT body FROM v; INSERT INTO app.t (body) VALUES ('kept') RETURNING body; COMMIT"});
    let lasting = json!({"request_id": "lasting", "sql": "INSERT INTO lasting VALUES ('x') RETURNING body, _seq"});
    let send = async |body: &Value| node.sql_response("root", body).await.text_without_took();
    let first = send(&lasting).await;
    assert!(send(&brief).await.contains("secret"));
    let late = eventually("the rows to expire", async || {
        Some(send(&brief).await).filter(|text| !text.contains("secret"))
    })
    .await;
    assert!(
        late.contains("kept") && late.contains("have expired"),
        "{late}"
    );
    assert_eq!(count(&node).await, "1");
    assert_eq!(send(&lasting).await, first);
    node.stop().await;
}

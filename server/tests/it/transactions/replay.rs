//! The replay of a transaction whose commit meets a concurrent write.

use serde_json::json;

use super::{begin, committed, start};

const SETUP: &str = "CREATE SHARED TABLE counter (id INT PRIMARY KEY, n INT);
    CREATE SHARED TABLE log (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), number SERIAL, uuid UUID DEFAULT UUID_V7(),
        random UUID DEFAULT gen_random_uuid(), ulid TEXT DEFAULT ULID(), at TIMESTAMP DEFAULT NOW(), note TEXT);
    INSERT INTO counter VALUES (1, 0)";

const INCREMENT: &str = "UPDATE counter SET n = n + 1 WHERE id = 1";

#[tokio::test]
async fn a_replay_repeats_parameters_times_and_generated_ids() {
    let node = start(SETUP).await;
    let mut a = begin(&node, "root").await;
    let insert = "INSERT INTO log (note) VALUES ($1), ($2)";
    let response = a.sql_params(insert, json!(["a", "b"])).await;
    assert_eq!(response["status"], "success", "{response}");
    let planned =
        "INSERT INTO log (id, ulid, note) SELECT SNOWFLAKE_ID(), ULID(), 'c' FROM counter";
    a.ok(planned).await;
    let log = "SELECT * FROM log ORDER BY note";
    let seen = a.rows(log).await;
    a.ok(INCREMENT).await;
    node.sql_ok("root", INCREMENT).await;
    a.ok("COMMIT").await;
    assert_eq!(committed(&node, log).await, seen);
    assert_eq!(
        committed(&node, "SELECT n FROM counter").await,
        json!([[2]])
    );
    node.stop().await;
}

#[tokio::test]
async fn a_replay_fails_if_the_client_saw_another_result() {
    let node = start(SETUP).await;
    for sql in [
        format!("{INCREMENT}; SELECT n FROM counter"),
        format!("{INCREMENT} RETURNING n"),
        format!("{INCREMENT} AND n = 2"),
    ] {
        let mut a = begin(&node, "root").await;
        a.ok(&sql).await;
        node.sql_ok("root", INCREMENT).await;
        assert_eq!(a.code("COMMIT").await, "CONFLICT", "{sql}");
    }
    assert_eq!(
        committed(&node, "SELECT n FROM counter").await,
        json!([[3]])
    );
    node.stop().await;
}

#[tokio::test]
async fn a_commit_that_loses_an_insert_race_is_a_conflict() {
    let node = start(SETUP).await;
    let (mut a, insert) = (
        begin(&node, "root").await,
        "INSERT INTO counter VALUES (2, 0)",
    );
    a.ok(insert).await;
    node.sql_ok("root", insert).await;
    assert_eq!(a.code("COMMIT").await, "CONFLICT");
    node.stop().await;
}

#[tokio::test]
async fn a_replay_list_above_its_limit_makes_the_first_conflict_final() {
    let node = start(SETUP).await;
    let mut a = begin(&node, "root").await;
    a.ok("INSERT INTO log (note) SELECT 'scanned' FROM counter WHERE n >= 0")
        .await;
    let padding = "x".repeat(900_000);
    let select = format!("SELECT id /* {padding} */ FROM log WHERE id = 0");
    for _ in 0..19 {
        a.ok(&select).await;
    }
    node.sql_ok("root", INCREMENT).await;
    let error = a.sql("COMMIT").await["error"].take();
    assert_eq!(error["code"], "CONFLICT");
    let hint = error["hint"].as_str().unwrap();
    assert!(
        hint.contains("index") && hint.contains("default.counter"),
        "{hint}"
    );
    node.stop().await;
}

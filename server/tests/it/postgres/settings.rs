//! The settings that drivers, poolers, dumps and pgvector's clients send.

use serde_json::{Value, json};

use super::{TABLE, start};
use crate::harness::PgClient;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_zone_other_than_utc_causes_warnings() {
    let (node, mut client) = start("CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMPTZ)").await;
    let warns = |response: &Value| {
        assert_eq!(response["status"], "success", "{response}");
        response["notices"].to_string().contains("computed in UTC")
    };
    for zone in ["GMT-05:30", "Asia/Tokyo"] {
        let response = client.sql(&format!("SET TIME ZONE '{zone}'")).await;
        assert!(warns(&response));
        assert_eq!(response["settings"], json!({"TimeZone": zone}));
    }
    assert_eq!(client.ok("SHOW TIME ZONE").await, json!([["UTC"]]));
    for (value, is_local) in [("2024-01-05 09:00", true), ("2024-01-05 09:00+09", false)] {
        client.queue("SELECT id FROM t WHERE at = $1", &[value], 0);
        assert_eq!(warns(&client.sync().await), is_local);
        let response = client
            .sql(&format!("SELECT now() FROM t WHERE at = '{value}'"))
            .await;
        assert_eq!(warns(&response), is_local);
    }
    assert!(warns(
        &client.sql("ALTER TABLE t ALTER at TYPE timestamptz").await
    ));
    for value in ["current_date", "at::date", "date_trunc('day', at)"] {
        assert!(
            warns(&client.sql(&format!("SELECT {value} FROM t")).await),
            "{value}"
        );
    }
    assert!(!warns(
        &client
            .sql("SET timezone = 'Etc/UTC'; SELECT current_date")
            .await
    ));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_setting_accepts_only_the_values_that_keep_results_correct() {
    let (node, mut client) = start(TABLE).await;
    for (name, accepted, rejected) in [
        ("check_function_bodies", "false", "2"),
        ("default_table_access_method", "heap", "columnar"),
        ("default_tablespace", "''", "fast"),
        ("hnsw.ef_search", "100", "0"),
        ("intervalstyle", "POSTGRES", "sql_standard"),
        ("ivfflat.iterative_scan", "relaxed_order", "strict_order"),
        ("maintenance_work_mem", "'8GB'", "much"),
        ("transaction_timeout", "0", "5"),
        ("xmloption", "content", "document"),
    ] {
        client.ok(&format!("SET {name} = {accepted}")).await;
        assert_eq!(
            client.code(&format!("SET {name} = {rejected}")).await,
            "22023",
            "{name}"
        );
    }
    let unfiltered = "SET row_security = off; SELECT * FROM t";
    client.ok(unfiltered).await;
    node.create_user("alice", "user").await;
    let mut alice = PgClient::open(&node, "alice").await;
    assert_eq!(alice.code(unfiltered).await, "42501");
    assert_eq!(
        client.code("SET ROLE alice; COPY t TO STDOUT").await,
        "42501"
    );
    node.stop().await;
}

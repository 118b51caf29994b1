//! The settings that drivers, poolers, dumps and pgvector's clients send.

use serde_json::json;

use super::{TABLE, start};
use crate::harness::PgClient;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_time_zone_is_reported_as_in_postgres() {
    let (node, mut client) = start(TABLE).await;
    for (written, zone) in [
        ("'GMT-05:30'", "GMT-05:30"),
        ("'asia/tokyo'", "Asia/Tokyo"),
        ("-7", "<-07>+07"),
        ("INTERVAL '-05:30' HOUR TO MINUTE", "<-05:30>+05:30"),
        ("INTERVAL '+00:00' HOUR TO MINUTE", "UTC"),
    ] {
        let response = client.sql(&format!("SET TIME ZONE {written}")).await;
        assert_eq!(response["settings"], json!({"TimeZone": zone}));
        assert_eq!(client.ok("SHOW TIME ZONE").await, json!([[zone]]));
    }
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
        ("lc_monetary", "'C'", "'de_DE'"),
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

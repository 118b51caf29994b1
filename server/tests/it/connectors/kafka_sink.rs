//! Checks the records of a Kafka sink with `kcat`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::kafka_broker::MockKafka;
use super::{SCHEMA, assert_fails, insert, run, wait_for};
use crate::harness::ServerProcess;

fn create_sink(kafka: &MockKafka, format: &str) -> String {
    format!(
        "CREATE SINK export FROM TOPIC changes TO KAFKA '{}' WITH (TOPIC = 'out', FORMAT = '{format}')",
        kafka.brokers
    )
}

fn parse(field: &Value) -> Value {
    field
        .as_str()
        .map_or(Value::Null, |text| serde_json::from_str(text).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_compacted_topic_equals_its_table_after_crashes() {
    let (mut server, kafka) = (ServerProcess::start(&[]).await, MockKafka::start(3).await);
    server
        .sql_ok(&format!("{SCHEMA}; {}", create_sink(&kafka, "upsert")))
        .await;
    for round in 0..5 {
        server.sql_ok("STORAGE FLUSH ALL").await;
        for (user, divisor) in [("ann", 3), ("bob", 4)] {
            insert(&server.session(), user, round * 300, round * 300 + 299).await;
            server.sql_ok(&format!("EXECUTE AS USER '{user}' (DELETE FROM notes WHERE id % (3 * {divisor}) = {round});
                EXECUTE AS USER '{user}' (UPDATE notes SET body = repeat('{user} {round}', 500) WHERE id % {divisor} <> 1)")).await;
        }
        server = server.start_again().await;
    }
    wait_for(&server.session(), "lag = 0").await;

    // Compaction keeps the last record of each key within a partition, and then removes the tombstones.
    let records = kafka.records("out").await;
    let last = BTreeMap::from_iter(records.iter().map(|record| {
        (
            (record["partition"].as_u64(), record["key"].as_str()),
            record,
        )
    }));
    let mut rows = Vec::new();
    for record in last.values().filter(|record| !record["payload"].is_null()) {
        let (key, row) = (parse(&record["key"]), parse(&record["payload"]));
        rows.push(json!([key["_user"], key["id"], row["body"], row["_seq"]]));
    }
    rows.sort_by_key(|row| (row[0].to_string(), row[1].as_u64()));
    assert!(rows.len() > 2_000);
    assert!(
        json!(rows)
            == run(
                &server.session(),
                "SELECT _user, id, body, _seq FROM all_users('notes') ORDER BY 1, 2"
            )
            .await
    );

    let keys = String::from_iter(last.keys().map(|(_, key)| format!("{}|x\n", key.unwrap())));
    kafka.produce("-t java -X partitioner=murmur2", &keys).await;
    for record in kafka.records("java").await {
        assert!(last.contains_key(&(record["partition"].as_u64(), record["key"].as_str())));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_events_are_keyed_by_user_and_wait_for_a_broker() {
    let (server, kafka) = (ServerProcess::start(&[]).await, MockKafka::start(1).await);
    let (root, replacement) = (server.session(), MockKafka::start(2).await);
    run(&root, &format!("{SCHEMA}; {}", create_sink(&kafka, "json"))).await;
    kafka.stop().await;
    insert(&root, "ann", 1, 3).await;
    wait_for(
        &root,
        "state = 'retrying' AND lag = 3 AND last_error LIKE 'Kafka broker 127.0.0.1:%'",
    )
    .await;
    run(
        &root,
        &format!(
            "ALTER SINK export SET (BROKERS = '{}')",
            replacement.brokers
        ),
    )
    .await;
    wait_for(&root, "state = 'running' AND lag = 0").await;
    let events = replacement.records("out").await.into_iter().map(|record| {
        json!([
            record["key"],
            parse(&record["payload"])["data"]["key"]["id"]
        ])
    });
    assert_eq!(
        Value::from_iter(events),
        json!([["ann", 1], ["ann", 2], ["ann", 3]])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_upsert_format_rejects_topics_that_cannot_reproduce_their_rows() {
    let (server, kafka) = (ServerProcess::start(&[]).await, MockKafka::start(1).await);
    let (root, create) = (server.session(), create_sink(&kafka, "UPSERT"));
    run(&root, SCHEMA).await;
    for (table, options, reason) in [
        ("SHARED TABLE t (id INT PRIMARY KEY)", "", "one partition"),
        (
            "TABLE t (id INT PRIMARY KEY)",
            "WITH (payload = 'key')",
            "payload = 'full'",
        ),
        (
            "STREAM TABLE t (id INT) WITH (TTL_SECONDS = 9)",
            "",
            "STREAM table",
        ),
    ] {
        let add = format!("ALTER TOPIC changes ADD SOURCE t ON INSERT {options}");
        assert_fails(&root, &format!("CREATE {table}; {create}; {add}"), reason).await;
        assert_fails(&root, &format!("DROP SINK export; {add}; {create}"), reason).await;
        run(&root, "DROP TABLE t").await;
    }
}

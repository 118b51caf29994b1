//! A Kafka source writes the records that `kcat` produces.

use std::time::Duration;

use kalam_testkit::short_or_long;
use serde_json::json;

use super::kafka_broker::MockKafka;
use super::{CLUSTER, assert_fails, run, wait_for};
use crate::harness::{ServerProcess, Session, TestCluster, eventually};

/// The table generates its keys, so a record that is written twice becomes two rows.
const EVENTS: &str = "id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), n INT";
const EVENTS_PER_ROUND: u64 = 400;

async fn create_source(root: &Session, kafka: &MockKafka, columns: &str, start: &str) {
    run(root, &format!("CREATE USER 'importer' WITH INTERNAL ROLE service; CREATE SHARED TABLE t ({columns});
            CREATE SOURCE feed FROM KAFKA '{}' INTO t AS USER 'importer' WITH (TOPIC = 'in', START = '{start}')", kafka.brokers)).await;
}

async fn produce_round(kafka: &MockKafka, round: u64) {
    let lines = String::from_iter(
        (round * EVENTS_PER_ROUND..(round + 1) * EVENTS_PER_ROUND)
            .map(|n| format!("k{n}|{{\"n\": {n}}}\n")),
    );
    let compression = ["none", "gzip", "snappy", "lz4", "zstd"][round as usize % 5];
    kafka
        .produce(
            &format!("-t in -z {compression} -X batch.num.messages=2"),
            &lines,
        )
        .await;
}

async fn wait_for_events(root: &Session, count: u64) {
    let sql = format!("SELECT count(DISTINCT n) >= {count} FROM t");
    eventually(&sql, async || {
        (root.try_sql(&sql, json!(null)).await?["results"][0]["rows"] == json!([[true]]))
            .then_some(())
    })
    .await;
}

async fn check_events(root: &Session, count: u64) {
    wait_for_events(root, count).await;
    wait_for(root, "lag = 0").await;
    assert_eq!(
        run(root, "SELECT count(*)::INT, min(n), max(n) FROM t").await,
        json!([[count, 0, count - 1]])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i23_a_source_survives_kills_without_a_duplicate_or_a_gap() {
    let kills: u64 = short_or_long(4, 50);
    let (mut server, kafka) = (ServerProcess::start(&[]).await, MockKafka::start(3).await);
    create_source(&server.session(), &kafka, EVENTS, "latest").await;
    let mut interrupted = 0;
    for round in 0..kills {
        server.kill();
        produce_round(&kafka, round).await;
        server = server.start_again().await;
        // This only varies the moment of the next kill. No assertion depends on it.
        tokio::time::sleep(Duration::from_millis(round % 10)).await;
        interrupted += u64::from(
            run(&server.session(), "SELECT count(*)::INT FROM t").await[0][0]
                != (round + 1) * EVENTS_PER_ROUND,
        );
    }
    eprintln!("{interrupted} runs ended with a backlog");
    check_events(&server.session(), kills * EVENTS_PER_ROUND).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i23_a_source_survives_a_killed_and_a_suspended_leader() {
    let (mut cluster, kafka) = (
        TestCluster::start(3, CLUSTER).await,
        MockKafka::start(1).await,
    );
    for round in 0..5 {
        produce_round(&kafka, round).await;
    }
    cluster[0].wait_until_balanced().await;
    create_source(&cluster[0].session(), &kafka, EVENTS, "earliest").await;
    wait_for_events(&cluster[0].session(), 1).await;

    // This leader wakes up with records that its successor has written.
    let leader = cluster.leader().await;
    cluster[leader].signal(libc::SIGSTOP);
    produce_round(&kafka, 5).await;
    wait_for_events(&cluster[(leader + 1) % 3].session(), 6 * EVENTS_PER_ROUND).await;
    cluster[leader].signal(libc::SIGCONT);

    produce_round(&kafka, 6).await;
    let leader = cluster.leader().await;
    cluster[leader].kill();
    cluster[leader].start().await;
    check_events(&cluster[leader].session(), 7 * EVENTS_PER_ROUND).await;
    cluster[0].assert_replicas_agree(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn records_upsert_and_delete_cold_rows_of_a_renamed_table() {
    let (server, kafka) = (ServerProcess::start(&[]).await, MockKafka::start(1).await);
    let root = server.session();
    kafka
        .produce("-t in -p 0", "old|not for a source that starts at the end")
        .await;
    create_source(
        &root,
        &kafka,
        r#"sku TEXT PRIMARY KEY, price DECIMAL(20, 3), "order" INT DEFAULT 7, doc JSON, at DATE"#,
        "latest",
    )
    .await;
    run(&root, "INSERT INTO t (sku, price) VALUES ('a', 1), ('b', 2), ('007', 3), ('12', 4); STORAGE FLUSH ALL; ALTER TABLE t RENAME TO u;
        CREATE POLICY hidden ON u USING (false); CREATE TOPIC log; ALTER TOPIC log ADD SOURCE u ON UPDATE").await;
    let records = [
        r#"|{"SKU": "a", "doc": {"x":[1]}, "_seq": "1"}"#,
        r#"{"sku": "b"}|"#,
        "007|",
        "12|",
        "missing|",
        "c|\u{feff}{\"price\": 99999999999999.999, \"at\": \"2026-01-31\"}\r",
        r#""c"|{"order": null}"#,
        r#"|{"sku": "x'); DROP TABLE u; --"}"#,
    ];
    kafka
        .produce("-t in -p 0 -H empty", &records.join("\n"))
        .await;
    wait_for(
        &root,
        "processed = 8 AND lag = 0 AND table_id = 'default.u'",
    )
    .await;
    assert_eq!(
        run(
            &root,
            r#"SELECT sku, price, "order", doc, at::TEXT FROM u ORDER BY sku"#
        )
        .await,
        json!([
            ["a", "1.000", 7, r#"{"x":[1]}"#, null],
            ["c", "99999999999999.999", null, null, "2026-01-31"],
            ["x'); DROP TABLE u; --", null, 7, null, null]
        ])
    );
    assert_eq!(
        run(&root, "CONSUME FROM log FROM EARLIEST").await[0][6],
        "importer"
    );
    assert_eq!(
        run(&root, "DROP TABLE u; SELECT 1 FROM system.connectors").await,
        json!([])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_record_stops_the_source_or_is_counted() {
    const IDS: &str = "SELECT id FROM t ORDER BY id";
    let (server, kafka) = (ServerProcess::start(&[]).await, MockKafka::start(1).await);
    let values = [
        r#"{"id": 1, "n": 1}"#,
        r#"{"id": 2, "extra": 1}"#,
        "{",
        r#"{"id": 3}"#,
        r#"{"id": 4, "n": 1}"#,
        r#"{"id": 5, "n": -1}"#,
        r#"{"id": "x"}"#,
        r#"{"id": 9999999999}"#,
        r#"{"id": null}"#,
        r#"{"n": 2}"#,
        r#"{"id": 6, "parent": 99}"#,
        r#"{"id": 6, "f": "x"}"#,
        "[]",
        "",
        r#"{"id": 7}"#,
    ];
    kafka
        .produce(
            "-t in -p 2",
            &values.map(|value| format!("k|{value}\n")).concat(),
        )
        .await;
    create_source(
        &server.session(),
        &kafka,
        "id INT PRIMARY KEY, n INT UNIQUE CHECK (n > 0), parent INT REFERENCES t, f FILE",
        "earliest",
    )
    .await;
    wait_for(&server.session(), "state = 'stopped'").await;
    let server = server.start_again().await;
    let root = server.session();
    wait_for(
        &root,
        "last_error LIKE 'partition 2, offset 1: the table has no column _extra_'",
    )
    .await;
    assert_eq!(run(&root, IDS).await, json!([[1]]));

    run(
        &root,
        "ALTER SOURCE feed SET (UNKNOWN_FIELDS = 'ignore'); ALTER SOURCE feed RESUME",
    )
    .await;
    wait_for(&root, "state = 'stopped' AND last_error = 'partition 2, offset 2: the value is not a JSON object'").await;
    assert_fails(
        &root,
        "ALTER SOURCE feed REPLAY PARTITION 2 FROM 99",
        "from 0 to 15",
    )
    .await;
    run(&root, "ALTER SOURCE feed REPLAY PARTITION 2 FROM 3; ALTER SOURCE feed SET (ON_ERROR = 'skip'); ALTER SOURCE feed RESUME").await;
    wait_for(
        &root,
        "state = 'running' AND lag = 0 AND skipped = 10 AND last_error LIKE '%13: field _id_: %'",
    )
    .await;
    assert_eq!(run(&root, IDS).await, json!([[1], [2], [3], [7]]));

    let emptied = MockKafka::start(1).await;
    run(
        &root,
        &format!("ALTER SOURCE feed SET (BROKERS = '{}')", emptied.brokers),
    )
    .await;
    wait_for(
        &root,
        "state = 'stopped' AND last_error LIKE 'partition 2, offset 15: Kafka does not have%'",
    )
    .await;
}

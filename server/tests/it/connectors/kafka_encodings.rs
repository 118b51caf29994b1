//! The encodings and codecs of Kafka connectors, with `kcat` as the other client.

use serde_json::{Value, json};

use super::kafka_broker::MockKafka;
use super::{assert_fails, run, wait_for};
use crate::harness::ServerProcess;

const COLUMNS: &str = "(day DATE PRIMARY KEY, clock TIME, at TIMESTAMP, utc DATETIME, raw BYTES, price DECIMAL(9, 2))";
const ROW: &str =
    "('2026-01-31', '12:30:00', '2026-01-31 12:30:00.25', '1969-12-31 23:59:59', X'00ff', 1.5)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_reads_the_logical_types_of_kafka_connect() {
    let (server, kafka) = (ServerProcess::start(&[]).await, MockKafka::start(1).await);
    let root = server.session();
    let records = [
        r#"|{"day": 20484, "clock": 45000000, "at": 1769862600250, "utc": -1000, "raw": "AP8=", "price": 1.50}"#,
        r#"40000|{"clock": 1000, "at": null, "utc": "2026-01-31T12:30:00Z"}"#,
        r#"|{"day": 40001}"#,
        r#"{"day": 40001}|"#,
        r#"|{"day": 1, "clock": 45000000000}"#,
        r#"|{"day": 1, "at": 1769862600250000}"#,
        r#"|{"day": 1, "price": "1234"}"#,
    ];
    kafka.produce("-t in -p 0", &records.join("\n")).await;
    run(&root, &format!("CREATE SHARED TABLE t {COLUMNS}; CREATE TABLE expected {COLUMNS};
        INSERT INTO expected VALUES {ROW}, ('2079-07-08', '00:00:01', NULL, '2026-01-31 12:30:00', NULL, NULL);
        CREATE SOURCE feed FROM KAFKA '{}' INTO t AS USER 'root'
        WITH (TOPIC = 'in', START = 'earliest')", kafka.brokers)).await;
    wait_for(
        &root,
        "state = 'stopped' AND last_error LIKE '%offset 0: %set ENCODING%'",
    )
    .await;
    run(&root, "ALTER SOURCE feed SET (ENCODING = 'kafka-connect', ON_ERROR = 'skip'); ALTER SOURCE feed RESUME").await;
    wait_for(
        &root,
        "lag = 0 AND skipped = 3 AND last_error LIKE '%decimal.format%'",
    )
    .await;
    assert_eq!(
        run(&root, "SELECT * FROM t ORDER BY day").await,
        run(&root, "SELECT * FROM expected ORDER BY day").await
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sink_writes_the_strings_of_flink_with_each_codec_and_a_source_reads_them() {
    let (server, kafka) = (ServerProcess::start(&[]).await, MockKafka::start(1).await);
    let (root, brokers) = (server.session(), &kafka.brokers);
    // The message has the names and types from before the schema changes.
    run(&root, &format!("CREATE SHARED TABLE t {COLUMNS}; CREATE TABLE expected {COLUMNS}; CREATE SHARED TABLE copied {COLUMNS};
        CREATE TOPIC changes; ALTER TOPIC changes ADD SOURCE t ON INSERT; INSERT INTO t VALUES {ROW}; INSERT INTO expected VALUES {ROW};
        ALTER TABLE t DROP COLUMN clock; ALTER TABLE t ADD COLUMN clock INT; ALTER TABLE t RENAME TO u")).await;
    let codecs = ["none", "gzip", "snappy", "lz4", "zstd"];
    for codec in codecs {
        run(&root, &format!("CREATE SINK with_{codec} FROM TOPIC changes TO KAFKA '{brokers}'
            WITH (TOPIC = 'out', START = 'earliest', FORMAT = 'upsert', ENCODING = 'flink', COMPRESSION = '{codec}')")).await;
    }
    wait_for(&root, "lag = 0").await;
    let records = kafka.records("out").await;
    assert_eq!(records.len(), codecs.len());
    for record in records {
        let row: Value = serde_json::from_str(record["payload"].as_str().unwrap()).unwrap();
        assert_eq!(
            record["key"],
            r#"{"_table":"default.t","day":"2026-01-31"}"#
        );
        assert_eq!(
            row,
            json!({
                "day": "2026-01-31", "clock": "12:30:00", "at": "2026-01-31 12:30:00.250",
                "utc": "1969-12-31 23:59:59Z", "raw": "AP8=", "price": "1.50", "_seq": row["_seq"],
            })
        );
    }
    assert_fails(
        &root,
        "ALTER SINK with_lz4 SET (ENCODING = DEFAULT)",
        "cannot be changed",
    )
    .await;

    run(&root, &format!("CREATE SOURCE feed FROM KAFKA '{brokers}' INTO copied AS USER 'root' WITH (TOPIC = 'out', START = 'earliest')")).await;
    wait_for(&root, "lag = 0 AND processed > 0").await;
    assert_eq!(
        run(&root, "SELECT * FROM copied").await,
        run(&root, "SELECT * FROM expected").await
    );
}

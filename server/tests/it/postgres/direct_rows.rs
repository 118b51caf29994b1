//! Compares the DataRow messages that key lookups and direct reads write with those that are converted from JSON.

use serde_json::json;
use tokio_postgres::types::{FromSql, Type};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::connect;
use crate::harness::{PgClient, RESULT_CACHE, ServerProcess, TestNode, unused_address};

const ALL_TYPES: &str = r#"
CREATE TYPE mood AS ENUM ('calm', 'not "calm"');
CREATE TABLE t (id INT PRIMARY KEY, flag BOOLEAN, small SMALLINT, big BIGINT, single REAL, wide DOUBLE PRECISION,
    exact NUMERIC(20,3), body TEXT, code CHAR(3), feeling mood, at TIMESTAMP, utc TIMESTAMPTZ, rounded TIMESTAMP(3), day DATE,
    clock TIME, uid UUID, doc JSON, docb JSONB, tags TEXT[], ats TIMESTAMP[], blobs BYTEA[], place VECTOR(2));
CREATE TABLE blobs (id INT PRIMARY KEY, content BYTEA);
INSERT INTO blobs VALUES (1, X'005cff'), (2, X''), (3, NULL);
INSERT INTO t VALUES
    (1, true, -32768, -9223372036854775807, 1.5, 1e300, -12345.678, 'é "\ ,]', 'ab', 'not "calm"', '2024-02-29 01:02:03.00405',
    '1969-12-31 23:59:59.999999+00', '0001-01-01 00:00:00.12', '1999-12-31', '23:59:59.1', '00112233-4455-6677-8899-aabbccddeeff',
    '{"a": "\n"}', '[1, null]', ARRAY['a b', NULL, ''], '{2024-01-01}', ARRAY['\x00'::BYTEA], '[1,0.25]'),
    (2, false, 0, 0, 'NaN', '-Infinity', 0, '', '', 'calm', '2000-01-01 00:00:00', '9999-12-31 23:59:59+00', NULL, '1970-01-01',
    '00:00:00', 'ffffffff-ffff-ffff-ffff-ffffffffffff', 'null', '"null"', '{}', NULL, NULL, NULL);
INSERT INTO t (id, single, wide, body) VALUES (3, 3, 0.1, 'null')"#;

/// The bytes of a value of any type.
struct Raw(Vec<u8>);

impl FromSql<'_> for Raw {
    fn from_sql(_: &Type, raw: &[u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Self(raw.to_vec()))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

/// Returns the values of a query in the text format, followed by its values in the binary format.
async fn values(client: &Client, sql: &str) -> Vec<Option<Vec<u8>>> {
    let mut values = Vec::new();
    for message in client.simple_query(sql).await.expect(sql) {
        if let SimpleQueryMessage::Row(row) = message {
            values.extend((0..row.len()).map(|index| row.get(index).map(Vec::from)));
        }
    }
    for row in client.query(sql, &[]).await.expect(sql) {
        let raw = |index: usize| row.get::<_, Option<Raw>>(index).map(|raw| raw.0);
        values.extend((0..row.len()).map(raw));
    }
    values
}

#[tokio::test]
async fn every_type_has_the_same_bytes_as_after_the_conversion_from_json() {
    let node = TestNode::start_with(&[RESULT_CACHE]).await;
    let client = connect(&node, "root").await;
    client.batch_execute(ALL_TYPES).await.unwrap();
    let insert = "INSERT INTO t (id, at, day) VALUES (4, $1, $2), (5, $3, $4), (6, $5, $6)";
    let (early, late) = (
        -8_000_000_000_000_000_000_i64,
        8_000_000_000_000_000_001_i64,
    );
    let ends = json!([
        early,
        -96_465_292,
        late,
        i32::MAX,
        4_500_000_000_000_000_000_i64,
        3_000_000
    ]);
    let response = node.sql_params("root", insert, ends).await;
    assert_eq!(response["status"], "success", "{response}");
    for setting in ["RESET ALL", "SET IntervalStyle = iso_8601"] {
        client.batch_execute(setting).await.unwrap();
        for sql in [
            "SELECT *, _seq FROM t WHERE id IN (1, 2, 3, 4, 5, 6)",
            "SELECT * FROM t WHERE id > 0 ORDER BY id DESC",
            "SELECT * FROM blobs WHERE id > 0 ORDER BY id",
            "SELECT at - utc AS span, small + 1 AS next, upper(body) AS loud FROM t WHERE id < 2 ORDER BY id",
            "SELECT count(*), sum(id), max(at), min(body) FROM t WHERE id < 3",
        ] {
            // The queries of a transaction return JSON.
            let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ";
            client.batch_execute(begin).await.unwrap();
            let expected = values(&client, sql).await;
            client.batch_execute("COMMIT").await.unwrap();
            assert!(!expected.is_empty(), "{sql}");
            for _computed_then_cached in 0..2 {
                assert_eq!(values(&client, sql).await, expected, "{setting}: {sql}");
                node.sql_ok("root", sql).await;
            }
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn i13_the_limits_of_a_result_apply_to_its_messages() {
    let node = TestNode::start_with(&[
        ("KALAMDB_LIMITS_RESULT_BYTES_MAX", "100000"),
        ("KALAMDB_LIMITS_RESULT_ROWS_MAX", "5"),
    ])
    .await;
    let mut client = PgClient::open(&node, "root").await;
    client.ok(super::TABLE).await;
    // JSON needs two bytes for a quotation mark.
    let body = "\"".repeat(30_000);
    for id in 1..=6 {
        client
            .ok(&format!("INSERT INTO t VALUES ({id}, '{body}')"))
            .await;
    }
    for (three, four, six) in [
        ("IN (1, 2, 3)", "IN (1, 2, 3, 4)", "IN (1, 2, 3, 4, 5, 6)"),
        ("< 4 ORDER BY id", "< 5 ORDER BY id", "< 7 ORDER BY id"),
    ] {
        let fitting = format!("SELECT body FROM t WHERE id {three}");
        assert!(client.ok(&fitting).await == json!([[body], [body], [body]]));
        let over_http = node.sql("root", &fitting).await;
        assert_eq!(over_http["error"]["code"], "RESULT_TOO_LARGE");
        for sql in [
            format!("SELECT body FROM t WHERE id {four}"),
            format!("SELECT id FROM t WHERE id {six}"),
        ] {
            assert_eq!(client.code(&sql).await, "54000", "{sql}");
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn a_value_without_an_encoding_fails_as_after_the_conversion_from_json() {
    let (_node, mut client) =
        super::start("CREATE TABLE t (id INT PRIMARY KEY, tags TEXT[])").await;
    client
        .ok("INSERT INTO t VALUES (1, '{a}'), (2, '{a,b}')")
        .await;
    let sql = "SELECT array_agg(tags) FROM t WHERE id < 3";
    let direct = client.sql(sql).await;
    assert_eq!(direct["error"]["sqlstate"], "22000", "{direct}");
    client.ok("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    assert_eq!(client.sql(sql).await["error"], direct["error"]);
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preparing_and_running_a_direct_read_does_not_start_the_planner() {
    let address = unused_address();
    let server = ServerProcess::start(&[("KALAMDB_POSTGRES_LISTEN", &address)]).await;
    let has_planner = || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
        let names = threads.flat_map(|thread| std::fs::read_to_string(thread?.path().join("comm")));
        names
            .collect::<String>()
            .lines()
            .any(|name| name == "query")
    };
    server
        .sql_ok("CREATE TABLE t (id INT PRIMARY KEY, uid UUID, doc JSONB, body TEXT); INSERT INTO t (id, body) VALUES (1, 'ab')")
        .await;
    let url = format!("postgres://root:{}@{address}/kalamdb", server.token());
    let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls)
        .await
        .unwrap();
    tokio::spawn(connection);

    let sql = "SELECT id FROM t WHERE uid = $1 OR doc <> $2 OR id = ANY($3) OR EXISTS (SELECT 1 FROM t u WHERE u.id BETWEEN $4 AND t.id)";
    let types = [Type::UUID, Type::JSONB, Type::INT4_ARRAY, Type::INT4];
    assert_eq!(client.prepare(sql).await.unwrap().params(), types);
    let sql =
        "SELECT id, rank() OVER (ORDER BY id) FROM t WHERE id >= $1 AND body LIKE $2 LIMIT $3";
    assert_eq!(
        client
            .query(sql, &[&1_i32, &"a%", &5_i64])
            .await
            .unwrap()
            .len(),
        1
    );
    assert!(!has_planner());

    client.query("SELECT stddev(id) FROM t", &[]).await.unwrap();
    assert!(has_planner());
    server.stop().await;
}

//! Arrays and intervals in the text and the binary format, and binary COPY.

use bytes::Bytes;
use futures::{SinkExt, TryStreamExt};
use tokio_postgres::{Client, Error};

use super::{TABLE, connect, ids, start};
use crate::harness::postgres_server::PostgresServer;

async fn export(client: &Client, query: &str, format: &str) -> Vec<Bytes> {
    let sql = format!("COPY ({query}) TO STDOUT (FORMAT {format})");
    let messages = client.copy_out(&sql).await.expect(query);
    messages.try_collect().await.expect(query)
}

async fn import(client: &Client, data: &[u8]) -> Result<u64, Error> {
    let mut sink = Box::pin(
        client
            .copy_in::<_, Bytes>("COPY t FROM STDIN BINARY")
            .await?,
    );
    for part in data.chunks(7) {
        sink.send(Bytes::copy_from_slice(part)).await?;
    }
    sink.as_mut().finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_have_the_same_bytes_as_in_postgres() {
    let table = "CREATE TABLE t (id INT PRIMARY KEY, b BYTEA, j JSONB, tags TEXT[], days DATE[], d NUMERIC(9,2)[])";
    let rows = r#"INSERT INTO t VALUES (1, '\x005c', '"x"', ARRAY['a', 'é "\', '', 'null', NULL], '{2024-02-29}', '{1.5}'),
        (2, NULL, NULL, '{}', NULL, '{NULL}')"#;
    let mut server = PostgresServer::spawn();
    let (node, mut client) = start(table).await;
    let (kalam, postgres) = (connect(&node, "root").await, server.connect("root").await);
    postgres
        .batch_execute(&format!("{table}; {rows}"))
        .await
        .unwrap();
    let data = export(&postgres, "SELECT * FROM t", "binary")
        .await
        .concat();
    assert_eq!(import(&kalam, &data).await.unwrap(), 2);
    for _tier in ["hot", "cold"] {
        for query in [
            "SELECT * FROM t ORDER BY id",
            "SELECT * FROM t WHERE id = 3",
            "SELECT array_agg(ARRAY[b, b, b] ORDER BY id), array_agg(id > 1 ORDER BY id) FROM t",
            "SELECT ARRAY[ARRAY[ARRAY['a'], ARRAY['b']]], ARRAY[INTERVAL '1 day']",
            "SELECT INTERVAL '0 days', INTERVAL '14 months -1 day 100 hours', INTERVAL '-1 month 2 days -0.25 seconds'",
        ] {
            for format in ["csv", "binary"] {
                let expected = export(&postgres, query, format).await;
                assert_eq!(export(&kalam, query, format).await, expected, "{query}");
            }
        }
        client.ok("STORAGE FLUSH TABLE t").await;
    }
    assert_eq!(client.code("SELECT array_agg(tags) FROM t").await, "22000");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_malformed_binary_import_writes_nothing() {
    let (node, mut raw) = start(TABLE).await;
    let client = connect(&node, "root").await;
    let row = &export(&client, "SELECT 1::INT, 'a'", "binary").await[0][..];
    for (data, code) in [
        (Vec::new(), "22P04"),
        (row[1..].to_vec(), "22P04"),
        ([row, b"\0"].concat(), "22P04"),
        ([row, b"\0\x03"].concat(), "22P04"),
        ([row, b"\xff\xffx"].concat(), "22P04"),
        ([row, b"\0\x02\xff\0\0\0"].concat(), "22P04"),
        ([row, b"\0\x02\x7f\0\0\0"].concat(), "54000"),
        ([row, b"\0\x02\0\0\0\x01x\0\0\0\0"].concat(), "22P03"),
    ] {
        let response = raw.copy_in("COPY t FROM STDIN BINARY", &data, 7).await;
        assert_eq!(response["error"]["sqlstate"], code, "{data:?}: {response}");
    }
    assert_eq!(ids(&node).await, serde_json::json!([]));
    assert_eq!(import(&client, row).await.unwrap(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn result_types_depend_on_the_settings_and_not_on_the_access_path() {
    let (node, _) = start(TABLE).await;
    let client = connect(&node, "root").await;
    for sql in [
        "INSERT INTO t VALUES (1) RETURNING make_interval(id) AS v",
        "SELECT make_interval(id) AS v FROM t WHERE id = 1",
        "SELECT make_interval(id) AS v FROM t ORDER BY id",
        "SELECT make_interval(1) AS v FROM t",
    ] {
        let rows = client.query_typed(sql, &[]).await.unwrap();
        assert_eq!(rows[0].columns()[0].type_().name(), "interval", "{sql}");
    }
    let query = "SELECT ARRAY['a'], INTERVAL '90 minutes'";
    for (setting, types, text) in [
        (
            "SET intervalstyle = iso_8601",
            ["_text", "interval"],
            "{a}\tPT1H30M\n",
        ),
        ("RESET ALL", ["_text", "interval"], "{a}\t01:30:00\n"),
    ] {
        client.batch_execute(setting).await.unwrap();
        let row = client.query_one(query, &[]).await.unwrap();
        assert_eq!([0, 1].map(|at| row.columns()[at].type_().name()), types);
        assert_eq!(export(&client, query, "text").await, [text]);
    }
    node.stop().await;
}

//! Parameters, result columns, portals and SQLSTATE codes.

use postgres_protocol::message::frontend;
use serde_json::{Value, json};

use super::{TABLE, connect, ids, start};
use crate::harness::TestNode;

const TYPES: &str = "CREATE TABLE v (id INT PRIMARY KEY, flag BOOLEAN, big BIGINT, f FLOAT, price NUMERIC(10,2), body TEXT, at TIMESTAMP, day DATE, bytes BYTEA, u UUID, j JSONB)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_are_described_without_running() {
    let (node, mut root) = start(TYPES).await;
    let client = connect(&node, "root").await;
    for (sql, parameters, columns) in [
        (
            "INSERT INTO v VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)",
            "int4 bool int8 float8 numeric text timestamp date bytea uuid jsonb",
            "",
        ),
        (
            "INSERT INTO v (id, flag) SELECT 1, $1 RETURNING id",
            "bool",
            "id:int4",
        ),
        (
            "INSERT INTO v (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET big = excluded.big + $1",
            "int8",
            "",
        ),
        (
            "UPDATE v SET flag = coalesce($1, flag) FROM v o WHERE o.u = $2 RETURNING o.day",
            "bool uuid",
            "day:date",
        ),
        (
            "WITH d AS (DELETE FROM v WHERE id = $1 RETURNING at) SELECT max(at) FROM d WHERE at > $2",
            "int4 timestamp",
            "max:timestamp",
        ),
        (
            "SELECT count(*), 1 / $1::int FROM v WHERE id = ANY($2) AND lower(body) = lower($3) LIMIT $4",
            "int4 _int4 text int8",
            "count:int8 ?column?:int8",
        ),
        (
            "SELECT a.id, b.id, date_trunc($1, a.at) FROM v a, v b WHERE a.flag = $2",
            "text bool",
            "id:int4 id:int4 date_trunc:timestamp",
        ),
        (
            "SELECT round(price, $1) > 1 AS r FROM v WHERE $2 OR flag = coalesce($3, flag)",
            "int4 bool bool",
            "r:bool",
        ),
        (
            "ACK q GROUP $1 PARTITION $2 OFFSETS ($3)",
            "text int8 int8",
            "",
        ),
        (
            "SELECT now() - $1 * INTERVAL '1 day' - $2::INTERVAL < now() AS r FROM generate_series(1, $3)",
            "float8 interval int8",
            "r:bool",
        ),
        (
            "SELECT now(), current_timestamp FROM v WHERE at = $1 AND day = $1::DATE AND $2 < now()",
            "timestamp timestamptz",
            "now:timestamptz current_timestamp:timestamptz",
        ),
        (
            "SELECT '[1,2]'::VECTOR(2) <-> $1 AS d",
            "vector",
            "d:float8",
        ),
        ("SHOW timezone", "", "TimeZone:text"),
        ("DROP TABLE v", "", ""),
    ] {
        let statement = client.prepare(sql).await.expect(sql);
        assert_eq!(
            Vec::from_iter(statement.params().iter().map(|one| one.name())).join(" "),
            parameters,
            "{sql}"
        );
        assert_eq!(
            Vec::from_iter(statement.columns().iter().map(|one| format!(
                "{}:{}",
                one.name(),
                one.type_()
            )))
            .join(" "),
            columns,
            "{sql}"
        );
    }
    assert_eq!(root.ok("SELECT * FROM v").await, json!([]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn untyped_text_is_read_as_the_type_of_its_column() {
    let (node, mut client) = start(TYPES).await;
    let values = [
        "1",
        "t",
        "2026-01-31T18:30:00.000+02:00",
        "2026-01-31 -05",
        "\\x00ff",
        "007",
    ];
    client.queue(
        "INSERT INTO v (id, flag, at, day, bytes, body) VALUES ($1, $2, $3, $4, $5::bytea, $6)",
        &values,
        0,
    );
    client.queue("SELECT hour, bytes, body FROM (SELECT *, extract(hour FROM at)::INT AS hour FROM v) WHERE id = $1 AND flag = $2 AND at = $3 AND day = $4 AND bytes = $5 AND body = $6", &values, 0);
    client.queue(
        "SELECT id FROM v WHERE body = ANY($1) AND bytes = '\\x00ff'::bytea",
        &["{\"007\",NULL,\"a,\\\"\"}"],
        0,
    );
    let response = client.sync().await;
    assert_eq!(
        response["results"][1]["rows"],
        json!([[18, [0, 255], "007"]]),
        "{response}"
    );
    assert_eq!(response["results"][2]["rows"], json!([[1]]), "{response}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_result_type_fails_before_the_write_commits() {
    let (node, mut root) = start(TABLE).await;
    let client = connect(&node, "root").await;
    let insert = client
        .prepare("INSERT INTO t (id) VALUES ($1) RETURNING *")
        .await
        .unwrap();
    assert_eq!(
        client
            .query_one(&insert, &[&1])
            .await
            .unwrap()
            .get::<_, i32>(0),
        1
    );
    root.ok("ALTER TABLE t ADD COLUMN n INT").await;
    assert_eq!(
        client
            .query(&insert, &[&2])
            .await
            .unwrap_err()
            .code()
            .unwrap()
            .code(),
        "0A000"
    );
    assert_eq!(ids(&node).await, json!([[1]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_portal_streams_more_rows_than_a_result_can_have() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_RESULT_ROWS_MAX", "100")]).await;
    let (mut client, sql) = (
        connect(&node, "root").await,
        "SELECT * FROM generate_series(1, 20000)",
    );
    assert_eq!(
        client
            .query(sql, &[])
            .await
            .unwrap_err()
            .code()
            .unwrap()
            .code(),
        "54000"
    );
    let transaction = client.transaction().await.unwrap();
    let (portal, mut numbers) = (transaction.bind(sql, &[]).await.unwrap(), Vec::new());
    for expected in [7_000, 7_000, 6_000, 0] {
        let rows = transaction.query_portal(&portal, 7_000).await.unwrap();
        assert_eq!(rows.len(), expected);
        numbers.extend(rows.iter().map(|row| row.get::<_, i64>(0)));
    }
    assert!(numbers.into_iter().eq(1..=20_000));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_have_postgresql_codes() {
    let (node, mut client) = start("CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(3) NOT NULL UNIQUE, n INT CHECK (n > 0) REFERENCES t); INSERT INTO t VALUES (1, 'a')").await;
    for (sql, code, name) in [
        ("INSERT INTO t VALUES (1, 'b')", "23505", "t_pkey"),
        ("INSERT INTO t VALUES (2, 'a')", "23505", "t_name_key"),
        ("INSERT INTO t VALUES (2, 'b', 9)", "23503", "t_n_fkey"),
        ("INSERT INTO t VALUES (2, 'b', 0)", "23514", "t_n_check"),
        ("INSERT INTO t VALUES (2)", "23502", "name"),
        ("INSERT INTO t VALUES (2, 'long')", "22001", ""),
        ("INSERT INTO t VALUES (3000000000, 'b')", "22003", ""),
        ("INSERT INTO t VALUES (true, 'b')", "42804", ""),
        (
            "INSERT INTO t VALUES (1, 'b'), (1, 'c') ON CONFLICT (id) DO UPDATE SET n = 1",
            "21000",
            "",
        ),
        ("SELECT name::INT FROM t", "22P02", ""),
        ("SELECT (name || chr(0))::INT FROM t", "22P02", ""),
        ("SELECT 1 / (id - 1) FROM t", "22012", ""),
        ("SELECT * FROM missing", "42P01", ""),
        ("SELECT missing FROM t", "42703", ""),
        ("SELECT missing()", "42883", ""),
        ("SELECT * FROM t WHERE", "42601", ""),
        (TABLE, "42P07", ""),
        ("CREATE SCHEMA public", "42P06", ""),
        ("DELETE FROM system.users", "42501", ""),
        ("LISTEN x", "0A000", ""),
        ("DROP SCHEMA IF EXISTS public CASCADE", "0A000", ""),
        ("SAVEPOINT a", "25P01", ""),
    ] {
        let error = client.sql(sql).await["error"].take();
        assert_eq!(
            [&error["sqlstate"], error.get("name").unwrap_or(&json!(""))],
            [code, name],
            "{sql}: {error}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prepared_statements_and_portals_are_limited() {
    let (node, mut client) = start(TABLE).await;
    for (numbers, code) in [
        (0..1_000, Value::Null),
        (0..1, json!("42P05")),
        (1_000..1_001, json!("54000")),
    ] {
        numbers.for_each(|number| {
            frontend::parse(&format!("s{number}"), "SELECT 1", [], &mut client.output).unwrap()
        });
        assert_eq!(client.sync().await["error"]["sqlstate"], code);
    }
    for (count, code) in [(16, Value::Null), (17, json!("54000"))] {
        (0..count).for_each(|number| client.bind(&format!("p{number}"), "s0", Vec::new()));
        assert_eq!(client.sync().await["error"]["sqlstate"], code);
    }
    assert_eq!(client.code("DEALLOCATE s0; DEALLOCATE s0").await, "26000");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bigint_identity_counts_from_one_or_returns_a_notice() {
    let create = "CREATE TABLE t (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, body TEXT)";
    let add = "ALTER TABLE t ADD n int8 generated by default as identity";
    let (node, mut client) = start(&format!(
        "{create}; {add}; INSERT INTO t (body) VALUES ('a'), ('b')"
    ))
    .await;
    let rows = client
        .ok("SELECT id::INT, n::INT AS identity FROM t ORDER BY id")
        .await;
    assert_eq!(rows, json!([[1, 1], [2, 2]]));
    client.ok("DROP TABLE t").await;
    for sql in [create, add] {
        let response = node.sql_ok("root", sql).await.to_string();
        assert!(response.contains("generates ids above 2^53"), "{response}");
    }
    node.stop().await;
}

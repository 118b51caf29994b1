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
        (
            r"SELECT (name || convert_from('\x00', 'UTF8'))::INT FROM t",
            "22P02",
            "",
        ),
        ("SELECT 1 / (id - 1) FROM t", "22012", ""),
        ("SELECT id FROM t LIMIT 1 / 0", "22012", ""),
        ("SELECT id FROM t OFFSET 1 / 0", "22012", ""),
        ("SELECT id FROM t LIMIT (random() * 9)::INT", "0A000", ""),
        ("SELECT DISTINCT ON (n) id FROM t ORDER BY id", "42P10", ""),
        ("SELECT DISTINCT n FROM t ORDER BY id", "42P10", ""),
        ("SELECT id FROM t ORDER BY 2", "42P10", ""),
        ("SELECT id FROM t ORDER BY 0", "42P10", ""),
        ("SELECT id FROM t GROUP BY 2", "42P10", ""),
        (
            "SELECT array_agg(DISTINCT n ORDER BY id) FROM t",
            "42P10",
            "",
        ),
        (
            "DO $$ BEGIN RAISE invalid_column_reference; END $$",
            "42P10",
            "",
        ),
        ("DO $$ BEGIN RAISE grouping_error; END $$", "42803", ""),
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
    for (count, code) in [(1_000, Value::Null), (1_001, json!("54000"))] {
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_can_leave_many_cursors_open() {
    let (node, _) = start(&format!("{TABLE}; INSERT INTO t VALUES (1), (2), (3)")).await;
    let mut client = connect(&node, "root").await;
    let (transaction, mut portals) = (client.transaction().await.unwrap(), Vec::new());
    let query = transaction
        .prepare("SELECT id FROM t ORDER BY id")
        .await
        .unwrap();
    for _ in 0..100 {
        portals.push(transaction.bind(&query, &[]).await.unwrap());
    }
    for expected in [1, 2] {
        for portal in &portals {
            let rows = transaction.query_portal(portal, 1).await.unwrap();
            assert_eq!(rows[0].get::<_, i32>(0), expected);
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_session_statements_of_frameworks_are_accepted() {
    let (node, mut client) = start(TABLE).await;
    for zone in [
        "INTERVAL '+00:00' HOUR TO MINUTE",
        "INTERVAL '-05:30' HOUR TO MINUTE",
        "-7",
    ] {
        let response = client.sql(&format!("SET TIME ZONE {zone}")).await;
        assert_eq!(response["error"], Value::Null, "{zone}");
    }
    let (first, second) = (connect(&node, "root").await, connect(&node, "root").await);
    // These are PostgreSQL's results.
    for (text, short, long) in [
        ("", -1_477_818_771, 7_897_695_672_827_216_937_i64),
        ("123456789012", -2_102_057_603, -4_298_893_152_396_791_646),
        ("é23456789a", 943_337_610, 5_862_722_137_281_592_146),
        (
            "a longer key of 35 bytes in total..",
            -1_092_911_391,
            7_517_516_704_803_421_544,
        ),
    ] {
        let sql = "SELECT hashtext($1), hashtextextended($1, -7)";
        let row = first.query_one(sql, &[&text]).await.unwrap();
        assert_eq!((row.get::<_, i32>(0), row.get::<_, i64>(1)), (short, long));
    }
    first.batch_execute("BEGIN").await.unwrap();
    let lock = "SELECT pg_advisory_xact_lock(hashtext('runs'), hashtext($1))";
    first.execute(lock, &[&"a"]).await.unwrap();
    for (key, is_free) in [("a", false), ("b", true)] {
        let sql = lock.replace("pg_", "pg_try_");
        let row = second.query_one(&sql, &[&key]).await.unwrap();
        assert_eq!(row.get::<_, bool>(0), is_free);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn void_arguments_and_binary_enum_arrays_are_read() {
    use bytes::BufMut as _;
    use postgres_protocol::IsNull;
    const VOID: u32 = 2_278;
    const ENUM: u32 = 20_000;
    let (node, mut client) = start(
        "CREATE TYPE mood AS ENUM ('a', 'b'); CREATE TABLE t (id INT PRIMARY KEY, moods mood[]);
        CREATE FUNCTION twice(n INT) RETURNS INT LANGUAGE sql AS $$ SELECT n * 2 $$;
        CREATE FUNCTION one() RETURNS INT LANGUAGE sql AS $$ SELECT 1 $$",
    )
    .await;
    // One dimension, no NULL, the element type, one element from index 1, and that element.
    let mut array = [1, 0, ENUM, 1, 1, 1].map(u32::to_be_bytes).concat();
    array.push(b'b');
    let (moods, number) = (Some(&array[..]), Some(&[0_u8, 0, 0, 21][..]));
    for (sql, types, values, expected) in [
        (
            "select * from twice($1,$2) as result",
            vec![VOID, 23],
            vec![None, number],
            42,
        ),
        (
            "select * from twice($1, $2, $3)",
            vec![23, VOID, VOID],
            vec![number, None, None],
            42,
        ),
        ("select * from one($1) as result", vec![VOID], vec![None], 1),
        (
            "INSERT INTO t VALUES (7, $1) RETURNING id",
            vec![ENUM + 1],
            vec![moods],
            7,
        ),
        (
            "SELECT id FROM t WHERE moods = $1 AND moods[1] = 'b'",
            vec![0],
            vec![moods],
            7,
        ),
        (
            "SELECT id FROM t WHERE moods[1] = ANY($1)",
            vec![ENUM + 1],
            vec![moods],
            7,
        ),
    ] {
        let write = |value: Option<&[u8]>, out: &mut bytes::BytesMut| {
            out.put_slice(value.unwrap_or_default());
            Ok(value.map_or(IsNull::Yes, |_| IsNull::No))
        };
        frontend::parse("", sql, types, &mut client.output).unwrap();
        assert!(frontend::bind("", "", [1], values, write, [0], &mut client.output).is_ok());
        frontend::describe(b'P', "", &mut client.output).unwrap();
        frontend::execute("", 0, &mut client.output).unwrap();
        let response = client.sync().await;
        assert_eq!(
            response["results"][0]["rows"],
            json!([[expected]]),
            "{sql}: {response}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_store_upserts_with_untyped_epoch_seconds() {
    let (node, mut client) = start("CREATE TABLE t (sid TEXT PRIMARY KEY, expire TIMESTAMP)").await;
    let upsert = "INSERT INTO t (expire, sid) SELECT to_timestamp($1), $2 ON CONFLICT (sid) DO UPDATE SET expire = to_timestamp($1)";
    for seconds in ["1767225600", "1767312000"] {
        client.queue(upsert, &[seconds, "a"], 0);
        assert_eq!(client.sync().await["error"], Value::Null);
    }
    let found = client
        .ok("SELECT sid FROM t WHERE expire = '2026-01-02'")
        .await;
    assert_eq!(found, json!([["a"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn float_has_64_bits_in_every_part_of_a_routine() {
    let (node, mut root) = start(TABLE).await;
    for definition in [
        "(x float) RETURNS float LANGUAGE sql AS 'SELECT x::float WHERE ''::float'' LIKE ''%t'''",
        "(x float, OUT y float) LANGUAGE sql AS $$ SELECT x $$",
        "(INOUT x float) LANGUAGE sql AS $$ SELECT x $$",
        "(x float) RETURNS float LANGUAGE sql AS $$ SELECT float '45.1234567' $$",
        "(x float) RETURNS float AS $$ DECLARE a float := x; b float := a; c CONSTANT float := b; BEGIN RETURN c; END $$ LANGUAGE plpgsql",
    ] {
        root.ok(&format!("CREATE FUNCTION f{definition}")).await;
        let row = connect(&node, "root")
            .await
            .query_one("SELECT f(45.1234567)", &[])
            .await;
        assert_eq!(row.unwrap().get::<_, f64>(0), 45.123_456_7, "{definition}");
        root.ok("DROP FUNCTION f").await;
    }
    node.stop().await;
}

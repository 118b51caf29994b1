//! COPY FROM STDIN and COPY TO STDOUT.

use serde_json::{Value, json};

use super::{TABLE, ids, start};
use crate::harness::{PgClient, TestNode};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_type_survives_a_round_trip_through_cold_rows() {
    let (node, mut client) = start(r#"CREATE TABLE t (id INT PRIMARY KEY, body TEXT, b BYTEA, f DOUBLE, d NUMERIC(38,2), at TIMESTAMPTZ, day DATE, clock TIME, j JSON, u UUID, v VECTOR(2), flag BOOLEAN);
        INSERT INTO t VALUES (1, E'a\tb\r\n"c",\\N é', X'005c', 'NaN', '123456789012345678901234567890.10', now(), '2020-10-10', '10:00', '"x"', gen_random_uuid(), '[0.1,2]', false);
        INSERT INTO t (id, body) VALUES (2, ''), (3, NULL), (4, '\N'), (5, '\.')"#).await;
    let expected = client.ok("SELECT * FROM t ORDER BY id").await;
    for options in [
        "",
        "CSV HEADER",
        "(FORMAT csv, DELIMITER ';', NULL 'nil', QUOTE '~', ESCAPE '\\')",
    ] {
        let lines = client
            .ok(&format!(
                "STORAGE FLUSH TABLE t; COPY t TO STDOUT {options}"
            ))
            .await;
        let data = String::from_iter(lines.as_array().unwrap().iter().filter_map(Value::as_str));
        client.ok("TRUNCATE t").await;
        let response = client
            .copy_in(&format!("COPY public.t FROM STDIN {options}"), &data, 3)
            .await;
        assert_eq!(response["results"][0]["tag"], "COPY 5", "{response}");
        assert_eq!(
            client.ok("SELECT * FROM t ORDER BY id").await,
            expected,
            "{options}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_can_check_its_header_and_force_nulls() {
    let (node, mut client) =
        start("CREATE TABLE t (id INT PRIMARY KEY, a TEXT, b TEXT, n NUMERIC(8,2))").await;
    let copy = "COPY t FROM STDIN (FORMAT csv, HEADER MATCH, FORCE_NULL (a), FORCE_NOT_NULL (b))";
    let response = client.copy_in(copy, "id,b,a,n\n1,,,\n", 3).await;
    assert_eq!(response["error"]["sqlstate"], "22P04", "{response}");
    let response = client.copy_in(copy, "id,a,b,n\n1,\"\",,10.69\n", 3).await;
    assert_eq!(response["results"][0]["tag"], "COPY 1", "{response}");
    let rows = client.ok("SELECT a, b, n::TEXT FROM t").await;
    assert_eq!(rows, json!([[null, "", "10.69"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_import_writes_nothing_and_names_the_line() {
    let (node, mut client) = start(TABLE).await;
    let valid = String::from_iter((1..=2_500).map(|id| format!("{id},text\r\n")));
    for (last, code, line) in [
        ("x,a", "22P02", "line 2501"),
        ("9223372036854775808,a", "22003", "line 2501"),
        (",a", "23502", "line 2501"),
        ("0", "22P04", "line 2501"),
        ("0,a\r-1,b", "22P04", "line 2501"),
        ("0,a,b", "22P04", "line 2501"),
        ("0,\"a", "22P04", "line 2501"),
        ("1,a", "23505", "line 2501"),
    ] {
        let error = client
            .copy_in("COPY t FROM STDIN CSV", &format!("{valid}{last}"), 8_192)
            .await["error"]
            .take();
        assert!(
            error["sqlstate"] == code && error["context"].as_str().unwrap().ends_with(line),
            "{error}"
        );
    }
    assert_eq!(
        client
            .code("SET statement_timeout = 300; COPY t FROM STDIN")
            .await,
        "57014"
    );
    assert_eq!(ids(&node).await, json!([]));
    let response = client
        .copy_in(
            "COPY t FROM STDIN CSV",
            &format!("\u{feff}{valid}\r\n"),
            8_192,
        )
        .await;
    assert_eq!(response["results"][0]["tag"], "COPY 2500", "{response}");
    for sql in [
        "COPY t FROM 'file'",
        "COPY t TO PROGRAM 'true'",
        "COPY t TO STDOUT BINARY HEADER",
        "COPY t FROM STDIN WHERE id > 1",
    ] {
        assert_eq!(client.code(sql).await, "0A000", "{sql}");
    }
    assert_eq!(client.code("COPY t (id, ID) FROM STDIN").await, "42701");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_is_limited_like_one_statement() {
    let node = TestNode::start_with(&[
        ("KALAMDB_LIMITS_COMMAND_BYTES_MAX", "200000"),
        ("KALAMDB_LIMITS_TRANSACTION_MEMORY_PER_USER_BYTES", "100000"),
    ])
    .await;
    node.sql_ok("root", TABLE).await;
    node.create_user("importer", "service").await;
    let mut client = PgClient::open(&node, "importer").await;
    let rows = |count| String::from_iter((0..count).map(|id| format!("{id}\ttext\n")));
    for count in [10_000, 20_000] {
        let response = client
            .copy_in("COPY t FROM STDIN", &rows(count), 8_192)
            .await;
        assert_eq!(response["error"]["sqlstate"], "54000", "{response}");
    }
    let response = client
        .copy_in("COPY t FROM STDIN", &rows(5_000), 8_192)
        .await;
    assert_eq!(response["results"][0]["tag"], "COPY 5000", "{response}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_belongs_to_its_transaction_and_is_replayed_after_a_conflict() {
    let (node, mut client) = start(TABLE).await;
    let failing = "COPY t (id) FROM STDIN; SELECT 1 / 0";
    assert_eq!(
        client.copy_in(failing, "7\n", 9).await["error"]["sqlstate"],
        "22012"
    );
    client.ok("INSERT INTO t (id, body) VALUES (1, '')").await;
    client.ok("BEGIN").await;
    client.copy_in("COPY t (id) FROM STDIN", "2\n3\n", 9).await;
    let update = "UPDATE t SET body = body || 'x' WHERE id = 1";
    client.ok(update).await;
    node.sql_ok("root", update).await;
    client.ok("COMMIT").await;
    assert_eq!(
        client.ok("SELECT id, body FROM t ORDER BY id").await,
        json!([[1, "xx"], [2, null], [3, null]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_may_precede_their_parents() {
    let (node, mut client) =
        start("CREATE TABLE t (id INT PRIMARY KEY, parent INT REFERENCES t)").await;
    // A chain, which ends in a large cycle.
    let rows =
        String::from_iter((1..3_000).map(|id| format!("{},{id}\n", id + 1))) + "1800,3000\n,0\n";
    let copy = "COPY public.t (parent, id) FROM STDIN CSV";
    let response = client
        .copy_in(copy, &format!("{rows}0,-3\n-2,-1\n"), 8_192)
        .await;
    assert_eq!(response["error"]["sqlstate"], "23503", "{response}");
    assert!(
        response["error"]["context"]
            .as_str()
            .unwrap()
            .ends_with(", line 3003"),
        "{response}"
    );
    let response = client.copy_in(copy, &rows, 8_192).await;
    assert_eq!(response["results"][0]["tag"], "COPY 3001", "{response}");
    assert_eq!(
        client
            .ok("SELECT count(*)::INT FROM t WHERE parent = id + 1")
            .await,
        json!([[2_999]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dates_and_times_are_read_in_unambiguous_forms() {
    let (node, mut client) = start("CREATE TABLE t (id SERIAL PRIMARY KEY, utc TIMESTAMPTZ, at TIMESTAMP, day DATE, clock TIME)").await;
    for (column, text, expected) in [
        (
            "utc",
            "2024-01-05 09:05:00 UTC",
            Some("2024-01-05 09:05:00+00"),
        ),
        (
            "utc",
            "2024/7/5 9:05 PM Europe/Berlin",
            Some("2024-07-05 19:05:00+00"),
        ),
        (
            "utc",
            "2024-01-05T09:05:00.1234567-0130",
            Some("2024-01-05 10:35:00.123457+00"),
        ),
        ("at", "2024-01-05 09:05:00 UTC", Some("2024-01-05 09:05:00")),
        (
            "at",
            "2024-01-05 23:59:59.9999999+01",
            Some("2024-01-06 00:00:00"),
        ),
        (
            "at",
            "9999-12-31 23:59:59.9999999",
            Some("9999-12-31 23:59:59.999999"),
        ),
        ("day", "2024/01/05", Some("2024-01-05")),
        ("day", "19600110", Some("1960-01-10")),
        ("day", "Jan 5, 2024", Some("2024-01-05")),
        ("day", "05-JAN-2024 +01", Some("2024-01-05")),
        ("clock", "9:05", Some("09:05:00")),
        ("clock", "12:05:01am", Some("00:05:01")),
        ("day", "01/02/03", None),
        ("day", "01/05/2024", None),
        ("day", "2024/02/30", None),
        ("day", "Jan 2024", None),
        ("day", "202415", None),
        ("at", "1711121100", None),
        ("utc", "2024-01-05 09:05 IST", None),
        ("clock", "13:05 PM", None),
    ] {
        let response = client
            .copy_in(&format!("COPY t ({column}) FROM STDIN"), text, 100)
            .await;
        assert_eq!(
            response["error"].is_null(),
            expected.is_some(),
            "{text}: {response}"
        );
        let stored = client.ok(&format!("COPY t ({column}) TO STDOUT")).await;
        assert_eq!(stored[0].as_str().map(str::trim_end), expected, "{text}");
        client.ok("TRUNCATE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_import_and_an_update_can_have_any_number_of_full_text_entries() {
    let (node, mut client) = start("CREATE TABLE notes (id INT PRIMARY KEY, seen BOOLEAN, body TEXT); CREATE INDEX ON notes USING fulltext (body)").await;
    let words = String::from_iter((0..500).map(|number| format!("w{number} ")));
    let data = String::from_iter((0..1_000).map(|id| format!("{id}\tf\t{words} note{id}\n")));
    let search = "SELECT id, seen FROM text_search('notes', 'body', 'note999')";
    client.ok("BEGIN").await;
    let response = client
        .copy_in("COPY notes FROM STDIN", &data, 1 << 16)
        .await;
    assert_eq!(response["results"][0]["tag"], "COPY 1000", "{response}");
    assert_eq!(client.ok(search).await, json!([[999, false]]));
    client.ok("COMMIT").await;
    client.ok("UPDATE notes SET seen = true").await;
    assert_eq!(client.ok(search).await, json!([[999, true]]));
    node.stop().await;
}

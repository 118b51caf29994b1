//! Tests that the listener can return every date and timestamp that a write accepts.

use serde_json::json;

use crate::harness::{PgClient, TestNode};

const FIRST_DAY: i64 = -96_465_292;
const LAST_DAY: i64 = 95_026_236;
const DAY_MICROS: i64 = 86_400_000_000;

#[tokio::test]
async fn a_time_is_stored_only_if_it_can_be_read_back() {
    let node = TestNode::start().await;
    let create = "CREATE SHARED TABLE t (id INT PRIMARY KEY, at TIMESTAMP, utc TIMESTAMPTZ(3), day DATE, ats TIMESTAMP[])";
    node.sql_ok("root", create).await;
    let (first, last) = (FIRST_DAY * DAY_MICROS, (LAST_DAY + 1) * DAY_MICROS - 1);
    let insert = "INSERT INTO t (id, at, day) VALUES (1, $1, $2), (2, $3, $4), (3, NULL, $5)";
    let ends = json!([first, FIRST_DAY, last, LAST_DAY, i32::MAX]);
    let response = node.sql_params("root", insert, ends).await;
    assert_eq!(response["status"], "success", "{response}");
    for (sql, value) in [
        ("INSERT INTO t (id, at) VALUES (4, $1)", json!(i64::MAX)),
        ("INSERT INTO t (id, at) VALUES (4, $1)", json!(first - 1)),
        (
            "INSERT INTO t (id, at) SELECT 4, $1::timestamp",
            json!(last + 1),
        ),
        ("UPDATE t SET at = $1", json!(last + 1)),
        // Rounding moves it to the next day.
        ("UPDATE t SET utc = $1", json!(last)),
        ("UPDATE t SET day = $1", json!(LAST_DAY + 1)),
        ("UPDATE t SET day = day + $1 WHERE id = 2", json!(1)),
        ("UPDATE t SET ats = $1", json!([i64::MAX])),
    ] {
        let response = node.sql_params("root", sql, json!([value])).await;
        let message = response["error"]["message"].to_string();
        assert!(message.contains("out of range"), "{sql}: {response}");
    }
    let mut client = PgClient::open(&node, "root").await;
    let copy = "COPY (SELECT at, day FROM t ORDER BY id) TO STDOUT";
    let rows = client.ok(copy).await;
    let expected = json!([
        "262144-01-01 00:00:00 BC\t262144-01-01 BC\n",
        "262142-12-31 23:59:59.999999\t262142-12-31\n",
        "\\N\tinfinity\n"
    ]);
    assert_eq!(rows, expected);
    node.stop().await;
}

//! Tests imports into STREAM tables, whose batches are sent as Arrow.

use std::io::Write as _;
use std::net::TcpStream;

use super::{INVOICE_COLUMNS, INVOICES, Table};
use crate::import_export_harness::METRICS_TOKEN;

/// Imports `content` into a SHARED table and then into a STREAM table, which must accept and reject the same rows. Returns
/// the number of successful Arrow requests.
fn check(columns: &str, file: &str, content: &str) -> u64 {
    let table = Table::with(columns);
    let expected = table.import(file, content);
    table.sql(&format!(
        "DROP TABLE t; CREATE STREAM TABLE t ({columns}) WITH (TTL_SECONDS = 3600)"
    ));
    let outcome = table.import(file, content);
    assert!(!expected.rows.is_empty(), "{expected:?}");
    assert_eq!(
        (outcome.ran.code, &outcome.rows),
        (expected.ran.code, &expected.rows),
        "{outcome:?}"
    );
    let mut socket =
        TcpStream::connect(table.node.server.url.trim_start_matches("http://")).unwrap();
    let request = format!("GET /metrics HTTP/1.0\r\nAuthorization: Bearer {METRICS_TOKEN}\r\n\r\n");
    socket.write_all(request.as_bytes()).unwrap();
    let metrics = std::io::read_to_string(socket).unwrap();
    let mut lines = metrics
        .lines()
        .filter(|line| line.starts_with("kalamdb_http_requests_total"));
    let line = lines.find(|line| line.contains("/rows") && line.contains("2xx"));
    line.map_or(0, |line| line.rsplit_once(' ').unwrap().1.parse().unwrap())
}

#[tokio::test]
async fn batches_are_sent_as_arrow() {
    assert_eq!(check(INVOICE_COLUMNS, "in.csv", INVOICES), 1);
}

#[tokio::test]
async fn an_invalid_row_is_rejected_alone() {
    let columns = "id BIGINT PRIMARY KEY, code VARCHAR(1), f REAL, j JSON, at TIMESTAMP, u UUID";
    let rows = "id,code,f,j,at,u\n9007199254740993,a,NaN,[1],1700000000,\n2,long,1,1,,\n3,,0.1,,2024-01-05,00000000-0000-0000-0000-000000000007\n";
    assert!(check(columns, "in.csv", rows) > 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_batch_with_a_default_is_sent_as_sql() {
    let rows = "{\"id\": 1}\n{\"id\": 2, \"n\": 1}\n";
    assert_eq!(
        check("id INT PRIMARY KEY, n INT DEFAULT 7", "in.jsonl", rows),
        0
    );
}

//! Compares SQLSTATEs and error positions with PostgreSQL's, and checks the same fields over HTTP. The tests use every
//! node of a cluster, so that errors and notices are also forwarded.

use futures::future::join_all;
use serde_json::json;
use tokio_postgres::Client;
use tokio_postgres::error::{ErrorPosition, SqlState};

use super::connect;
use crate::harness::postgres_server::{PostgresServer, ROOT};
use crate::harness::{PgClient, TestNode};

const SETUP: &str = "CREATE SCHEMA s; CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(3), n INT);
    CREATE INDEX i ON t (n); CREATE VIEW v AS SELECT n FROM t; INSERT INTO t VALUES (1, 'a', 0)";

const FAILURES: &[&str] = &[
    "SELECT id FROM t a, t b",
    "SELECT id FROM t a JOIN t b USING (id), t c",
    "INSERT INTO t (id) SELECT id FROM t a, t b",
    "CREATE VIEW w AS SELECT id FROM t a, t b",
    "SELECT missing FROM t",
    "SELECT \"a at line 1, column 2\" FROM t",
    "UPDATE t SET missing = 1",
    "SELECT missing()",
    "SELECT make_date(true, 1, 1) FROM t",
    "SELECT id + true FROM t",
    "SELECT name, count(*) FROM t",
    "SELECT count(*) FROM t WHERE n",
    "SELECT name::INT FROM t",
    "SELECT sum(a.id / b.n) FROM t a, t b",
    "SELECT max(id) + 9223372036854775807 FROM t",
    "SELECT make_date(2026, 13, 1)",
    "UPDATE t SET n = 1 / n",
    "INSERT INTO t VALUES (1)",
    "INSERT INTO t VALUES (2, 'long')",
    "INSERT INTO t VALUES (3000000000)",
    "INSERT INTO t VALUES (true)",
    "INSERT INTO t (id, id) VALUES (2, 2)",
    "INSERT INTO t VALUES (1), (1) ON CONFLICT (id) DO UPDATE SET n = 1",
    "CREATE SCHEMA s",
    "CREATE TABLE t (id INT PRIMARY KEY)",
    "CREATE VIEW v AS SELECT 1 AS n",
    "CREATE INDEX i ON t (name)",
    "ALTER TABLE t ADD COLUMN n INT",
    "SELEC 1",
    "BEGIN oops",
    "SELECT * FROM t WHERE",
    "/* é */ SELECT '😀',\r\n\t'日' frm wrong",
    "SELECT 'é';\nSELECT 2; SELECT 1 frm wrong",
    "SELECT now(), 1::FLOAT frm wrong",
    "SELECT 1 frm wrong, now()",
    "CREATE TABLE u (id INT PRIMARY KEY, x FLOAT oops)",
];

/// Returns the SQLSTATE and the position of a syntax error, in the simple and the extended protocol.
async fn failures(client: &Client, sql: &str) -> [(SqlState, Option<ErrorPosition>); 2] {
    let simple = client.batch_execute(sql).await.expect_err(sql);
    let extended = client.execute(sql, &[]).await.expect_err(sql);
    [simple, extended].map(|error| {
        let error = error.as_db_error().unwrap();
        let is_syntax = *error.code() == SqlState::SYNTAX_ERROR;
        (
            error.code().clone(),
            error.position().filter(|_| is_syntax).cloned(),
        )
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn sqlstates_and_syntax_positions_match_postgresql() {
    let mut server = PostgresServer::spawn();
    let nodes = TestNode::start_cluster(&[]).await;
    let postgres = server.connect(ROOT).await;
    postgres.batch_execute(SETUP).await.unwrap();
    nodes[0].sql_ok(ROOT, SETUP).await;
    let mut differences = Vec::new();
    for node in &nodes {
        let client = connect(node, ROOT).await;
        for sql in FAILURES {
            let (own, expected) = (failures(&client, sql).await, failures(&postgres, sql).await);
            if own != expected {
                differences.push(format!("{sql}: {own:?} instead of {expected:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
    join_all(nodes.map(TestNode::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn responses_have_error_fields_and_notices() {
    let nodes = TestNode::start_cluster(&[]).await;
    nodes[0].sql_ok(ROOT, SETUP).await;
    for node in &nodes {
        let error = node.sql(ROOT, "SELECT 1;\n SELEC").await["error"].take();
        assert_eq!(
            json!(["kind", "statement", "position", "reason"].map(|name| &error[name])),
            json!(["syntax_error", 2, {"line": 2, "column": 2}, "expected a statement, found `SELEC`"])
        );
        let sql = "BEGIN; INSERT INTO t VALUES (2, 'b'), (3, 'long'); COMMIT";
        let error = node.sql(ROOT, sql).await["error"].take();
        assert_eq!(
            json!(["kind", "statement", "row", "subject"].map(|name| &error[name])),
            json!(["string_data_right_truncation", 2, 2, "name"])
        );
        let sql = "CREATE INDEX IF NOT EXISTS i ON t (name)";
        let warning = "it has a different definition, and the requested index was not created";
        assert_eq!(
            node.sql_ok(ROOT, sql).await["results"][0]["notices"],
            json!([{"severity": "warning", "message": warning}])
        );
        let response = PgClient::open(node, ROOT).await.sql(sql).await;
        assert!(
            response["notices"].to_string().contains(warning),
            "{response}"
        );
    }
    join_all(nodes.map(TestNode::stop)).await;
}

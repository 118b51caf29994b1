//! An account's default table type, and the notice for a table whose type nobody has chosen.

use serde_json::json;

use super::{TABLE, start};
use crate::harness::PgClient;

const SHOW: &str = "SHOW kalam.table_type";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_connection_has_the_table_type_of_its_account() {
    let (node, client) = start("ALTER USER root SET kalam.table_type = 'SHARED'").await;
    drop(client);
    let node = node.restart().await;
    let mut client = PgClient::open(&node, "root").await;
    client.ok("SET kalam.table_type = 'user'; RESET ALL").await;
    client.ok(&format!("{TABLE}; DROP SHARED TABLE t")).await;

    let parameters = [("user", "root"), ("options", "-c kalam.table_type=user")];
    let token = node.token("root").await;
    let other = PgClient::log_in(node.postgres_address(), &parameters, &token).await;
    assert_eq!(other.unwrap().ok(SHOW).await, json!([["user"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_new_table_without_a_chosen_type_has_a_notice() {
    let (node, mut client) = start(SHOW).await;
    for (sql, expected) in [
        (TABLE, true),
        ("CREATE TABLE IF NOT EXISTS t (id INT PRIMARY KEY)", false),
        (
            "DO $$ BEGIN CREATE TABLE a (id INT PRIMARY KEY); END $$",
            true,
        ),
        ("CREATE USER TABLE b (id INT PRIMARY KEY)", false),
        (
            "CREATE TABLE c (id INT PRIMARY KEY) WITH (TYPE = 'USER')",
            false,
        ),
        (
            "SET kalam.table_type = 'user'; CREATE TABLE d (id INT PRIMARY KEY)",
            false,
        ),
    ] {
        let response = client.sql(sql).await;
        assert_eq!(response["status"], "success", "{response}");
        let has_notice = response["notices"].to_string().contains("kalam.table_type");
        assert_eq!(has_notice, expected, "{sql}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dump_of_postgres_needs_a_table_type() {
    let (node, mut client) = start(SHOW).await;
    client.ok("SET row_security = off").await;
    assert_eq!(client.code(TABLE).await, "0A000");
    client.ok("CREATE USER TABLE b (id INT PRIMARY KEY)").await;
    client.ok("SET kalam.table_type = shared").await;
    client.ok(TABLE).await;
    node.stop().await;
}

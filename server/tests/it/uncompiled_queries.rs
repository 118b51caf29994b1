//! Records the queries of `tests/sql` that direct reads cannot compile, so that no change sends another one to the planner
//! unnoticed. The results would stay the same, so no other test would fail.

use std::collections::BTreeSet;
use std::fs;

use regex::Regex;
use serde_json::{Value as Json, json};
use sqllogictest::{Connection, QueryExpect, Record};

use crate::harness::TestNode;
use crate::package_dir;
use crate::sql_logic::{ROOT, SqlRecord, ensure_user, files, namespace_of};

const LIST: &str = "tests/uncompiled-queries.txt";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn only_the_recorded_queries_need_the_planner() {
    let node = TestNode::start().await;
    let mut found = BTreeSet::new();
    for (path, records) in files() {
        let namespace = namespace_of(&path);
        let queries = uncompiled(&node, &namespace, records).await;
        let file = path.strip_prefix(package_dir().join("tests/sql")).unwrap();
        found.extend(
            queries
                .iter()
                .map(|sql| format!("{}: {sql}", file.display())),
        );
    }
    node.stop().await;

    let path = package_dir().join(LIST);
    if std::env::var_os("KALAMDB_UPDATE_REFERENCE").is_some() {
        let lines = String::from_iter(found.iter().map(|line| format!("{line}\n")));
        fs::write(&path, lines).unwrap();
    }
    let recorded =
        BTreeSet::from_iter(fs::read_to_string(path).unwrap().lines().map(str::to_owned));
    assert!(
        found == recorded,
        "These queries do not compile: {:#?}\nThese compile, or are gone: {:#?}\n\
         If that is intended, update {LIST} by running this test with KALAMDB_UPDATE_REFERENCE=1.",
        Vec::from_iter(found.difference(&recorded)),
        Vec::from_iter(recorded.difference(&found)),
    );
}

/// Explains the valid queries of a file, apart from those on system tables, and runs its other records.
async fn uncompiled(node: &TestNode, namespace: &str, records: Vec<SqlRecord>) -> Vec<String> {
    let query_start = Regex::new(r"^(SELECT|WITH|VALUES|\()").unwrap();
    let system_table = Regex::new(r"\b(system|information_schema|pg_catalog)\.").unwrap();
    node.sql_ok(ROOT, &format!("CREATE NAMESPACE {namespace}"))
        .await;
    let mut found = Vec::new();
    for record in records {
        let (sql, connection, returns_rows) = match record {
            Record::Statement {
                sql, connection, ..
            } => (sql, connection, false),
            Record::Query {
                sql,
                connection,
                expected,
                ..
            } => (
                sql,
                connection,
                matches!(expected, QueryExpect::Results { .. }),
            ),
            _ => continue,
        };
        let user = match &connection {
            Connection::Default => ROOT,
            Connection::Named(name) => name,
        };
        ensure_user(node, user).await;
        let (sql, params) = sql.rsplit_once("-- params: ").unwrap_or((&sql, "null"));
        let params: Json = serde_json::from_str(params).unwrap();
        let request = |sql: &str| json!({"sql": sql, "params": params, "namespace_id": namespace});
        if returns_rows && query_start.is_match(sql) && !system_table.is_match(sql) {
            let response = node
                .post_sql(user, &request(&format!("EXPLAIN {sql}")))
                .await;
            if let Some(rows) = response["results"][0]["rows"].as_array() {
                let reason = rows.last().and_then(|row| row[1].as_str());
                if reason.is_some_and(|reason| reason.starts_with("direct reads do not support")) {
                    found.push(Vec::from_iter(sql.split_whitespace()).join(" "));
                }
                continue;
            }
        }
        node.post_sql(user, &request(sql)).await;
    }
    found
}

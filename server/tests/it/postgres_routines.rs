//! Runs the routines and triggers in `tests/postgres-routines` on KalamDB and on a real PostgreSQL server. It compares
//! columns, rows, command tags, SQLSTATEs, and everything that RAISE reports.
//!
//! Each file runs in a schema of its name. Two comments can follow a statement, in this order:
//!
//! - `-- params ["1", null]` supplies parameters.
//! - `-- error 23505` is required if PostgreSQL rejects the statement, so that a mistake in a file cannot pass.

mod shared_names;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use futures::future::join_all;
use kalam_link_core::statements::split;
use regex::Regex;
use serde_json::{Value, json};

use crate::harness::postgres_server::PostgresServer;
use crate::harness::{Protocol, TestNode};
use crate::postgres_comparison::connection::{Connection, Outcome, Report};

/// The names of Supabase that KalamDB has built in.
const SUPABASE: &str = "CREATE ROLE authenticated; CREATE SCHEMA auth;
    CREATE FUNCTION auth.uid() RETURNS text LANGUAGE sql AS 'SELECT session_user::text'";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routines_and_triggers_match_postgres() {
    let node = TestNode::start().await;
    check(&node, Protocol::Simple, ["shared", "user"]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i21_routines_and_triggers_match_postgres_in_a_split_cluster() {
    let nodes = TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")]).await;
    check(&nodes[1], Protocol::Extended, ["user", "shared"]).await;
    join_all(nodes.map(TestNode::stop)).await;
}

/// Runs all files, which alternate between the table types.
async fn check(node: &TestNode, protocol: Protocol, table_types: [&str; 2]) {
    let mut server = PostgresServer::spawn();
    let mut comparison = Comparison {
        postgres: Connection::to_postgres(&mut server).await,
        kalamdb: Connection::to_kalamdb(node).await,
        protocol,
        differences: Vec::new(),
    };
    comparison.postgres.query(SUPABASE).await.unwrap();
    let files = fs::read_dir(crate::package_dir().join("tests/postgres-routines")).unwrap();
    let paths = BTreeSet::from_iter(files.map(|file| file.unwrap().path()));
    for (path, table_type) in paths.iter().zip(table_types.iter().cycle()) {
        let setting = format!("SET kalam.table_type = '{table_type}'");
        comparison.kalamdb.query(&setting).await.unwrap();
        comparison.run_file(path).await;
    }
    let differences = comparison.differences;
    assert!(
        differences.is_empty(),
        "{} statements differ:\n{}",
        differences.len(),
        differences.join("\n")
    );
    let count = node
        .sql_ok(
            "root",
            "SELECT count(*)::INT FROM information_schema.routines",
        )
        .await;
    assert!(
        count["results"][0]["rows"][0][0].as_u64() >= Some(100),
        "{count}"
    );
}

/// A connection to each database, and the differences so far.
struct Comparison {
    postgres: Connection,
    kalamdb: Connection,
    /// The protocol of statements without parameters.
    protocol: Protocol,
    differences: Vec<String>,
}

impl Comparison {
    async fn run_file(&mut self, path: &Path) {
        let name = path.file_stem().unwrap().display();
        let setup = format!("CREATE SCHEMA {name}; SET search_path = {name}");
        self.postgres.query(&setup).await.unwrap();
        self.kalamdb.query(&setup).await.unwrap();
        let comments = Regex::new(r"^;(?: -- params (\[.*\]))?(?: -- error (\w+))?\n").unwrap();
        let text = fs::read_to_string(path).unwrap();
        for statement in split(&text) {
            let (sql, line) = (statement.text, text[..=statement.start].lines().count());
            let place = format!("{name}.sql:{line}: {}", sql.lines().next().unwrap());
            let found = comments
                .captures(&text[statement.start + sql.len()..])
                .expect(&place);
            let [params, sqlstate] = [1, 2].map(|group| found.get(group).map(|part| part.as_str()));
            let params: Vec<Option<String>> = serde_json::from_str(params.unwrap_or("[]")).unwrap();
            let (theirs, ours) = if params.is_empty() && self.protocol == Protocol::Simple {
                tokio::join!(self.postgres.query(sql), self.kalamdb.query(sql))
            } else {
                tokio::join!(
                    self.postgres.execute(sql, &params),
                    self.kalamdb.execute(sql, &params)
                )
            };
            assert_eq!(
                theirs.as_ref().err().map(|error| &error[..5]),
                sqlstate,
                "{place}: {theirs:?}"
            );
            let [expected, actual] = self.summaries(&theirs, &ours);
            if expected != actual {
                let error = ours.err().unwrap_or_default();
                self.differences.push(format!(
                    "{place}\n  PostgreSQL: {expected}\n  KalamDB:    {actual} {error}"
                ));
            }
        }
    }

    /// Returns the parts of both responses that must be equal. Only RAISE has the same wording in both databases.
    fn summaries(&self, theirs: &Outcome, ours: &Outcome) -> [Value; 2] {
        let is_error = |report: &Report| report[&'S'] == "ERROR";
        let is_built_in = |report: &&Report| report[&'R'] != "exec_stmt_raise";
        let has_own_error = self
            .postgres
            .reports
            .iter()
            .filter(is_built_in)
            .any(is_error);
        let has_own_notices = theirs
            .as_ref()
            .is_ok_and(|result| result.tag.starts_with("DROP"));
        let is_void = theirs.as_ref().is_ok_and(|result| result.types == ["void"]);
        [(theirs, &self.postgres), (ours, &self.kalamdb)].map(|(outcome, connection)| {
            let raised = connection.reports.iter().filter(|report| {
                if is_error(report) {
                    !has_own_error
                } else {
                    // PostgreSQL has no access levels, about which CREATE TABLE returns a notice.
                    !has_own_notices && !report[&'M'].contains("ACCESS_LEVEL")
                }
            });
            let raised = Vec::from_iter(
                raised.map(|report| ['S', 'M', 'D', 'H'].map(|field| report.get(&field))),
            );
            match outcome {
                Err(error) => json!([&error[..5], raised]),
                Ok(result) if is_void => json!([result.tag, result.names, raised]),
                Ok(result) => {
                    let types = Vec::from_iter(
                        result
                            .types
                            .iter()
                            .map(|name| name.replace("jsonb", "json").replace("varchar", "text")),
                    );
                    let rows =
                        Value::from_iter(result.rows.iter().map(|row| {
                            Value::from_iter(row.iter().zip(&types).map(|(text, name)| {
                                text.as_ref().map(|text| normalize(text, name))
                            }))
                        }));
                    json!([result.tag, result.names, types, rows, raised])
                }
            }
        })
    }
}

/// Removes the documented differences in notation.
fn normalize(text: &str, type_name: &str) -> Value {
    match type_name {
        "json" => json!({"json": text.parse::<Value>().expect(text)}),
        "numeric" if text.contains('.') => text.trim_end_matches('0').trim_end_matches('.').into(),
        _ => text.into(),
    }
}

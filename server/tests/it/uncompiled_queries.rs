//! Records the queries of `tests/sql` that direct reads cannot compile, so that no change sends another one to the planner
//! unnoticed. The results would stay the same, so no other check would fail. `sql_logic` passes each record here before it
//! runs it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use kalam_model::Namespace;
use kalam_query::prepared::direct_plan::DirectPlan;
use regex::Regex;
use serde_json::{Value as Json, json};
use sqllogictest::{Connection, QueryExpect, Record};

use crate::harness::TestNode;
use crate::package_dir;
use crate::sql_logic::{ROOT, SqlRecord, ensure_user, namespace_of};

const LIST: &str = "tests/uncompiled-queries.txt";

static QUERY_START: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^(SELECT|WITH|VALUES|\()").unwrap());

static SYSTEM_TABLE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\b(system|information_schema|pg_catalog)\.").unwrap());

/// The lines of the list that a run of all files has found so far.
#[derive(Default)]
pub(crate) struct UncompiledQueries(BTreeSet<String>);

impl UncompiledQueries {
    /// Adds a record if it is a valid query that does not compile, and reads no system table.
    pub(crate) async fn note(&mut self, node: &TestNode, path: &Path, record: &SqlRecord) {
        let Record::Query {
            sql,
            connection,
            expected: QueryExpect::Results { .. },
            ..
        } = record
        else {
            return;
        };
        let (sql, params) = sql
            .rsplit_once("-- params: ")
            .unwrap_or((sql.as_str(), "null"));
        let namespace = namespace_of(path);
        if !QUERY_START.is_match(sql)
            || SYSTEM_TABLE.is_match(sql)
            || compiles_as_written(node, &namespace, sql)
        {
            return;
        }
        let user = match connection {
            Connection::Default => ROOT,
            Connection::Named(name) => name.as_str(),
        };
        ensure_user(node, user).await;
        let params: Json = serde_json::from_str(params).unwrap();
        let request =
            json!({"sql": format!("EXPLAIN {sql}"), "params": params, "namespace_id": namespace});
        let response = node.post_sql(user, &request).await;
        let rows = response["results"][0]["rows"].as_array();
        let reason = rows.and_then(|rows| rows.last()?[1].as_str());
        if reason.is_some_and(|reason| reason.starts_with("direct reads do not support")) {
            let file = path.strip_prefix(package_dir().join("tests/sql")).unwrap();
            let sql = Vec::from_iter(sql.split_whitespace()).join(" ");
            self.0.insert(format!("{}: {sql}", file.display()));
        }
    }

    pub(crate) fn assert_as_recorded(self) {
        let (found, path) = (self.0, package_dir().join(LIST));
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
}

/// Spares most queries their EXPLAIN, which always runs the planner. The others may compile after the server has resolved
/// their types and functions.
fn compiles_as_written(node: &TestNode, namespace: &str, sql: &str) -> bool {
    let namespace = Namespace::new(namespace).unwrap();
    kalam_sql::parse_query(sql.trim_end().trim_end_matches(';')).is_ok_and(|query| {
        let plan = DirectPlan::compile(&node.catalog(), &namespace, &query);
        plan.query.is_ok()
    })
}

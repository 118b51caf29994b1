//! Runs `tests/sql/**/*.slt` over HTTP against a single node, and against a follower of a cluster.
//!
//! - Each file starts in its own empty namespace, `slt_<path>`.
//! - Records run as root. `connection NAME` runs the next record as the user NAME, who is created on first use. A name
//!   that starts with `service` or `dba` gets that role, and any other name gets the role `user`.
//! - A final line `-- params: […]` supplies parameters.
//! - Errors are matched by code.
//! - The files also run through the PostgreSQL listener. `skipif postgres` marks a record whose outcome differs there on
//!   purpose: it is then sent over HTTP, so that the later records find its effects.
//! - Every file runs in each [`Mode`], and must produce the same results. The short form runs all files in
//!   [`Mode::Hot`], and each file in one of the other tests.
//! - [`Mode::Flushed`] also compares each result with the statement's description, from which clients generate types.
//! - A run of all files in [`Mode::Hot`] also checks the list of [`UncompiledQueries`].

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use kalam_testkit::{by_form, is_long, short_or_long};
use serde_json::{Value as Json, json};
use sqllogictest::{AsyncDB, Connection, DBOutput, DefaultColumnType, Record, Runner};

use crate::harness::{
    PgClient, Protocol, RESULT_CACHE, TestNode, assert_no_violations, eventually,
};
use crate::http::describe::{contradiction, describe};
use crate::package_dir;
use crate::uncompiled_queries::UncompiledQueries;

pub(crate) type SqlRecord = Record<DefaultColumnType>;

pub(crate) const ROOT: &str = "root";

/// The number of tests among which the short form divides the files.
const SHARES: usize = 10;

/// Returns every file with its records, sorted by path.
pub(crate) fn files() -> Vec<(PathBuf, Vec<SqlRecord>)> {
    let mut dirs = vec![package_dir().join("tests/sql")];
    let mut paths = BTreeSet::new();
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "slt") {
                paths.insert(path);
            }
        }
    }
    let read = |path: PathBuf| {
        let records = sqllogictest::parse_file(&path).unwrap_or_else(|error| panic!("{error}"));
        (path, records)
    };
    paths.into_iter().map(read).collect()
}

/// The storage state and execution path under which the files run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Hot,
    /// Rows stay hot, and every query except a primary key lookup goes through the planner.
    Planned,
    Flushed,
    /// Rows are flushed after every second INSERT, so updates and deletes hit both hot and cold rows and leave dead
    /// rows behind.
    Mixed,
    /// Like `Mixed`, but requests start with USE, which keeps them on their node. A node without a replica then reads remotely.
    Unrouted,
    Compacted,
    /// Like `Mixed`, through the PostgreSQL listener.
    Postgres(Protocol),
}

impl Mode {
    fn settings(self) -> Vec<(&'static str, &'static str)> {
        match self {
            Self::Hot | Self::Mixed | Self::Unrouted | Self::Postgres(_) => vec![RESULT_CACHE],
            Self::Planned => vec![("KALAMDB_LIMITS_DIRECT_ROWS_MAX", "0")],
            Self::Flushed | Self::Compacted => Vec::new(),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sql_behaves_as_recorded() {
    check_on(
        TestNode::start_with(&Mode::Hot.settings()).await,
        Mode::Hot,
        None,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i14_sql_behaves_the_same_over_segments() {
    check(Mode::Flushed, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i14_sql_behaves_the_same_over_hot_cold_and_dead_rows() {
    check(Mode::Mixed, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i14_sql_behaves_the_same_over_compacted_segments() {
    check(Mode::Compacted, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn sql_behaves_the_same_through_the_planner() {
    check(Mode::Planned, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn sql_behaves_the_same_on_a_follower() {
    check_on_follower(&[], 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i21_sql_behaves_the_same_in_a_split_cluster() {
    check_on_follower(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "4")], 5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i22_sql_behaves_the_same_through_a_node_without_a_replica() {
    check_without_replica(Mode::Mixed, 6).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i22_sql_behaves_the_same_with_remote_reads() {
    check_without_replica(Mode::Unrouted, 7).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn sql_behaves_the_same_in_simple_postgres_queries() {
    check(Mode::Postgres(Protocol::Simple), 8).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn sql_behaves_the_same_in_prepared_postgres_statements() {
    check(Mode::Postgres(Protocol::Extended), 9).await;
}

async fn check_without_replica(mode: Mode, share: usize) {
    let mut settings = mode.settings();
    settings.push(("KALAMDB_CLUSTER_INITIAL_GROUPS", "1"));
    let mut nodes = Vec::from(TestNode::start_nodes::<4>(&settings).await);
    let sql = "SELECT node_id::INT FROM system.cluster_groups GROUP BY 1 HAVING max(group_id) = 0";
    let id = eventually("the placement", async || {
        nodes[0].sql(ROOT, sql).await["results"][0]["rows"][0][0].as_u64()
    })
    .await;
    check_on(
        nodes.remove(id as usize - 1),
        mode,
        short_or_long(Some(share), None),
    )
    .await;
    for node in nodes {
        node.stop().await;
    }
}

async fn check_on_follower(cluster: &[(&'static str, &'static str)], share: usize) {
    let mut modes = vec![(Mode::Mixed, short_or_long(Some(share), None))];
    if is_long() {
        modes.extend(
            [
                Mode::Hot,
                Mode::Planned,
                Mode::Flushed,
                Mode::Compacted,
                Mode::Postgres(Protocol::Extended),
            ]
            .map(|mode| (mode, by_form(Some(share), Some(share), None))),
        );
    }
    for (mode, share) in modes {
        let mut settings = mode.settings();
        settings.extend(cluster);
        let [leader, follower, other] = TestNode::start_cluster(&settings).await;
        check_on(follower, mode, share).await;
        other.stop().await;
        leader.stop().await;
    }
}

async fn check(mode: Mode, share: usize) {
    check_on(
        TestNode::start_with(&mode.settings()).await,
        mode,
        short_or_long(Some(share), None),
    )
    .await;
}

/// Runs one share of the files or all of them, and stops the node.
async fn check_on(node: TestNode, mode: Mode, share: Option<usize>) {
    let node = Arc::new(node);
    let mut failures = Vec::new();
    let mut uncompiled = (mode == Mode::Hot && share.is_none()).then(UncompiledQueries::default);
    for (path, records) in files() {
        let namespace = namespace_of(&path);
        // The share depends only on the name, so that a new file moves no other file.
        let checksum: usize = namespace.bytes().map(usize::from).sum();
        if share.is_some_and(|share| checksum % SHARES != share) {
            continue;
        }
        node.sql_ok(ROOT, &format!("CREATE NAMESPACE {namespace}"))
            .await;
        failures.extend(run_file(&node, &path, records, mode, &mut uncompiled).await);
    }
    assert!(
        failures.is_empty(),
        "{} records failed in the mode {mode:?}:\n\n{}",
        failures.len(),
        failures.join("\n\n")
    );
    assert_no_violations(&node.sql(ROOT, "CHECK DATABASE").await);
    if let Some(uncompiled) = uncompiled {
        uncompiled.assert_as_recorded();
    }
    if let Ok(node) = Arc::try_unwrap(node) {
        node.stop().await;
    }
}

pub(crate) fn namespace_of(path: &Path) -> String {
    let root = package_dir().join("tests/sql");
    let relative = path.strip_prefix(root).unwrap().with_extension("");
    format!(
        "slt_{}",
        relative.to_string_lossy().replace(['/', '-'], "_")
    )
}

/// Runs all records, continuing after a failure, and returns the failures.
async fn run_file(
    node: &Arc<TestNode>,
    path: &Path,
    records: Vec<SqlRecord>,
    mode: Mode,
    uncompiled: &mut Option<UncompiledQueries>,
) -> Vec<String> {
    let namespace = namespace_of(path);
    // The runner opens a connection when its name first occurs, but does not pass the name to this callback.
    let user = Arc::new(Mutex::new(ROOT.to_owned()));
    let needs_http = Arc::new(AtomicBool::new(false));
    let new_session = || {
        let session = Session {
            node: Arc::clone(node),
            user: user.lock().unwrap().clone(),
            namespace: namespace.clone(),
            mode,
            needs_http: Arc::clone(&needs_http),
        };
        async move { Ok::<_, RecordError>(session) }
    };
    let mut runner = Runner::new(new_session);
    runner.with_column_validator(sqllogictest::strict_column_validator);

    let mut failures = Vec::new();
    let mut inserts = 0;
    for record in records {
        let is_insert = matches!(&record, Record::Statement { sql, .. } | Record::Query { sql, .. } if sql.contains("INSERT"));
        inserts += u32::from(is_insert);
        let afterwards = match mode {
            _ if !matches!(record, Record::Statement { .. } | Record::Query { .. }) => None,
            Mode::Hot | Mode::Planned => None,
            Mode::Flushed => Some("STORAGE FLUSH ALL"),
            Mode::Mixed | Mode::Unrouted | Mode::Postgres(_) => {
                (is_insert && inserts % 2 == 1).then_some("STORAGE FLUSH ALL")
            }
            Mode::Compacted => Some("STORAGE FLUSH ALL; STORAGE COMPACT ALL"),
        };
        if let Record::Statement {
            connection,
            conditions,
            ..
        }
        | Record::Query {
            connection,
            conditions,
            ..
        } = &record
        {
            needs_http.store(!conditions.is_empty(), Ordering::Relaxed);
            *user.lock().unwrap() = match connection {
                Connection::Default => ROOT.to_owned(),
                Connection::Named(name) => name.clone(),
            };
        }
        if let Some(uncompiled) = uncompiled.as_mut() {
            uncompiled.note(node, path, &record).await;
        }
        if let Err(error) = runner.run_async(record).await {
            failures.push(error.to_string());
        }
        if let Some(sql) = afterwards {
            node.sql_ok(ROOT, &sql.replace("ALL", &format!("ALL IN {namespace}")))
                .await;
        }
    }
    failures
}

/// A sqllogictest connection: one user in one namespace.
struct Session {
    node: Arc<TestNode>,
    user: String,
    namespace: String,
    mode: Mode,
    /// Whether the current record has `skipif postgres`.
    needs_http: Arc<AtomicBool>,
}

/// A SQL error, displayed with its code first so that records can match it.
#[derive(Debug)]
struct RecordError {
    code: String,
    message: String,
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}
impl std::error::Error for RecordError {}

#[async_trait]
impl AsyncDB for Session {
    type Error = RecordError;
    type ColumnType = DefaultColumnType;

    async fn run(&mut self, sql: &str) -> Result<DBOutput<DefaultColumnType>, RecordError> {
        ensure_user(&self.node, &self.user).await;
        let (sql, params) = match sql.rsplit_once("-- params: ") {
            Some((sql, params)) => (sql, Some(serde_json::from_str::<Json>(params).unwrap())),
            None => (sql, None),
        };
        let mut body = json!({"sql": sql, "namespace_id": self.namespace});
        if let Some(params) = params {
            body["params"] = params;
        } else if self.mode == Mode::Unrouted
            && [
                "SELECT", "WITH", "INSERT", "UPDATE", "DELETE", "BEGIN", "EXECUTE",
            ]
            .iter()
            .any(|word| sql.starts_with(word))
        {
            body["sql"] = format!("USE NAMESPACE {}; {sql}", self.namespace).into();
        }
        let described = match self.mode {
            Mode::Flushed => Some(describe(&self.node, &self.user, sql, &self.namespace).await),
            _ => None,
        };
        let mut response = match self.mode {
            Mode::Postgres(protocol) if !self.needs_http.load(Ordering::Relaxed) => {
                self.run_postgres(protocol, sql, &body["params"]).await
            }
            _ => self.node.post_sql(&self.user, &body).await,
        };
        // The prefix changes these errors, which precede any read.
        if body["sql"] != sql
            && matches!(
                response["error"]["code"].as_str(),
                Some("BATCH_PARSE_ERROR" | "NAMESPACE_NOT_FOUND")
            )
        {
            body["sql"] = sql.into();
            response = self.node.post_sql(&self.user, &body).await;
        }
        if let Some(described) = described
            && let Some(message) = contradiction(&described, &response)
        {
            let code = "WRONG_DESCRIPTION".to_owned();
            return Err(RecordError { code, message });
        }
        if response["status"] == "success" {
            Ok(output_of(
                response["results"]
                    .as_array()
                    .and_then(|results| results.last()),
            ))
        } else {
            let text = |field: &str| {
                response["error"][field]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned()
            };
            Err(RecordError {
                code: text("code"),
                message: text("message"),
            })
        }
    }

    async fn shutdown(&mut self) {}

    fn engine_name(&self) -> &str {
        "kalamdb"
    }
}

impl Session {
    /// Runs a record on a new connection, because records expect no state from earlier ones.
    async fn run_postgres(&self, protocol: Protocol, sql: &str, params: &Json) -> Json {
        let mut client = PgClient::open(&self.node, &self.user).await;
        client
            .ok(&format!("SET search_path = {}", self.namespace))
            .await;
        let mut response = client
            .run(protocol, sql, params.as_array().map_or(&[], Vec::as_slice))
            .await;
        // The errors that the listener finds itself have only a SQLSTATE.
        match (
            response["error"]["code"].as_str(),
            response["error"]["sqlstate"].as_str(),
        ) {
            (None, Some("08P01" | "22P02")) => {
                response["error"]["code"] = "INVALID_PARAMETER".into()
            }
            (None, Some("25001" | "25006" | "25P01" | "3B001")) => {
                response["error"]["code"] = "INVALID_SQL".into()
            }
            _ => {}
        }
        response
    }
}

/// Creates the user of a connection, with the role that the name starts with.
pub(crate) async fn ensure_user(node: &TestNode, user: &str) {
    if user != ROOT {
        let role = ["service", "dba"]
            .into_iter()
            .find(|role| user.starts_with(role));
        node.create_user(user, role.unwrap_or("user")).await;
    }
}

/// Converts the result of a request's last statement to sqllogictest output.
fn output_of(result: Option<&Json>) -> DBOutput<DefaultColumnType> {
    let Some(result) = result else {
        return DBOutput::StatementComplete(0);
    };
    let Some(schema) = result["schema"].as_array() else {
        return DBOutput::StatementComplete(result["row_count"].as_u64().unwrap_or_default());
    };
    let types = schema
        .iter()
        .map(|field| column_type(&field["data_type"]))
        .collect();
    let rows = result["rows"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    let rows = rows
        .iter()
        .map(|row| row.as_array().unwrap().iter().map(format_value).collect())
        .collect();
    DBOutput::Rows { types, rows }
}

fn column_type(data_type: &Json) -> DefaultColumnType {
    match data_type.as_str() {
        Some("SmallInt" | "Int" | "BigInt" | "Date" | "Timestamp" | "DateTime" | "Time") => {
            DefaultColumnType::Integer
        }
        Some("Float" | "Double") => DefaultColumnType::FloatingPoint,
        Some(_) => DefaultColumnType::Text,
        None if data_type.get("Decimal").is_some() => DefaultColumnType::FloatingPoint,
        None => DefaultColumnType::Text,
    }
}

fn format_value(cell: &Json) -> String {
    match cell {
        Json::Null => "NULL".to_owned(),
        Json::String(text) if text.is_empty() => "(empty)".to_owned(),
        Json::String(text) => text.clone(),
        other => other.to_string(),
    }
}

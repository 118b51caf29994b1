//! Runs each statement on KalamDB and on PostgreSQL, and compares the outcomes.

use std::collections::BTreeMap;

use chrono::DateTime;
use futures::future::join_all;
use serde_json::Value;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::tables::{TABLES, USERS};
use crate::harness::TestNode;
use crate::harness::postgres_server::{PostgresServer, ROOT};
use crate::text_generator::SeededRng;

const NAMESPACE: &str = "app";

/// The results of a request's statements, or the reason why the request failed.
pub type Outcome = Result<Vec<StatementResult>, Rejection>;

#[derive(Debug, PartialEq, Eq)]
pub struct StatementResult {
    /// The number of rows that the statement returned or changed.
    pub row_count: u64,
    /// The returned rows in PostgreSQL's text format, sorted.
    pub rows: Vec<Vec<Option<String>>>,
}

/// The errors that a statement may fail with. Any other error fails the test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    Denied,
    DuplicateKey,
}

/// A request in the dialects of both databases.
pub struct Statement {
    sql: String,
    postgres_sql: String,
    /// Whether one row can be denied while another is a duplicate. SQL does not define which error is reported.
    pub has_several_checks: bool,
}

impl Statement {
    pub fn new(sql: String) -> Self {
        Self::translated(sql.clone(), &sql)
    }

    /// Creates a statement that needs other clauses in PostgreSQL.
    pub fn translated(mut sql: String, postgres_sql: &str) -> Self {
        let mut postgres_sql = postgres_sql.replace("CURRENT_USER()", "CURRENT_USER");
        if sql.contains(" POLICY ") {
            // The subqueries bypass row-level security, because they may recurse. In PostgreSQL, a superuser's view does.
            if sql.contains("(SELECT ") && !sql.contains(';') {
                sql += " WITH (security_invoker = false)";
            }
            for table in TABLES {
                let view = format!("FROM unfiltered_{}", table.name);
                postgres_sql = postgres_sql.replace(&format!("FROM {}", table.name), &view);
            }
        }
        Self {
            sql,
            postgres_sql,
            has_several_checks: false,
        }
    }

    /// Creates a statement that both databases get unchanged, so that its subqueries apply policies in PostgreSQL.
    pub fn verbatim(sql: &str) -> Self {
        Self {
            sql: sql.to_owned(),
            postgres_sql: sql.to_owned(),
            has_several_checks: false,
        }
    }

    pub fn transaction(first: &Self, second: &Self) -> Self {
        let both = |first: &str, second: &str| format!("BEGIN; {first}; {second}; COMMIT");
        Self {
            sql: both(&first.sql, &second.sql),
            postgres_sql: both(&first.postgres_sql, &second.postgres_sql),
            has_several_checks: true,
        }
    }
}

/// A KalamDB node or cluster and a PostgreSQL server, with the same users and tables.
pub struct Databases {
    nodes: Vec<TestNode>,
    /// One PostgreSQL connection for each user.
    connections: BTreeMap<&'static str, Client>,
    _server: PostgresServer,
    /// The name of the current case and its statements so far, which a failing test prints.
    history: Vec<String>,
}

impl Databases {
    pub async fn start(nodes: Vec<TestNode>) -> Self {
        let spawning = tokio::task::spawn_blocking(PostgresServer::spawn);
        let mut server = spawning.await.unwrap();
        let root = server.connect(ROOT).await;
        let grant = "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO PUBLIC";
        root.batch_execute(grant).await.unwrap();
        let mut connections = BTreeMap::new();
        for user in USERS {
            nodes[0].create_user(user, "user").await;
            let create = format!("CREATE USER {user}");
            root.batch_execute(&create).await.unwrap();
            connections.insert(user, server.connect(user).await);
        }
        connections.insert(ROOT, root);
        Self {
            nodes,
            connections,
            _server: server,
            history: Vec::new(),
        }
    }

    pub async fn stop(self) {
        join_all(self.nodes.into_iter().map(TestNode::stop)).await;
    }

    /// Replaces all tables with empty ones that have no policies.
    pub async fn reset(&mut self, case: String, rng: &mut SeededRng) {
        self.history = vec![case];
        let sql =
            format!("DROP NAMESPACE IF EXISTS {NAMESPACE} CASCADE; CREATE NAMESPACE {NAMESPACE}");
        self.nodes[0].sql_ok(ROOT, &sql).await;
        for table in TABLES {
            let (name, definition) = (table.name, table.definition(rng));
            let postgres_sql = format!(
                "DROP TABLE IF EXISTS {name} CASCADE; CREATE TABLE {definition};
                 ALTER TABLE {name} ENABLE ROW LEVEL SECURITY;
                 CREATE VIEW unfiltered_{name} AS SELECT * FROM {name}"
            );
            let sql = format!("CREATE SHARED TABLE {definition}");
            self.define(&Statement::translated(sql, &postgres_sql))
                .await;
        }
    }

    /// Runs a schema change, which must succeed in both databases.
    pub async fn define(&mut self, statement: &Statement) {
        let (found, expected) = self.run(ROOT, statement).await;
        assert!(found.is_ok() && expected.is_ok(), "{}", self.history());
    }

    /// Runs a statement, asserts that both databases have the same outcome, and returns that outcome.
    pub async fn compare(&mut self, user: &str, statement: &Statement) -> Outcome {
        let (found, expected) = self.run(user, statement).await;
        if !(statement.has_several_checks && found.is_err() && expected.is_err()) {
            assert_eq!(found, expected, "KalamDB is left\n{}", self.history());
        }
        expected
    }

    /// Runs a statement, and returns the outcomes in KalamDB and in PostgreSQL.
    pub async fn run(&mut self, user: &str, statement: &Statement) -> (Outcome, Outcome) {
        let found = self.run_in_kalamdb(user, &statement.sql).await;
        let expected = self.run_in_postgres(user, &statement.postgres_sql).await;
        (found, expected)
    }

    /// Runs a statement in KalamDB only. The nodes of a cluster take turns.
    pub async fn run_in_kalamdb(&mut self, user: &str, sql: &str) -> Outcome {
        self.history.push(format!("{user}: {sql}"));
        let node = &self.nodes[self.history.len() % self.nodes.len()];
        let response = node.sql_in(user, NAMESPACE, sql).await;
        match response["error"]["code"].as_str() {
            None => {
                let results = response["results"].as_array().unwrap();
                Ok(results.iter().map(kalamdb_result).collect())
            }
            Some("PERMISSION_DENIED") => Err(Rejection::Denied),
            Some("CONSTRAINT_VIOLATION") => Err(Rejection::DuplicateKey),
            Some(_) => panic!("{}\nKalamDB failed: {response}", self.history()),
        }
    }

    async fn run_in_postgres(&self, user: &str, sql: &str) -> Outcome {
        let connection = &self.connections[user];
        let error = match connection.simple_query(sql).await {
            Ok(messages) => return Ok(postgres_results(messages)),
            Err(error) => error,
        };
        let rejection = if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) {
            Rejection::Denied
        } else if error.code() == Some(&SqlState::UNIQUE_VIOLATION) {
            Rejection::DuplicateKey
        } else {
            panic!("{}\nPostgreSQL failed: {sql}: {error:?}", self.history())
        };
        connection.batch_execute("ROLLBACK").await.unwrap();
        Err(rejection)
    }

    fn history(&self) -> String {
        self.history.join("\n")
    }
}

fn kalamdb_result(result: &Value) -> StatementResult {
    let text = |(index, value): (usize, &Value)| match value {
        Value::Null => None,
        Value::Bool(true) => Some("t".to_owned()),
        Value::Bool(false) => Some("f".to_owned()),
        Value::String(text) => Some(text.clone()),
        _ if result["schema"][index]["data_type"] == "Timestamp" => {
            let time = DateTime::from_timestamp_micros(value.as_i64().unwrap());
            Some(time.unwrap().naive_utc().to_string())
        }
        _ => Some(value.to_string()),
    };
    let mut rows = Vec::new();
    for row in result["rows"].as_array().into_iter().flatten() {
        let values = row.as_array().unwrap().iter().enumerate();
        rows.push(Vec::from_iter(values.map(text)));
    }
    rows.sort();
    let row_count = result["row_count"].as_u64().unwrap();
    StatementResult { row_count, rows }
}

fn postgres_results(messages: Vec<SimpleQueryMessage>) -> Vec<StatementResult> {
    let (mut results, mut rows) = (Vec::new(), Vec::new());
    for message in messages {
        match message {
            SimpleQueryMessage::Row(row) => {
                let values = (0..row.len()).map(|index| row.get(index).map(str::to_owned));
                rows.push(Vec::from_iter(values));
            }
            SimpleQueryMessage::CommandComplete(row_count) => {
                rows.sort();
                let rows = std::mem::take(&mut rows);
                results.push(StatementResult { row_count, rows });
            }
            _ => {}
        }
    }
    results
}

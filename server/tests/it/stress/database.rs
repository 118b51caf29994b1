//! The server processes of the stress test, and a client that sends each request to the next node until it has a definite outcome.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures::future::join_all;
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::Checked;
use super::machine::Machine;
use crate::harness::{ClusterProcess, USER_PASSWORD, client, statement_kinds};
use crate::text_generator::SeededRng;

/// The errors after which a statement may or may not have taken effect.
const UNCERTAIN: [&str; 4] = [
    "NO_RESPONSE",
    "CLUSTER_UNAVAILABLE",
    "LEADER_NOT_AVAILABLE",
    "SHUTTING_DOWN",
];

/// The errors that concurrent work can cause.
const CONTENDED: [&str; 4] = [
    "CONFLICT",
    "RATE_LIMIT_EXCEEDED",
    "STATEMENT_TIMEOUT",
    "STORAGE_UNAVAILABLE",
];

/// The time after which a condition that still does not hold is a violation.
const WAIT_MAX: Duration = Duration::from_secs(180);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Topology {
    Single,
    Replicated,
    Split,
}

impl Topology {
    pub fn has_continuous_backups(self) -> bool {
        self != Self::Split
    }
}

pub struct Database {
    /// A fault holds the lock until the nodes are running again.
    pub nodes: Mutex<Vec<ClusterProcess>>,
    pub urls: Vec<String>,
    /// The access token of root.
    pub root: String,
    pub statement_kinds: RefCell<BTreeSet<String>>,
    /// The number of retries for each error code.
    pub retries: RefCell<BTreeMap<String, u64>>,
    /// The addresses of the PostgreSQL listeners.
    pub postgres: Vec<SocketAddr>,
    pub topology: Topology,
    pub machine: Machine,
    client: Client,
    requests: Cell<usize>,
}

impl Database {
    pub async fn start(
        size: usize,
        topology: Topology,
        settings: &[(&'static str, &str)],
        random: &mut SeededRng,
    ) -> Self {
        let mut machine = Machine::new(topology.has_continuous_backups(), random);
        let settings = settings
            .iter()
            .map(|(name, value)| (*name, (*value).to_owned()));
        machine.variables.extend(settings);
        let mut nodes = match size {
            1 => vec![machine.single_node()],
            _ => machine.cluster(size).await,
        };
        join_all(nodes.iter_mut().map(ClusterProcess::start)).await;
        let postgres = |node: &ClusterProcess| node.settings["KALAMDB_POSTGRES_LISTEN"].parse();
        Self {
            urls: nodes.iter().map(ClusterProcess::url).collect(),
            postgres: nodes.iter().map(|node| postgres(node).unwrap()).collect(),
            root: nodes[0].session().token,
            nodes: Mutex::new(nodes),
            statement_kinds: RefCell::default(),
            retries: RefCell::default(),
            topology,
            machine,
            client: client(),
            requests: Cell::new(0),
        }
    }

    /// Creates an account, and returns its access token.
    pub async fn create_user(&self, name: &str) -> Checked<String> {
        self.administer(&format!(
            "CREATE USER '{name}' WITH PASSWORD '{USER_PASSWORD}'"
        ))
        .await?;
        let body = json!({"user": name, "password": USER_PASSWORD});
        let response = self
            .retry(name, || self.post("/v1/api/auth/login").json(&body))
            .await?;
        Ok(response["access_token"].as_str().unwrap().to_owned())
    }

    /// Connects a client that knows every node.
    pub async fn connect(&self, name: &str, token: &str) -> kalam_link::Client {
        builder(name, token, &self.urls).connect().await.unwrap()
    }

    /// Runs an idempotent statement, and returns its rows.
    pub async fn rows(&self, token: &str, sql: &str) -> Checked<Value> {
        let body = json!({"sql": sql});
        Ok(self.retry(sql, || self.request(token, &body)).await?["results"][0]["rows"].take())
    }

    /// Commits a write exactly once, and returns its number of rows.
    pub async fn write(&self, token: &str, sql: &str) -> Checked<u64> {
        let body = json!({"sql": sql, "request_id": self.next_number().to_string()});
        let response = self.retry(sql, || self.request(token, &body)).await?;
        Ok(response["results"][0]["row_count"].as_u64().unwrap_or(0))
    }

    /// Runs the statements of a script as root. After an uncertain outcome, a statement may find that its work is done.
    pub async fn administer(&self, script: &str) -> Checked {
        for piece in kalam_link_core::statements::split(script) {
            let (sql, mut may_be_done) = (piece.text, false);
            let response = until(async || {
                let response = self.attempt(sql).await;
                may_be_done |= is_uncertain(&response);
                self.if_definite(sql, response)
            })
            .await?;
            if !may_be_done || response["error"]["code"] == "INTERNAL_ERROR" {
                if_successful(sql, response)?;
            }
        }
        Ok(())
    }

    /// Sends a statement once as root, and returns the response.
    pub async fn attempt(&self, sql: &str) -> Value {
        send(self.request(&self.root, &json!({"sql": sql}))).await
    }

    /// Repeats a request until it has a definite outcome, which must be a success.
    pub async fn retry(&self, what: &str, request: impl Fn() -> RequestBuilder) -> Checked<Value> {
        if_successful(
            what,
            until(async || self.if_definite(what, send(request()).await)).await?,
        )
    }

    pub fn post(&self, path: &str) -> RequestBuilder {
        self.client.post(self.next_url(path))
    }

    pub fn get(&self, path: &str) -> RequestBuilder {
        self.client.get(self.next_url(path))
    }

    /// Returns the response unless its request should be retried.
    pub fn if_definite(&self, what: &str, response: Value) -> Checked<Value> {
        let code = response["error"]["code"].as_str().unwrap_or_default();
        if !is_uncertain(&response) && !CONTENDED.contains(&code) {
            return Ok(response);
        }
        *self
            .retries
            .borrow_mut()
            .entry(code.to_owned())
            .or_default() += 1;
        Err(format!("{what}: {response}"))
    }

    fn request(&self, token: &str, body: &Value) -> RequestBuilder {
        self.statement_kinds
            .borrow_mut()
            .extend(statement_kinds::of(body["sql"].as_str().unwrap()));
        self.post("/v1/api/sql").bearer_auth(token).json(body)
    }

    fn next_url(&self, path: &str) -> String {
        format!("{}{path}", self.urls[self.next_number() % self.urls.len()])
    }

    fn next_number(&self) -> usize {
        self.requests.replace(self.requests.get() + 1)
    }
}

/// Prepares a client. The name determines its first node.
pub fn builder(name: &str, token: &str, urls: &[String]) -> kalam_link::ClientBuilder {
    let mut urls = urls.to_vec();
    let first = name.bytes().map(usize::from).sum::<usize>() % urls.len();
    urls.rotate_left(first);
    let builder = kalam_link::Client::builder(&urls[0]).auth(kalam_link::Auth::jwt(token));
    urls[1..]
        .iter()
        .fold(builder, |builder, url| builder.url(url))
}

pub fn is_uncertain(response: &Value) -> bool {
    UNCERTAIN
        .iter()
        // The login route has its own error format.
        .any(|code| response["error"]["code"] == *code || response["error"] == code.to_lowercase())
}

/// Repeats a check until it passes. Returns its last violation if that takes too long.
pub async fn until<T>(mut check: impl AsyncFnMut() -> Checked<T>) -> Checked<T> {
    let start = Instant::now();
    loop {
        match check().await {
            Err(_) if start.elapsed() < WAIT_MAX => {}
            outcome => return outcome,
        }
        tokio::time::sleep(
            (start.elapsed() / 4).clamp(Duration::from_millis(10), Duration::from_secs(1)),
        )
        .await;
    }
}

async fn send(request: RequestBuilder) -> Value {
    let response = async { request.timeout(WAIT_MAX).send().await?.json().await };
    response.await.unwrap_or_else(
        |error| json!({"error": {"code": "NO_RESPONSE", "message": error.to_string()}}),
    )
}

pub fn if_successful(what: &str, response: Value) -> Checked<Value> {
    match &response["error"] {
        Value::Null => Ok(response),
        error => Err(format!("{what}: {error}")),
    }
}

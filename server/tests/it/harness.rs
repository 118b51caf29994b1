//! Starts a private server for a test, with a temporary data directory and a free port. It runs either in-process
//! ([`TestNode`]) or as the real binary, which can be killed ([`ServerProcess`]).

mod cluster;
mod network;
mod pg_client;
mod pg_values;
pub mod postgres_server;
mod process;
mod response;
mod sql_socket;
pub mod statement_kinds;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use axum::Router;
use kalam_server::Node;
use kalam_server::config::{Config, Overrides};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use tempfile::TempDir;

pub use cluster::{ClusterProcess, TestCluster, eventually, poll_pause};
pub use kalam_testkit::{CLUSTER_SECRET, unused_address};
pub use network::Network;
pub use pg_client::{PgClient, Protocol};
#[cfg(target_os = "linux")]
pub use process::compile_library;
pub use process::{ServerProcess, Session, server_command};
pub use response::TestResponse;
pub use sql_socket::SqlSocket;

pub const ROOT_PASSWORD: &str = "root-password-of-tests";

/// The password of every user that [`TestNode::create_user`] creates.
pub const USER_PASSWORD: &str = "user-password-of-tests";

/// The name of the data directory inside a test's temporary directory.
const DATA: &str = "data";

/// Asserts that a response to `CHECK DATABASE` has no violation.
#[track_caller]
pub fn assert_no_violations(response: &Value) {
    assert_eq!(response["results"][0]["rows"], json!([]), "{response}");
}

/// An in-process server.
pub struct TestNode {
    node: Node,
    dir: TempDir,
    settings: BTreeMap<String, String>,
    client: reqwest::Client,
    /// The cached access token of each user.
    tokens: Mutex<BTreeMap<String, String>>,
    users: Mutex<BTreeSet<String>>,
}

impl TestNode {
    pub async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// Starts a server with settings given by their environment variable names.
    pub async fn start_with(settings: &[(&str, &str)]) -> Self {
        Self::start_with_routes(settings, Router::new()).await
    }

    /// Starts a server with extra routes supplied by the test.
    pub async fn start_with_routes(settings: &[(&str, &str)], routes: Router) -> Self {
        let settings = settings
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        Self::start_in(tempfile::tempdir().unwrap(), settings, routes).await
    }

    async fn start_in(dir: TempDir, settings: BTreeMap<String, String>, routes: Router) -> Self {
        let node = Node::start_with(config(&dir, &settings), routes)
            .await
            .unwrap();
        Self {
            node,
            dir,
            settings,
            client: client(),
            tokens: Mutex::default(),
            users: Mutex::default(),
        }
    }

    pub async fn stop(self) {
        self.node.stop().await;
    }

    /// Restarts the server on the same data directory.
    pub async fn restart(self) -> Self {
        self.restart_after(|_| ()).await
    }

    /// Restarts the server with changed settings.
    pub async fn restart_with(mut self, settings: &[(&str, &str)]) -> Self {
        for (name, value) in settings {
            self.settings.insert((*name).into(), (*value).into());
        }
        self.restart().await
    }

    /// Stops the server, runs `work` on its data directory, and starts it again.
    pub async fn restart_after(self, work: impl FnOnce(&Path)) -> Self {
        let Self {
            node,
            dir,
            settings,
            users,
            ..
        } = self;
        node.stop().await;
        work(&dir.path().join(DATA));
        let again = Self::start_in(dir, settings, Router::new()).await;
        *again.users.lock().unwrap() = users.into_inner().unwrap();
        again
    }

    pub fn url(&self) -> String {
        format!("http://{}", reachable(self.node.address()))
    }

    /// Returns the address of the PostgreSQL listener, which every test node has.
    pub fn postgres_address(&self) -> SocketAddr {
        reachable(self.node.postgres_address().unwrap())
    }

    pub fn workers(&self) -> &kalam_store::worker::Workers {
        self.node.workers()
    }

    pub fn catalog(&self) -> Arc<kalam_engine::Catalog> {
        self.node.catalog()
    }

    pub fn client(&self) -> &reqwest::Client {
        &self.client
    }

    pub fn data(&self) -> PathBuf {
        self.dir.path().join(DATA)
    }

    pub fn get(&self, path: &str) -> RequestBuilder {
        self.client.get(self.url() + path)
    }

    /// Reads `/metrics` as root.
    pub async fn metrics(&self) -> TestResponse {
        TestResponse::of(self.get("/metrics").bearer_auth(self.token("root").await)).await
    }

    pub fn post(&self, path: &str) -> RequestBuilder {
        self.client.post(self.url() + path)
    }

    /// Builds a SQL request as `user`, for the test to extend and send.
    pub async fn sql_request(&self, user: &str, body: &Value) -> RequestBuilder {
        self.post("/v1/api/sql")
            .bearer_auth(self.token(user).await)
            .json(body)
    }

    /// Sends a SQL request body and returns the full HTTP response.
    pub async fn sql_response(&self, user: &str, body: &Value) -> TestResponse {
        TestResponse::of(self.sql_request(user, body).await).await
    }

    /// Creates an account unless the harness has already done so. A service may impersonate users.
    pub async fn create_user(&self, name: &str, role: &str) {
        if self.users.lock().unwrap().insert(name.to_owned()) {
            let mut sql =
                format!("CREATE USER '{name}' WITH PASSWORD '{USER_PASSWORD}' ROLE '{role}'");
            if role == "service" {
                sql += &format!("; GRANT IMPERSONATION TO '{name}'");
            }
            self.sql_ok("root", &sql).await;
        }
    }

    /// Runs a statement and returns the response body, whether it succeeded or not.
    pub async fn sql(&self, user: &str, sql: &str) -> Value {
        self.post_sql(user, &json!({"sql": sql})).await
    }

    /// Runs a statement in a namespace and returns the response body.
    pub async fn sql_in(&self, user: &str, namespace: &str, sql: &str) -> Value {
        self.post_sql(user, &json!({"sql": sql, "namespace_id": namespace}))
            .await
    }

    pub async fn sql_params(&self, user: &str, sql: &str, params: Value) -> Value {
        self.post_sql(user, &json!({"sql": sql, "params": params}))
            .await
    }

    /// Runs a statement that must succeed, and returns the response body.
    pub async fn sql_ok(&self, user: &str, sql: &str) -> Value {
        let response = self.sql(user, sql).await;
        assert_eq!(response["status"], "success", "{sql}: {response}");
        response
    }

    /// Sends a SQL request body and returns the response body.
    pub async fn post_sql(&self, user: &str, body: &Value) -> Value {
        let token = self.token(user).await;
        let request = self
            .client
            .post(format!("{}/v1/api/sql", self.url()))
            .bearer_auth(token)
            .json(body);
        request.send().await.unwrap().json().await.unwrap()
    }

    /// Runs a statement as a user who logs in with the given password.
    pub async fn sql_with_password(&self, user: &str, password: &str, sql: &str) -> Value {
        let known = self.tokens.lock().unwrap().contains_key(user);
        if !known {
            let token = login(&self.client, &self.url(), user, password).await;
            self.tokens.lock().unwrap().insert(user.to_owned(), token);
        }
        self.sql(user, sql).await
    }

    /// Returns an access token for root or for a user that the harness created.
    pub async fn token(&self, user: &str) -> String {
        let known = self.tokens.lock().unwrap().get(user).cloned();
        if let Some(token) = known {
            return token;
        }
        let password = if user == "root" {
            ROOT_PASSWORD
        } else {
            USER_PASSWORD
        };
        let token = login(&self.client, &self.url(), user, password).await;
        self.tokens
            .lock()
            .unwrap()
            .insert(user.to_owned(), token.clone());
        token
    }
}

/// Turns on the result cache.
pub const RESULT_CACHE: (&str, &str) = ("KALAMDB_LIMITS_RESULT_CACHE_BYTES", "16777216");

/// Lets a shutdown wait for every client, in a test of what clients receive during a shutdown.
pub const FULL_DRAIN: (&str, &str) = ("KALAMDB_SERVER_DRAIN_TIMEOUT_MS", "3600000");

/// The settings of a [`TestNode`] unless its test sets them.
const DEFAULTS: [(&str, &str); 6] = [
    ("KALAMDB_ROOT_PASSWORD", ROOT_PASSWORD),
    ("KALAMDB_POSTGRES_LISTEN", "127.0.0.1:0"),
    // A test that repeats a query must read the storage again.
    (RESULT_CACHE.0, "0"),
    // Most tests stop the node while they hold sockets that they no longer read.
    (FULL_DRAIN.0, "20"),
    // A login can take seconds on a busy machine.
    ("KALAMDB_POSTGRES_AUTH_TIMEOUT_MS", "60000"),
    ("KALAMDB_WEBSOCKET_AUTH_TIMEOUT_MS", "60000"),
];

fn config(dir: &TempDir, settings: &BTreeMap<String, String>) -> Config {
    let defaults = BTreeMap::from(DEFAULTS);
    let environment = |name: &str| {
        let given = settings.get(name).map(String::as_str);
        given.or(defaults.get(name).copied()).map(str::to_owned)
    };
    let overrides = Overrides {
        host: None,
        port: Some(0),
        data_dir: Some(dir.path().join(DATA)),
    };
    Config::load(None, environment, &overrides).unwrap()
}

/// Replaces a wildcard listen address with the loopback address.
fn reachable(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), address.port())
    } else {
        address
    }
}

pub fn client() -> reqwest::Client {
    reqwest::Client::builder()
        // Some tests count connections, so keep no spare ones.
        .pool_max_idle_per_host(1)
        .no_proxy()
        // This client is for plain HTTP, and parsing the system's certificates is slow.
        .tls_certs_only([])
        .tcp_nodelay(true)
        .build()
        .unwrap()
}

pub async fn login(client: &reqwest::Client, url: &str, user: &str, password: &str) -> String {
    let token = try_login(client, url, user, password).await;
    token.unwrap_or_else(|response| panic!("login of {user}: {response}"))
}

/// Returns an access token, or the response that rejected the login.
async fn try_login(
    client: &reqwest::Client,
    url: &str,
    user: &str,
    password: &str,
) -> Result<String, Value> {
    let body = json!({"user": user, "password": password});
    let response: Value = client
        .post(format!("{url}/v1/api/auth/login"))
        .json(&body)
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    let token = response["access_token"].as_str().map(str::to_owned);
    token.ok_or(response)
}

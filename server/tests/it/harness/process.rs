//! Runs the real binary as a child process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_testkit::{Log, Process, isolate, server_binary};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{ROOT_PASSWORD, client, eventually, try_login};

/// How long a server may take to return unused memory to the OS.
const SETTLE_MAX: Duration = Duration::from_secs(30);

/// A `kalamdb-server` process on a free port. It is killed when it is dropped.
pub struct ServerProcess {
    child: Process,
    dir: Arc<TempDir>,
    settings: BTreeMap<String, String>,
    session: Session,
}

/// A client that runs statements as root over its own connections.
#[derive(Clone)]
pub struct Session {
    pub client: reqwest::Client,
    pub url: String,
    pub token: String,
}

impl Session {
    /// Runs a statement. Returns `None` if the server did not respond.
    pub async fn try_sql(&self, sql: &str, params: Value) -> Option<Value> {
        let request = self
            .client
            .post(format!("{}/v1/api/sql", self.url))
            .bearer_auth(&self.token)
            .json(&json!({"sql": sql, "params": params}));
        request.send().await.ok()?.json().await.ok()
    }
}

impl ServerProcess {
    /// Starts a server with settings given by their environment variable names.
    pub async fn start(settings: &[(&str, &str)]) -> Self {
        let settings = settings
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        Self::start_in(Arc::new(tempfile::tempdir().unwrap()), settings, &[]).await
    }

    /// Starts a server on the existing directory `data` inside `dir`.
    pub async fn start_on(dir: TempDir) -> Self {
        Self::start_in(Arc::new(dir), BTreeMap::new(), &[]).await
    }

    /// Works like `start_on`, but returns the log if the server exits or rejects the login.
    pub async fn try_start_on(dir: TempDir) -> Result<Self, String> {
        Self::try_start_in(Arc::new(dir), BTreeMap::new(), &[]).await
    }

    async fn start_in(
        dir: Arc<TempDir>,
        settings: BTreeMap<String, String>,
        arguments: &[&str],
    ) -> Self {
        let started = Self::try_start_in(dir, settings, arguments).await;
        started.unwrap_or_else(|log| panic!("the server did not start: {log}"))
    }

    async fn try_start_in(
        dir: Arc<TempDir>,
        settings: BTreeMap<String, String>,
        arguments: &[&str],
    ) -> Result<Self, String> {
        let arguments = [&["--port", "0"], arguments].concat();
        let mut child = spawn_server(
            &tested_binary(),
            dir.path(),
            Log::default(),
            &arguments,
            &settings,
        );
        let starting = tokio::task::spawn_blocking(move || (child.wait_until_ready(), child));
        let (url, child) = starting.await.unwrap();
        let (client, url) = (client(), url?);
        let token = try_login(&client, &url, "root", ROOT_PASSWORD).await;
        let token = token.map_err(|response| format!("{}{response}", child.log.text()))?;
        let session = Session { client, url, token };
        Ok(Self {
            child,
            dir,
            settings,
            session,
        })
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.child.kill();
    }

    /// Kills the process if it is still running, and starts a new one on the same data directory.
    pub async fn start_again(self) -> Self {
        self.start_again_with(&[]).await
    }

    /// Restarts as `start_again` does, with extra command-line arguments.
    pub async fn start_again_with(mut self, arguments: &[&str]) -> Self {
        self.kill();
        Self::start_in(Arc::clone(&self.dir), self.settings.clone(), arguments).await
    }

    /// Restarts as `start_again` does, with further settings.
    pub async fn start_again_with_settings(mut self, settings: Vec<(String, String)>) -> Self {
        self.settings.extend(settings);
        self.start_again().await
    }

    /// Kills the process, starts a new one that must fail to start, and returns its standard error.
    pub fn failed_start(&mut self) -> String {
        self.kill();
        let mut child = spawn_server(
            &tested_binary(),
            self.dir.path(),
            Log::default(),
            &["--port", "0"],
            &self.settings,
        );
        assert!(!child.wait().success());
        child.log.text()
    }

    /// Returns the server's data directory.
    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Shuts the process down gracefully, and starts a new one on the same data directory.
    pub async fn stop_and_start_again(self) -> Self {
        let (dir, settings) = (Arc::clone(&self.dir), self.settings.clone());
        self.stop().await;
        Self::start_in(dir, settings, &[]).await
    }

    /// Shuts the process down gracefully, and asserts that it exits successfully.
    pub async fn stop(mut self) {
        self.child.signal(libc::SIGTERM);
        // Poll instead of blocking this thread, because the process may be waiting for connections that this runtime
        // holds.
        let status = eventually("the exit", async || self.child.exit_status()).await;
        assert!(status.success(), "{status}: {}", self.log());
    }

    pub fn pid(&self) -> u32 {
        self.child.pid()
    }

    /// Returns the resident set size.
    pub fn memory_kib(&self) -> u64 {
        self.status_kib("VmRSS:")
    }

    /// Returns the part of the resident set that is mapped from files, which is mostly the server's code.
    pub fn code_kib(&self) -> u64 {
        self.status_kib("RssFile:")
    }

    fn status_kib(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix(field))
            .unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    }

    /// Waits for the resident set size to fall to `limit`, because free memory returns to the OS within seconds.
    /// Returns the last measurement, which is above `limit` after a timeout.
    pub async fn settled_memory_kib(&self, limit: u64) -> u64 {
        let deadline = Instant::now() + SETTLE_MAX;
        loop {
            let kib = self.memory_kib();
            if kib <= limit || Instant::now() > deadline {
                return kib;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Returns what the process has written to standard error so far.
    pub fn log(&self) -> String {
        self.child.log.text()
    }

    pub fn url(&self) -> &str {
        &self.session.url
    }

    pub fn token(&self) -> &str {
        &self.session.token
    }

    pub fn client(&self) -> &reqwest::Client {
        &self.session.client
    }

    pub fn session(&self) -> Session {
        self.session.clone()
    }

    /// Runs a statement as root and returns the response body, whether it succeeded or not.
    pub async fn sql(&self, sql: &str) -> Value {
        let response = self.session.try_sql(sql, Value::Null).await;
        response.unwrap_or_else(|| panic!("no response: {}", self.log()))
    }

    /// Runs a statement that must succeed, and returns the response body.
    pub async fn sql_ok(&self, sql: &str) -> Value {
        let response = self.sql(sql).await;
        assert_eq!(response["status"], "success", "{sql}: {response}");
        response
    }
}

pub(super) fn tested_binary() -> PathBuf {
    server_binary(env!("CARGO_BIN_EXE_kalamdb-server"))
}

/// Returns an isolated command for the binary, whose home directory is `dir`.
pub fn server_command(dir: &Path) -> Command {
    let mut command = Command::new(tested_binary());
    isolate(&mut command, dir);
    command
}

/// Builds a library for `LD_PRELOAD` in `dir`, with the C compiler that also links the server. Returns the library's path.
#[cfg(target_os = "linux")]
pub fn compile_library(source: &str, dir: &Path) -> String {
    let library = dir.join("preload.so").display().to_string();
    let compiled = Command::new("cc")
        .args(["-shared", "-fPIC", "-o", &library])
        .arg(crate::package_dir().join("tests/it").join(source))
        .status();
    assert!(compiled.unwrap().success());
    library
}

/// Starts a binary with [`ROOT_PASSWORD`], and returns immediately.
pub(super) fn spawn_server(
    binary: &Path,
    dir: &Path,
    log: Log,
    arguments: &[&str],
    settings: &BTreeMap<String, String>,
) -> Process {
    Process::spawn(binary, dir, log, |command| {
        command
            .args(arguments)
            .env("KALAMDB_ROOT_PASSWORD", ROOT_PASSWORD)
            .envs(settings)
    })
}

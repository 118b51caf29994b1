//! Runs the real binary as a child process.

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{ROOT_PASSWORD, client, try_login};

/// How long a server may take to return unused memory to the OS.
const SETTLE_MAX: Duration = Duration::from_secs(30);

/// A `kalamdb-server` process on a free port. It is killed when it is dropped.
pub struct ServerProcess {
    child: Child,
    dir: Arc<TempDir>,
    settings: Vec<(String, String)>,
    log: Arc<Mutex<String>>,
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

impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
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
        Self::start_in(Arc::new(dir), Vec::new(), &[]).await
    }

    /// Works like `start_on`, but returns the log if the server exits or rejects the login.
    pub async fn try_start_on(dir: TempDir) -> Result<Self, String> {
        Self::try_start_in(Arc::new(dir), Vec::new(), &[]).await
    }

    async fn start_in(
        dir: Arc<TempDir>,
        settings: Vec<(String, String)>,
        arguments: &[&str],
    ) -> Self {
        let started = Self::try_start_in(dir, settings, arguments).await;
        started.unwrap_or_else(|log| panic!("the server did not start: {log}"))
    }

    async fn try_start_in(
        dir: Arc<TempDir>,
        settings: Vec<(String, String)>,
        arguments: &[&str],
    ) -> Result<Self, String> {
        let mut command = command(&dir, &settings);
        let mut child = command.args(arguments).spawn().unwrap();
        let log = Arc::new(Mutex::new(String::new()));
        collect(child.stderr.take().unwrap(), Arc::clone(&log));
        let output = child.stdout.take().unwrap();
        let ready = tokio::task::spawn_blocking(move || address(output))
            .await
            .unwrap();
        let session = Session {
            client: client(),
            url: String::new(),
            token: String::new(),
        };
        let mut server = Self {
            child,
            dir,
            settings,
            log,
            session,
        };
        server.session.url = ready.ok_or_else(|| server.log())?;
        let token = try_login(server.client(), server.url(), "root", ROOT_PASSWORD).await;
        server.session.token = token.map_err(|response| format!("{}{response}", server.log()))?;
        Ok(server)
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
    }

    /// Kills the process if it is still running, and starts a new one on the same data directory.
    pub async fn start_again(self) -> Self {
        self.start_again_with(&[]).await
    }

    /// Restarts as `start_again` does, with extra command-line arguments.
    pub async fn start_again_with(mut self, arguments: &[&str]) -> Self {
        self.kill_and_wait();
        Self::start_in(Arc::clone(&self.dir), self.settings.clone(), arguments).await
    }

    /// Kills the process, starts a new one that must fail to start, and returns its standard error.
    pub fn failed_start(&mut self) -> String {
        self.kill_and_wait();
        let output = command(&self.dir, &self.settings).output().unwrap();
        assert!(!output.status.success());
        String::from_utf8(output.stderr).unwrap()
    }

    pub fn kill_and_wait(&mut self) {
        let _ = self.child.kill();
        self.child.wait().unwrap();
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
        let pid = i32::try_from(self.pid()).unwrap();
        // SAFETY: the child has not been reaped, so its pid cannot have been reused.
        unsafe { libc::kill(pid, libc::SIGTERM) };
        // Poll instead of blocking this thread, because the process may be waiting for connections that this runtime
        // holds.
        let status = loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                break status;
            }
            tokio::task::yield_now().await;
        };
        assert!(status.success(), "{status}: {}", self.log());
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the resident set size.
    pub fn memory_kib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))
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
        self.log.lock().unwrap().clone()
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

/// Returns a command for the binary, isolated from the developer's environment. It inherits no `KALAMDB_*` variables,
/// and its discovery file is written under `dir`.
pub fn server_command(dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kalamdb-server"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("KALAMDB_") {
            command.env_remove(name);
        }
    }
    command
        .env("HOME", dir)
        .env("XDG_CONFIG_HOME", dir.join("config"));
    command
}

fn command(dir: &TempDir, settings: &[(String, String)]) -> Command {
    let data: PathBuf = dir.path().join("data");
    let mut command = server_command(dir.path());
    command
        .args(["--port", "0", "--data-dir"])
        .arg(data)
        .env("KALAMDB_ROOT_PASSWORD", ROOT_PASSWORD)
        .envs(settings.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Returns the URL in the server's ready line, or `None` if the server exits first.
fn address(output: impl Read) -> Option<String> {
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    lines.find_map(|line| {
        line.split_once(" is ready at ")
            .map(|(_, address)| address.to_owned())
    })
}

/// Collects a stream until it closes, so that the process never blocks on a full pipe.
pub(super) fn collect(stream: impl Read + Send + 'static, into: Arc<Mutex<String>>) {
    std::thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            let mut log = into.lock().unwrap();
            log.push_str(&line);
            log.push('\n');
        }
    });
}

//! Starts a server for one test, and runs `kalam` against it with isolated directories.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use tempfile::TempDir;

/// A `kalamdb-server` process on a free port, which is killed on drop.
pub struct Server {
    child: Child,
    pub url: String,
    directory: TempDir,
    settings: Settings,
}

/// The names and values of a server's environment variables.
type Settings = Vec<(&'static str, String)>;

/// Returns the path of the server binary, which Cargo builds next to `kalam`.
pub fn server_binary() -> PathBuf {
    match std::env::var_os("KALAMDB_SERVER_BINARY") {
        Some(path) => path.into(),
        None => Path::new(env!("CARGO_BIN_EXE_kalam")).with_file_name("kalamdb-server"),
    }
}

impl Server {
    pub fn start() -> Self {
        Self::launch(Vec::new())
    }

    /// Starts a server with this root password instead of a generated one.
    pub fn start_with_password(password: &'static str) -> Self {
        Self::launch(vec![("KALAMDB_ROOT_PASSWORD", password.to_owned())])
    }

    /// Starts a cluster of three nodes. Each test process has its own loopback address for the traffic between them.
    pub fn start_cluster(password: &'static str, heartbeat_ms: u32) -> [Self; 3] {
        let [_, high, middle, low] = std::process::id().to_be_bytes();
        let peers = [1, 2, 3].map(|node| format!("127.{}.{middle}.{low}:2100{node}", high + 1));
        let starting = peers.clone().map(|address| {
            let settings = vec![
                ("KALAMDB_ROOT_PASSWORD", password.to_owned()),
                ("KALAMDB_CLUSTER_ADDRESS", address),
                ("KALAMDB_CLUSTER_PEERS", peers.join(",")),
                (
                    "KALAMDB_CLUSTER_SECRET",
                    "cluster-secret-of-tests-0123456789".to_owned(),
                ),
                ("KALAMDB_CLUSTER_HEARTBEAT_MS", heartbeat_ms.to_string()),
            ];
            std::thread::spawn(move || Self::launch(settings))
        });
        starting.map(|thread| thread.join().unwrap())
    }

    /// Starts a server with these environment variables.
    pub fn launch(settings: Settings) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (child, url) = spawn(&directory, "0", &settings);
        Self {
            child,
            url,
            directory,
            settings,
        }
    }

    /// Kills the server abruptly. [`start_again`](Self::start_again) restarts it on the same port.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends a signal. SIGSTOP makes the server hang, and SIGCONT resumes it.
    pub fn send(&self, signal: libc::c_int) {
        // SAFETY: the call only sends a signal, and the child has not been reaped yet.
        let sent = unsafe { libc::kill(self.child.id().cast_signed(), signal) };
        assert_eq!(sent, 0);
    }

    pub fn start_again(&mut self) {
        let port = self.url.rsplit(':').next().unwrap().to_owned();
        (self.child, self.url) = spawn(&self.directory, &port, &self.settings);
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns a `kalam` command that uses this server's directories and inherits no relevant environment variables.
    pub fn kalam(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kalam"));
        self.set_up(&mut command);
        command
    }

    pub fn set_up(&self, command: &mut Command) {
        set_up(command, self.directory.path());
    }

    /// Runs `kalam` with the given arguments and standard input.
    pub fn run(&self, args: &[&str], input: &str) -> Output {
        let mut child = self
            .kalam()
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // The process may exit before it has read all of its input.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        child.wait_with_output().unwrap()
    }

    /// Runs `kalam`, asserts that it succeeds and returns its standard output.
    pub fn out(&self, args: &[&str]) -> String {
        let output = self.run(args, "");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{args:?}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Isolates a command from the environment, and puts its home and configuration into `directory`.
pub fn set_up(command: &mut Command, directory: &Path) {
    for (name, _) in std::env::vars_os() {
        // This covers both the CLI's KALAM_… and the server's KALAMDB_… variables.
        if name.to_string_lossy().starts_with("KALAM") {
            command.env_remove(name);
        }
    }
    command
        .env_remove("NO_COLOR")
        .env_remove("PAGER")
        .env("TZ", "UTC")
        .env("HOME", directory)
        .env("XDG_CONFIG_HOME", directory.join("config"))
        .env("XDG_CACHE_HOME", directory.join("cache"))
        .env("XDG_STATE_HOME", directory.join("state"));
}

fn spawn(directory: &TempDir, port: &str, settings: &Settings) -> (Child, String) {
    let mut command = Command::new(server_binary());
    set_up(&mut command, directory.path());
    command.envs(settings.iter().cloned());
    let mut child = command
        .args(["--port", port, "--data-dir"])
        .arg(directory.path().join("data"))
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let url = lines
        .find_map(|line| {
            line.unwrap()
                .split_once("ready at ")
                .map(|(_, url)| url.to_owned())
        })
        .unwrap();
    (child, url)
}

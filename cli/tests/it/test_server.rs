//! Starts a server for one test, and runs `kalam` against it with isolated directories.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use kalam_testkit::{Log, Process, isolate, member_settings, unused_address};
use tempfile::TempDir;

/// A `kalamdb-server` process on a free port, which is killed on drop.
pub struct Server {
    child: Process,
    pub url: String,
    address: String,
    directory: TempDir,
    settings: Settings,
}

/// The names and values of a server's environment variables.
type Settings = BTreeMap<String, String>;

/// Returns the path of the server binary, which Cargo builds next to `kalam`.
pub fn server_binary() -> PathBuf {
    kalam_testkit::server_binary(env!("CARGO_BIN_EXE_kalam"))
}

impl Server {
    pub fn start() -> Self {
        Self::launch(Vec::new())
    }

    /// Starts a server with this root password instead of a generated one.
    pub fn start_with_password(password: &'static str) -> Self {
        Self::launch(vec![("KALAMDB_ROOT_PASSWORD", password.to_owned())])
    }

    /// Starts a server on an address that no other test can take while the server is down.
    pub fn start_restartable() -> Self {
        Self::launch_at(unused_address(), Settings::new())
    }

    /// Starts a cluster of three restartable nodes.
    pub fn start_cluster(password: &'static str) -> [Self; 3] {
        let peers = [(); 3].map(|()| unused_address());
        let extra = [("KALAMDB_ROOT_PASSWORD", password)];
        let starting = peers.each_ref().map(|address| {
            let settings = member_settings(address, &peers, &extra);
            std::thread::spawn(move || Self::launch_at(unused_address(), settings))
        });
        starting.map(|thread| thread.join().unwrap())
    }

    /// Starts a server with these environment variables.
    pub fn launch(settings: Vec<(&str, String)>) -> Self {
        let settings = settings
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value));
        Self::launch_at("127.0.0.1:0".to_owned(), settings.collect())
    }

    fn launch_at(address: String, settings: Settings) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (child, url) = spawn(&directory, &address, &settings);
        Self {
            child,
            url,
            address,
            directory,
            settings,
        }
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.child.kill();
    }

    /// Sends a signal. SIGSTOP makes the server hang, and SIGCONT resumes it.
    pub fn send(&self, signal: libc::c_int) {
        self.child.signal(signal);
    }

    pub fn start_again(&mut self) {
        assert!(
            self.url.ends_with(&self.address),
            "the server is not restartable"
        );
        (self.child, self.url) = spawn(&self.directory, &self.address, &self.settings);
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
        isolate(command, self.directory.path());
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

fn spawn(directory: &TempDir, address: &str, settings: &Settings) -> (Process, String) {
    let (host, port) = address.split_once(':').unwrap();
    let mut child = Process::spawn(
        &server_binary(),
        directory.path(),
        Log::default(),
        |command| {
            command
                .args(["--port", port])
                .env("KALAMDB_SERVER_HOST", host)
                .envs(settings)
        },
    );
    let url = child.wait_until_ready().unwrap();
    (child, url)
}

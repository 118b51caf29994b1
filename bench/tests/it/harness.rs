//! Runs `kalam` with a temporary home directory.
//!
//! Cargo builds `kalam` and `kalamdb-server` next to `kalam-bench` when the whole workspace is tested.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use kalam_testkit::{Log, Process, isolate};
use tempfile::TempDir;

pub const BENCH_BINARY: &str = env!("CARGO_BIN_EXE_kalam-bench");

pub fn shell_binary() -> PathBuf {
    Path::new(BENCH_BINARY).with_file_name("kalam")
}

pub fn server_binary() -> PathBuf {
    kalam_testkit::server_binary(BENCH_BINARY)
}

/// A temporary home directory that isolates a test from the user's configuration.
pub struct Sandbox(TempDir);

impl Sandbox {
    pub fn new() -> Self {
        // On the file system of the binaries, so that tests can create hard links to them.
        Self(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap())
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns a command that uses this home directory and inherits no KalamDB environment variables.
    pub fn command(&self, binary: &Path) -> Command {
        let mut command = Command::new(binary);
        isolate(&mut command, self.0.path());
        command
    }

    pub fn kalam(&self) -> Command {
        self.command(&shell_binary())
    }

    pub fn run(&self, args: &[&str]) -> Output {
        self.kalam().args(args).output().unwrap()
    }

    /// Runs `kalam`, asserts that it succeeds and returns its standard output.
    pub fn out(&self, args: &[&str]) -> String {
        let output = self.run(args);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{args:?}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Starts an ordinary server and kills it, which leaves its discovery file in the configuration directory.
    pub fn register_server(&self) {
        let mut server =
            Process::spawn(&server_binary(), self.0.path(), Log::default(), |command| {
                command.args(["--port", "0"])
            });
        server.wait_until_ready().unwrap();
    }
}

//! A server with a signed-in client, for tests that compare `kalam` with direct queries.

use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use kalam_link::{Auth, Client, Json};

use crate::test_server::Server;

pub const PASSWORD: &str = "a password of root";
pub const METRICS_TOKEN: &str = "metrics-token-of-tests";

/// A server and a client that is signed in as root.
pub struct Node {
    pub client: Client,
    pub server: Server,
}

impl Node {
    pub fn start() -> Self {
        let server = Server::launch(vec![
            ("KALAMDB_ROOT_PASSWORD", PASSWORD.to_owned()),
            ("KALAMDB_METRICS_TOKEN", METRICS_TOKEN.to_owned()),
        ]);
        let auth = Auth::basic("root", PASSWORD);
        let client = Client::builder(&server.url).auth(auth).build().unwrap();
        Self { client, server }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.server.path(name)
    }

    pub async fn rows(&self, sql: &str) -> Vec<Vec<Json>> {
        let response = self.client.query(sql, &[]).await;
        let response = response.unwrap_or_else(|error| panic!("{sql}: {error}"));
        let last = response.results.into_iter().last().unwrap();
        last.rows.unwrap_or_default()
    }

    /// Returns a `kalam` command that runs in the server's directory and signs in as root.
    pub fn kalam(&self, arguments: &[&str]) -> Command {
        let mut command = self.server.kalam();
        command
            .args(arguments)
            .current_dir(self.server.path(""))
            .env("KALAM_URL", &self.server.url)
            .env("KALAM_USER", "root")
            .env("KALAM_PASSWORD", PASSWORD)
            .stdin(Stdio::null());
        command
    }

    pub fn run(&self, arguments: &[&str]) -> CommandOutput {
        CommandOutput::from(self.kalam(arguments).output().unwrap())
    }
}

/// The exit code and the output of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

impl CommandOutput {
    pub fn ok(self) -> Self {
        assert_eq!(self.code, Some(0), "{self:?}");
        self
    }
}

//! The temporary server into which `--check` imports.

use std::process::{Command, Stdio};

use kalam_cli_common::find_binary::find_binary;
use kalam_link::{Auth, Client};
use tempfile::TempDir;

use crate::error::Error;
use crate::project::ProjectError;
use crate::project::process_group::ProcessGroup;

/// A server on a loopback port. Dropping it stops the process, and then deletes its files.
pub(super) struct Server {
    pub client: Client,
    _process: ProcessGroup,
    _directory: TempDir,
}

impl Server {
    pub async fn start() -> Result<Self, Error> {
        let directory = tempfile::tempdir().map_err(Error::writing(&std::env::temp_dir()))?;
        let mut command =
            Command::new(find_binary("kalamdb-server").ok_or(ProjectError::NoServer)?);
        // The user's environment could select a real cluster or bucket, and other commands must not discover this server.
        command
            .env_clear()
            .env("HOME", directory.path())
            .current_dir(directory.path());
        command.envs([
            ("KALAMDB_LOG_LEVEL", "error"),
            ("KALAMDB_DURABILITY", "relaxed"),
        ]);
        command
            .args(["--data-dir", "data", "--host", "127.0.0.1", "--port", "0"])
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut process = ProcessGroup::spawn("kalamdb-server", &mut command)?;
        let url = process.wait_until_ready(|_| {}).await?;
        let path = directory.path().join("data/root-credential");
        let password =
            std::fs::read_to_string(&path).map_err(|source| Error::Read { path, source })?;
        let client = Client::connect(url, Auth::basic("root", password.trim())).await?;
        Ok(Self {
            client,
            _process: process,
            _directory: directory,
        })
    }
}

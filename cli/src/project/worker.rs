//! Runs a project's worker for `kalam dev`, and restarts it when it exits or one of its files is saved.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use kalam_link::Client;

use super::process_group::ProcessGroup;
use super::{VIRTUAL_ENVIRONMENT, print, service_key};
use crate::error::Error;

const SOURCES: [&str; 3] = ["worker.ts", "worker.py", ".env"];
/// The directories with the modules of `worker.ts` and `worker.py`.
const MODULE_DIRECTORIES: [&str; 2] = ["worker", "assistant"];
const API_KEY: &str = "kalam-dev";
const RESTART_PAUSE: Duration = Duration::from_secs(5);

/// The script `worker` of `package.json`.
pub(super) struct Worker {
    command: Command,
    state: State,
    sources: BTreeMap<PathBuf, Vec<u8>>,
}

enum State {
    Running(ProcessGroup),
    Stopped { until: Instant },
}

impl Worker {
    /// Creates the service account if it is missing, and a new API key for it.
    pub async fn new(npm: &Path, client: &Client, account: &str) -> Result<Self, Error> {
        let mut command = Command::new(npm);
        command
            .args(["run", "--silent", "worker"])
            .envs(service_key::create(client, account, API_KEY).await?);
        if let Ok(programs) = fs::canonicalize(Path::new(VIRTUAL_ENVIRONMENT).join("bin")) {
            let path = std::env::var_os("PATH").unwrap_or_default();
            let directories = [programs].into_iter().chain(std::env::split_paths(&path));
            command.env("PATH", std::env::join_paths(directories).unwrap_or(path));
        }
        Ok(Self {
            command,
            state: State::Stopped {
                until: Instant::now(),
            },
            sources: read_sources(),
        })
    }

    /// Starts or restarts the process, if that is due.
    pub fn poll(&mut self) -> Result<(), Error> {
        let (sources, now) = (read_sources(), Instant::now());
        if std::mem::replace(&mut self.sources, sources) != self.sources {
            print("Restarting the worker.");
            self.state = State::Stopped { until: now };
        }
        match &mut self.state {
            State::Running(process) => {
                if let Err(error) = process.check_running() {
                    print(&format!(
                        "{error}. It restarts in {} seconds.",
                        RESTART_PAUSE.as_secs()
                    ));
                    self.state = State::Stopped {
                        until: now + RESTART_PAUSE,
                    };
                }
            }
            State::Stopped { until } if *until <= now => {
                self.state =
                    State::Running(ProcessGroup::spawn("npm run worker", &mut self.command)?);
            }
            State::Stopped { .. } => {}
        }
        Ok(())
    }
}

/// Returns the content of each source file that exists.
fn read_sources() -> BTreeMap<PathBuf, Vec<u8>> {
    let modules = MODULE_DIRECTORIES
        .into_iter()
        .filter_map(|directory| fs::read_dir(directory).ok())
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| {
            path.extension()
                .is_some_and(|end| end == "ts" || end == "py")
        });
    SOURCES
        .into_iter()
        .map(PathBuf::from)
        .chain(modules)
        .filter_map(|path| fs::read(&path).ok().map(|content| (path, content)))
        .collect()
}

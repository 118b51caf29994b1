//! Web app projects. `init` writes one from a template, and `dev` runs it with a local server.

mod check_definitions;
pub mod dev;
pub mod init;
mod local_database;
mod mailbox;
mod npm_packages;
pub mod process_group;
mod python_packages;
mod seed;
mod service_key;
mod worker;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::error::SubcommandError;

const MANIFEST: &str = "package.json";
const CONFIG: &str = "server.toml";
const MIGRATIONS: &str = "migrations";
const REQUIREMENTS: &str = "requirements.txt";
const VIRTUAL_ENVIRONMENT: &str = ".kalam/venv";

/// An error from `kalam init` or `kalam dev`.
#[derive(Debug, thiserror::Error)]
pub enum ProjectError {
    #[error("the current directory is not empty: it contains `{name}`")]
    NotEmpty { name: String },
    #[error("cannot add KalamDB to the app: it already has `{name}`")]
    Exists { name: String },
    #[error("the template `ai-sdk` needs a Next.js app in the current directory")]
    NoNextApp,
    #[error("only the template `assistant` has a Python worker")]
    NoPythonWorker,
    #[error("`python3` was not found on the PATH")]
    NoPython,
    #[error("the Python client's module `{name}` was not found next to `kalam` or on the PATH")]
    NoPythonModule { name: String },
    #[error("this `kalam` was built without the npm package `kalam-link`")]
    NoPackage,
    #[error("the current directory is not a KalamDB project: `{file}` is missing")]
    NoProject { file: &'static str },
    #[error("`{CONFIG}` has the secret `{section}.{key}`, and Vite would serve that file")]
    ServedSecret {
        section: &'static str,
        key: &'static str,
    },
    #[error("the local server rejects the password of root in {}", path.display())]
    OutdatedCredential { path: PathBuf },
    #[error("`{}` was not loaded completely", seed::SEED)]
    Seed,
    #[error("the migrations create definitions that cannot run:\n{}", .errors.join("\n"))]
    InvalidDefinitions { errors: Vec<String> },
    #[error("`kalam dev` is already running in this project")]
    AlreadyRunning,
    #[error("there is no home directory for the local database")]
    NoHome,
    #[error("`kalamdb-server` was not found next to `kalam` or on the PATH")]
    NoServer,
    #[error("`npm` was not found on the PATH")]
    NoNpm,
    #[error("cannot listen on port {port}: {source}")]
    Port {
        port: u16,
        option: &'static str,
        source: io::Error,
    },
    #[error("`{program}` has stopped ({status})")]
    Exited {
        program: &'static str,
        status: ExitStatus,
    },
}

impl SubcommandError for ProjectError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::NotEmpty { .. } => "run `mkdir my-app && cd my-app` first",
            Self::Exists { .. } => {
                "rename it, or run `kalam init` in an empty directory and copy the files"
            }
            Self::NoNextApp => "for a new app, run `kalam init assistant` in an empty directory",
            Self::NoPythonWorker => "run `kalam init assistant --python`",
            Self::NoPython => "install Python 3.10 or later",
            Self::NoPackage | Self::NoPythonModule { .. } => "build it with `make build`",
            Self::NoProject { .. } => "create one with `kalam init` in an empty directory",
            Self::OutdatedCredential { .. } => "write root's current password into that file",
            Self::Seed => "correct it, and empty a local database with `kalam dev --reset`",
            Self::NoHome => "set `HOME`",
            Self::NoNpm => "install Node.js 26 or later",
            Self::Port { option, .. } => return Some(format!("choose another with `{option}`")),
            Self::ServedSecret { section, key } => {
                let variable = format!("KALAMDB_{section}_{key}").to_uppercase();
                return Some(format!(
                    "set `{variable}` instead, or add `{CONFIG}` to Vite's `server.fs.deny`"
                ));
            }
            Self::InvalidDefinitions { .. }
            | Self::AlreadyRunning
            | Self::NoServer
            | Self::Exited { .. } => return None,
        };
        Some(hint.to_owned())
    }
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, Error> {
    let bytes = std::fs::read(path).map_err(Error::reading(path))?;
    serde_json::from_slice(&bytes).map_err(|error| Error::Malformed {
        path: path.to_owned(),
        problem: error.to_string(),
    })
}

fn print(message: &str) {
    let _ = writeln!(io::stdout(), "{message}");
}

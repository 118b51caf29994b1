//! Startup errors.

use std::io;
use std::path::PathBuf;

/// An error that prevents the server from starting.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Config(#[from] kalam_serving::config::ConfigError),
    #[error("cannot listen on {address}: {source}")]
    Listen {
        address: String,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Certificate(#[from] kalam_serving::tls::CertificateError),
    #[error("cannot use the data directory {}: {source}", path.display())]
    DataDirectory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot use the spill directory {}: {source}", path.display())]
    SpillDirectory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The store could not be opened. The message names the directory, which may be in use, unreadable or from a newer
    /// version.
    #[error("{source}{}", cause(source))]
    Store {
        #[source]
        source: kalam_store::Error,
    },
    #[error("the engine failed to start: {0}")]
    Engine(#[source] kalam_engine::Error),
    #[error(transparent)]
    Cluster(#[from] kalam_raft::Error),
    #[error(
        "{setting}, or the file `{file}` in the data directory, differs from that of the other nodes: all nodes need the same value"
    )]
    SecretDiffers {
        setting: &'static str,
        file: &'static str,
    },
    #[error(
        "the file `{file}` is missing from the data directory: start another node first, or set {setting}"
    )]
    SecretMissing {
        setting: &'static str,
        file: &'static str,
    },
    #[error(
        "{damage}: move the data directory away and restart this node, which then rejoins its cluster with an empty \
         directory; if no other node has the data, use --recover-single --recover, which discards the damaged writes"
    )]
    MemberDamaged { damage: String },
    #[error(
        "--recover would make a cluster member forget writes that it has acknowledged: move the data directory away and \
         restart this node, which then rejoins its cluster; if no other node has the data, add --recover-single"
    )]
    MemberRecovery,
    #[error("the data directory {} contains no database to recover", path.display())]
    NoDatabase { path: PathBuf },
    #[error(transparent)]
    Backup(#[from] kalam_backup::Error),
    #[error(
        "this database is a staging copy, which must not use production's {settings}: remove these settings, or delete the \
         file {} if their values are only for staging", path.display()
    )]
    StagingSettings { settings: String, path: PathBuf },
    #[error("the verification failed:\n{}", problems.join("\n"))]
    DamagedBackups { problems: Vec<String> },
    #[error("the initial root password was rejected: {0}")]
    RootPassword(#[source] kalam_engine::Error),
    #[error("cannot use the file {}: {source}", path.display())]
    SecretFile {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the file {} does not contain a secret of at least 32 bytes: remove it to generate a new one", path.display())]
    SecretTooShort { path: PathBuf },
    #[error("cannot create the HTTP client for OIDC providers: {0}")]
    ProviderClient(#[source] reqwest::Error),
    #[error("cannot get random numbers from the operating system")]
    Random,
    #[error("cannot start a thread: {0}")]
    Thread(#[source] io::Error),
}

/// Formats the underlying cause of a store error, which the error's own message omits.
fn cause(error: &kalam_store::Error) -> String {
    std::error::Error::source(error).map_or_else(String::new, |cause| format!(": {cause}"))
}

impl From<kalam_store::Error> for Error {
    fn from(source: kalam_store::Error) -> Self {
        Self::Store { source }
    }
}

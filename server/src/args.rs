//! The command-line arguments of `kalamdb-server`.

use std::path::PathBuf;

use kalam_model::Timestamp;
use kalam_serving::config::Overrides;

/// Starts a KalamDB server.
#[derive(Debug, clap::Parser)]
#[command(
    name = "kalamdb-server",
    version,
    about,
    disable_help_subcommand = true
)]
pub struct Args {
    /// Path of the TOML configuration file.
    #[arg(long, value_name = "FILE", global = true)]
    pub config: Option<PathBuf>,
    /// IP address or host name to listen on.
    #[arg(long)]
    pub host: Option<String>,
    /// Port to listen on; 0 picks a free port.
    #[arg(long)]
    pub port: Option<u16>,
    /// Directory in which all data is stored.
    #[arg(long, value_name = "DIR", global = true)]
    pub data_dir: Option<PathBuf>,
    /// Print the effective configuration and exit.
    #[arg(long)]
    pub print_config: bool,
    /// Validate the configuration and exit.
    #[arg(long)]
    pub check_config: bool,
    /// Recover before starting. If the write-ahead log is damaged, discard the writes after the damage. If the database
    /// is missing, rebuild it from the rows in its segments.
    #[arg(long)]
    pub recover: bool,
    /// Turn the data directory of a cluster member, or a copy of it, into a single node's, and exit. Use it only if
    /// the cluster has lost its majority for good. It cannot be undone.
    #[arg(long)]
    pub recover_single: bool,
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// A command that runs instead of the server.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Restore a backup into an empty data directory, and exit.
    Restore {
        #[command(flatten)]
        backup: BackupArgs,
        /// Time to restore, such as '2026-01-31 18:30:00' in UTC. It needs continuous backups, whose last commit is
        /// restored if neither a time nor a backup is given.
        #[arg(long, value_parser = kalam_executor::restore_time)]
        time: Option<Timestamp>,
        /// Id of the history to restore. It is required if a restored or copied database has also written to the source.
        #[arg(long, value_name = "ID", conflicts_with = "backup")]
        history: Option<String>,
        /// Also undo the purges, password changes and other revocations that followed the restored state.
        #[arg(long)]
        revive_accounts: bool,
        /// Remove all passwords, external identities, API keys, sessions and server keys, for a staging copy. The first
        /// start gives root a new password.
        #[arg(long, conflicts_with = "revive_accounts")]
        without_credentials: bool,
    },
    /// Check every file of the backups against its checksum, and exit.
    Verify(BackupArgs),
}

// The arguments that select a backup. A doc comment would replace the help text of the commands.
#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    /// Directory that contains the backups, or s3://bucket/prefix. A bucket is accessed with AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, AWS_REGION and AWS_ENDPOINT_URL.
    pub source: String,
    /// Id of one backup. Without it, restore uses the newest backup, and verify checks all backups.
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
}

impl Args {
    /// Returns the settings that the arguments override.
    #[must_use]
    pub fn overrides(&self) -> Overrides {
        Overrides {
            host: self.host.clone(),
            port: self.port,
            data_dir: self.data_dir.clone(),
        }
    }
}

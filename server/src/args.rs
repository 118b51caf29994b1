//! The command-line arguments of `kalamdb-server`.

use std::path::PathBuf;

use crate::config::Overrides;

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
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// IP address or host name to listen on.
    #[arg(long)]
    pub host: Option<String>,
    /// Port to listen on; 0 picks a free port.
    #[arg(long)]
    pub port: Option<u16>,
    /// Directory in which all data is stored.
    #[arg(long, value_name = "DIR")]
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
    /// Turn the data directory of a cluster member, or a backup of it, into a single node's, and exit. Use it only if
    /// the cluster has lost its majority for good. It cannot be undone.
    #[arg(long)]
    pub recover_single: bool,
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

//! Lets the `kalam` CLI discover servers that the same OS user runs on this machine.
//!
//! While the server runs, it keeps one file in the user's configuration directory. The file is readable only by its
//! owner. It contains the server's location and no secrets.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use etcetera::base_strategy::{BaseStrategy as _, Xdg};
use kalam_serving::config::{Config, Scheme};
use serde::Serialize;

use crate::secret_files::write_atomically;

const DISCOVERY_DIR: &str = "kalamdb/servers";

/// A guard that removes the discovery file when it is dropped.
#[derive(Debug)]
pub struct DiscoveryFile {
    path: PathBuf,
}

/// The JSON contents of the discovery file.
#[derive(Serialize)]
struct Contents<'a> {
    url: String,
    port: u16,
    data_dir: &'a Path,
    pid: u32,
    /// The CLI trusts this certificate, which usually does not name the loopback address.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate_file: Option<PathBuf>,
}

impl DiscoveryFile {
    /// Writes the discovery file. On failure, logs a warning and returns `None`; the server runs without the file.
    #[must_use]
    pub fn publish(address: SocketAddr, config: &Config) -> Option<Self> {
        let dir = Xdg::new().ok()?.config_dir().join(DISCOVERY_DIR);
        let path = dir.join(format!("{}.json", address.port()));
        match write(&dir, &path, address, config) {
            Ok(()) => Some(Self { path }),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to write the discovery file: the CLI will not find this server automatically");
                None
            }
        }
    }
}

impl Drop for DiscoveryFile {
    fn drop(&mut self) {
        // A failure is harmless: a leftover file names a process that is no longer running.
        let _ = std::fs::remove_file(&self.path);
    }
}

fn write(dir: &Path, path: &Path, address: SocketAddr, config: &Config) -> io::Result<()> {
    let data_dir = std::fs::canonicalize(&config.data.dir)?;
    let contents = Contents {
        url: format!("{}://{}", config.scheme(), reachable(address)),
        port: address.port(),
        data_dir: &data_dir,
        pid: std::process::id(),
        certificate_file: match config.scheme() {
            Scheme::Http => None,
            // Symbolic links are kept, because a renewal may change their targets.
            Scheme::Https => Some(std::path::absolute(&config.tls.certificate_file)?),
        },
    };
    std::fs::create_dir_all(dir)?;
    write_atomically(path, &serde_json::to_vec(&contents)?)
}

/// Replaces a wildcard listen address with the loopback address, which local clients can connect to.
fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => std::net::Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => std::net::Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_addresses_become_loopback() {
        let check = |address: &str, expected: &str| {
            assert_eq!(reachable(address.parse().unwrap()).to_string(), expected);
        };
        check("0.0.0.0:8080", "127.0.0.1:8080");
        check("[::]:8080", "[::1]:8080");
        check("10.1.2.3:80", "10.1.2.3:80");
    }
}

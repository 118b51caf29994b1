//! Discovers the current user's servers on this machine. Each server writes a discovery file to the user's
//! configuration directory.

use std::path::PathBuf;

use serde::Deserialize;

use crate::connection::directories::UserDirectories;
use crate::connection::split_urls;
use crate::error::Error;

const SERVERS: &str = "servers";
const ROOT_CREDENTIAL: &str = "root-credential";
const DEFAULT_PORT: u16 = 8080;
const LOOPBACK_HOSTS: [&str; 3] = ["127.0.0.1", "localhost", "[::1]"];

/// The contents of a server's discovery file, `servers/<port>.json`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct LocalServer {
    pub url: String,
    pub port: u16,
    pub data_dir: PathBuf,
    pub pid: u32,
    /// The server's certificate, if it uses TLS.
    pub certificate_file: Option<PathBuf>,
}

impl LocalServer {
    /// Returns whether a URL refers to this server: its own URL, or its port on a loopback host.
    #[must_use]
    pub fn is_at(&self, url: &str) -> bool {
        self.url == url
            || LOOPBACK_HOSTS
                .iter()
                .any(|name| url == format!("{}://{name}:{}", self.scheme(), self.port))
    }

    fn scheme(&self) -> &'static str {
        match self.certificate_file {
            Some(_) => "https",
            None => "http",
        }
    }

    /// Returns root's initial password, if the credential file still exists and is readable.
    #[must_use]
    pub fn root_password(&self) -> Option<String> {
        let text = std::fs::read_to_string(self.data_dir.join(ROOT_CREDENTIAL)).ok()?;
        Some(text.trim().to_owned())
    }

    fn is_running(&self) -> bool {
        // For `kill`, zero and negative ids refer to process groups.
        let Ok(pid @ 1..) = libc::pid_t::try_from(self.pid) else {
            return false;
        };
        // SAFETY: signal 0 sends nothing and only checks that the process exists.
        let found = unsafe { libc::kill(pid, 0) } == 0;
        found || std::io::Error::last_os_error().raw_os_error() == Some(libc::EPERM)
    }
}

/// Returns the running servers, sorted by port. Unreadable discovery files are skipped.
#[must_use]
pub fn running(directories: &UserDirectories) -> Vec<LocalServer> {
    let Some(config) = &directories.config else {
        return Vec::new();
    };
    let Ok(entries) = std::fs::read_dir(config.join(SERVERS)) else {
        return Vec::new();
    };
    let mut servers: Vec<LocalServer> = entries
        .flatten()
        .filter_map(|entry| std::fs::read(entry.path()).ok())
        .filter_map(|bytes| serde_json::from_slice(&bytes).ok())
        .filter(LocalServer::is_running)
        .collect();
    servers.sort_by_key(|server| server.port);
    servers
}

/// Returns root's initial password for a list of URLs that are all on this machine. In a cluster, only the node that
/// formed it has the credential file.
pub fn root_password(servers: &[LocalServer], urls: &str) -> Option<String> {
    let server_at = |url: &str| servers.iter().find(|server| server.is_at(url));
    let is_loopback = |url: &str| {
        let address = url
            .strip_prefix("http://")
            .or_else(|| url.strip_prefix("https://"))
            .and_then(|rest| rest.rsplit_once(':'));
        address.is_some_and(|(host, _)| LOOPBACK_HOSTS.contains(&host))
    };
    if !split_urls(urls).all(|url| is_loopback(url) || server_at(url).is_some()) {
        return None;
    }
    split_urls(urls).find_map(|url| server_at(url)?.root_password())
}

/// Chooses the default server: the one on the default port, or else the only one.
///
/// # Errors
///
/// [`Error::SeveralServers`].
pub fn default_server(servers: &[LocalServer]) -> Result<Option<&LocalServer>, Error> {
    if let Some(usual) = servers.iter().find(|server| server.port == DEFAULT_PORT) {
        return Ok(Some(usual));
    }
    match servers {
        [] => Ok(None),
        [server] => Ok(Some(server)),
        several => Err(Error::SeveralServers {
            urls: several.iter().map(|server| server.url.clone()).collect(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runs(pid: u32) -> bool {
        let server = LocalServer {
            url: String::new(),
            port: DEFAULT_PORT,
            data_dir: PathBuf::new(),
            pid,
            certificate_file: None,
        };
        server.is_running()
    }

    #[test]
    fn server_is_running_while_its_process_exists() {
        assert!(runs(std::process::id()));
        let mut exited = std::process::Command::new("true").spawn().unwrap();
        exited.wait().unwrap();
        for pid in [exited.id(), 0, u32::MAX] {
            assert!(!runs(pid), "{pid}");
        }
    }
}

//! Chooses the certificates against which the server's certificate is checked.

use std::path::{Path, PathBuf};

use kalam_link::{Client, ClientBuilder};

use super::{ConnectionArgs, ConnectionDefaults};
use crate::error::Error;

/// The certificates that a connection trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// The operating system's certificate authorities.
    System,
    /// The certificate authorities in a PEM file.
    Authorities(PathBuf),
    /// The certificate file of a server on this machine. The certificate need not list the loopback address.
    LocalServer(PathBuf),
}

impl Trust {
    /// Returns the CA of `--ca-cert`, or else that of a saved login for `url`, or else the certificate of the local
    /// server at `url`.
    pub(super) fn resolve(
        connection: &ConnectionArgs,
        defaults: &ConnectionDefaults,
        url: &str,
    ) -> Self {
        let named = connection
            .instance
            .as_deref()
            .and_then(|name| defaults.logins.get(name));
        let saved = named
            .into_iter()
            .chain(defaults.logins.iter().map(|(_, login)| login))
            .filter(|login| login.is_for(url))
            .find_map(|login| login.ca_cert.clone());
        if let Some(path) = connection.ca_cert.clone().or(saved) {
            return Self::Authorities(path);
        }
        let local = defaults.servers.iter().find(|server| server.is_at(url));
        local
            .and_then(|server| server.certificate_file.clone())
            .map_or(Self::System, Self::LocalServer)
    }

    /// Builds a client that trusts these certificates.
    pub(super) fn build_client(&self, builder: ClientBuilder) -> Result<Client, Error> {
        let (builder, path) = match self {
            Self::System => return Ok(builder.build()?),
            Self::Authorities(path) => (builder.ca_certificates(read(path)?), path),
            Self::LocalServer(path) => (builder.pinned_certificates(read(path)?), path),
        };
        builder.build().map_err(|error| match error {
            kalam_link::Error::Certificates { problem } => Error::Malformed {
                path: path.clone(),
                problem,
            },
            error => error.into(),
        })
    }

    /// Returns the path of the CA file in a form that works from any directory.
    ///
    /// # Errors
    ///
    /// Fails if the current directory is unknown.
    pub fn absolute_ca_path(&self) -> Result<Option<PathBuf>, Error> {
        let Self::Authorities(path) = self else {
            return Ok(None);
        };
        std::path::absolute(path)
            .map(Some)
            .map_err(Error::reading(path))
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(Error::reading(path))
}

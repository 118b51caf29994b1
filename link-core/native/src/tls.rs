//! The TLS configuration, which HTTP and the WebSocket share.

use std::fmt;
use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};

use crate::error::Error;

/// The certificates to trust.
#[derive(Clone, Debug)]
pub(crate) enum Trust {
    /// The operating system's certificate authorities.
    System,
    /// No certificates. This avoids the cost of loading the system's when no server uses TLS.
    NoRoots,
    /// These certificate authorities.
    Authorities(Pem),
    /// Exactly these server certificates.
    Pinned(Pem),
    /// The application's own configuration.
    Custom(Box<ClientConfig>),
}

/// The contents of a PEM file. They are never printed, because the file may also hold a private key.
#[derive(Clone)]
pub(crate) struct Pem(pub Vec<u8>);

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pem")
    }
}

pub(crate) fn config(trust: &Trust) -> Result<ClientConfig, Error> {
    let invalid = |error: kalam_tls::InvalidCertificates| Error::Certificates {
        problem: error.to_string(),
    };
    let builder = match trust {
        Trust::Custom(config) => return Ok(ClientConfig::clone(config)),
        Trust::System => kalam_tls::trust_system().map_err(|error| Error::Tls(Arc::new(error)))?,
        Trust::NoRoots => kalam_tls::trust_roots(RootCertStore::empty()),
        Trust::Authorities(Pem(pem)) => kalam_tls::trust_authorities(pem).map_err(invalid)?,
        Trust::Pinned(Pem(pem)) => kalam_tls::trust_pinned(pem).map_err(invalid)?,
    };
    Ok(builder.with_no_client_auth())
}

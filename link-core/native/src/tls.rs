//! The default TLS configuration, which HTTP and the WebSocket share.

use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};
use rustls_platform_verifier::BuilderVerifierExt as _;

use crate::error::Error;

/// The root certificates to trust.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// The operating system's certificates.
    System,
    /// No certificates. This avoids the cost of loading the system's when no server uses TLS.
    NoRoots,
}

pub(crate) fn config(trust: Trust) -> Result<ClientConfig, Error> {
    let fail = |error| Error::Tls(Arc::new(error));
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(fail)?;
    let builder = match trust {
        Trust::System => builder.with_platform_verifier().map_err(fail)?,
        Trust::NoRoots => builder.with_root_certificates(RootCertStore::empty()),
    };
    Ok(builder.with_no_client_auth())
}

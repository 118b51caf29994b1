//! The TLS configuration of outgoing connections.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

use crate::error::Error;
use crate::options::Options;

/// Returns a configuration that trusts the certificates in the option TLS_CA, or else those of the operating system.
pub(crate) fn client_config(options: &mut Options) -> Result<ClientConfig, Error> {
    let mut roots = RootCertStore::empty();
    if let Some(pem) = options.text("TLS_CA") {
        let are_valid = CertificateDer::pem_slice_iter(pem.trim().as_bytes())
            .all(|parsed| parsed.is_ok_and(|certificate| roots.add(certificate).is_ok()));
        if !are_valid || roots.is_empty() || pem.contains("PRIVATE KEY") {
            return Err(Error::option(
                "TLS_CA",
                "must contain only certificates in PEM format",
            ));
        }
    } else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    let builder =
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    Ok(builder
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth())
}

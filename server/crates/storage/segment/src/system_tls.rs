//! The TLS configuration of outgoing connections that trust the certificates of the operating system.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, RootCertStore};

/// Returns the configuration. Unlike reqwest's default, it also works on a system without certificates, which plain HTTP
/// does not need.
#[must_use]
pub fn client_config() -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .with_root_certificates(roots)
        .with_no_client_auth()
}

/// Sets the default provider of the process, without which reqwest panics when object_store builds its own client.
pub(crate) fn install_provider() {
    // This fails only if a provider is already installed.
    let _ = provider().install_default();
}

#[expect(deprecated, reason = "the other provider needs a large C library")]
fn provider() -> CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}

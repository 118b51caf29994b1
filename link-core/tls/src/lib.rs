//! The TLS setup that KalamDB's server, CLI and Rust client share. Applications should use the `kalam-link` crate.

mod pem_verifier;

use std::sync::Arc;

use rustls::client::WantsClientCert;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};
use rustls_platform_verifier::BuilderVerifierExt as _;

use crate::pem_verifier::PemVerifier;

/// A client configuration that lacks only the client's own certificate.
pub type Builder = ConfigBuilder<ClientConfig, WantsClientCert>;

/// The reason why PEM text is unusable. It never quotes the text, which may contain a private key.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidCertificates(&'static str);

/// Returns the cryptography of all TLS connections. It prefers the post-quantum key exchange X25519MLKEM768.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// Returns a configuration that trusts the operating system's certificate authorities. Unlike reqwest's default, it also
/// works on a system without any, because plain HTTP needs none. Every handshake then fails.
#[must_use]
pub fn system_config() -> ClientConfig {
    trust_system()
        .unwrap_or_else(|_| trust_roots(RootCertStore::empty()))
        .with_no_client_auth()
}

/// Trusts the operating system's certificate authorities. Fails if it has none.
pub fn trust_system() -> Result<Builder, rustls::Error> {
    builder().with_platform_verifier()
}

/// Trusts the certificate authorities in `roots`.
#[must_use]
pub fn trust_roots(roots: RootCertStore) -> Builder {
    builder().with_root_certificates(roots)
}

/// Trusts the certificates in `pem`, and the certificates that they have issued.
pub fn trust_authorities(pem: &[u8]) -> Result<Builder, InvalidCertificates> {
    PemVerifier::new(pem, false).map(trust_verifier)
}

/// Trusts exactly the server certificates in `pem`, regardless of their names and validity periods.
pub fn trust_pinned(pem: &[u8]) -> Result<Builder, InvalidCertificates> {
    PemVerifier::new(pem, true).map(trust_verifier)
}

/// Trusts the servers that `verifier` accepts.
#[must_use]
pub fn trust_verifier(verifier: impl ServerCertVerifier + 'static) -> Builder {
    builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
}

fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
}

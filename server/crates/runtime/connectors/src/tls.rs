//! The TLS configuration of outgoing connections.

use std::sync::Arc;

use kalam_segment::system_tls;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

use crate::error::Error;
use crate::options::Options;

/// Returns a configuration that trusts the certificates in the option TLS_CA, or else those of the operating system.
pub(crate) fn client_config(options: &mut Options) -> Result<ClientConfig, Error> {
    let Some(pem) = options.text("TLS_CA") else {
        return Ok(system_tls::client_config());
    };
    #[expect(deprecated, reason = "the other provider needs a large C library")]
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = Verifier::new(&pem, Arc::clone(&provider))
        .filter(|_| !pem.contains("PRIVATE KEY"))
        .ok_or_else(|| Error::option("TLS_CA", "must contain only certificates in PEM format"))?;
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

/// A verifier for certificates that are in TLS_CA or were issued by one that is. `kalam-link`, on which the server does not
/// depend, has the same rule.
#[derive(Debug)]
struct Verifier {
    certificates: Vec<CertificateDer<'static>>,
    webpki: Arc<WebPkiServerVerifier>,
}

impl Verifier {
    fn new(pem: &str, provider: Arc<CryptoProvider>) -> Option<Self> {
        let certificates = CertificateDer::pem_slice_iter(pem.trim().as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .ok()?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone()).ok()?;
        }
        let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .ok()?;
        Some(Self {
            certificates,
            webpki,
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let is_listed = self
            .certificates
            .iter()
            .any(|listed| listed[..] == end_entity[..]);
        match self.webpki.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        ) {
            // `openssl req -x509` marks a self-signed certificate as a CA, and webpki rejects a CA as a server's
            // certificate. It has checked the validity period by then, but not the name.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(cause)))
                if is_listed && cause.to_string() == "CaUsedAsEndEntity" =>
            {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.webpki
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.webpki
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

//! Verifies a server with certificates that the user supplies.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::{InvalidCertificates, provider};

/// Checks a server's certificate against the certificates of a PEM file.
#[derive(Debug)]
pub(crate) struct PemVerifier {
    certificates: Vec<CertificateDer<'static>>,
    /// The standard verifier, with `certificates` as its roots.
    webpki: Arc<WebPkiServerVerifier>,
    /// Whether the server's certificate must be one of `certificates`, rather than be issued by one.
    is_pinned: bool,
}

impl PemVerifier {
    pub(crate) fn new(pem: &[u8], is_pinned: bool) -> Result<Self, InvalidCertificates> {
        // The parser skips a marker that does not start its line, as after a byte order mark or in indented text.
        let text = String::from_utf8_lossy(pem)
            .replace("-----BEGIN ", "\n-----BEGIN ")
            .replace("-----END ", "\n-----END ");
        let certificates = CertificateDer::pem_slice_iter(text.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| InvalidCertificates("the PEM text is truncated or malformed"))?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots
                .add(certificate.clone())
                .map_err(|_| InvalidCertificates("a certificate is malformed"))?;
        }
        let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider())
            .build()
            .map_err(|_| InvalidCertificates("there is no certificate in PEM format"))?;
        Ok(Self {
            certificates,
            webpki,
            is_pinned,
        })
    }
}

impl ServerCertVerifier for PemVerifier {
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
        if self.is_pinned {
            return is_listed
                .then(ServerCertVerified::assertion)
                .ok_or_else(|| CertificateError::UnknownIssuer.into());
        }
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

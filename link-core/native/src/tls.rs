//! The TLS configuration, which HTTP and the WebSocket share.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use rustls_platform_verifier::BuilderVerifierExt as _;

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
    let fail = |error| Error::Tls(Arc::new(error));
    #[expect(deprecated, reason = "the other provider needs a large C library")]
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(fail)?;
    let builder = match trust {
        Trust::Custom(config) => return Ok(ClientConfig::clone(config)),
        Trust::System => builder.with_platform_verifier().map_err(fail)?,
        Trust::NoRoots => builder.with_root_certificates(RootCertStore::empty()),
        Trust::Authorities(pem) | Trust::Pinned(pem) => {
            let verifier = Verifier {
                is_pinned: matches!(trust, Trust::Pinned(_)),
                ..Verifier::new(pem, provider)?
            };
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier))
        }
    };
    Ok(builder.with_no_client_auth())
}

/// Checks a server's certificate against the certificates of a PEM file.
#[derive(Debug)]
struct Verifier {
    certificates: Vec<CertificateDer<'static>>,
    /// The standard verifier, with `certificates` as its roots.
    webpki: Arc<WebPkiServerVerifier>,
    /// Whether the server's certificate must be one of `certificates`, rather than be issued by one.
    is_pinned: bool,
}

impl Verifier {
    fn new(Pem(pem): &Pem, provider: Arc<CryptoProvider>) -> Result<Self, Error> {
        let invalid = |problem: &str| Error::Certificates {
            problem: problem.to_owned(),
        };
        // The parser skips a marker that does not start its line, as after a byte order mark or in indented text.
        let text = String::from_utf8_lossy(pem)
            .replace("-----BEGIN ", "\n-----BEGIN ")
            .replace("-----END ", "\n-----END ");
        let certificates = CertificateDer::pem_slice_iter(text.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| invalid("the PEM text is truncated or malformed"))?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots
                .add(certificate.clone())
                .map_err(|_| invalid("a certificate is malformed"))?;
        }
        let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .map_err(|_| invalid("there is no certificate in PEM format"))?;
        Ok(Self {
            certificates,
            webpki,
            is_pinned: false,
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

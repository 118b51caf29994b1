//! Implements libpq's `sslmode` and `sslrootcert`. The driver only knows whether to encrypt.

mod connector;

use std::path::PathBuf;
use std::sync::Arc;

use percent_encoding::percent_decode_str;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_platform_verifier::BuilderVerifierExt;

use self::connector::Connector;
use super::ImportError;

/// Returns the URL without the parameters that the driver rejects, and the connector for them. `verify-ca` also checks the name.
pub(super) fn split_url(url: &str) -> Result<(String, Connector), ImportError> {
    let (start, query) = url.split_once('?').unwrap_or((url, ""));
    let (mut kept, mut verifies, mut roots) = (Vec::new(), false, None);
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        match parameter.split_once('=') {
            Some(("sslmode", "verify-ca" | "verify-full") | ("sslrootcert", "system")) => {
                verifies = true
            }
            Some(("sslrootcert", path)) => {
                roots = Some(PathBuf::from(
                    &*percent_decode_str(path).decode_utf8_lossy(),
                ))
            }
            _ => kept.push(parameter),
        }
    }
    kept.extend((verifies || roots.is_some()).then_some("sslmode=require"));
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let unverified = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = match roots {
        Some(path) => builder.with_root_certificates(read_roots(path)?),
        None if verifies => builder.with_platform_verifier()?,
        None => builder
            .dangerous()
            .with_custom_certificate_verifier(unverified),
    };
    Ok((
        format!("{start}?{}", kept.join("&")),
        Connector::new(builder.with_no_client_auth()),
    ))
}

fn read_roots(path: PathBuf) -> Result<RootCertStore, ImportError> {
    let mut roots = RootCertStore::empty();
    let certificates =
        CertificateDer::pem_file_iter(&path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match certificates.map(|all| roots.add_parsable_certificates(all).0) {
        Ok(1..) => Ok(roots),
        Ok(0) => Err(ImportError::Certificates {
            path,
            problem: "it has no certificate in PEM format".to_owned(),
        }),
        Err(error) => Err(ImportError::Certificates {
            path,
            problem: error.to_string(),
        }),
    }
}

/// The verifier of `sslmode=prefer` and `require`, which encrypt without authenticating the server.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

//! Accepts every server certificate, but requires that the server has its key. Channel binding relies on that.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};

/// The DER tag of a certificate's version, which version 1 omits.
const VERSION_TAG: u8 = 0xa0;
/// The serial number, the signature algorithm, the issuer, the validity and the subject (RFC 5280).
const FIELDS_BEFORE_KEY: usize = 5;

/// The verifier of `sslmode=prefer` and `require`, which encrypt without authenticating the server. It checks
/// signatures itself, unlike the verifier of `kalam_tls`, because the functions of rustls reject a version 1 certificate.
#[derive(Debug)]
pub struct AnyCertificate(pub WebPkiSupportedAlgorithms);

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
        let (key_type, key) = public_key(certificate).ok_or(CertificateError::BadEncoding)?;
        (self.0.mapping.iter())
            .filter(|(scheme, _)| *scheme == signature.scheme)
            .flat_map(|(_, algorithms)| *algorithms)
            .filter(|algorithm| *algorithm.public_key_alg_id() == *key_type)
            .any(|algorithm| {
                algorithm
                    .verify_signature(key, message, signature.signature())
                    .is_ok()
            })
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_tls12_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// Returns the algorithm and the bytes of a certificate's key, also in version 1, which `openssl x509 -req` creates.
fn public_key(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut fields = split_value(split_value(certificate)?.0)?.0;
    for _ in 0..FIELDS_BEFORE_KEY + usize::from(*fields.first()? == VERSION_TAG) {
        fields = split_value(fields)?.1;
    }
    let (algorithm, bits) = split_value(split_value(fields)?.0)?;
    Some((algorithm, split_value(bits)?.0.strip_prefix(&[0])?))
}

/// Returns the contents of the first DER value, and the bytes after it.
fn split_value(der: &[u8]) -> Option<(&[u8], &[u8])> {
    match der {
        [_, length @ ..=0x7f, rest @ ..] | [_, 0x81, length, rest @ ..] => {
            rest.split_at_checked((*length).into())
        }
        [_, 0x82, high, low, rest @ ..] => {
            rest.split_at_checked(u16::from_be_bytes([*high, *low]).into())
        }
        _ => None,
    }
}

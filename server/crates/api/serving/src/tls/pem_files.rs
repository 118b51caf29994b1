//! Reads a certificate chain and its private key from PEM files, and explains what is wrong with unusable ones.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use chrono::{DateTime, Utc};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{InconsistentKeys, ServerConfig};

use super::CertificateSource;
use super::expiry::expiry_time;

/// The reason why a certificate file or a key file is unusable. It never quotes the file's contents.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot use {setting} {}: {problem}", path.display())]
pub struct CertificateError {
    setting: &'static str,
    path: PathBuf,
    problem: String,
}

/// A certificate chain with its key, ready for handshakes.
pub(super) struct Certificate {
    pub config: Arc<ServerConfig>,
    pub expires_at: DateTime<Utc>,
}

/// The contents of the certificate file and the key file at one moment.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct PemFiles {
    chain: PemFile,
    key: PemFile,
    key_setting: &'static str,
    protocols: &'static [&'static str],
}

impl PemFiles {
    pub(super) fn read(source: &CertificateSource) -> Result<Self, CertificateError> {
        let ((chain_setting, chain_path), (key_setting, key_path)) = (&source.chain, &source.key);
        let chain = PemFile::read(chain_setting, chain_path)?;
        let key = if key_path.as_os_str().is_empty() {
            chain.clone()
        } else {
            PemFile::read(key_setting, key_path)?
        };
        Ok(Self {
            chain,
            key,
            key_setting,
            protocols: source.protocols,
        })
    }

    pub(super) fn parse(&self) -> Result<Certificate, CertificateError> {
        let provider = kalam_tls::provider();
        let mut chain = self.chain.certificates()?;
        let key = self.key.private_key(self.key_setting)?;
        // TLS sends the server's own certificate first, but some CAs deliver it last.
        let own = self.position_of_own_certificate(&chain, &key, &provider)?;
        chain[..=own].rotate_right(1);
        let expires_at = expiry_time(&chain[0])
            .ok_or_else(|| self.chain.error("the certificate has no valid expiry time"))?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| self.chain.error(error.to_string()))?;
        config.alpn_protocols = self
            .protocols
            .iter()
            .map(|name| name.as_bytes().to_vec())
            .collect();
        Ok(Certificate {
            config: Arc::new(config),
            expires_at,
        })
    }

    /// Parses the files as [`parse`](Self::parse) does, and also rejects an expired certificate.
    pub(super) fn parse_unexpired(&self) -> Result<Certificate, CertificateError> {
        let certificate = self.parse()?;
        if certificate.expires_at < Utc::now() {
            let problem = format!("the certificate expired at {}", certificate.expires_at);
            return Err(self.chain.error(problem));
        }
        Ok(certificate)
    }

    /// Returns the position of the certificate that `key` belongs to.
    fn position_of_own_certificate(
        &self,
        chain: &[CertificateDer<'static>],
        key: &PrivateKeyDer<'static>,
        provider: &CryptoProvider,
    ) -> Result<usize, CertificateError> {
        let key = provider.key_provider.load_private_key(key.clone_key());
        let key = key.map_err(|_| {
            self.key.error(
                "the key is damaged or of an unsupported type: use RSA with 2048 to 8192 bits, ECDSA with P-256, P-384 or P-521, or Ed25519",
            )
        })?;
        let mut failure = self.key.error(format!(
            "the key does not belong to any certificate in {}",
            self.chain.path.display()
        ));
        for (position, certificate) in chain.iter().enumerate() {
            match CertifiedKey::new(vec![certificate.clone()], Arc::clone(&key)).keys_match() {
                Ok(()) => return Ok(position),
                Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {}
                Err(error) => {
                    let number = position + 1;
                    failure = self.chain.error(format!(
                        "certificate {number} is not a valid X.509 version 3 certificate ({error})"
                    ));
                }
            }
        }
        Err(failure)
    }
}

/// The text of one PEM file, and the setting that names the file.
#[derive(Clone, PartialEq, Eq)]
struct PemFile {
    setting: &'static str,
    path: PathBuf,
    text: String,
}

impl PemFile {
    fn read(setting: &'static str, path: &Path) -> Result<Self, CertificateError> {
        let mut file = Self {
            setting,
            path: path.to_owned(),
            text: String::new(),
        };
        let bytes = std::fs::read(path).map_err(|error| file.error(error.to_string()))?;
        // The parser silently skips a marker that does not start its line. That happens after a byte order mark, in
        // indented text, and where files without a final newline were concatenated.
        file.text = String::from_utf8_lossy(&bytes)
            .replace("-----BEGIN ", "\n-----BEGIN ")
            .replace("-----END ", "\n-----END ");
        Ok(file)
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
        let chain = CertificateDer::pem_slice_iter(self.text.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| self.syntax_error(&error))?;
        if chain.is_empty() {
            return Err(self.error(
                "it contains no certificate in PEM format, which starts with `-----BEGIN CERTIFICATE-----`",
            ));
        }
        Ok(chain)
    }

    fn private_key(&self, key_setting: &str) -> Result<PrivateKeyDer<'static>, CertificateError> {
        PrivateKeyDer::from_pem_slice(self.text.as_bytes()).map_err(|error| match error {
            pem::Error::NoItemsFound if !self.has_encrypted_key() => {
                self.error(format!("it contains no private key in PEM format: set {key_setting} to the certificate's key"))
            }
            error => self.syntax_error(&error),
        })
    }

    fn has_encrypted_key(&self) -> bool {
        self.text.contains("BEGIN ENCRYPTED PRIVATE KEY") || self.text.contains("4,ENCRYPTED")
    }

    /// Describes a parser error. The parser's own message is not used, because it may quote a part of a key.
    fn syntax_error(&self, error: &pem::Error) -> CertificateError {
        self.error(match error {
            _ if self.has_encrypted_key() => {
                "the key is encrypted: remove its passphrase with `openssl pkey -in FILE -out NEW_FILE`"
            }
            pem::Error::MissingSectionEnd { .. } => "it is truncated: an `-----END` line is missing",
            _ => "it is not valid PEM",
        })
    }

    fn error(&self, problem: impl Into<String>) -> CertificateError {
        CertificateError {
            setting: self.setting,
            path: self.path.clone(),
            problem: problem.into(),
        }
    }
}

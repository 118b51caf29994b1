//! Selects the certificate files of each listener.

use std::path::PathBuf;

use crate::config::{Config, Scheme};

/// The files of a listener's certificate, each with the name of its setting, and the listener's ALPN protocols.
#[derive(Clone)]
pub struct CertificateSource {
    pub(super) chain: (&'static str, PathBuf),
    pub(super) key: (&'static str, PathBuf),
    pub(super) protocols: &'static [&'static str],
}

impl CertificateSource {
    pub fn for_http(config: &Config) -> Option<Self> {
        (config.scheme() == Scheme::Https).then(|| Self {
            chain: ("tls.certificate_file", config.tls.certificate_file.clone()),
            key: ("tls.key_file", config.tls.key_file.clone()),
            protocols: &["http/1.1", "http/1.0"],
        })
    }

    pub fn for_postgres(config: &Config) -> Option<Self> {
        let (settings, protocols) = (&config.postgres, &["postgresql"]);
        if settings.tls_cert.as_os_str().is_empty() {
            return Some(Self {
                protocols,
                ..Self::for_http(config)?
            });
        }
        Some(Self {
            chain: ("postgres.tls_cert", settings.tls_cert.clone()),
            key: ("postgres.tls_key", settings.tls_key.clone()),
            protocols,
        })
    }
}

//! The URL scheme that the `tls` section selects, and the rules that make the section consistent.

use std::fmt;

use super::{Config, ConfigError, reject_if};

/// The scheme of the server's URLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Http => "http",
            Self::Https => "https",
        })
    }
}

impl Config {
    /// Returns `Https` if a certificate is configured.
    #[must_use]
    pub fn scheme(&self) -> Scheme {
        if self.tls.certificate_file.as_os_str().is_empty() {
            Scheme::Http
        } else {
            Scheme::Https
        }
    }

    pub(super) fn check_tls(&self) -> Result<(), ConfigError> {
        reject_if(
            self.scheme() == Scheme::Http && !self.tls.key_file.as_os_str().is_empty(),
            "tls.certificate_file",
            "must be set if tls.key_file is",
        )?;
        reject_if(
            self.tls.handshake_timeout_ms == 0,
            "tls.handshake_timeout_ms",
            "must be at least 1",
        )
    }
}

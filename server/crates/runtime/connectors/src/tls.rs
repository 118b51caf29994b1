//! The TLS configuration of outgoing connections.

use rustls::ClientConfig;

use crate::error::Error;
use crate::options::Options;

/// Returns a configuration that trusts the certificates in the option TLS_CA, or else those of the operating system.
pub(crate) fn client_config(options: &mut Options) -> Result<ClientConfig, Error> {
    let Some(pem) = options.text("TLS_CA") else {
        return Ok(kalam_tls::system_config());
    };
    match kalam_tls::trust_authorities(pem.as_bytes()) {
        Ok(builder) if !pem.contains("PRIVATE KEY") => Ok(builder.with_no_client_auth()),
        _ => Err(Error::option(
            "TLS_CA",
            "must contain only certificates in PEM format",
        )),
    }
}

//! Implements libpq's `sslmode`, `sslrootcert`, `sslcert` and `sslkey`. The driver only knows whether to encrypt.

mod any_certificate;
mod connector;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use self::any_certificate::AnyCertificate;
pub(super) use self::connector::Connector;
use super::ImportError;
use super::libpq::{Parameters, take_file};

/// Removes the parameters that the driver rejects, and returns the connector for them. `verify-ca` also checks the name.
pub(super) fn connector(parameters: &mut Parameters) -> Result<Connector, ImportError> {
    let stated = parameters.remove("sslmode");
    let (mode, verifies) = match stated.as_deref().unwrap_or("prefer") {
        "verify-ca" | "verify-full" => ("require", true),
        "allow" | "prefer" if parameters.contains_key("sslrootcert") => ("require", true),
        "allow" => ("prefer", false),
        other => (other, false),
    };
    parameters.insert("sslmode".to_owned(), mode.to_owned());
    let provider = kalam_tls::provider();
    let roots = take_file(parameters, "sslrootcert", ".postgresql/root.crt");
    let builder = match roots.filter(|_| mode == "require") {
        Some(path) if path != Path::new("system") => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(read_pem(path)?);
            kalam_tls::trust_roots(roots)
        }
        None if !verifies => {
            kalam_tls::trust_verifier(AnyCertificate(provider.signature_verification_algorithms))
        }
        _ => kalam_tls::trust_system()?,
    };
    let key = take_file(parameters, "sslkey", ".postgresql/postgresql.key");
    let certificate = take_file(parameters, "sslcert", ".postgresql/postgresql.crt");
    let Some(certificate) = certificate.filter(|_| mode != "disable") else {
        return Ok(Connector::new(builder.with_no_client_auth()));
    };
    let key = read_pem(key.unwrap_or_else(|| certificate.clone()))?.remove(0);
    let key = provider.key_provider.load_private_key(key)?;
    // Unlike `with_client_auth_cert`, this accepts a version 1 certificate.
    let identity = SingleCertAndKey::from(CertifiedKey::new(read_pem(certificate)?, key));
    Ok(Connector::new(
        builder.with_client_cert_resolver(Arc::new(identity)),
    ))
}

/// Returns at least one certificate or key.
fn read_pem<T: PemObject>(path: PathBuf) -> Result<Vec<T>, ImportError> {
    let source = match T::pem_file_iter(&path).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(items) if !items.is_empty() => return Ok(items),
        Ok(_) => pem::Error::NoItemsFound,
        Err(error) => error,
    };
    Err(ImportError::Pem { path, source })
}

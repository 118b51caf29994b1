//! TLS for the HTTP and PostgreSQL listeners: performs handshakes, and reloads the certificate when its files change.
//!
//! The connections between the nodes of a cluster have their own TLS, in `kalam-raft`.

mod expiry;
mod pem_files;
mod source;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use parking_lot::RwLock;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::task::AbortOnDropHandle;

use crate::metrics::text_format::write_value;

pub use pem_files::CertificateError;
pub use source::CertificateSource;

use crate::config::Config;
use pem_files::{Certificate, PemFiles};

/// How often the files are read. Comparing their contents works for every way of replacing them, such as the symlink
/// swap of a Kubernetes Secret, which file notifications and modification times miss.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The server side of TLS, with the most recent valid certificate.
pub struct Tls {
    certificate: Arc<RwLock<Certificate>>,
    pub handshake_timeout: Duration,
    _reloading: AbortOnDropHandle<()>,
}

/// Checks that the configured certificate and key can be loaded.
pub fn check_certificate(config: &Config) -> Result<(), CertificateError> {
    for source in CertificateSource::for_http(config)
        .into_iter()
        .chain(CertificateSource::for_postgres(config))
    {
        PemFiles::read(&source)?.parse()?;
    }
    Ok(())
}

impl Tls {
    /// Loads the certificate and starts watching its files. Returns `None` if TLS is not configured.
    pub fn start(
        source: Option<CertificateSource>,
        config: &Config,
    ) -> Result<Option<Arc<Self>>, CertificateError> {
        let Some(source) = source else {
            return Ok(None);
        };
        let files = PemFiles::read(&source)?;
        let certificate = files.parse()?;
        // The server starts anyway, so that a cluster keeps its majority and a renewed certificate can be loaded.
        if certificate.expires_at < Utc::now() {
            tracing::warn!(expires_at = %certificate.expires_at, "the TLS certificate has expired: clients will reject it");
        }
        let certificate = Arc::new(RwLock::new(certificate));
        let reloading = reload_on_change(source, files, Arc::clone(&certificate));
        Ok(Some(Arc::new(Self {
            certificate,
            handshake_timeout: Duration::from_millis(config.tls.handshake_timeout_ms),
            _reloading: AbortOnDropHandle::new(tokio::spawn(reloading)),
        })))
    }

    pub async fn handshake(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.certificate.read().config));
        acceptor.accept(stream).await
    }

    /// Appends the certificate's expiry time to the body of `/metrics`.
    pub fn render_metrics(&self, text: &mut String) {
        const NAME: &str = "kalamdb_tls_certificate_expiry_timestamp_seconds";
        let seconds = self.certificate.read().expires_at.timestamp();
        let help = "Unix time at which the TLS certificate expires";
        write_value(text, NAME, help, seconds.max(0).unsigned_abs());
    }
}

/// Replaces `current` whenever the files have new, valid contents. Each failure is logged once.
async fn reload_on_change(
    source: CertificateSource,
    loaded: PemFiles,
    current: Arc<RwLock<Certificate>>,
) {
    let mut handled: Result<PemFiles, CertificateError> = Ok(loaded);
    let mut previous = handled.clone();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let source = source.clone();
        let Ok(files) = tokio::task::spawn_blocking(move || PemFiles::read(&source)).await else {
            return;
        };
        // Wait until two reads agree, because a chain that is still being written can look complete.
        if files == previous && files != handled {
            match files.clone().and_then(|files| files.parse_unexpired()) {
                Ok(certificate) => {
                    let expires_at = certificate.expires_at;
                    *current.write() = certificate;
                    tracing::info!(%expires_at, "reloaded the TLS certificate");
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to reload the TLS certificate: the previous one stays in use");
                }
            }
            handled = files.clone();
        }
        previous = files;
    }
}

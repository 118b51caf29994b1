//! Admits the connections of all listeners: applies the connection limit and sets the TCP options.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::TaskTracker;

use crate::metrics::Metrics;

/// The `TCP_USER_TIMEOUT`: how long a peer may leave data unacknowledged or keep its receive window closed. Without it,
/// a client that stops reading would keep its result in memory forever.
#[cfg(target_os = "linux")]
const USER_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause after a failed accept, which usually means that the process has run out of file descriptors.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The limit `server.connections_max`, which the connections of all protocols share.
#[derive(Clone)]
pub struct Admission {
    pub permits: Arc<Semaphore>,
    pub metrics: Arc<Metrics>,
    /// The tasks that a shutdown waits for.
    pub tasks: TaskTracker,
}

impl Admission {
    pub fn try_admit(&self) -> Option<ConnectionGuard> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok()?;
        Some(ConnectionGuard::new(
            Arc::clone(&self.metrics),
            Some(permit),
        ))
    }
}

/// A guard that counts an open connection in the metrics and against the connection limit. A spare connection has no permit.
pub struct ConnectionGuard {
    metrics: Arc<Metrics>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl ConnectionGuard {
    pub fn new(metrics: Arc<Metrics>, permit: Option<OwnedSemaphorePermit>) -> Self {
        metrics.connection_opened();
        Self {
            metrics,
            _permit: permit,
        }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.metrics.connection_closed();
        if std::thread::panicking() {
            self.metrics.panicked();
        }
    }
}

/// Sets the TCP options that send responses without delay and detect peers that are dead or not reading.
pub fn set_tcp_options(stream: &TcpStream) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "failed to set TCP_NODELAY");
    }
    #[cfg(target_os = "linux")]
    if let Err(error) = socket2::SockRef::from(stream).set_tcp_user_timeout(Some(USER_TIMEOUT)) {
        tracing::debug!(%error, "failed to set TCP_USER_TIMEOUT");
    }
}

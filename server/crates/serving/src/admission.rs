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
const TCP_USER_TIMEOUT_MS: libc::c_uint = 60_000;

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
        Some(ConnectionGuard::new(Arc::clone(&self.metrics), permit))
    }
}

/// A guard that counts an open connection in the metrics and against the connection limit.
pub struct ConnectionGuard {
    metrics: Arc<Metrics>,
    _permit: OwnedSemaphorePermit,
}

impl ConnectionGuard {
    pub fn new(metrics: Arc<Metrics>, permit: OwnedSemaphorePermit) -> Self {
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
    bound_unread(stream);
}

#[cfg(target_os = "linux")]
fn bound_unread(stream: &TcpStream) {
    use std::os::fd::AsRawFd as _;

    let size = libc::socklen_t::try_from(size_of::<libc::c_uint>())
        .expect("the size of an integer fits in `socklen_t`");
    // SAFETY: the descriptor stays open while `stream` is borrowed, and the pointer refers to an integer of the given
    // size.
    let result = unsafe {
        libc::setsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_USER_TIMEOUT,
            std::ptr::from_ref(&TCP_USER_TIMEOUT_MS).cast(),
            size,
        )
    };
    if result != 0 {
        tracing::debug!("failed to set TCP_USER_TIMEOUT");
    }
}

#[cfg(not(target_os = "linux"))]
fn bound_unread(_: &TcpStream) {}

//! Catches the signals that would otherwise leave child processes running.

use std::io;

use tokio::signal::unix::{SignalKind, signal};

/// Returns a future that completes on SIGINT, SIGTERM or SIGHUP.
pub fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

//! Graceful shutdown. The server rejects new requests, waits for those in flight (up to the drain timeout), closes the
//! connections, and finally closes the engine.

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, Stream, future};
use tokio::signal::unix::{self, SignalKind, signal};
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// The shutdown state that all tasks observe. It has two phases: stop, then abort. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Lifecycle {
    stopping: CancellationToken,
    aborted: CancellationToken,
}

/// The start of a shutdown phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    Stop,
    Abort,
}

impl Lifecycle {
    /// Returns an observer of the same phases that shares no lock with other observers.
    pub fn child(&self) -> Self {
        Self {
            stopping: self.stopping.child_token(),
            aborted: self.aborted.child_token(),
        }
    }

    /// Begins the shutdown. New requests are rejected from this point on.
    pub fn stop(&self) {
        self.stopping.cancel();
    }

    #[inline]
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_cancelled()
    }

    pub fn stopping(&self) -> WaitForCancellationFuture<'_> {
        self.stopping.cancelled()
    }

    /// Returns a stream that yields each phase once. It is cheap to poll repeatedly, whereas each poll of `stopping` or
    /// `aborted` takes a lock shared by all waiters.
    pub fn signals(&self) -> impl Stream<Item = Signal> + Unpin {
        let stopping = self.stopping().map(|()| Signal::Stop);
        let aborted = self.aborted().map(|()| Signal::Abort);
        FuturesUnordered::from_iter([
            future::Either::Left(stopping),
            future::Either::Right(aborted),
        ])
    }

    /// Tells everything that is still running to stop immediately.
    pub fn abort(&self) {
        self.aborted.cancel();
    }

    pub fn aborted(&self) -> WaitForCancellationFuture<'_> {
        self.aborted.cancelled()
    }
}

/// The handlers for SIGTERM and SIGINT. Once they are installed, these signals no longer terminate the process.
#[derive(Debug)]
pub struct Signals {
    terminate: unix::Signal,
    interrupt: unix::Signal,
}

impl Signals {
    pub fn catch() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next SIGTERM or SIGINT.
    pub async fn wait(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

//! The queue through which statements and other nodes pass work to the cold tier thread.

use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use tokio::sync::oneshot;

use super::worker::{ColdTierWorker, catch_panic};
use crate::error::Error;

/// The capacity of the queue.
const REQUESTS_MAX: usize = 256;

/// A closure that runs on the cold tier thread.
pub(super) type Request = Box<dyn FnOnce(&mut ColdTierWorker) + Send>;

/// The sending side of the queue.
#[derive(Clone)]
pub(super) struct Requests(SyncSender<Request>);

impl Requests {
    pub fn new() -> (Self, Receiver<Request>) {
        let (sender, receiver) = sync_channel(REQUESTS_MAX);
        (Self(sender), receiver)
    }

    /// Runs a function on the thread, and returns its result.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut ColdTierWorker) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (sender, receiver) = oneshot::channel();
        self.send(Box::new(move |worker| {
            drop(sender.send(catch_panic(|| work(worker))))
        }))?;
        receiver.await.map_err(|_| Error::ShuttingDown)?
    }

    pub fn send(&self, request: Request) -> Result<(), Error> {
        self.0.try_send(request).map_err(|error| match error {
            TrySendError::Full(_) => Error::TooManyJobs,
            TrySendError::Disconnected(_) => Error::ShuttingDown,
        })
    }

    /// Wakes the thread. A full queue means that it is already awake.
    pub fn wake(&self) {
        let _ = self.0.try_send(Box::new(|_| ()));
    }
}

//! The queue through which statements and other nodes pass work to the cold tier thread.

use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use kalam_state::Error;
use tokio::sync::{mpsc, oneshot};

use super::file_maintenance::MaintenancePass;
use super::handles::ColdTierHandles;
use super::worker::{ColdTierWorker, catch_panic};

/// The capacity of the queue.
const REQUESTS_MAX: usize = 256;

/// A closure that runs on the cold tier thread.
pub(super) type Request = Box<dyn FnOnce(&mut ColdTierWorker) + Send>;

/// A closure that the thread also runs while it waits for other nodes, whose own threads may be waiting for it.
pub(super) type UrgentRequest = Box<dyn FnOnce(&mut ColdTierHandles) + Send>;

/// The sending side of the queues.
#[derive(Clone)]
pub(super) struct Requests {
    ordinary: SyncSender<Request>,
    urgent: mpsc::Sender<UrgentRequest>,
}

impl Requests {
    pub fn new() -> (Self, Receiver<Request>, mpsc::Receiver<UrgentRequest>) {
        let ((ordinary, receiver), (urgent, urgent_receiver)) =
            (sync_channel(REQUESTS_MAX), mpsc::channel(REQUESTS_MAX));
        (Self { ordinary, urgent }, receiver, urgent_receiver)
    }

    /// Runs a function as an [`UrgentRequest`]. It must not wait for the thread of another node.
    pub async fn run_urgently<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut ColdTierHandles) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (sender, receiver) = oneshot::channel();
        let request: UrgentRequest =
            Box::new(move |handles| drop(sender.send(catch_panic(|| work(handles)))));
        self.urgent
            .send(request)
            .await
            .map_err(|_| Error::ShuttingDown)?;
        self.wake();
        receiver.await.map_err(|_| Error::ShuttingDown)?
    }

    /// Runs a whole maintenance pass, step by step, and returns it.
    pub async fn run_pass(&self, mut pass: MaintenancePass) -> Result<MaintenancePass, Error> {
        while !pass.is_done() {
            pass = self
                .run(move |worker| pass.step(&mut worker.handles).map(|_| pass))
                .await?;
        }
        Ok(pass)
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
        self.ordinary
            .try_send(request)
            .map_err(|error| match error {
                TrySendError::Full(_) => Error::TooManyJobs,
                TrySendError::Disconnected(_) => Error::ShuttingDown,
            })
    }

    /// Wakes the thread. A full queue means that it is already awake.
    pub fn wake(&self) {
        let _ = self.ordinary.try_send(Box::new(|_| ()));
    }
}

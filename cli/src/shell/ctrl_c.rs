//! Ctrl-C handling. The listener runs for the whole session, so that a signal between two waits is not lost.

use std::future::Future;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::error::Error;

/// A counter of Ctrl-C presses that remembers which ones have been handled.
#[derive(Clone, Debug)]
pub struct Interrupts(watch::Receiver<u64>);

impl Interrupts {
    /// Starts listening for SIGINT. Must be called inside a Tokio runtime.
    ///
    /// # Errors
    ///
    /// [`Error::Terminal`] if the signal handler cannot be installed.
    pub fn listen() -> Result<Self, Error> {
        let mut signal = signal(SignalKind::interrupt()).map_err(Error::Terminal)?;
        let (pressed, receiver) = watch::channel(0);
        // The task runs until the process exits.
        tokio::spawn(async move {
            while signal.recv().await.is_some() {
                pressed.send_modify(|count| *count += 1);
            }
        });
        Ok(Self(receiver))
    }

    /// Marks all earlier presses as handled.
    pub fn clear(&mut self) {
        self.0.mark_unchanged();
    }

    /// Runs a future and cancels it on Ctrl-C, including an earlier press that has not been cleared.
    ///
    /// # Errors
    ///
    /// [`Error::Interrupted`], or the future's own error.
    pub async fn interruptible<T>(
        &self,
        future: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut pressed = self.0.clone();
        tokio::select! {
            biased;
            Ok(()) = pressed.changed() => Err(Error::Interrupted),
            outcome = future => outcome,
        }
    }
}

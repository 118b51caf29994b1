//! Non-blocking notifications from client handles to the driver. Unlike commands, they can be sent from `Drop`.

use std::sync::{Mutex, PoisonError};

use kalam_link_core::ids::SubscriptionId;
use kalam_link_core::session::{NetworkHint, QueryId};
use tokio::sync::Notify;

/// A notification for the driver. Duplicates are dropped, so the queue is roughly bounded by the number of handles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// The subscription's handle was dropped.
    SubscriptionDropped(SubscriptionId),
    /// The query's caller has stopped waiting.
    QueryDropped(QueryId),
    /// The subscription's mailbox has drained to the level that the driver requested.
    Drained(SubscriptionId),
    Network(NetworkHint),
    Break,
    Close,
}

/// The queue of pending signals.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    waiting: Mutex<Vec<Signal>>,
    notify: Notify,
}

impl Signals {
    pub fn send(&self, signal: Signal) {
        {
            let mut waiting = self.lock();
            let repeated = match &signal {
                Signal::Network(_) | Signal::Break | Signal::Close => waiting.contains(&signal),
                Signal::SubscriptionDropped(_) | Signal::QueryDropped(_) | Signal::Drained(_) => {
                    false
                }
            };
            if !repeated {
                waiting.push(signal);
            }
        }
        self.notify.notify_one();
    }

    /// Waits until signals may be pending.
    pub async fn wait(&self) {
        self.notify.notified().await;
    }

    pub fn take(&self) -> Vec<Signal> {
        std::mem::take(&mut *self.lock())
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Signal>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! Delivers a CancelRequest, which arrives on a new connection, to the connection that it names.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::internal_error;
use crate::protocol::Error;
use crate::protocol::error::sqlstate;

/// The connections of this node, by process id and secret key. Both are random, so a guess must match 63 bits.
#[derive(Default)]
pub(super) struct CancelKeys(Mutex<HashMap<(i32, i32), Arc<Signal>>>);

/// A request to cancel a connection's current statement.
#[derive(Default)]
struct Signal {
    is_set: AtomicBool,
    notify: Notify,
}

/// A connection's entry in [`CancelKeys`], which lasts until this guard is dropped.
pub(super) struct CancelKey {
    pub pid: i32,
    pub secret: i32,
    keys: Arc<CancelKeys>,
    signal: Arc<Signal>,
}

impl CancelKeys {
    pub fn register(self: &Arc<Self>) -> Result<CancelKey, Error> {
        let random = getrandom::u64().map_err(internal_error)?;
        let (pid, secret, signal) = ((random >> 33) as i32, random as i32, Arc::default());
        self.0.lock().insert((pid, secret), Arc::clone(&signal));
        Ok(CancelKey {
            pid,
            secret,
            keys: Arc::clone(self),
            signal,
        })
    }

    pub fn cancel(&self, pid: i32, secret: i32) {
        if let Some(signal) = self.0.lock().get(&(pid, secret)) {
            signal.is_set.store(true, Ordering::Release);
            signal.notify.notify_one();
        }
    }
}

impl CancelKey {
    /// Fails if a request has arrived since the last call.
    pub fn take(&self) -> Result<(), Error> {
        if self.signal.is_set.swap(false, Ordering::AcqRel) {
            return Err(Error::new(
                sqlstate::QUERY_CANCELED,
                "canceling statement due to user request",
            ));
        }
        Ok(())
    }

    pub async fn requested(&self) -> Error {
        loop {
            if let Err(error) = self.take() {
                return error;
            }
            self.signal.notify.notified().await;
        }
    }
}

impl Drop for CancelKey {
    fn drop(&mut self) {
        self.keys.0.lock().remove(&(self.pid, self.secret));
    }
}

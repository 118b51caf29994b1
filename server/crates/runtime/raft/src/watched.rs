//! A shared value whose changes can be awaited. Tokio's `watch` channel wakes its receivers in a random order, so a
//! simulation that used it could not be repeated.

use std::pin::pin;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A small value that any thread can read, set and wait for.
#[derive(Default)]
pub(crate) struct Watched<T> {
    value: Mutex<T>,
    changed: Notify,
}

impl<T: Clone + PartialEq> Watched<T> {
    pub fn get(&self) -> T {
        self.value.lock().clone()
    }

    /// Sets the value, and returns whether it has changed.
    pub fn set(&self, value: T) -> bool {
        self.update(|current| std::mem::replace(current, value) != *current)
    }

    /// Changes the value atomically, and returns the result of `change`.
    pub fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let mut current = self.value.lock();
        let before = current.clone();
        let result = change(&mut current);
        let has_changed = *current != before;
        drop(current);
        if has_changed {
            self.changed.notify_waiters();
        }
        result
    }

    /// Waits until the value satisfies `condition`, and returns the value.
    pub async fn wait_until(&self, condition: impl Fn(&T) -> bool) -> T {
        loop {
            // The future receives notifications from its creation on, so no change after the check is missed.
            let changed = pin!(self.changed.notified());
            let value = self.get();
            if condition(&value) {
                return value;
            }
            changed.await;
        }
    }
}

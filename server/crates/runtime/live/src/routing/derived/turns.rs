//! Shares the CPU time of derived feeds between users.
//!
//! An execution needs its user's turn, and then a slot. A user has one turn, so each user has at most one execution
//! that holds or waits for a slot, and the slots go to users in rotation. A slow execution gives up its slot and
//! continues on the query threads, where it shares the CPU with other users' queries.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kalam_model::UserId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The minimum number of slots. With two, one user alone never makes another user wait.
const SLOTS_MIN: usize = 2;

/// How long an execution keeps its slot, per execution in flight. The time grows with their number, so that slow
/// executions cannot start faster than they finish.
const SLOT_TIME: Duration = Duration::from_millis(25);

/// The slots of a node, and the shares of the users who have subscriptions.
pub(super) struct Turns {
    slots: Semaphore,
    in_flight: AtomicU32,
    users: Mutex<HashMap<UserId, Weak<UserShare>>>,
}

/// One user's turn.
pub(super) struct UserShare {
    turn: Arc<Semaphore>,
}

/// A guard that counts an execution as in flight.
struct InFlight<'a>(&'a AtomicU32);

impl Default for Turns {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            slots: Semaphore::new(SLOTS_MIN.max(processors / 2)),
            in_flight: AtomicU32::new(0),
            users: Mutex::default(),
        }
    }
}

impl Turns {
    pub(super) fn share_of(&self, user: &UserId) -> Arc<UserShare> {
        let mut users = self.users.lock();
        if let Some(share) = users.get(user).and_then(Weak::upgrade) {
            return share;
        }
        if users.len() == users.capacity() {
            users.retain(|_, share| share.strong_count() > 0);
            // Leave as much free space as is used, so that the cleanup takes constant time per user.
            let used = users.len();
            users.reserve(used);
        }
        let share = Arc::new(UserShare {
            turn: Arc::new(Semaphore::new(1)),
        });
        users.insert(user.clone(), Arc::downgrade(&share));
        share
    }

    /// Waits for a slot, and then awaits `execution`.
    pub(super) async fn in_slot<T>(&self, execution: impl Future<Output = T>) -> T {
        let slot = self.slots.acquire().await;
        let in_flight = self.in_flight.fetch_add(1, Ordering::Relaxed) + 1;
        let _in_flight = InFlight(&self.in_flight);
        let mut execution = pin!(execution);
        if let Ok(output) = tokio::time::timeout(SLOT_TIME * in_flight, execution.as_mut()).await {
            return output;
        }
        drop(slot);
        execution.await
    }
}

impl UserShare {
    /// Waits for the user's turn. Waiters are served in FIFO order.
    pub(super) async fn turn(&self) -> OwnedSemaphorePermit {
        let permit = Arc::clone(&self.turn).acquire_owned().await;
        permit.expect("the semaphore is never closed")
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn executions_that_never_finish_give_up_their_slots() {
        let turns = Turns {
            slots: Semaphore::new(SLOTS_MIN),
            ..Turns::default()
        };
        let endless = (0..=SLOTS_MIN).map(|_| turns.in_slot(std::future::pending::<()>()));
        tokio::select! {
            biased;
            _ = futures::future::join_all(endless) => unreachable!("they never finish"),
            () = turns.in_slot(async {}) => {}
        }
        assert_eq!(turns.in_flight.load(Ordering::Relaxed), 0);
    }
}

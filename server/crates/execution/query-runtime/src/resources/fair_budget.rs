//! A memory budget for which users queue, and of which one user can take only a share.
//!
//! A request first queues for its user's share, and then for the budget. A user's backlog therefore stays out of the
//! queue that other users wait in.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use kalam_model::UserId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory that one permit stands for. A semaphore grants at most `u32::MAX` permits together.
const PERMIT_BYTES: usize = 256;

/// A budget of which one user gets at most two thirds. A larger request is charged that share, so it runs alone.
pub(super) struct FairBudget {
    permits: u32,
    total: Arc<Semaphore>,
    shares: Mutex<HashMap<UserId, Weak<Semaphore>>>,
}

/// Memory that is reserved for a request until this guard is dropped. The default reserves nothing.
#[derive(Debug, Default)]
pub struct RequestReservation(Vec<Permits>);

/// The same number of permits from a user's share and from its budget.
#[derive(Debug)]
struct Permits {
    share: OwnedSemaphorePermit,
    total: OwnedSemaphorePermit,
}

impl FairBudget {
    pub fn new(bytes: usize) -> Self {
        let permits = permits_for(bytes);
        Self {
            permits,
            total: Arc::new(Semaphore::new(permits as usize)),
            shares: Mutex::default(),
        }
    }

    pub async fn reserve(&self, user: &UserId, bytes: usize) -> RequestReservation {
        const OPEN: &str = "the semaphore is never closed";
        let permits = permits_for(bytes).min(self.share_permits());
        let share = self
            .share_of(user)
            .acquire_many_owned(permits)
            .await
            .expect(OPEN);
        let total = Arc::clone(&self.total)
            .acquire_many_owned(permits)
            .await
            .expect(OPEN);
        RequestReservation(vec![Permits { share, total }])
    }

    pub fn try_reserve(&self, user: &UserId, bytes: usize) -> Option<RequestReservation> {
        let permits = permits_for(bytes).min(self.share_permits());
        let share = self.share_of(user).try_acquire_many_owned(permits).ok()?;
        let total = Arc::clone(&self.total)
            .try_acquire_many_owned(permits)
            .ok()?;
        Some(RequestReservation(vec![Permits { share, total }]))
    }

    pub fn reserved_bytes(&self) -> usize {
        (self.permits as usize - self.total.available_permits()) * PERMIT_BYTES
    }

    const fn share_permits(&self) -> u32 {
        self.permits / 3 * 2
    }

    fn share_of(&self, user: &UserId) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        if let Some(share) = shares.get(user).and_then(Weak::upgrade) {
            return share;
        }
        if shares.len() == shares.capacity() {
            shares.retain(|_, share| share.strong_count() > 0);
        }
        let share = Arc::new(Semaphore::new(self.share_permits() as usize));
        shares.insert(user.clone(), Arc::downgrade(&share));
        share
    }
}

impl RequestReservation {
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes over the memory of `other`.
    pub fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Returns whether a budget that this reservation uses is exhausted, so that all users must wait for it.
    #[must_use]
    pub fn blocks_others(&self) -> bool {
        self.0
            .iter()
            .any(|permits| permits.total.semaphore().available_permits() == 0)
    }

    pub(super) fn shrink_to(&mut self, bytes: usize) {
        for Permits { share, total } in &mut self.0 {
            let excess = share
                .num_permits()
                .saturating_sub(permits_for(bytes) as usize);
            drop((share.split(excess), total.split(excess)));
        }
    }
}

fn permits_for(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX)
}

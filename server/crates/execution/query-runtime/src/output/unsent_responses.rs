//! Limits the memory of responses that clients have not read yet.
//!
//! A query releases its memory when it finishes, but its response stays in memory until the client has read it, which
//! may never happen. Responses therefore have a separate budget, so that a slow reader cannot prevent others from
//! running queries. The last part of the budget is kept for users who have few unsent responses. A response counts
//! while it is built too, because a few copies of a large value make a large response from a small query.

use std::collections::HashMap;
use std::sync::Arc;

use kalam_link_core::UserId;
use parking_lot::Mutex;

use crate::error::Error;

/// The largest response that is not counted. Such responses use no more memory than the client's connection itself.
const UNCOUNTED_BYTES_MAX: u64 = 1 << 10;

/// The size from which a response may only use three quarters of the budget. Smaller responses may use seven eighths.
const LARGE_BYTES: u64 = 64 << 10;

/// The size by which a response may outgrow its reservation while it is built, so that most values take no lock.
const GROWTH_BYTES: u64 = 64 << 10;

/// The server-wide memory budget for unsent responses.
#[derive(Clone)]
pub struct UnsentResponses {
    usage: Arc<Mutex<Usage>>,
}

/// The size of the unsent responses.
#[derive(Debug)]
struct Usage {
    bytes_max: u64,
    by_user: HashMap<UserId, u64>,
    /// The sum of [`Self::counted`] over all users.
    bytes: u64,
}

impl Usage {
    fn of(&self, user: &UserId) -> u64 {
        self.by_user.get(user).copied().unwrap_or(0)
    }

    /// Returns how much of a user's responses counts against other users. A committed write's response is never
    /// rejected, so one user could otherwise fill the whole budget.
    fn counted(&self, held: u64) -> u64 {
        held.min(self.bytes_max / 8 * 7)
    }

    fn update(&mut self, user: &UserId, change: impl FnOnce(u64) -> u64) {
        let before = self.of(user);
        let after = change(before);
        self.bytes = self.bytes - self.counted(before) + self.counted(after);
        if after == 0 {
            self.by_user.remove(user);
        } else {
            self.by_user.insert(user.clone(), after);
        }
    }

    /// A response fits in the part of the budget that is open to all, or if its user then holds at most half of what
    /// other users have left.
    fn has_room(&self, user: &UserId, bytes: u64) -> bool {
        let open_eighths = if bytes < LARGE_BYTES { 7 } else { 6 };
        if self.bytes == 0 || self.bytes + bytes <= self.bytes_max / 8 * open_eighths {
            return true;
        }
        let held = self.of(user);
        let others = self.bytes - self.counted(held);
        held + bytes <= self.bytes_max.saturating_sub(others) / 2
    }
}

/// One response's share of the budget, which is released on drop.
#[derive(Debug)]
pub struct ResponseReservation {
    usage: Arc<Mutex<Usage>>,
    user: UserId,
    bytes: u64,
}

impl Drop for ResponseReservation {
    fn drop(&mut self) {
        self.usage
            .lock()
            .update(&self.user, |held| held - self.bytes);
    }
}

/// The share of a response that is still being built. Clones have the same share.
#[derive(Clone, Debug, Default)]
pub struct GrowingReservation(Option<Arc<ResponseReservation>>);

impl GrowingReservation {
    /// Makes the reservation cover about `bytes`. After an error it is empty, and the response must be dropped.
    #[inline]
    pub fn grow_to(
        &mut self,
        unsent: &UnsentResponses,
        user: &UserId,
        bytes: usize,
    ) -> Result<(), Error> {
        if bytes as u64 > self.0.as_ref().map_or(0, |held| held.bytes) + GROWTH_BYTES {
            self.0 = None;
            self.0 = unsent.try_reserve(user, bytes)?.map(Arc::new);
        }
        Ok(())
    }
}

impl From<Option<ResponseReservation>> for GrowingReservation {
    fn from(reservation: Option<ResponseReservation>) -> Self {
        Self(reservation.map(Arc::new))
    }
}

/// A reservation is not part of its response's value.
impl PartialEq for GrowingReservation {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl UnsentResponses {
    pub fn new(bytes_max: u64) -> Self {
        let usage = Usage {
            // With a smaller budget, no response would count.
            bytes_max: bytes_max.max(8),
            by_user: HashMap::new(),
            bytes: 0,
        };
        Self {
            usage: Arc::new(Mutex::new(usage)),
        }
    }

    /// Reserves memory for a response, or fails if the budget is exhausted. Returns `None` if the response is too small
    /// to count. A response of any size is accepted while no other response is waiting.
    #[inline]
    pub fn try_reserve(
        &self,
        user: &UserId,
        bytes: usize,
    ) -> Result<Option<ResponseReservation>, Error> {
        let bytes = bytes as u64;
        if bytes <= UNCOUNTED_BYTES_MAX {
            return Ok(None);
        }
        let mut usage = self.usage.lock();
        if !usage.has_room(user, bytes) {
            return Err(Error::UnsentResponses {
                bytes_max: usage.bytes_max,
            });
        }
        Ok(Some(self.add(&mut usage, user, bytes)))
    }

    /// Reserves memory even if the budget is exhausted, for a response that reports work that is already done.
    #[inline]
    pub fn reserve(&self, user: &UserId, bytes: usize) -> Option<ResponseReservation> {
        let bytes = bytes as u64;
        (bytes > UNCOUNTED_BYTES_MAX).then(|| self.add(&mut self.usage.lock(), user, bytes))
    }

    fn add(&self, usage: &mut Usage, user: &UserId, bytes: u64) -> ResponseReservation {
        usage.update(user, |held| held + bytes);
        ResponseReservation {
            usage: Arc::clone(&self.usage),
            user: user.clone(),
            bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str) -> UserId {
        UserId::new(name).unwrap()
    }

    #[test]
    fn responses_are_counted_until_they_are_dropped() {
        let (responses, alice) = (UnsentResponses::new(1 << 20), user("alice"));
        let large = responses.try_reserve(&alice, 700 << 10).unwrap();
        assert!(
            responses.try_reserve(&alice, 100 << 10).is_err(),
            "part of the budget is reserved for small responses"
        );
        let small = responses.try_reserve(&alice, 50 << 10).unwrap();
        assert!(small.is_some());
        let done = responses.reserve(&alice, 400 << 10);
        assert!(responses.try_reserve(&alice, 2 << 10).is_err());
        assert!(responses.try_reserve(&alice, 1 << 10).unwrap().is_none());
        drop((large, done));
        assert!(responses.try_reserve(&alice, 100 << 10).is_ok());
        drop(small);
        assert_eq!(responses.usage.lock().bytes, 0);
        assert!(responses.usage.lock().by_user.is_empty());
        assert!(
            responses.try_reserve(&alice, 2 << 20).is_ok(),
            "a response of any size is accepted while no other is waiting"
        );
    }

    #[test]
    fn responses_share_the_budget_while_they_grow() {
        let (responses, alice) = (UnsentResponses::new(32 << 20), user("alice"));
        let mut growing: [GrowingReservation; 2] = Default::default();
        for mib in 1..=12 {
            for one in &mut growing {
                one.grow_to(&responses, &alice, mib << 20).unwrap();
            }
        }
        assert!(growing[0].grow_to(&responses, &alice, 13 << 20).is_err());
        growing[1].grow_to(&responses, &alice, 16 << 20).unwrap();
        assert_eq!(responses.usage.lock().bytes, 16 << 20);
        drop(growing);
        assert_eq!(responses.usage.lock().bytes, 0);
    }

    #[test]
    fn one_user_cannot_fill_the_budget_for_others() {
        let responses = UnsentResponses::new(16 << 20);
        let _returned_by_writes = responses.reserve(&user("alice"), 20 << 20);
        let first = responses.try_reserve(&user("bob"), 1 << 20).unwrap();
        assert!(first.is_some());
        assert!(responses.try_reserve(&user("bob"), 2 << 10).is_err());
        assert!(responses.try_reserve(&user("carol"), 500 << 10).is_ok());
    }
}

//! Slows down whoever guesses passwords. An address that fails again and again is locked out of the name that it tries;
//! others are not, so that a stranger who knows a name cannot keep its owner out. Against guesses from many addresses, all
//! of them together have a bound as well, which does not hold for those from which the owner has signed in.
//!
//! Kept in memory: a restart forgives, an attacker cannot restart the server.

use std::collections::BTreeMap;

use kalam_model::{Timestamp, UserId};
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use super::client_network::Network;
use crate::error::Error;

/// Failures in a row before an address is locked out of a name.
const FAILURES_MAX: u32 = 5;

const SECOND_US: i64 = 1_000_000;

/// The first lock; each further failure doubles it.
const LOCK_FIRST_S: i64 = 15 * 60;

const LOCK_LONGEST_S: i64 = 24 * 60 * 60;

/// Failures of an address count for so long after the last one: longer than any lock, so that the next one doubles it.
const REMEMBERED_S: i64 = 2 * LOCK_LONGEST_S;

/// Failures of all addresses together before strange ones are locked out of a name. As many as NIST SP 800-63B allows.
const ACCOUNT_FAILURES_MAX: i64 = 100;

/// Time in which one of them is forgiven.
const FORGIVEN_US: i64 = 15 * 60 * SECOND_US;

/// Failures that are remembered, by name and address. More than that is an attack on many names; half of them are
/// forgotten.
const FAILURES_KNOWN_MAX: usize = 10_000;

/// Addresses that are remembered because somebody has signed in from them.
const FRIENDS_MAX: usize = 16_384;

/// What is known about the failed logins of a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoginState {
    /// From each address, since it signed in last.
    pub failed_attempts: u32,
    /// When the last lock ends. Others may be able to sign in.
    pub locked_until: Option<Timestamp>,
}

#[derive(Clone, Copy)]
struct Failures {
    count: u32,
    last: Timestamp,
    locked_until: Timestamp,
}

#[derive(Default)]
struct Known {
    addresses: BTreeMap<(UserId, Network), Failures>,
    /// When all failures with a name will be forgiven, one after the other.
    names: BTreeMap<UserId, Timestamp>,
}

pub(super) struct Lockout {
    known: Mutex<Known>,
    /// From where each name has signed in.
    friends: Cache<(UserId, Network), ()>,
}

impl Lockout {
    pub(super) fn new() -> Self {
        Self {
            known: Mutex::default(),
            friends: Cache::new(FRIENDS_MAX),
        }
    }

    /// Refuses while the address is locked out of the name.
    pub(super) fn check(&self, id: &UserId, from: Network, now: Timestamp) -> Result<(), Error> {
        let key = (id.clone(), from);
        let is_friend = self.friends.contains_key(&key);
        let known = self.known.lock();
        let own = known.addresses.get(&key);
        let all = known.names.get(id).filter(|_| !is_friend);
        let until = own
            .map(|failures| failures.locked_until)
            .max(all.map(strangers_locked_until));
        match until.filter(|until| *until > now) {
            Some(until) => {
                let left_s = (until.0 - now.0 + SECOND_US - 1) / SECOND_US;
                Err(Error::AccountLocked {
                    retry_after_s: u64::try_from(left_s).unwrap_or(1),
                })
            }
            None => Ok(()),
        }
    }

    pub(super) fn state(&self, id: &UserId, now: Timestamp) -> LoginState {
        let known = self.known.lock();
        let mut state = LoginState {
            failed_attempts: 0,
            locked_until: known.names.get(id).map(strangers_locked_until),
        };
        let from_first = known.addresses.range((id.clone(), Network::FIRST)..);
        for (_, failures) in from_first.take_while(|((name, _), _)| name == id) {
            let count = failures.count_at(now);
            state.failed_attempts = state.failed_attempts.saturating_add(count);
            state.locked_until = state.locked_until.max(Some(failures.locked_until));
        }
        state.locked_until = state.locked_until.filter(|until| *until > now);
        state
    }

    pub(super) fn fail(&self, id: &UserId, from: Network, now: Timestamp) {
        let key = (id.clone(), from);
        let known = &mut *self.known.lock();
        if known.addresses.len() >= FAILURES_KNOWN_MAX && !known.addresses.contains_key(&key) {
            // The oldest of those that are not locked, and of locked ones only those whose lock ends soonest.
            forget_half(&mut known.addresses, |failures| {
                (failures.locked_until.max(now), failures.last)
            });
        }
        if known.names.len() >= FAILURES_KNOWN_MAX && !known.names.contains_key(id) {
            forget_half(&mut known.names, |forgiven_at| *forgiven_at);
        }
        let forgiven_at = known.names.entry(id.clone()).or_insert(now);
        *forgiven_at = plus((*forgiven_at).max(now), FORGIVEN_US);
        let failures = known.addresses.entry(key).or_insert(Failures {
            count: 0,
            last: now,
            locked_until: Timestamp(0),
        });
        failures.count = failures.count_at(now).saturating_add(1);
        failures.last = now;
        if let Some(doublings) = failures.count.checked_sub(FAILURES_MAX) {
            let seconds = (LOCK_FIRST_S << doublings.min(16)).min(LOCK_LONGEST_S);
            failures.locked_until = plus(now, seconds * SECOND_US);
        }
    }

    /// Forgets what the address did, and nothing of what others did.
    pub(super) fn succeed(&self, id: &UserId, from: Network) {
        let key = (id.clone(), from);
        {
            let known = &mut *self.known.lock();
            if let Some(failures) = known.addresses.remove(&key)
                && let Some(forgiven_at) = known.names.get_mut(id)
            {
                *forgiven_at = plus(*forgiven_at, -i64::from(failures.count) * FORGIVEN_US);
            }
        }
        if !self.friends.contains_key(&key) {
            self.friends.insert(key, ());
        }
    }

    /// The name has another password: nobody is locked out, and who knew the old one is a stranger.
    pub(super) fn forget(&self, id: &UserId) {
        {
            let known = &mut *self.known.lock();
            known.names.remove(id);
            known.addresses.retain(|(name, _), _| name != id);
        }
        self.friends.retain(|(name, _), ()| name != id);
    }
}

impl Failures {
    fn count_at(&self, now: Timestamp) -> u32 {
        if plus(self.last, REMEMBERED_S * SECOND_US) > now {
            self.count
        } else {
            0
        }
    }
}

/// Until fewer than the greatest number of failures are left to be forgiven.
fn strangers_locked_until(forgiven_at: &Timestamp) -> Timestamp {
    plus(*forgiven_at, -(ACCOUNT_FAILURES_MAX - 1) * FORGIVEN_US)
}

fn plus(time: Timestamp, microseconds: i64) -> Timestamp {
    Timestamp(time.0.saturating_add(microseconds))
}

/// Forgets the lower half at once, so that the work is rare.
fn forget_half<K: Ord, V, R: Ord + Copy>(known: &mut BTreeMap<K, V>, rank: impl Fn(&V) -> R) {
    let mut ranks = known.values().map(&rank).collect::<Vec<_>>();
    ranks.sort_unstable();
    let middle = ranks[ranks.len() / 2];
    known.retain(|_, value| rank(value) > middle);
}

#[cfg(test)]
mod tests;

//! Login lockout, which slows down password guessing.
//!
//! An IP address that fails repeatedly is locked out of the user name that it tries. Other addresses are not, so an
//! attacker who knows a name cannot lock out its owner. To limit distributed guessing, all addresses also share a
//! failure limit per name. Addresses from which the owner has signed in are exempt from it. Only that limit
//! applies to clients whose address is unknown, because the owner may be one of them.
//!
//! The state is kept in memory. A restart clears it, but an attacker cannot restart the server.

use std::collections::BTreeMap;

use kalam_model::{Timestamp, UserId};
use kalam_state::Error;
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use super::client_network::ClientNetwork;

/// The number of consecutive failures after which an address is locked out of a name.
const FAILURES_MAX: u32 = 5;

const SECOND_US: i64 = 1_000_000;

/// The duration of the first lockout. Each further failure doubles it.
const LOCK_FIRST_S: i64 = 15 * 60;

const LOCK_LONGEST_S: i64 = 24 * 60 * 60;

/// How long an address's failures are remembered after the last one. This exceeds the longest lockout, so that the next
/// failure still doubles it.
const REMEMBERED_S: i64 = 2 * LOCK_LONGEST_S;

/// The number of failures from all addresses after which untrusted addresses are locked out of a name. It is the
/// maximum that NIST SP 800-63B allows.
const ACCOUNT_FAILURES_MAX: i64 = 100;

/// The time after which one of those failures stops counting.
const FAILURE_DECAY_US: i64 = 15 * 60 * SECOND_US;

/// The maximum number of failure records, by name and address. More than that indicates an attack on many names, and
/// half of the records are then evicted.
const FAILURES_KNOWN_MAX: usize = 10_000;

/// The maximum number of trusted pairs of name and address.
const TRUSTED_MAX: usize = 16_384;

/// A summary of the failed logins for a user name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoginState {
    /// The failures of each address since its last successful login, summed over all addresses.
    pub failed_attempts: u32,
    /// The time at which the last lockout expires. Other addresses may be able to sign in before then.
    pub locked_until: Option<Timestamp>,
}

/// The failed logins of one address for one name.
#[derive(Clone, Copy)]
struct Failures {
    count: u32,
    last: Timestamp,
    locked_until: Timestamp,
}

/// The recorded failures, per address and per name.
#[derive(Default)]
struct FailureRecords {
    addresses: BTreeMap<(UserId, ClientNetwork), Failures>,
    /// A leaky bucket for each name: the time at which all of its failures will have stopped counting.
    names: BTreeMap<UserId, Timestamp>,
}

/// The lockout state of all user names.
pub(super) struct Lockout {
    records: Mutex<FailureRecords>,
    /// The trusted addresses, from which each name has signed in successfully.
    trusted: Cache<(UserId, ClientNetwork), ()>,
}

impl Lockout {
    pub(super) fn new() -> Self {
        Self {
            records: Mutex::default(),
            trusted: Cache::new(TRUSTED_MAX),
        }
    }

    /// Fails while the address is locked out of the name.
    pub(super) fn check(
        &self,
        id: &UserId,
        from: ClientNetwork,
        now: Timestamp,
    ) -> Result<(), Error> {
        let key = (id.clone(), from);
        let is_trusted = self.trusted.contains_key(&key);
        let records = self.records.lock();
        let own = records.addresses.get(&key);
        let all = records.names.get(id).filter(|_| !is_trusted);
        let until = own
            .map(|failures| failures.locked_until)
            .max(all.map(untrusted_locked_until));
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
        let records = self.records.lock();
        let mut state = LoginState {
            failed_attempts: 0,
            locked_until: records.names.get(id).map(untrusted_locked_until),
        };
        let from_first = records
            .addresses
            .range((id.clone(), ClientNetwork::FIRST)..);
        for (_, failures) in from_first.take_while(|((name, _), _)| name == id) {
            let count = failures.count_at(now);
            state.failed_attempts = state.failed_attempts.saturating_add(count);
            state.locked_until = state.locked_until.max(Some(failures.locked_until));
        }
        state.locked_until = state.locked_until.filter(|until| *until > now);
        state
    }

    pub(super) fn fail(&self, id: &UserId, from: ClientNetwork, now: Timestamp) {
        let key = (id.clone(), from);
        let records = &mut *self.records.lock();
        if records.addresses.len() >= FAILURES_KNOWN_MAX && !records.addresses.contains_key(&key) {
            // Evicts the oldest records without a lockout first, and then those whose lockout expires soonest.
            evict_half(&mut records.addresses, |failures| {
                (failures.locked_until.max(now), failures.last)
            });
        }
        if records.names.len() >= FAILURES_KNOWN_MAX && !records.names.contains_key(id) {
            evict_half(&mut records.names, |cleared_at| *cleared_at);
        }
        let cleared_at = records.names.entry(id.clone()).or_insert(now);
        *cleared_at = plus((*cleared_at).max(now), FAILURE_DECAY_US);
        let failures = records.addresses.entry(key).or_insert(Failures {
            count: 0,
            last: now,
            locked_until: Timestamp(0),
        });
        failures.count = failures.count_at(now).saturating_add(1);
        failures.last = now;
        if let Some(doublings) = failures.count.checked_sub(FAILURES_MAX)
            && from != ClientNetwork::UNKNOWN
        {
            let seconds = (LOCK_FIRST_S << doublings.min(16)).min(LOCK_LONGEST_S);
            failures.locked_until = plus(now, seconds * SECOND_US);
        }
    }

    /// Records a successful login. It clears the failures of this address, but not those of others.
    pub(super) fn succeed(&self, id: &UserId, from: ClientNetwork) {
        if from == ClientNetwork::UNKNOWN {
            return;
        }
        let key = (id.clone(), from);
        {
            let records = &mut *self.records.lock();
            if let Some(failures) = records.addresses.remove(&key)
                && let Some(cleared_at) = records.names.get_mut(id)
            {
                *cleared_at = plus(*cleared_at, -i64::from(failures.count) * FAILURE_DECAY_US);
            }
        }
        if !self.trusted.contains_key(&key) {
            self.trusted.insert(key, ());
        }
    }

    /// Resets a name after a password change. All lockouts are lifted, and no address is trusted any longer.
    pub(super) fn reset(&self, id: &UserId) {
        {
            let records = &mut *self.records.lock();
            records.names.remove(id);
            records.addresses.retain(|(name, _), _| name != id);
        }
        self.trusted.retain(|(name, _), ()| name != id);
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

/// Returns the time at which a name's failures fall below `ACCOUNT_FAILURES_MAX`.
fn untrusted_locked_until(cleared_at: &Timestamp) -> Timestamp {
    plus(*cleared_at, -(ACCOUNT_FAILURES_MAX - 1) * FAILURE_DECAY_US)
}

fn plus(time: Timestamp, microseconds: i64) -> Timestamp {
    Timestamp(time.0.saturating_add(microseconds))
}

/// Evicts the lower-ranked half of the entries in one go, so that evictions are rare.
fn evict_half<K: Ord, V, R: Ord + Copy>(records: &mut BTreeMap<K, V>, rank: impl Fn(&V) -> R) {
    let mut ranks = records.values().map(&rank).collect::<Vec<_>>();
    ranks.sort_unstable();
    let middle = ranks[ranks.len() / 2];
    records.retain(|_, value| rank(value) > middle);
}

#[cfg(test)]
mod tests;

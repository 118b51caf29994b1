//! Chooses the queries to evict when query memory is full. An evicted query is cancelled, so that another query can
//! have its memory.
//!
//! A user's share is the memory limit divided by the number of users who hold memory. A query is evicted:
//!
//! - for another user, if its user holds more than a share, and more than the other user would;
//! - for another user, if its client has stopped reading, unless its user holds very little or the other query can
//!   restart in a mode that needs less memory;
//! - for its own user, only if it can restart and the other query cannot.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kalam_model::UserId;
use tokio_util::sync::CancellationToken;

/// How long a query must have waited for its client before the client counts as idle.
const IDLE_AFTER: Duration = Duration::from_secs(5);

/// The fraction of the memory limit that is too small to evict a user's idle queries for. Slow downloads that need
/// little memory therefore survive another user's runaway query.
const IDLE_KEPT_DIVISOR: usize = 32;

/// The memory that one query holds, and the facts that decide whether it is evicted.
#[derive(Debug, Default)]
pub(super) struct Account {
    /// `None` for the memory that cannot be attributed to a query. That account is never evicted.
    pub user: Option<UserId>,
    pub bytes: usize,
    /// Whether the query would restart instead of failing.
    pub can_restart: bool,
    /// The time since which the query has waited for its client to read.
    pub waiting_since: Option<Instant>,
    /// Whether the query was evicted. Its memory is then about to be released, and may be granted again.
    pub is_evicted: bool,
    pub token: CancellationToken,
}

impl Account {
    fn is_idle(&self, now: Instant) -> bool {
        self.waiting_since
            .is_some_and(|since| now.duration_since(since) >= IDLE_AFTER)
    }
}

/// Returns the accounts to evict so that the account `id` can grow by `bytes`, or `None` if it may not grow.
pub(super) fn choose_victims(
    accounts: &BTreeMap<u64, Account>,
    id: u64,
    bytes: usize,
    bytes_max: usize,
    now: Instant,
) -> Option<Vec<u64>> {
    let requester = accounts.get(&id)?;
    if !is_overdraft_allowed(accounts, requester, bytes, bytes_max) {
        return None;
    }
    let mut candidates: Vec<(&u64, &Account)> = accounts
        .iter()
        .filter(|(_, account)| !account.is_evicted && account.bytes > 0)
        .collect();
    let mut held = BTreeMap::from([(&requester.user, bytes)]);
    for &(_, account) in &candidates {
        *held.entry(&account.user).or_default() += account.bytes;
    }
    let mut excess = held.values().sum::<usize>().saturating_sub(bytes_max);
    let entitled = held[&requester.user].max(bytes_max / held.len());
    candidates.retain(|(other, account)| **other != id && account.user.is_some());
    candidates.sort_by_key(|(_, account)| {
        Reverse((
            account.is_idle(now),
            held[&account.user],
            account.can_restart,
            account.bytes,
        ))
    });
    let mut victims = Vec::new();
    for (other, account) in candidates {
        let user_bytes = held.entry(&account.user).or_default();
        let gives_way = if account.user == requester.user {
            account.can_restart && !requester.can_restart
        } else if account.is_idle(now) && !requester.can_restart {
            *user_bytes > entitled.min(bytes_max / IDLE_KEPT_DIVISOR)
        } else {
            *user_bytes > entitled
        };
        if excess > 0 && gives_way {
            *user_bytes -= account.bytes;
            excess = excess.saturating_sub(account.bytes);
            victims.push(*other);
        }
    }
    (excess == 0).then_some(victims)
}

/// Bounds the memory that is granted before evicted queries have released theirs. One user alone cannot use up this
/// overdraft.
fn is_overdraft_allowed(
    accounts: &BTreeMap<u64, Account>,
    requester: &Account,
    bytes: usize,
    bytes_max: usize,
) -> bool {
    let (mut all, mut own) = (bytes, bytes);
    for account in accounts.values() {
        all = all.saturating_add(account.bytes);
        if account.user == requester.user {
            own = own.saturating_add(account.bytes);
        }
    }
    all / 2 <= bytes_max && own / 3 <= bytes_max / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES_MAX: usize = 3_200;

    fn running(user: &str, bytes: usize) -> Account {
        Account {
            user: Some(UserId::new(user).unwrap()),
            bytes,
            ..Account::default()
        }
    }

    fn idle(user: &str, bytes: usize) -> Account {
        Account {
            waiting_since: Some(Instant::now()),
            ..running(user, bytes)
        }
    }

    fn restartable(user: &str, bytes: usize) -> Account {
        Account {
            can_restart: true,
            ..running(user, bytes)
        }
    }

    fn evicted(user: &str, bytes: usize) -> Account {
        Account {
            is_evicted: true,
            ..running(user, bytes)
        }
    }

    /// Returns the positions of the victims when the first account asks for `bytes`.
    fn victims<const N: usize>(bytes: usize, accounts: [Account; N]) -> Option<Vec<u64>> {
        let accounts = (0..).zip(accounts).collect();
        choose_victims(&accounts, 0, bytes, BYTES_MAX, Instant::now() + IDLE_AFTER)
    }

    #[test]
    fn a_user_above_the_share_gives_way() {
        let accounts = || [running("a", 0), running("b", 1_000), running("b", 2_200)];
        assert_eq!(victims(1_600, accounts()), Some(vec![2]));
        assert_eq!(victims(2_300, accounts()), None);
    }

    #[test]
    fn a_user_within_the_share_is_never_evicted() {
        assert_eq!(victims(1, [running("a", 1_600), running("b", 1_600)]), None);
        let accounts = [running("a", 0), running("b", 1_000), running("c", 2_200)];
        assert_eq!(victims(10, accounts), Some(vec![2]));
    }

    #[test]
    fn an_idle_reader_gives_way_first_unless_it_holds_little() {
        let accounts = [running("a", 0), running("b", 2_200), idle("c", 1_000)];
        assert_eq!(victims(10, accounts), Some(vec![2]));
        assert_eq!(victims(1, [running("a", 3_100), idle("b", 100)]), None);
        let accounts = [restartable("a", 2_200), idle("b", 1_000)];
        assert_eq!(victims(1, accounts), None);
    }

    #[test]
    fn a_user_evicts_only_own_queries_that_can_restart() {
        assert_eq!(victims(1, [running("a", 0), idle("a", 3_200)]), None);
        let large = || restartable("a", 3_200);
        assert_eq!(victims(1, [running("a", 0), large()]), Some(vec![1]));
        assert_eq!(victims(1, [restartable("a", 0), large()]), None);
    }

    #[test]
    fn the_memory_of_evicted_queries_is_granted_within_bounds() {
        let stuck = || evicted("b", 3_200);
        assert_eq!(victims(3_200, [running("a", 0), stuck()]), Some(vec![]));
        assert_eq!(victims(3_200, [running("b", 0), stuck()]), None);
        assert_eq!(victims(10, [running("a", 0), stuck(), stuck()]), None);
        assert_eq!(victims(usize::MAX, [running("a", 1)]), None);
    }
}

//! The in-memory state with which a node limits each account's *retained data*: stored responses, topic messages and deleted
//! files. The account cannot remove that data, so it has a limit of its own instead of counting towards the quota.
//!
//! As with the disk reserve, a measurement grants *credit*: the bytes that the account may write before its next measurement.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use kalam_model::{Timestamp, UserId};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};

use super::{USERS_CACHED, valid_until};

/// The limit on retained data as a multiple of the quota, and its least value.
const RETAINED_PER_QUOTA: u64 = 4;
const RETAINED_BYTES_MIN: u64 = 16 << 20;

/// The credit is this fraction of the remaining space, because a write can retain several times its own size.
const ROOM_PER_CREDIT: u64 = 8;

/// The credit before the first measurement and close to the limit: this fraction of the limit, up to a maximum.
const LIMIT_PER_LEAST_CREDIT: u64 = 64;
const LEAST_CREDIT_BYTES_MAX: u64 = 16 << 20;

/// The size from which a quota is checked for each write only once half of it is used. Most accounts never get that far.
const LARGE_QUOTA_BYTES: u64 = 1 << 30;

const HOUR_MS: u64 = 3_600_000;

/// Returns the limit on the retained data of an account with this quota.
#[must_use]
pub fn retained_bytes_max(quota_bytes: u64) -> u64 {
    RETAINED_BYTES_MIN.max(quota_bytes.saturating_mul(RETAINED_PER_QUOTA))
}

/// Returns the limit on the rows that an account with this quota adds without owning them.
#[must_use]
pub fn unowned_bytes_max(quota_bytes: u64) -> u64 {
    RETAINED_BYTES_MIN.max(quota_bytes)
}

#[must_use]
pub const fn is_large_quota(quota_bytes: u64) -> bool {
    quota_bytes >= LARGE_QUOTA_BYTES
}

/// The credit and the counts of each account.
#[derive(Default)]
pub struct RetainedCache {
    /// The credit by account and quota.
    credits: OnceLock<Cache<(UserId, u64), Arc<Credit>>>,
    counts: Mutex<Counts>,
    keep_hours: AtomicU32,
}

/// A kind of data that is counted, because no record says which account has caused it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Counted {
    DeletedFiles,
    UnownedRows,
}

/// An account, a kind of data, and the time in Unix milliseconds until which it counts.
type CountKey = (UserId, Counted, u64);

/// A key with its bytes.
pub type Count = (CountKey, u64);

#[derive(Default)]
struct Counts {
    bytes: BTreeMap<CountKey, u64>,
    has_changed: bool,
}

impl RetainedCache {
    /// Sets how long a deleted file is kept.
    pub fn set_keep_hours(&self, hours: u32) {
        self.keep_hours.store(hours, Ordering::Relaxed);
    }

    pub fn credit_of(&self, user: &UserId, quota_bytes: u64) -> Arc<Credit> {
        let credits = self.credits.get_or_init(|| Cache::new(USERS_CACHED));
        let create = || Ok::<_, std::convert::Infallible>(Arc::new(Credit::new(quota_bytes)));
        let Ok(credit) = credits.get_or_insert_with(&(user.clone(), quota_bytes), create);
        credit
    }

    pub fn bytes(&self, user: &UserId, kind: Counted) -> u64 {
        let key = |until_ms: u64| (user.clone(), kind, until_ms);
        let unexpired = key(Timestamp::now().unix_ms())..key(u64::MAX);
        let counts = self.counts.lock();
        counts.bytes.range(unexpired).map(|(_, bytes)| bytes).sum()
    }

    /// Changes a count, which never falls below zero. Round `until`, so that an account has few counts.
    pub fn add(&self, user: &UserId, kind: Counted, until: Timestamp, bytes: i64) {
        if bytes != 0 {
            let mut counts = self.counts.lock();
            counts.has_changed = true;
            let key = (user.clone(), kind, until.unix_ms());
            let count = counts.bytes.entry(key).or_default();
            *count = count.saturating_add_signed(bytes);
        }
    }

    /// Drops the expired counts, and returns the others if any has changed since the last call.
    pub fn changed_counts(&self) -> Option<Vec<Count>> {
        let (mut counts, now_ms) = (self.counts.lock(), Timestamp::now().unix_ms());
        (counts.bytes).retain(|(_, _, until_ms), bytes| *until_ms >= now_ms && *bytes > 0);
        std::mem::take(&mut counts.has_changed).then(|| Vec::from_iter(counts.bytes.clone()))
    }

    pub fn restore(&self, saved: Vec<Count>) {
        self.counts.lock().bytes.extend(saved);
    }

    pub(super) fn record_deleted_file(&self, user: &UserId, bytes: u64) {
        let keep_ms = u64::from(self.keep_hours.load(Ordering::Relaxed)) * HOUR_MS;
        if keep_ms > 0 {
            let until_ms = (Timestamp::now().unix_ms() + keep_ms).next_multiple_of(HOUR_MS);
            let until = Timestamp::from_unix_ms(until_ms);
            self.add(user, Counted::DeletedFiles, until, bytes as i64);
        }
    }
}

/// The bytes that an account may write before it is measured.
pub struct Credit {
    quota_bytes: u64,
    bytes: AtomicI64,
    has_used_half_of_quota: AtomicBool,
    /// The last measurement. A write that exceeds the credit holds the lock until it is applied, so that the next
    /// measurement includes it.
    pub measurement: Arc<tokio::sync::Mutex<Option<Measurement>>>,
}

/// The measured size of an account's retained data.
pub struct Measurement {
    pub bytes: u64,
    /// The largest kind of that data, with its remedy.
    pub cause: Box<str>,
    /// The time until which the measurement can cause rejections.
    pub valid_until: Instant,
}

impl Credit {
    fn new(quota_bytes: u64) -> Self {
        Self {
            quota_bytes,
            bytes: AtomicI64::new(least_credit(quota_bytes) as i64),
            has_used_half_of_quota: AtomicBool::new(false),
            measurement: Arc::default(),
        }
    }

    /// Subtracts a write, and returns whether the credit has covered it.
    #[inline]
    pub fn spend(&self, bytes: u64) -> bool {
        self.bytes.fetch_sub(bytes as i64, Ordering::Relaxed) >= bytes as i64
    }

    /// Grants new credit after a measurement that began at `started`. `used_bytes` is the used part of a large quota.
    pub fn renew(
        &self,
        (retained_bytes, cause): (u64, Box<str>),
        used_bytes: u64,
        started: Instant,
    ) -> Measurement {
        let mut room = retained_bytes_max(self.quota_bytes).saturating_sub(retained_bytes);
        if is_large_quota(self.quota_bytes) {
            room = room.min(self.quota_bytes);
            (self.has_used_half_of_quota)
                .store(used_bytes > self.quota_bytes / 2, Ordering::Relaxed);
        }
        let credit = match room {
            0 => 0,
            room => (room / ROOM_PER_CREDIT).max(least_credit(self.quota_bytes)),
        };
        self.bytes.store(credit as i64, Ordering::Relaxed);
        Measurement {
            bytes: retained_bytes,
            cause,
            valid_until: valid_until(started),
        }
    }

    /// Returns whether the last measurement found more than half of a large quota in use.
    pub fn has_used_half_of_quota(&self) -> bool {
        self.has_used_half_of_quota.load(Ordering::Relaxed)
    }
}

fn least_credit(quota_bytes: u64) -> u64 {
    (retained_bytes_max(quota_bytes) / LIMIT_PER_LEAST_CREDIT).min(LEAST_CREDIT_BYTES_MAX)
}

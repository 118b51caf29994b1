//! [`UsageCache`], which keeps the storage usage of users with a quota, so that a write does not have to measure it.
//!
//! A user is measured at their first write. From then on, every commit reports how it changed the user's hot rows,
//! whichever node proposed it. Other removals, such as expiry, are not reported, so the cached usage can be too high. It
//! is then measured again before it causes a rejection. Nothing here is stored or affects the result of `apply` (I2).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kalam_model::{Mutation, Row, Scope, SeqId, TableWrite, Timestamp, UserId};
use kalam_store::storage_usage::{self, StorageUsage};
use kalam_store::system_records::TABLES;
use kalam_store::{LastSeqs, Layouts, Reader, Slice, Store};
use parking_lot::Mutex;
use quick_cache::sync::Cache;

/// The number of cached users. Others are measured again at their next write.
const USERS_CACHED: usize = 65_536;

/// The maximum number of old rows that a write looks up for its report, because other writers wait meanwhile.
const OLD_ROWS_MAX: usize = 256;

/// How long a measurement can cause rejections: this multiple of its own duration, and at least `VALID_MIN`. That bounds
/// the work that a user at their quota causes by retrying.
const VALID_PER_DURATION: u32 = 10;
const VALID_MIN: Duration = Duration::from_secs(1);

/// The change that one write made to a user's usage.
#[derive(Clone, Debug)]
pub(crate) struct UsageChange {
    user: UserId,
    bytes: i64,
    /// False if the write also removed rows whose size is unknown.
    is_exact: bool,
}

/// The cached usage of each user.
#[derive(Default)]
pub struct UsageCache {
    /// Created at the first write of a user with a quota.
    users: OnceLock<Cache<UserId, Arc<UserUsage>>>,
    /// The number of commits that may have removed rows of any user.
    removals: AtomicU64,
}

impl UsageCache {
    pub fn of(&self, user: &UserId) -> Arc<UserUsage> {
        let users = self.users.get_or_init(|| Cache::new(USERS_CACHED));
        let create = || Ok::<_, std::convert::Infallible>(Arc::default());
        let Ok(usage) = users.get_or_insert_with(user, create);
        usage
    }

    pub(crate) fn contains(&self, user: &UserId) -> bool {
        self.users
            .get()
            .is_some_and(|users| users.contains_key(user))
    }

    /// Returns the change that a write is about to make, if its user is cached.
    pub(crate) fn change_of(
        &self,
        reader: &impl Reader,
        layouts: &Layouts,
        write: &TableWrite,
    ) -> Result<Option<UsageChange>, kalam_store::Error> {
        let user = match &write.scope {
            Scope::User(user) if self.contains(user) => user,
            _ => return Ok(None),
        };
        let (slice, mut bytes) = (Slice::new(write.table, &write.scope), 0);
        let mut known_rows = 0;
        for (seq, _) in write
            .mutations
            .iter()
            .filter_map(old_version)
            .take(OLD_ROWS_MAX)
        {
            if let Some(old_bytes) = storage_usage::hot_row_bytes(reader, &slice, seq)? {
                bytes -= old_bytes as i64;
                known_rows += 1;
            }
        }
        let is_removal = |mutation: &&Mutation| !matches!(mutation, Mutation::Insert { .. });
        Ok(Some(UsageChange {
            user: user.clone(),
            bytes: bytes + added_bytes(layouts, write) as i64,
            is_exact: write.mutations.iter().filter(is_removal).count() == known_rows,
        }))
    }

    /// Applies the changes of the commit that ends with `last_seq`.
    pub(crate) fn publish(&self, changes: &[UsageChange], last_seq: SeqId) {
        for change in changes {
            if let Some(usage) = self.users.get().and_then(|users| users.peek(&change.user)) {
                let mut counts = usage.counts.lock();
                if last_seq > counts.measured_seq {
                    counts.used_bytes += change.bytes;
                    counts.is_exact &= change.is_exact;
                }
            }
        }
    }

    /// Records a commit that may have removed rows without reporting it.
    pub(crate) fn record_removal(&self) {
        self.removals.fetch_add(1, Ordering::Relaxed);
    }

    pub fn clear(&self) {
        if let Some(users) = self.users.get() {
            users.clear();
        }
    }

    /// Measures a user, unless the cached usage is recent and exact. Blocks. The caller must hold
    /// [`UserUsage::measuring`].
    pub fn refresh(
        &self,
        store: &Store,
        user: &UserId,
        usage: &UserUsage,
    ) -> Result<(), kalam_store::Error> {
        let (started, removals) = (Instant::now(), self.removals.load(Ordering::Relaxed));
        let mut counts = usage.counts.lock();
        let is_recent = counts.valid_until.is_some_and(|until| started < until);
        if is_recent && counts.is_exact && counts.removals == removals {
            return Ok(());
        }
        // The snapshot is taken under the lock, so each commit is either in it or is added to it.
        let (snapshot, scope) = (store.cluster_snapshot(), Scope::User(user.clone()));
        *counts = Counts {
            measured_seq: LastSeqs::read_for(&snapshot, [&scope])?.of(&scope),
            in_flight_bytes: counts.in_flight_bytes,
            is_exact: true,
            removals,
            ..Counts::default()
        };
        drop(counts);
        let tables = TABLES.all(&snapshot)?;
        let measured = StorageUsage::measure(&snapshot, &tables, user, Timestamp::now())?;
        let valid_for = VALID_MIN.max(started.elapsed() * VALID_PER_DURATION);
        let mut counts = usage.counts.lock();
        counts.used_bytes += measured.total_bytes() as i64;
        counts.valid_until = Some(Instant::now() + valid_for);
        Ok(())
    }
}

/// The cached usage of one user.
#[derive(Default)]
pub struct UserUsage {
    /// The lock that lets a user have only one measurement at a time.
    pub measuring: Arc<tokio::sync::Mutex<()>>,
    counts: Mutex<Counts>,
}

/// A measurement, and what has happened since.
#[derive(Default)]
struct Counts {
    used_bytes: i64,
    /// The size of the writes that this node has admitted and that have no result yet.
    in_flight_bytes: u64,
    /// The last sequence number that the measurement includes.
    measured_seq: SeqId,
    /// `None` until the measurement is complete.
    valid_until: Option<Instant>,
    is_exact: bool,
    /// The value of [`UsageCache::removals`] before the measurement.
    removals: u64,
}

impl UserUsage {
    /// Reserves space for a write, if the user is measured and stays within `quota_bytes`. Otherwise returns the usage.
    pub fn reserve(self: &Arc<Self>, bytes: u64, quota_bytes: u64) -> Result<Reservation, u64> {
        let mut counts = self.counts.lock();
        let used_bytes = counts.used_bytes.max(0) as u64 + counts.in_flight_bytes;
        if counts.valid_until.is_none() || used_bytes + bytes > quota_bytes {
            return Err(used_bytes);
        }
        counts.in_flight_bytes += bytes;
        Ok(Reservation {
            usage: Arc::clone(self),
            bytes,
        })
    }
}

/// The part of a quota that a write in flight holds, so that concurrent writes cannot exceed the quota together.
pub struct Reservation {
    usage: Arc<UserUsage>,
    bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.usage.counts.lock().in_flight_bytes -= self.bytes;
    }
}

/// Returns the row that an insert or update stores.
#[inline]
pub const fn new_row(mutation: &Mutation) -> Option<&Row> {
    match mutation {
        Mutation::Insert { row } | Mutation::Update { row, .. } => Some(row),
        _ => None,
    }
}

/// Returns the version that an update or delete removes, with its row if the command includes it.
#[inline]
pub const fn old_version(mutation: &Mutation) -> Option<(SeqId, Option<&Row>)> {
    match mutation {
        Mutation::Update { old_seq, old, .. } | Mutation::Delete { old_seq, old, .. } => {
            Some((*old_seq, old.as_ref()))
        }
        _ => None,
    }
}

/// Returns the size of the rows that a write stores.
pub fn added_bytes(layouts: &Layouts, write: &TableWrite) -> u64 {
    let rows = write.mutations.iter().filter_map(new_row);
    rows.map(|row| storage_usage::row_bytes(layouts, row)).sum()
}

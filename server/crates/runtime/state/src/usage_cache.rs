//! [`UsageCache`], which keeps the storage usage of users with a quota, so that a write does not have to measure it.
//!
//! A user is measured at their first write. From then on, every commit reports how it changed the user's hot rows,
//! whichever node proposed it. Other removals, such as expiry, are not reported, so the cached usage can be too high. It
//! is then measured again before it causes a rejection. Nothing here is stored or affects the result of `apply` (I2).

pub mod retained;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kalam_model::{Mutation, RaftGroup, Row, Scope, SeqId, TableWrite, Timestamp, UserId};
use kalam_store::storage_usage::{self, StorageUsage};
use kalam_store::system_records::TABLES;
use kalam_store::{LastSeqs, Layouts, Reader, Store};
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use retained::RetainedCache;

/// The number of cached users. Others are measured again at their next write.
const USERS_CACHED: usize = 65_536;

/// The maximum number of old rows that a write looks up for its report, because other writers wait meanwhile.
const OLD_ROWS_MAX: usize = 256;

/// How long a measurement can cause rejections: this multiple of its own duration, and at least `VALID_MIN`. That bounds
/// the work that a user at their quota causes by retrying.
const VALID_PER_DURATION: u32 = 10;
const VALID_MIN: Duration = Duration::from_secs(1);

/// The change that one command made to the usage.
#[derive(Clone, Debug)]
pub(crate) enum UsageChange {
    /// A user's rows have grown or shrunk by this many bytes.
    Rows(UserId, i64),
    /// An upload of this size has finished.
    File(UserId, u64),
    /// A file of this size was deleted, and is kept for a while.
    DeletedFile(UserId, u64),
    /// Rows of unknown size were removed from this scope.
    Removal(Scope),
    /// Existing rows have gained or lost their owners.
    Owners,
}

/// The cached usage of each user.
#[derive(Default)]
pub struct UsageCache {
    /// Created at the first write of a user with a quota.
    users: OnceLock<Cache<UserId, Arc<UserUsage>>>,
    /// The number of commits that may have removed rows of any user.
    removals: AtomicU64,
    pub retained: RetainedCache,
}

impl UsageCache {
    pub fn of(&self, user: &UserId) -> Arc<UserUsage> {
        let users = self.users.get_or_init(|| Cache::new(USERS_CACHED));
        let create = || Ok::<_, std::convert::Infallible>(Arc::default());
        let Ok(usage) = users.get_or_insert_with(user, create);
        usage
    }

    /// Returns the cached users.
    pub fn users(&self) -> Vec<UserId> {
        let entries = self.users.get().into_iter().flat_map(|users| users.iter());
        entries.map(|(user, _)| user).collect()
    }

    /// Returns a user's cached usage, if every change since its measurement has been counted.
    pub fn exact_bytes(&self, user: &UserId) -> Option<u64> {
        let usage = self.users.get()?.peek(user)?;
        let counts = usage.counts.lock();
        let is_exact = counts.is_exact && counts.removals == self.removals.load(Ordering::Relaxed);
        (is_exact && counts.valid_until.is_some()).then(|| counts.used_bytes.max(0) as u64)
    }

    pub(crate) fn is_used(&self) -> bool {
        self.users.get().is_some()
    }

    pub(crate) fn contains(&self, user: &UserId) -> bool {
        self.users
            .get()
            .is_some_and(|users| users.contains_key(user))
    }

    /// Collects the changes that a write is about to make, unless they cannot concern a cached user.
    pub(crate) fn collect_changes(
        &self,
        reader: &impl Reader,
        layouts: &Layouts,
        write: &TableWrite,
        changes: &mut Vec<UsageChange>,
    ) -> Result<(), kalam_store::Error> {
        match &write.scope {
            Scope::User(user) if self.contains(user) => {}
            Scope::Shared if self.is_used() && layouts.current().options.on_purge.is_some() => {}
            _ => return Ok(()),
        }
        let (old_versions, mut known_rows) = (write.mutations.iter().filter_map(old_version), 0);
        for (seq, _) in old_versions.take(OLD_ROWS_MAX) {
            if let Some((user, bytes)) =
                storage_usage::hot_charge(reader, layouts, &write.scope, seq)?
            {
                changes.push(UsageChange::Rows(user, -(bytes as i64)));
                known_rows += 1;
            }
        }
        let is_removal = |mutation: &&Mutation| !mutation.is_insert();
        if write.mutations.iter().filter(is_removal).count() > known_rows {
            changes.push(UsageChange::Removal(write.scope.clone()));
        }
        let added = added_bytes(layouts, write).into_iter();
        changes.extend(added.map(|(user, bytes)| UsageChange::Rows(user, bytes as i64)));
        Ok(())
    }

    /// Applies the changes of the commit of `group` that ends with `last_seq`.
    pub(crate) fn publish(&self, changes: &[UsageChange], group: RaftGroup, last_seq: SeqId) {
        let update = |user: &UserId, change: &dyn Fn(&mut Counts)| {
            if let Some(usage) = self.users.get().and_then(|users| users.peek(user)) {
                change(&mut usage.counts.lock());
            }
        };
        for change in changes {
            match change {
                UsageChange::Rows(user, bytes) => update(user, &|counts| {
                    if last_seq > counts.measured_seqs[usize::from(!group.is_main())] {
                        counts.used_bytes += bytes;
                    }
                }),
                // An upload has no sequence number, so the measurement may already include it.
                UsageChange::File(user, bytes) => update(user, &|counts| {
                    counts.used_bytes += *bytes as i64;
                    counts.is_exact = false;
                }),
                UsageChange::DeletedFile(user, bytes) => {
                    self.retained.record_deleted_file(user, *bytes)
                }
                UsageChange::Removal(Scope::User(user)) => {
                    update(user, &|counts| counts.is_exact = false)
                }
                UsageChange::Removal(Scope::Shared) => self.record_removal(),
                UsageChange::Owners => self.clear(),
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
    /// [`UserUsage::measuring`]. Rows in `lost` groups count only if this node has them.
    pub fn refresh(
        &self,
        store: &Store,
        user: &UserId,
        usage: &UserUsage,
        lost: &BTreeSet<RaftGroup>,
    ) -> Result<(), kalam_store::Error> {
        let (started, removals) = (Instant::now(), self.removals.load(Ordering::Relaxed));
        let mut counts = usage.counts.lock();
        let is_recent = counts.valid_until.is_some_and(|until| started < until);
        if is_recent && counts.is_exact && counts.removals == removals {
            return Ok(());
        }
        // The snapshot is taken under the lock, so each commit is either in it or is added to it.
        let snapshot = store.cluster_snapshot().without_remote(lost);
        let scope = Scope::User(user.clone());
        let scopes = [&Scope::Shared, &scope];
        let last_seqs = LastSeqs::read_for(&snapshot, scopes)?;
        *counts = Counts {
            measured_seqs: scopes.map(|scope| last_seqs.of(scope)),
            in_flight_bytes: counts.in_flight_bytes,
            is_exact: true,
            removals,
            ..Counts::default()
        };
        drop(counts);
        let tables = TABLES.all(&snapshot)?;
        let measured = StorageUsage::measure(&snapshot, &tables, user, Timestamp::now())?;
        let mut counts = usage.counts.lock();
        counts.used_bytes += measured.total_bytes() as i64;
        counts.cold_and_file_bytes = measured.cold_bytes + measured.file_bytes;
        counts.valid_until = Some(valid_until(started));
        Ok(())
    }
}

/// Returns the time until which a measurement that has just finished can cause rejections.
fn valid_until(started: Instant) -> Instant {
    Instant::now() + VALID_MIN.max(started.elapsed() * VALID_PER_DURATION)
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
    /// The part of the measurement that is not hot rows.
    cold_and_file_bytes: u64,
    /// The size of the writes that this node has admitted and that have no result yet.
    in_flight_bytes: u64,
    /// The last sequence numbers that the measurement includes, of the main group and of the user's group.
    measured_seqs: [SeqId; 2],
    /// `None` until the measurement is complete.
    valid_until: Option<Instant>,
    is_exact: bool,
    /// The value of [`UsageCache::removals`] before the measurement.
    removals: u64,
}

impl UserUsage {
    pub fn cold_and_file_bytes(&self) -> u64 {
        self.counts.lock().cold_and_file_bytes
    }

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

impl Reservation {
    /// Takes over another reservation of the same [`UserUsage`].
    pub fn merge(&mut self, mut other: Self) {
        self.bytes += std::mem::take(&mut other.bytes);
    }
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

/// Returns the size of the rows that a write stores, by the user whose quota they count towards.
pub fn added_bytes(layouts: &Layouts, write: &TableWrite) -> BTreeMap<UserId, u64> {
    let mut added = BTreeMap::new();
    // Encoded rows have no owner column.
    if let (Some(rows), Scope::User(user)) = (write.encoded_rows(), &write.scope) {
        added.insert(user.clone(), storage_usage::encoded_rows_bytes(rows));
    }
    for row in write.mutations.iter().filter_map(new_row) {
        if let Some(user) = storage_usage::charged_user(layouts.current(), &write.scope, row) {
            *added.entry(user).or_default() += storage_usage::row_bytes(layouts, row);
        }
    }
    added
}

//! Checks a write against the disk reserve and the storage quotas before it is proposed. A write that only deletes is
//! admitted, unless it stores a large response.

mod retained_data;
pub(super) mod saved_counts;
mod unowned_rows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kalam_live::{CpuShare, Ledgers};
use kalam_model::{
    ApplyResult, Command, Mutation, Quota, RaftGroup, Role, Scope, SeqRange, TableWrite, UserId,
    UserRecord, WriteCommand,
};
use kalam_state::Error;
use kalam_state::cluster::UserRows;
use kalam_state::concurrency::run_blocking;
use kalam_state::disk_reserve::DiskPermit;
use kalam_state::usage_cache::retained::is_large_quota;
use kalam_state::usage_cache::{Reservation, UsageCache, UserUsage, added_bytes, old_version};
use kalam_store::{Slice, Store, cold_tier, idempotent_requests, storage_usage, uploads};

use super::Engine;
use retained_data::CreditPermit;
use unowned_rows::Outcome;

/// The size of the response that an idempotent request may store at the reserve, plus as much for each row it deletes.
const RESPONSE_ALLOWANCE_BYTES: usize = 4 << 10;

/// The least by which rewritten cold rows may exceed a quota, so that a delete can cascade even at a quota of 0.
const REWRITE_ALLOWANCE_BYTES_MIN: u64 = 1_000_000;

/// The space that an admitted write holds until it has a result.
#[derive(Default)]
pub(super) struct Admission<'a> {
    pub quotas: Vec<Reservation>,
    _disk: DiskPermit<'a>,
    _credits: Vec<CreditPermit>,
}

/// The number of row writes that were rejected since startup, by cause.
#[derive(Default)]
pub struct RejectedWrites {
    pub disk: AtomicU64,
    pub quota: AtomicU64,
}

impl RejectedWrites {
    pub(super) fn count(&self, error: &Error) {
        let counter = match error {
            Error::QuotaExceeded { .. }
            | Error::OwnerQuotaExceeded
            | Error::UnownedLimitExceeded { .. }
            | Error::RetainedLimitExceeded { .. } => &self.quota,
            _ if error.code() == kalam_model::ErrorCode::DiskFull => &self.disk,
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

/// A user's storage quota, with the usage that writes and uploads reserve space in.
#[derive(Clone)]
pub(super) struct UserQuota {
    user: UserId,
    bytes: u64,
    usage: Arc<UserUsage>,
    /// Whether `usage` misses the writes to the user's group, and so is valid only as long as its measurement.
    is_partial: bool,
    /// The lost groups, if the write does not need them. It is then checked against the usage that can be measured.
    lost: BTreeSet<RaftGroup>,
    store: Store,
    cache: Arc<UsageCache>,
}

impl UserQuota {
    fn reserve_cached(&self, bytes: u64) -> Option<Reservation> {
        (!self.is_partial).then(|| self.usage.reserve(bytes, self.bytes).ok())?
    }

    /// Reserves space for rows that replace cold ones. Those count compressed, so rewriting them grows the usage until the next
    /// flush. The hot rows may reach twice the quota, so that a user at or above the quota can still edit.
    async fn reserve_beyond(&self, bytes: u64) -> Result<Reservation, Error> {
        let mut doubled = Self {
            bytes: (self.bytes).saturating_add(self.bytes.max(REWRITE_ALLOWANCE_BYTES_MIN)),
            ..self.clone()
        };
        let mut reserved = doubled.reserve(bytes).await;
        if matches!(reserved, Err(Error::QuotaExceeded { .. })) {
            // The user has just been measured.
            let not_hot_bytes = self.usage.cold_and_file_bytes();
            doubled.bytes = doubled.bytes.saturating_add(not_hot_bytes);
            reserved = doubled.reserve(bytes).await;
        }
        if let Err(Error::QuotaExceeded { quota_bytes, .. }) = &mut reserved {
            *quota_bytes = self.bytes;
        }
        reserved
    }

    /// Reserves space, and measures the user if that is necessary.
    pub async fn reserve(&self, bytes: u64) -> Result<Reservation, Error> {
        if let Some(reservation) = self.reserve_cached(bytes) {
            return Ok(reservation);
        }
        let (measuring, quota) = (
            Arc::clone(&self.usage.measuring).lock_owned().await,
            self.clone(),
        );
        run_blocking(move || {
            let _measuring = measuring;
            if let Some(reservation) = quota.reserve_cached(bytes) {
                return Ok(reservation);
            }
            quota
                .cache
                .refresh(&quota.store, &quota.user, &quota.usage, &quota.lost)?;
            let reserved = quota.usage.reserve(bytes, quota.bytes);
            reserved.map_err(|used_bytes| Error::QuotaExceeded {
                // The size only explains the rejection, so a failure to read it is ignored.
                unused_upload_bytes: uploads::unattached_bytes(
                    &quota.store.cluster_snapshot().without_remote(&quota.lost),
                    &quota.user,
                )
                .unwrap_or(0),
                user: quota.user,
                bytes,
                used_bytes,
                quota_bytes: quota.bytes,
            })
        })
        .await
    }
}

impl Engine {
    /// Returns whether writes that add data are rejected for lack of disk space, on this node or on another voter.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.is_out_of_space() || self.state.disk.check(&self.store).is_err()
    }

    /// Returns whether all writes are rejected until the disk has space again.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        self.proposer.is_out_of_space()
    }

    #[must_use]
    pub fn rejected_writes(&self) -> &RejectedWrites {
        &self.rejected_writes
    }

    #[must_use]
    pub fn usage_cache(&self) -> &UsageCache {
        &self.state.usage
    }

    #[must_use]
    pub fn ledgers(&self) -> &Ledgers {
        &self.ledgers
    }

    pub fn cpu_share(&self, user: &UserId) -> Result<CpuShare, Error> {
        let account = self.users.get(user)?;
        Ok(account.map_or_else(CpuShare::default, |own| self.ledgers.cpu_share(&own)))
    }

    /// Works like [`write`](Self::write), and charges the write to the user whose statement has made it.
    #[inline]
    pub fn write_for(
        &self,
        user: &UserId,
        command: WriteCommand,
    ) -> impl Future<Output = Result<ApplyResult, Error>> {
        self.write_for_as(user, command, Command::Write)
    }

    /// Works like [`write_for`](Self::write_for), but proposes the command that `wrap` returns.
    #[inline]
    pub(crate) async fn write_for_as(
        &self,
        user: &UserId,
        command: WriteCommand,
        wrap: impl FnOnce(WriteCommand) -> Command,
    ) -> Result<ApplyResult, Error> {
        let bytes = command.encoded_bytes();
        if CpuShare::is_large_commit(bytes) {
            self.cpu_share(user)?.charge_commit(bytes);
        }
        let reserved = self.reserve_unowned(user, &command);
        let growth = reserved.inspect_err(|error| self.rejected_writes.count(error))?;
        let applied = self.write_as(command, wrap).await;
        let outcome = match &applied {
            // A rollback would restore the rows that a recorded write removes.
            Ok(ApplyResult::Written(_)) if self.is_private() => return applied,
            Ok(ApplyResult::Written(_)) => Outcome::Written,
            _ => Outcome::NotWritten,
        };
        self.settle_unowned(user, growth, outcome);
        applied
    }

    /// Returns the storage quota of an account, or `None` if it has none.
    #[must_use]
    pub fn quota_bytes(&self, user: &UserRecord) -> Option<u64> {
        match user.quota {
            Some(Quota::Bytes(bytes)) => Some(bytes),
            Some(Quota::Unlimited) => None,
            None if user.role != Role::User && !user.is_isolated => None,
            None if user.is_guest() => self.guest_quota_bytes,
            None if user.is_self_registered => self.sign_up_quota_bytes,
            None => self.user_quota_bytes,
        }
    }

    /// Admits a write whose encoded size is `bytes`, and whose stored response has `response_bytes`.
    pub(super) async fn admit(
        &self,
        command: &WriteCommand,
        bytes: usize,
        response_bytes: usize,
    ) -> Result<Admission<'_>, Error> {
        self.catalog().check_sources(command)?;
        match self.reserve_space(command, bytes, response_bytes).await {
            // The retry of a request that was applied writes nothing, and must get its stored response.
            Err(_) if self.is_retry(command)? => Ok(Admission::default()),
            admitted => admitted,
        }
    }

    fn is_retry(&self, command: &WriteCommand) -> Result<bool, Error> {
        let Some(request) = &command.request else {
            return Ok(false);
        };
        let snapshot = self.snapshot();
        let stored = idempotent_requests::get(&snapshot, request.slot, &request.user, &request.id)?;
        Ok(stored.is_some())
    }

    async fn reserve_space(
        &self,
        command: &WriteCommand,
        bytes: usize,
        response_bytes: usize,
    ) -> Result<Admission<'_>, Error> {
        let credits = self
            .admit_retained(command, bytes as u64, response_bytes as u64)
            .await?;
        if !adds_data(command, response_bytes) {
            return Ok(Admission {
                _credits: credits,
                ..Admission::default()
            });
        }
        let mut users = self.added_by_users_with_quota(command)?;
        if !users.is_empty() && self.cluster().is_some() {
            // Another node may have just acknowledged a write, a delete or a new quota for these users.
            // A split cluster accepts a write to per-user tables only if its users are in one group.
            let rows = match &command.writes[0].scope {
                Scope::User(user) => UserRows::of(user),
                Scope::Shared => UserRows::None,
            };
            Box::pin(self.catch_up_with(rows, Duration::ZERO)).await?;
            users = self.added_by_users_with_quota(command)?;
        }
        let (mut quotas, mut undecided) = (Vec::new(), Vec::new());
        for (quota, added) in users.into_values() {
            match quota.reserve_cached(added) {
                Some(reservation) => quotas.push(reservation),
                None => undecided.push((quota, added)),
            }
        }
        if !undecided.is_empty() {
            quotas.extend(Box::pin(self.reserve_growth(command, undecided)).await?);
        }
        let (node, disk) = (self.node(), &self.state.disk);
        Ok(Admission {
            _disk: disk
                .admit(&node.store, node.cluster(), bytes + response_bytes)
                .await?,
            quotas,
            _credits: credits,
        })
    }

    /// Returns the quota for a write to `scope`, or `None` if the user has no account or no quota to check.
    pub(super) fn quota_of(
        &self,
        user: &UserId,
        scope: &Scope,
    ) -> Result<Option<UserQuota>, Error> {
        // The cached usage is shared, so it measures only committed rows.
        let store = &self.node().store;
        let is_remote = store.remote_group_of(user).is_some();
        let is_partial = is_remote && *scope == Scope::Shared;
        Ok(self.checked_quota_bytes_of(user)?.map(|bytes| UserQuota {
            user: user.clone(),
            bytes,
            usage: match scope {
                // No commit on this node would add the write to a cached usage.
                Scope::User(_) if is_remote => Arc::default(),
                _ => self.state.usage.of(user),
            },
            is_partial,
            lost: if is_partial {
                self.lost_groups()
            } else {
                BTreeSet::new()
            },
            store: store.clone(),
            cache: Arc::clone(&self.state.usage),
        }))
    }

    /// Returns the quota against which each write is checked. Far below a large quota, the account's credit is enough, which
    /// saves a measurement at its first write, and in a cluster a round trip for each write.
    fn checked_quota_bytes_of(&self, user: &UserId) -> Result<Option<u64>, Error> {
        let retained = &self.state.usage.retained;
        Ok(self.quota_bytes_of(user)?.filter(|&bytes| {
            !is_large_quota(bytes) || retained.credit_of(user, bytes).has_used_half_of_quota()
        }))
    }

    fn quota_bytes_of(&self, user: &UserId) -> Result<Option<u64>, Error> {
        Ok(self
            .users
            .get(user)?
            .and_then(|account| self.quota_bytes(&account)))
    }

    /// Returns the quota and the size of the new rows of each user who owns some of them and has a quota.
    fn added_by_users_with_quota(
        &self,
        command: &WriteCommand,
    ) -> Result<BTreeMap<UserId, (UserQuota, u64)>, Error> {
        let mut users = BTreeMap::new();
        // One user's full quota must not block a source or a schedule for all users.
        if command.source_step.is_some() || command.is_quota_exempt {
            return Ok(users);
        }
        for write in &command.writes {
            if let Scope::User(user) = &write.scope
                && self.checked_quota_bytes_of(user)?.is_none()
            {
                continue;
            }
            // The rows of a per-user staging table are copies, and the originals already count.
            if let Some(table) = self.catalog().table_by_number(write.table)
                && (table.def.options.replaces.is_none() || write.scope == Scope::Shared)
            {
                for (user, added) in added_bytes(&table.layouts, write) {
                    if let Some(quota) = self.quota_of(&user, &write.scope)? {
                        users.entry(user).or_insert((quota, 0)).1 += added;
                    }
                }
            }
        }
        Ok(users)
    }

    /// Decides on the users whose new rows do not fit at first sight, by subtracting the rows that the write removes.
    async fn reserve_growth(
        &self,
        command: &WriteCommand,
        users: Vec<(UserQuota, u64)>,
    ) -> Result<Vec<Reservation>, Error> {
        let (removed, mut reservations) = (self.removed_rows(command).await?, Vec::new());
        for (quota, added) in users {
            let growth = added.saturating_sub(removed.bytes.get(&quota.user).copied().unwrap_or(0));
            let cold_rows = if removed.cold_users.contains(&quota.user) {
                Some(quota.reserve_beyond(added - growth).await?)
            } else {
                None
            };
            if growth == 0 {
                reservations.extend(cold_rows);
                continue;
            }
            drop(cold_rows);
            // Only the user, or a service on their behalf, writes to their scope and may see their usage.
            let scope = Scope::User(quota.user.clone());
            let is_own = command.writes.iter().any(|write| write.scope == scope);
            let mut reserved = quota.reserve(growth).await;
            if reserved.is_err() && !is_own && self.cluster().is_some() {
                // A write to shared tables waits for the owner's group only before it is rejected.
                self.catch_up_with(UserRows::of(&quota.user), Duration::ZERO)
                    .await?;
                reserved = quota.reserve(growth).await;
            }
            match reserved {
                Err(Error::QuotaExceeded { .. }) if !is_own => {
                    return Err(Error::OwnerQuotaExceeded);
                }
                reserved => reservations.push(reserved?),
            }
        }
        Ok(reservations)
    }

    /// Measures the rows that a write removes.
    async fn removed_rows(&self, command: &WriteCommand) -> Result<RemovedRows, Error> {
        // After a stale attempt, a command also includes the values of hot rows, so only the store knows which are cold.
        let mut included = Vec::new();
        let (catalog, mut charges, mut hot) = (self.catalog(), Vec::new(), Vec::new());
        for TableWrite {
            table,
            scope,
            mutations,
            ..
        } in &command.writes
        {
            let table = catalog.table_by_number(*table);
            let Some(table) = table
                .filter(|table| *scope != Scope::Shared || table.def.options.on_purge.is_some())
            else {
                continue;
            };
            for version in mutations.iter().filter_map(old_version) {
                match version {
                    (seq, Some(row)) => {
                        if let Scope::User(user) = scope {
                            included.push((Slice::new(table.def.number, scope), user.clone(), seq));
                        }
                        let bytes = storage_usage::row_bytes(&table.layouts, row);
                        charges.extend(
                            storage_usage::charged_user(&table.def, scope, row)
                                .map(|user| (user, bytes)),
                        );
                    }
                    (seq, None) => hot.push((Arc::clone(&table.layouts), scope.clone(), seq)),
                }
            }
        }
        let store = self.store.clone();
        run_blocking(move || {
            let (snapshot, mut removed) = (store.cluster_snapshot(), RemovedRows::default());
            for (slice, user, seq) in included {
                let seqs = SeqRange {
                    first: seq,
                    last: seq,
                };
                if !removed.cold_users.contains(&user)
                    && !cold_tier::segments(&snapshot, &slice, seqs)?.is_empty()
                {
                    removed.cold_users.insert(user);
                }
            }
            for (layouts, scope, seq) in hot {
                charges.extend(storage_usage::hot_charge(&snapshot, &layouts, &scope, seq)?);
            }
            for (user, bytes) in charges {
                *removed.bytes.entry(user).or_default() += bytes;
            }
            Ok(removed)
        })
        .await
    }
}

/// The rows that a write replaces or deletes.
#[derive(Default)]
struct RemovedRows {
    /// Their size, by the user whose quota they count towards.
    bytes: BTreeMap<UserId, u64>,
    /// The users whose per-user tables have cold rows among them.
    cold_users: BTreeSet<UserId>,
}

/// Returns whether a write stores rows or a large response. A transaction that deletes the rows it has inserted stores no
/// row, but its RETURNING clauses can still make a response of any size.
fn adds_data(command: &WriteCommand, response_bytes: usize) -> bool {
    let mutations = || command.writes.iter().flat_map(|write| &write.mutations);
    mutations().any(Mutation::adds_rows)
        || response_bytes > RESPONSE_ALLOWANCE_BYTES * (1 + mutations().count())
}

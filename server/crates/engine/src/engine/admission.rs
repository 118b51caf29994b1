//! Checks a write against the disk reserve and the storage quotas before it is proposed. A write that only deletes is
//! admitted, unless it stores a large response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kalam_model::{Quota, Role, Scope, SeqId, UserId, UserRecord, WriteCommand};
use kalam_state::Error;
use kalam_state::cluster::UserRows;
use kalam_state::concurrency::run_blocking;
use kalam_state::disk_reserve::DiskPermit;
use kalam_state::usage_cache::{Reservation, UserUsage, added_bytes, new_row, old_version};
use kalam_store::{Slice, idempotent_requests, storage_usage};

use super::Engine;

/// The size of the response that an idempotent request may store at the reserve, plus as much for each row it deletes.
const RESPONSE_ALLOWANCE_BYTES: usize = 4 << 10;

/// The space that an admitted write holds until it has a result.
#[derive(Default)]
pub(super) struct Admission<'a> {
    _quotas: Vec<Reservation>,
    _disk: DiskPermit<'a>,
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
            Error::QuotaExceeded { .. } => &self.quota,
            _ if error.code() == kalam_model::ErrorCode::DiskFull => &self.disk,
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

/// A row version that a write removes, with its size if the command includes the row.
type OldVersion = (Slice, SeqId, Option<u64>);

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

    /// Returns the storage quota of an account, or `None` if it has none.
    #[must_use]
    pub fn quota_bytes(&self, user: &UserRecord) -> Option<u64> {
        match user.quota {
            Some(Quota::Bytes(bytes)) => Some(bytes),
            Some(Quota::Unlimited) => None,
            None => self.user_quota_bytes.filter(|_| user.role == Role::User),
        }
    }

    /// Admits a write whose encoded size is `bytes`, and whose stored response has `response_bytes`.
    pub(super) async fn admit(
        &self,
        command: &WriteCommand,
        bytes: usize,
        response_bytes: usize,
    ) -> Result<Admission<'_>, Error> {
        if !adds_data(command, response_bytes) {
            return Ok(Admission::default());
        }
        match self.reserve_space(command, bytes + response_bytes).await {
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
    ) -> Result<Admission<'_>, Error> {
        let mut users = self.added_by_users_with_quota(command)?;
        if !users.is_empty() && self.cluster().is_some() {
            // Another node may have just acknowledged a write, a delete or a new quota for these users.
            // A split cluster accepts a write only if it is for one user.
            let rows = users.keys().next().map_or(UserRows::None, UserRows::of);
            Box::pin(self.catch_up_with(rows, Duration::ZERO)).await?;
            users = self.added_by_users_with_quota(command)?;
        }
        let mut quotas = Vec::new();
        for (user, (quota_bytes, added)) in users {
            let usage = match self.store.remote_group_of(&user) {
                // No commit on this node would update a cached usage.
                Some(_) => Arc::default(),
                None => self.state.usage.of(&user),
            };
            let reserved = usage.reserve(added, quota_bytes);
            quotas.extend(match reserved {
                Ok(reservation) => Some(reservation),
                Err(_) => {
                    let reserving = self.reserve_growth(command, &user, usage, added, quota_bytes);
                    Box::pin(reserving).await?
                }
            });
        }
        let disk = &self.state.disk;
        Ok(Admission {
            _disk: disk.admit(&self.store, self.cluster(), bytes).await?,
            _quotas: quotas,
        })
    }

    /// Returns the quota and the size of the new rows of each user who owns some of them and has a quota.
    fn added_by_users_with_quota(
        &self,
        command: &WriteCommand,
    ) -> Result<BTreeMap<UserId, (u64, u64)>, Error> {
        let mut users = BTreeMap::new();
        for write in &command.writes {
            if let Scope::User(user) = &write.scope
                && let Some(account) = self.users.get(user)?
                && let Some(quota_bytes) = self.quota_bytes(&account)
                && let Some(table) = self.catalog().table_by_number(write.table)
            {
                let added = added_bytes(&table.layouts, write);
                if added > 0 {
                    users.entry(user.clone()).or_insert((quota_bytes, 0)).1 += added;
                }
            }
        }
        Ok(users)
    }

    /// Decides on a write that does not fit at first sight. Subtracts the rows that the write removes, and measures the
    /// user if necessary. Returns `None` if the write does not increase the usage.
    async fn reserve_growth(
        &self,
        command: &WriteCommand,
        user: &UserId,
        usage: Arc<UserUsage>,
        added: u64,
        quota_bytes: u64,
    ) -> Result<Option<Reservation>, Error> {
        let measuring = Arc::clone(&usage.measuring).lock_owned().await;
        let (store, cache) = (self.store.clone(), Arc::clone(&self.state.usage));
        let (old_versions, user) = (self.old_versions(command, user), user.clone());
        run_blocking(move || {
            let (_measuring, snapshot, mut bytes) = (measuring, store.cluster_snapshot(), added);
            for (slice, seq, included) in old_versions {
                let removed = match included {
                    None => storage_usage::hot_row_bytes(&snapshot, &slice, seq)?,
                    known => known,
                };
                bytes = bytes.saturating_sub(removed.unwrap_or(0));
            }
            if bytes == 0 {
                return Ok(None);
            }
            if let Ok(reservation) = usage.reserve(bytes, quota_bytes) {
                return Ok(Some(reservation));
            }
            cache.refresh(&store, &user, &usage)?;
            let reserved = usage.reserve(bytes, quota_bytes);
            reserved
                .map(Some)
                .map_err(|used_bytes| Error::QuotaExceeded {
                    user,
                    bytes,
                    used_bytes,
                    quota_bytes,
                })
        })
        .await
    }

    fn old_versions(&self, command: &WriteCommand, user: &UserId) -> Vec<OldVersion> {
        let (catalog, scope) = (self.catalog(), Scope::User(user.clone()));
        let mut versions = Vec::new();
        for write in command.writes.iter().filter(|write| write.scope == scope) {
            let Some(table) = catalog.table_by_number(write.table) else {
                continue;
            };
            let slice = Slice::new(write.table, &scope);
            for (seq, row) in write.mutations.iter().filter_map(old_version) {
                let bytes = row.map(|row| storage_usage::row_bytes(&table.layouts, row));
                versions.push((slice.clone(), seq, bytes));
            }
        }
        versions
    }
}

/// Returns whether a write stores rows or a large response. A transaction that deletes the rows it has inserted stores no
/// row, but its RETURNING clauses can still make a response of any size.
fn adds_data(command: &WriteCommand, response_bytes: usize) -> bool {
    let mutations = || command.writes.iter().flat_map(|write| &write.mutations);
    mutations().find_map(new_row).is_some()
        || response_bytes > RESPONSE_ALLOWANCE_BYTES * (1 + mutations().count())
}

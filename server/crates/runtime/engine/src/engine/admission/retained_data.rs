//! Checks writes and uploads against the limit on each account's retained data. [`kalam_state::usage_cache::retained`] has the
//! state and the terms.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use kalam_model::topic::{Operation, Payload};
use kalam_model::{Mutation, Scope, TableWrite, Timestamp, UserId, UserRecord, WriteCommand};
use kalam_state::Error;
use kalam_state::concurrency::run_blocking;
use kalam_state::usage_cache::added_bytes;
use kalam_state::usage_cache::retained::{
    Counted, Credit, Measurement, is_large_quota, retained_bytes_max,
};
use kalam_store::storage_usage::{RetainedUsage, StorageUsage};
use kalam_store::system_records::TABLES;
use kalam_store::{Snapshot, Store};
use tokio::sync::OwnedMutexGuard;

use super::RESPONSE_ALLOWANCE_BYTES;
use crate::engine::Engine;

/// The free space below which acknowledged messages count: a quarter of the disk, up to this size.
const LOW_DISK_BYTES_MAX: u64 = 16 << 30;

/// The lock of an account whose write exceeds its credit. Keep it until the write is applied.
pub(super) type CreditPermit = OwnedMutexGuard<Option<Measurement>>;

/// The part of an account in a write, from the strictest to the most lenient.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// The write stores a response, topic messages or a file of the account.
    Retains,
    /// The write deletes or shrinks rows, or retains only a small response. It may use twice the limit, so that an account at
    /// the limit can still free space, and write to other tables.
    RetainsLittle,
    /// The write is never rejected for this account, but brings its next measurement closer.
    Owns,
}

impl Engine {
    /// Returns the limit on an account's retained data.
    #[must_use]
    pub fn retained_bytes_max(&self, user: &UserRecord) -> Option<u64> {
        self.quota_bytes(user).map(retained_bytes_max)
    }

    /// Measures an account's retained data. Blocks.
    pub fn retained_usage(
        &self,
        snapshot: &Snapshot,
        user: &UserId,
    ) -> Result<RetainedUsage, Error> {
        let deleted_file_bytes = self.state.usage.retained.bytes(user, Counted::DeletedFiles);
        Ok(RetainedUsage::measure(snapshot, user, deleted_file_bytes)?)
    }

    /// Admits a write whose encoded size is `bytes`, and whose stored response has `response_bytes`.
    #[inline]
    pub(super) async fn admit_retained(
        &self,
        command: &WriteCommand,
        bytes: u64,
        response_bytes: u64,
    ) -> Result<Vec<CreditPermit>, Error> {
        let copies = |write: &TableWrite| self.copies_cold_rows_to_topic(write);
        let has_copies = command.writes.iter().any(copies);
        let copied_bytes = if has_copies {
            command.cold_bytes() as u64
        } else {
            0
        };
        let (mut permits, bytes) = (Vec::new(), bytes + response_bytes + copied_bytes);
        // The accounts are in order, so two writes never wait for each other's permits.
        for (user, mut part) in self.parts(command, response_bytes) {
            let Some(quota_bytes) = self.quota_bytes_of(&user)? else {
                continue;
            };
            let credit = self.state.usage.retained.credit_of(&user, quota_bytes);
            if !credit.spend(bytes) {
                if part == Part::Retains && Box::pin(self.shrinks_rows(command, &user)).await? {
                    part = Part::RetainsLittle;
                }
                let is_requester = command.request.as_ref().is_some_and(|own| own.user == user);
                let sizes = (
                    bytes,
                    copied_bytes + if is_requester { response_bytes } else { 0 },
                );
                let renewing = self.renew_credit(&user, part, (credit, quota_bytes), sizes);
                permits.extend(Box::pin(renewing).await?);
            }
        }
        Ok(permits)
    }

    /// Admits an upload of up to `bytes`, which is retained once it is deleted.
    pub(in crate::engine) async fn admit_retained_upload(
        &self,
        user: &UserId,
        bytes: u64,
    ) -> Result<(), Error> {
        if let Some(quota_bytes) = self.quota_bytes_of(user)? {
            let credit = self.state.usage.retained.credit_of(user, quota_bytes);
            if !credit.spend(bytes) {
                self.renew_credit(user, Part::Retains, (credit, quota_bytes), (bytes, 0))
                    .await?;
            }
        }
        Ok(())
    }

    fn parts(&self, command: &WriteCommand, response_bytes: u64) -> BTreeMap<UserId, Part> {
        let mut parts = BTreeMap::new();
        // One user's limit must not block a source or a schedule for all users. An undo's messages are bounded by its journal.
        if command.source_step.is_some() || command.is_quota_exempt {
            return parts;
        }
        let mut add = |user: &UserId, part: Part| {
            let known = parts.entry(user.clone()).or_insert(part);
            *known = part.min(*known);
        };
        let mutations = || command.writes.iter().flat_map(|write| &write.mutations);
        let adds_rows = mutations().any(Mutation::adds_rows);
        if let Some(request) = &command.request {
            let is_small = response_bytes <= RESPONSE_ALLOWANCE_BYTES as u64;
            let is_little = (is_small || !adds_rows) && mutations().next().is_some();
            add(
                &request.user,
                if is_little {
                    Part::RetainsLittle
                } else {
                    Part::Retains
                },
            );
        }
        for write in &command.writes {
            let mut part = None;
            // Only a write to a table with a topic source has authors.
            for user in write.authors.iter().filter_map(|own| own.user.as_ref()) {
                add(
                    user,
                    *part.get_or_insert_with(|| self.part_of_authors(write)),
                );
            }
            if let Scope::User(user) = &write.scope {
                add(user, Part::Owns);
            } else if let Some(table) = self.catalog().table_by_number(write.table)
                && table.def.options.on_purge.is_some()
            {
                for user in added_bytes(&table.layouts, write).keys() {
                    add(user, Part::Owns);
                }
            }
        }
        parts
    }

    fn part_of_authors(&self, write: &TableWrite) -> Part {
        let catalog = self.catalog();
        let captures = |operation| {
            catalog
                .topics()
                .sources_of(write.table, operation)
                .next()
                .is_some()
        };
        let (inserts, updates) = (captures(Operation::Insert), captures(Operation::Update));
        let has_message = |mutation: &Mutation| match mutation {
            Mutation::Update { .. } => updates,
            other => inserts && other.adds_rows(),
        };
        // Deletes of hot rows are never rejected, so their messages are bounded where the rows are added.
        let adds_rows = write.mutations.iter().any(Mutation::adds_rows);
        if write.mutations.iter().any(has_message) {
            Part::Retains
        } else if (adds_rows && captures(Operation::Delete))
            || self.copies_cold_rows_to_topic(write)
        {
            Part::RetainsLittle
        } else {
            Part::Owns
        }
    }

    /// Returns whether a write turns a user's cold rows into messages. The quota does not bound those, because it counts the
    /// rows compressed.
    fn copies_cold_rows_to_topic(&self, write: &TableWrite) -> bool {
        let is_cold = |one: &Mutation| matches!(one, Mutation::Delete { old: Some(_), .. });
        if write.authors.is_empty() || write.scope == Scope::Shared {
            return false;
        }
        let catalog = self.catalog();
        let mut sources = catalog.topics().sources_of(write.table, Operation::Delete);
        sources.any(|source| source.payload != Payload::Key) && write.mutations.iter().any(is_cold)
    }

    /// Returns whether a write leaves the user's rows smaller than it has found them.
    async fn shrinks_rows(&self, command: &WriteCommand, user: &UserId) -> Result<bool, Error> {
        let is_update = |one: &Mutation| matches!(one, Mutation::Update { .. });
        if !(command.writes.iter()).any(|write| write.mutations.iter().any(is_update)) {
            return Ok(false);
        }
        let removed = self.removed_rows(command).await?.bytes.remove(user);
        let catalog = self.catalog();
        let added = command.writes.iter().filter_map(|write| {
            added_bytes(&catalog.table_by_number(write.table)?.layouts, write).remove(user)
        });
        Ok(added.sum::<u64>() < removed.unwrap_or(0))
    }

    /// Decides on a write of `bytes` that exceeds the account's credit, and that is known to retain `added_bytes`.
    async fn renew_credit(
        &self,
        user: &UserId,
        part: Part,
        (credit, quota_bytes): (Arc<Credit>, u64),
        (bytes, added_bytes): (u64, u64),
    ) -> Result<Option<CreditPermit>, Error> {
        let mut permit = Arc::clone(&credit.measurement).lock_owned().await;
        if credit.spend(bytes) {
            return Ok(None);
        }
        let bytes_max = retained_bytes_max(quota_bytes);
        // Reusing the measurement bounds the work that an account at its limit causes by retrying.
        let is_reusable = |last: &Measurement| {
            last.bytes + added_bytes >= bytes_max && Instant::now() < last.valid_until
        };
        let last = match permit.take().filter(is_reusable) {
            Some(last) => last,
            None => self.measure(user, Arc::clone(&credit), quota_bytes).await?,
        };
        let last = permit.insert(last);
        let allowed_bytes = match part {
            Part::Retains => bytes_max,
            Part::RetainsLittle => bytes_max.saturating_mul(2),
            Part::Owns => u64::MAX,
        };
        if last.bytes + added_bytes >= allowed_bytes {
            return Err(Error::RetainedLimitExceeded {
                user: user.clone(),
                cause: last.cause.clone(),
                used_bytes: last.bytes,
                bytes_max,
            });
        }
        last.bytes += added_bytes;
        Ok((!credit.spend(bytes)).then_some(permit))
    }

    async fn measure(
        &self,
        user: &UserId,
        credit: Arc<Credit>,
        quota_bytes: u64,
    ) -> Result<Measurement, Error> {
        let (store, lost, user) = (self.node().store.clone(), self.lost_groups(), user.clone());
        let deleted_file_bytes = self
            .state
            .usage
            .retained
            .bytes(&user, Counted::DeletedFiles);
        run_blocking(move || {
            let started = Instant::now();
            let snapshot = store.cluster_snapshot().without_remote(&lost);
            let retained = RetainedUsage::measure(&snapshot, &user, deleted_file_bytes)?;
            let mut used = StorageUsage::default();
            if is_large_quota(quota_bytes) {
                let tables = TABLES.all(&snapshot)?;
                used = StorageUsage::measure(&snapshot, &tables, &user, Timestamp::now())?;
            }
            Ok(credit.renew(counted(&store, &retained), used.total_bytes(), started))
        })
        .await
    }
}

/// Returns the bytes that count towards the limit, and their largest kind. An ordinary app leaves many acknowledged messages, which
/// harm nobody while the disk has space.
fn counted(store: &Store, retained: &RetainedUsage) -> (u64, Box<str>) {
    let is_disk_low = (store.disk_space())
        .is_some_and(|disk| disk.room_bytes() < LOW_DISK_BYTES_MAX.min(disk.total_bytes / 4));
    let ignored = if is_disk_low {
        0
    } else {
        retained.acknowledged_bytes
    };
    let unacknowledged = format!(
        "topic messages that no consumer has acknowledged, above all in the topic `{}`: have an operator consume them or \
         give the source the payload 'key'",
        retained.largest_topic
    );
    let kinds = [
        (
            retained.topic_bytes - retained.acknowledged_bytes,
            unacknowledged.as_str(),
        ),
        (
            retained.acknowledged_bytes - ignored,
            "acknowledged topic messages, which count because the disk is low: shorten the topic's retention",
        ),
        (
            retained.response_bytes,
            "stored responses: return fewer columns with RETURNING, wait for `retention.request_hours`",
        ),
        (
            retained.deleted_file_bytes,
            "deleted files: wait for `storage.keep_replaced_hours`",
        ),
    ];
    let (_, cause) = kinds.into_iter().max().expect("the array is not empty");
    (retained.total_bytes() - ignored, cause.into())
}

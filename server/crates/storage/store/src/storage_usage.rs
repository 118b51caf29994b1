//! Measures the storage that a user's rows and files take, as quotas count it, and the data that the server retains for
//! the user.
//!
//! [`StorageUsage::measure`] states the rule.

use kalam_model::{
    Row, RowSizes, Scope, SeqId, SeqRange, Slot, TableDef, TableKind, TableNumber, Timestamp,
    Upload, UserId,
};
use serde::{Deserialize, Serialize};

use crate::cold_tier::{self, ColdSummary, row_sizes};
use crate::db::Reader;
use crate::error::Error;
use crate::hot_tier::{self, Direction};
use crate::key_encoding::Slice;
use crate::remote::RemoteRead;
use crate::row_layout::Layouts;
use crate::snapshot::Snapshot;
use crate::uploads::{self, Selection};
use crate::{idempotent_requests, owned_rows, row_codec, stream_table, system_records, topic};

/// The allowance for the keys of a row, which RocksDB stores for both tiers.
const KEY_BYTES: u64 = 32;

/// The slices to measure.
#[derive(Serialize, Deserialize)]
pub struct UsageRequest {
    user: UserId,
    /// Each table, with the first unexpired sequence number if it is a STREAM table.
    tables: Vec<(TableNumber, Option<SeqId>)>,
}

impl UsageRequest {
    pub(crate) fn measure(self, snapshot: &Snapshot) -> Result<StorageUsage, Error> {
        let (scope, mut usage) = (Scope::User(self.user), StorageUsage::default());
        for (table, floor) in self.tables {
            let slice = Slice::new(table, &scope);
            let Some(floor) = floor else {
                usage.add_slice(snapshot, &slice)?;
                let (selection, mut cursor) = (Selection::Slice(table, &scope), Vec::new());
                while let Some(page) = uploads::next_page(snapshot, selection, &mut cursor)? {
                    usage.add_files(page);
                }
                continue;
            };
            let mut rows = stream_table::Scan::new(snapshot, &slice, floor, Direction::Forward)?;
            while let Some((_, row)) = rows.next()? {
                usage.hot_bytes += with_key(row.len());
            }
        }
        Ok(usage)
    }
}

/// The size of a user's rows in each tier, and of their files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageUsage {
    /// The size of the hot rows, including those of STREAM tables.
    pub hot_bytes: u64,
    pub cold_bytes: u64,
    #[serde(default)]
    pub file_bytes: u64,
}

impl StorageUsage {
    /// Measures the user's slices and owned rows of `tables`. The node that stores them reads all their hot rows, and no segment file.
    ///
    /// A user is charged for the live rows of their own slices, and for the live rows of SHARED tables whose owner column names
    /// them. Deleted and expired rows do not count, even if their space has not been reclaimed yet. An owned row counts only
    /// once the index on the owner column is built. Each row counts 32 bytes for its keys, plus one of these sizes:
    ///
    /// | Row | Size |
    /// |---|---|
    /// | Hot | The length of its stored encoding |
    /// | Cold and owned | The length of its hot encoding in the segment's schema version, which [`row_sizes`] records |
    /// | Cold and owned, in a segment without such records | `segment.bytes / segment.rows` |
    /// | Cold, in the user's own slice | All live rows of a segment together count `segment.bytes * live_rows / segment.rows`. |
    ///
    /// A segment lacks the records if it was written before storage format 18 or before the table had an owner column, or if
    /// `--recover` has found it. A finished upload counts its size, for the slice's user, or in a SHARED table for its uploader.
    pub fn measure<'a>(
        snapshot: &Snapshot,
        tables: impl IntoIterator<Item = &'a TableDef>,
        user: &UserId,
        now: Timestamp,
    ) -> Result<Self, Error> {
        let mut with_owners = Vec::new();
        let tables = tables.into_iter().filter_map(|table| match table.kind {
            TableKind::Shared => {
                with_owners.extend(table.options.on_purge.map(|_| table.number));
                None
            }
            TableKind::User => Some((table.number, None)),
            TableKind::Stream => Some((
                table.number,
                Some(stream_table::floor_of(&table.options, now)),
            )),
        });
        let request = UsageRequest {
            user: user.clone(),
            tables: tables.collect(),
        };
        let mut usage: Self = match snapshot.remote_owner_of(user) {
            Some((view, group)) => {
                let (_, usage) = view
                    .read(group, RemoteRead::Usage(request))?
                    .entries
                    .pop()
                    .unwrap_or_default();
                system_records::decode("storage usage", &usage)
            }
            None => request.measure(snapshot),
        }?;
        for table in with_owners {
            usage.add_owned_rows(snapshot, table, user)?;
        }
        for (table, id) in uploads::shared_of(snapshot, user)? {
            usage.add_files(uploads::get(
                snapshot,
                &Slice::new(table, &Scope::Shared),
                id,
            )?);
        }
        Ok(usage)
    }

    #[must_use]
    pub const fn total_bytes(&self) -> u64 {
        self.hot_bytes + self.cold_bytes + self.file_bytes
    }

    fn add_files(&mut self, uploads: impl IntoIterator<Item = Upload>) {
        let finished = uploads.into_iter().filter_map(|upload| upload.info);
        self.file_bytes += finished.map(|info| info.size).sum::<u64>();
    }

    fn add_owned_rows(
        &mut self,
        snapshot: &Snapshot,
        table: TableNumber,
        user: &UserId,
    ) -> Result<(), Error> {
        let Some(layouts) = cold_tier::layouts(snapshot, table)? else {
            return Ok(());
        };
        let listed = owned_rows::list(snapshot, &layouts, user)?;
        let slice = Slice::new(table, &Scope::Shared);
        let segments = cold_tier::segments(snapshot, &slice, SeqRange::ALL)?;
        let mut sizes = None::<RowSizes>;
        for &seq in listed.iter().flat_map(|listed| listed.seqs.iter()) {
            let position = segments.partition_point(|segment| segment.seqs.last < seq);
            let Some(segment) = segments.get(position) else {
                self.hot_bytes += hot_row_bytes(snapshot, &slice, seq)?.unwrap_or(0);
                continue;
            };
            // The index can have stale entries.
            if !segment.seqs.contains(seq)
                || cold_tier::is_dead(snapshot, &slice, segment.name, seq)?
            {
                continue;
            }
            if sizes.as_ref().is_none_or(|sizes| sizes.last < seq) {
                sizes = row_sizes::find(snapshot, segment, seq)?;
            }
            let bytes = match &sizes {
                Some(sizes) => sizes.bytes_of(seq),
                None => Some(segment.bytes / segment.rows.max(1)),
            };
            self.cold_bytes += bytes.map_or(0, |bytes| bytes + KEY_BYTES);
        }
        Ok(())
    }

    fn add_slice(&mut self, snapshot: &Snapshot, slice: &Slice) -> Result<(), Error> {
        let cold = ColdSummary::of(snapshot, slice)?;
        for (segment, dead_rows) in &cold.segments {
            let live_rows = segment.rows.saturating_sub(*dead_rows);
            self.cold_bytes += segment.bytes * live_rows / segment.rows.max(1);
        }
        self.cold_bytes += cold.live_rows * KEY_BYTES;
        let mut rows = hot_tier::Scan::new(snapshot, slice, cold.hot.first.., Direction::Forward);
        while let Some((_, row)) = rows.next()? {
            self.hot_bytes += with_key(row.len());
        }
        Ok(())
    }
}

/// The size of the data that a user's writes have left behind, and that the server deletes after a while.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetainedUsage {
    /// The stored responses of the user's idempotent requests, except those on behalf of other users.
    pub response_bytes: u64,
    pub topic_bytes: u64,
    /// The part of `topic_bytes` that every started consumer group has acknowledged.
    pub acknowledged_bytes: u64,
    /// The name of the topic that has the most unacknowledged bytes, or an empty string.
    pub largest_topic: String,
    pub deleted_file_bytes: u64,
}

impl RetainedUsage {
    /// Reads all of the user's stored responses and topic messages. No record has the size of a deleted file, so the caller
    /// supplies that total.
    pub fn measure(
        snapshot: &Snapshot,
        user: &UserId,
        deleted_file_bytes: u64,
    ) -> Result<Self, Error> {
        const PAGE_MESSAGES: usize = 512;
        let own = Slot::of_user(user);
        let mut usage = Self {
            response_bytes: idempotent_requests::bytes_of_user(snapshot, own, user)?,
            topic_bytes: 0,
            acknowledged_bytes: 0,
            largest_topic: String::new(),
            deleted_file_bytes,
        };
        // The first slot has the requests that wrote nothing. The measurement must not depend on another user's group.
        let remote_groups = snapshot.remote_groups().collect();
        let local = snapshot.clone().without_remote(&remote_groups);
        for slot in [Slot(0), Slot::SHARED_REQUESTS] {
            if slot != own {
                usage.response_bytes += idempotent_requests::bytes_of_user(&local, slot, user)?;
            }
        }
        let mut largest_bytes = 0;
        for def in topic::TOPICS.all(&local)? {
            let earlier_bytes = usage.topic_bytes - usage.acknowledged_bytes;
            let (prefix, mut cursor) = ((def.number, user), Vec::new());
            let partition = def.partition_of(user);
            let mut groups = topic::consumer_progress::positions(&local, partition)?;
            groups.retain(|group| !group.has_only_acks);
            while let offsets =
                topic::USER_OFFSETS.next_page_under(&local, &prefix, &mut cursor, PAGE_MESSAGES)?
                && !offsets.is_empty()
            {
                for offset in offsets {
                    let message = topic::message(&local, partition, offset)?;
                    let bytes = message.map_or(0, |message| message.bytes() as u64);
                    let mut is_acknowledged = !groups.is_empty();
                    for group in &groups {
                        is_acknowledged &= group.has_acknowledged(&local, offset)?
                            && !group.has_failed(&local, offset)?;
                    }
                    usage.topic_bytes += bytes;
                    usage.acknowledged_bytes += if is_acknowledged { bytes } else { 0 };
                }
            }
            let bytes = usage.topic_bytes - usage.acknowledged_bytes - earlier_bytes;
            if bytes > largest_bytes {
                (largest_bytes, usage.largest_topic) = (bytes, def.id.to_string());
            }
        }
        Ok(usage)
    }

    #[must_use]
    pub const fn total_bytes(&self) -> u64 {
        self.response_bytes + self.topic_bytes + self.deleted_file_bytes
    }
}

/// Returns the size with which a row counts once it is stored in the hot tier.
#[must_use]
pub fn row_bytes(layouts: &Layouts, row: &Row) -> u64 {
    with_key(row_codec::encoded_bytes(layouts, row))
}

/// Works like [`row_bytes`], for all rows of a bulk insert.
#[must_use]
pub fn encoded_rows_bytes(rows: &kalam_model::EncodedRows) -> u64 {
    rows.row_bytes() as u64 + rows.count() * KEY_BYTES
}

/// Returns the user whose quota a row counts towards.
#[must_use]
pub fn charged_user(table: &TableDef, scope: &Scope, row: &Row) -> Option<UserId> {
    match scope {
        Scope::User(user) => Some(user.clone()),
        Scope::Shared => table
            .options
            .on_purge
            .and_then(|_| owned_rows::owner_of(table, row)),
    }
}

/// Returns the user that a row version counts towards, and its size. Returns `None` if it is not in the hot tier, or has no owner.
pub fn hot_charge(
    reader: &impl Reader,
    layouts: &Layouts,
    scope: &Scope,
    seq: SeqId,
) -> Result<Option<(UserId, u64)>, Error> {
    let slice = Slice::new(layouts.current().number, scope);
    Ok(match scope {
        Scope::User(user) => hot_row_bytes(reader, &slice, seq)?.map(|bytes| (user.clone(), bytes)),
        Scope::Shared => owned_rows::hot_version(reader, layouts, &slice, seq)?
            .and_then(|(owner, bytes)| Some((owner?, with_key(bytes)))),
    })
}

pub fn hot_row_bytes(
    reader: &impl Reader,
    slice: &Slice,
    seq: SeqId,
) -> Result<Option<u64>, Error> {
    hot_tier::read(reader, slice, seq, |row| Ok(with_key(row.len())))
}

const fn with_key(row_bytes: usize) -> u64 {
    row_bytes as u64 + KEY_BYTES
}

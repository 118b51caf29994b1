//! Measures the storage that a user's rows take, as quotas count it.
//!
//! A hot row counts with its uncompressed size, and a cold row with its share of the segment file. Deleted and expired
//! rows do not count, even if their space has not been reclaimed yet.

use kalam_model::{Row, Scope, SeqId, TableDef, TableKind, TableNumber, Timestamp, UserId};
use serde::{Deserialize, Serialize};

use crate::cold_tier::ColdSummary;
use crate::db::Reader;
use crate::error::Error;
use crate::hot_tier::{self, Direction};
use crate::key_encoding::Slice;
use crate::remote::RemoteRead;
use crate::row_layout::Layouts;
use crate::snapshot::Snapshot;
use crate::{cluster_records, row_codec, stream_table, system_records};

/// The allowance for the keys of a row, which RocksDB stores for both tiers.
const KEY_BYTES: u64 = 32;

/// The cluster level from which a node measures the rows of its groups for other nodes.
const REMOTE_LEVEL: u32 = 12;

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

/// The size of a user's rows in each tier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageUsage {
    /// The size of the hot rows, including those of STREAM tables.
    pub hot_bytes: u64,
    pub cold_bytes: u64,
}

impl StorageUsage {
    /// Measures the user's slices of `tables`. The node that stores them reads all their hot rows, and no segment file.
    pub fn measure<'a>(
        snapshot: &Snapshot,
        tables: impl IntoIterator<Item = &'a TableDef>,
        user: &UserId,
        now: Timestamp,
    ) -> Result<Self, Error> {
        let tables = tables.into_iter().filter_map(|table| match table.kind {
            TableKind::Shared => None,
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
        match snapshot.remote_owner_of(user) {
            Some((view, group)) if cluster_records::level(snapshot)? >= REMOTE_LEVEL => {
                let (_, usage) = view
                    .read(group, RemoteRead::Usage(request))?
                    .entries
                    .pop()
                    .unwrap_or_default();
                system_records::decode("storage usage", &usage)
            }
            _ => request.measure(snapshot),
        }
    }

    #[must_use]
    pub const fn total_bytes(&self) -> u64 {
        self.hot_bytes + self.cold_bytes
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

/// Returns the size with which a row counts once it is stored in the hot tier.
#[must_use]
pub fn row_bytes(layouts: &Layouts, row: &Row) -> u64 {
    with_key(row_codec::encoded_bytes(layouts, row))
}

/// Returns the size of a row version of a USER table, or `None` if the version is not in the hot tier.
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

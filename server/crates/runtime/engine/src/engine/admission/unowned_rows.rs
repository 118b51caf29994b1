//! Limits the rows that an account adds without owning them: those of public STREAM tables, and those of SHARED tables without an
//! owner. No row records its writer, so each node counts the growth that it admits.

use kalam_model::{Scope, TableKind, TableWrite, Timestamp, UserId, WriteCommand};
use kalam_state::Error;
use kalam_state::usage_cache::retained::{Counted, unowned_bytes_max};
use kalam_state::usage_cache::{new_row, old_version};
use kalam_store::storage_usage::{
    charged_user, encoded_rows_bytes, hot_charge, hot_row_bytes, row_bytes,
};
use kalam_store::{Layouts, Slice};

use crate::engine::Engine;

/// The period after which the rows of SHARED tables stop counting, because another account may have deleted them.
const SHARED_PERIOD_MS: u64 = 30 * 86_400_000;

/// The bytes by which a write changes each of its shared tables, with the time until which they count.
pub(super) type Growth = Vec<(Timestamp, i64)>;

impl Engine {
    /// Counts the bytes that a write adds, or rejects it. Pass the result to [`settle_unowned`](Self::settle_unowned).
    pub(super) fn reserve_unowned(
        &self,
        user: &UserId,
        command: &WriteCommand,
    ) -> Result<Growth, Error> {
        let is_shared = |write: &&TableWrite| write.scope == Scope::Shared;
        let mut writes = command.writes.iter().filter(is_shared).peekable();
        let mut growth = Growth::new();
        if writes.peek().is_none() {
            return Ok(growth);
        }
        let Some(bytes_max) = self.quota_bytes_of(user)?.map(unowned_bytes_max) else {
            return Ok(growth);
        };
        let (catalog, now_ms) = (self.catalog(), Timestamp::now().unix_ms());
        for write in writes {
            if let Some(table) = catalog.table_by_number(write.table) {
                let ttl_ms = u64::from(table.def.options.ttl_seconds.unwrap_or(0).max(1)) * 1_000;
                let until_ms = match table.def.kind {
                    TableKind::Stream => (now_ms + ttl_ms).next_multiple_of(ttl_ms / 4),
                    _ => (now_ms + 1).next_multiple_of(SHARED_PERIOD_MS),
                };
                let bytes = self.unowned_growth(&table.layouts, write)?;
                growth.push((Timestamp::from_unix_ms(until_ms), bytes));
            }
        }
        let counts = &self.state.usage.retained;
        for &(until, bytes) in &growth {
            counts.add(user, Counted::UnownedRows, until, bytes.max(0));
        }
        if growth.iter().map(|(_, bytes)| bytes).sum::<i64>() > 0
            && self.unowned_bytes(user) > bytes_max
            && !self.is_retry(command)?
        {
            self.settle_unowned(user, growth, Outcome::NotWritten);
            let user = user.clone();
            return Err(Error::UnownedLimitExceeded { user, bytes_max });
        }
        Ok(growth)
    }

    /// Subtracts the bytes that a write has removed, or those that it has not added after all.
    pub(super) fn settle_unowned(&self, user: &UserId, growth: Growth, outcome: Outcome) {
        for (until, bytes) in growth {
            let change = match outcome {
                Outcome::Written => bytes.min(0),
                Outcome::NotWritten => -bytes.max(0),
            };
            (self.state.usage.retained).add(user, Counted::UnownedRows, until, change);
        }
    }

    #[must_use]
    pub fn unowned_bytes(&self, user: &UserId) -> u64 {
        self.state.usage.retained.bytes(user, Counted::UnownedRows)
    }

    fn unowned_growth(&self, layouts: &Layouts, write: &TableWrite) -> Result<i64, Error> {
        let table = layouts.current();
        let is_stream = table.kind == TableKind::Stream;
        let mut bytes = write.encoded_rows().map_or(0, encoded_rows_bytes) as i64;
        for row in write.mutations.iter().filter_map(new_row) {
            if is_stream || charged_user(table, &Scope::Shared, row).is_none() {
                bytes += row_bytes(layouts, row) as i64;
            }
        }
        let mut removed = write.mutations.iter().filter_map(old_version).peekable();
        if is_stream || removed.peek().is_none() {
            return Ok(bytes);
        }
        let (snapshot, slice) = (self.store.snapshot(), Slice::new(write.table, &write.scope));
        for (seq, cold_row) in removed {
            bytes -= match cold_row {
                Some(row) if charged_user(table, &Scope::Shared, row).is_some() => 0,
                Some(row) => row_bytes(layouts, row),
                None if table.options.on_purge.is_some()
                    && hot_charge(&snapshot, layouts, &Scope::Shared, seq)?.is_some() =>
                {
                    0
                }
                None => hot_row_bytes(&snapshot, &slice, seq)?.unwrap_or(0),
            } as i64;
        }
        Ok(bytes)
    }
}

#[derive(Clone, Copy)]
pub(super) enum Outcome {
    Written,
    NotWritten,
}

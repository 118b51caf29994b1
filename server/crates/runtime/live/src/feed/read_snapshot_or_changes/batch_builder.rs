//! Builds one batch of a load in seq order: the current rows, and the rows that the client must remove.

use std::collections::BTreeSet;

use kalam_link_core::Value;
use kalam_model::{AllowedValues, Restriction, Row, RowKey, SeqId, Timestamp};
use kalam_store::{Direction, Tombstone, key_encoding};

use super::{
    BATCH_BYTES, Interleaving, LoadBatch, LoadError, RemovedRow, RowLoader, Rows, ScanControl,
    TableSnapshot, change_reader,
};
use crate::feed::Feed;
use crate::feed::sent_rows::SentRows;

/// The maximum number of rows that one batch scans, whether or not they match. It bounds how long other jobs wait for a
/// thread.
const SCAN_ROWS_MAX: usize = 100_000;

/// The maximum number of deletes in one batch.
pub(crate) const DELETES_MAX: usize = 1_000;

/// The values that a query's filter lists for key columns, such as one conversation, by position in the key. An update never
/// changes a key, so a client has never had a row with other values and needs no delete for it.
pub(super) struct KeyFilter(Vec<(usize, BTreeSet<RowKey>)>);

impl KeyFilter {
    /// Returns the same lists as restrictions.
    pub(super) fn restrictions(feed: &Feed) -> Vec<Restriction> {
        let all = feed.restrictions();
        let lists = feed.table().def.key_indexes().filter_map(|column| {
            let allowed = AllowedValues::OneOf(Restriction::values(&all, column)?.to_vec());
            Some(Restriction { column, allowed })
        });
        lists.collect()
    }

    pub(super) fn of(feed: &Feed) -> Self {
        let restrictions = feed.restrictions();
        let lists = feed
            .table()
            .def
            .key_indexes()
            .enumerate()
            .filter_map(|(position, column)| {
                let values = Restriction::values(&restrictions, column)?.iter();
                Some((position, values.filter_map(Self::encode).collect()))
            });
        Self(lists.collect())
    }

    pub(super) fn allows_row(&self, feed: &Feed, row: &Row) -> bool {
        self.0.is_empty() || self.allows(&key_of(feed, row))
    }

    fn allows(&self, key: &[Value]) -> bool {
        self.0.iter().all(|(position, values)| {
            Self::encode(&key[*position]).is_none_or(|value| values.contains(&value))
        })
    }

    fn encode(value: &Value) -> Option<RowKey> {
        key_encoding::encode_key(&[value])
    }
}

/// A builder that merges the rows and tombstones of one batch by seq.
pub(super) struct BatchBuilder<'a> {
    feed: &'a Feed,
    sent_rows: &'a SentRows,
    key_filter: KeyFilter,
    now: Timestamp,
    interleaving: Interleaving,
    rows_max: usize,
    bytes: usize,
    batch: LoadBatch,
}

impl<'a> BatchBuilder<'a> {
    pub(super) fn new(
        feed: &'a Feed,
        sent_rows: &'a SentRows,
        rows_max: usize,
        interleaving: Interleaving,
        now: Timestamp,
    ) -> Self {
        Self {
            feed,
            sent_rows,
            key_filter: KeyFilter::of(feed),
            now,
            interleaving,
            rows_max,
            bytes: 0,
            batch: LoadBatch {
                removed: Vec::new(),
                rows: Vec::new(),
                last: None,
                more: false,
            },
        }
    }

    pub(super) fn build(
        mut self,
        load: &RowLoader,
        scan_control: &ScanControl<'_>,
    ) -> Result<LoadBatch, LoadError> {
        let is_last = self.fill(load, scan_control)?;
        self.batch.more = !is_last;
        Ok(self.batch)
    }

    /// Fills the batch. Returns true if it is the last one.
    fn fill(
        &mut self,
        load: &RowLoader,
        scan_control: &ScanControl<'_>,
    ) -> Result<bool, LoadError> {
        let after = load.progress.deletes_after.max(load.progress.rows_after);
        let tombstones = load.view.tombstones(
            self.feed,
            self.sent_rows,
            &self.key_filter,
            after,
            scan_control,
        )?;
        // Tombstones that did not fit belong to the next batch, and so do the rows after them.
        let horizon = if tombstones.len() == DELETES_MAX {
            tombstones.last().map(|tombstone| tombstone.seq)
        } else {
            None
        };
        let mut tombstones = self.last_of_each_key(tombstones).into_iter().peekable();
        let mut rows = Rows::open(self.feed, load, Direction::Forward, scan_control)?;
        let reads_hidden_rows = self.feed.can_hide_rows() && load.progress.follows_older_rows();
        let mut scanned = 0;
        while let Some((seq, row)) = rows.next()? {
            // A hidden row that the client never had must not even affect where the batch ends (I16).
            if reads_hidden_rows && !self.feed.is_visible(&row) && !self.client_may_have(seq, &row)
            {
                continue;
            }
            // The batch must be the same whether or not the load is narrowed by key, which hidden rows can decide (I16).
            if load.progress.follows_older_rows() && !self.key_filter.allows_row(self.feed, &row) {
                continue;
            }
            while let Some(tombstone) = tombstones.next_if(|tombstone| tombstone.seq < seq) {
                if !self.add_tombstone(load, tombstone)? {
                    return Ok(false);
                }
            }
            if horizon.is_some_and(|horizon| seq > horizon) || scanned == SCAN_ROWS_MAX {
                return Ok(false);
            }
            scanned += 1;
            if !self.add_row(load, seq, row)? {
                return Ok(false);
            }
        }
        for tombstone in tombstones {
            if !self.add_tombstone(load, tombstone)? {
                return Ok(false);
            }
        }
        Ok(horizon.is_none())
    }

    /// Keeps only the last tombstone of each key. Rows of a STREAM table are identified by seq, so all of their
    /// tombstones are kept.
    fn last_of_each_key(&self, mut tombstones: Vec<Tombstone>) -> Vec<Tombstone> {
        if self.feed.ttl_seconds().is_none() {
            let mut seen = BTreeSet::new();
            tombstones.reverse();
            tombstones.retain(|tombstone| seen.insert(tombstone.key.clone()));
            tombstones.reverse();
        }
        tombstones
    }

    fn client_may_have(&self, seq: SeqId, row: &Row) -> bool {
        !self.feed.can_hide_rows() || self.sent_rows.has_row(self.feed, seq, row)
    }

    /// Adds a row. Returns false if it belongs to the next batch.
    fn add_row(&mut self, load: &RowLoader, seq: SeqId, mut row: Row) -> Result<bool, LoadError> {
        if !self.feed.matches(&row, seq)? {
            // An older version of the row may have matched. Rows of a STREAM table have no older versions.
            if seq > load.progress.deletes_after
                && self.feed.ttl_seconds().is_none()
                && self.client_may_have(seq, &row)
            {
                return Ok(self.add_removed(seq, None, key_of(self.feed, &row)));
            }
            self.batch.last = Some(seq);
            return Ok(true);
        }
        if self.batch.rows.len() >= self.rows_max || self.bytes >= BATCH_BYTES {
            return Ok(false);
        }
        self.feed.shape.add_computed(&mut row, seq)?;
        self.bytes += row.memory_bytes();
        self.batch.rows.push((seq, row));
        self.batch.last = Some(seq);
        Ok(true)
    }

    /// Adds a tombstone. It is skipped if its key was inserted again, because that row is sent with its own seq.
    fn add_tombstone(&mut self, load: &RowLoader, tombstone: Tombstone) -> Result<bool, LoadError> {
        let types = self.feed.table().layouts.key_types();
        let is_stream = self.feed.ttl_seconds().is_some();
        let key = key_encoding::decode_key(&tombstone.key, &types)?;
        if !is_stream && load.view.has_key(self.feed, &tombstone.key, self.now)? {
            self.batch.last = Some(tombstone.seq);
            return Ok(true);
        }
        // A row that became hidden has no `old_seq`, and must look like one that was deleted (I16).
        let old_seq = (is_stream || !self.feed.can_hide_rows()).then_some(tombstone.old_seq);
        Ok(self.add_removed(tombstone.seq, old_seq, key))
    }

    /// Adds a removed row. Returns false if it belongs to the next batch.
    fn add_removed(&mut self, seq: SeqId, old_seq: Option<SeqId>, key: Vec<Value>) -> bool {
        let strict = self.interleaving == Interleaving::Strict;
        if self.batch.removed.len() >= DELETES_MAX || (strict && !self.batch.rows.is_empty()) {
            return false;
        }
        self.batch.removed.push(RemovedRow { seq, old_seq, key });
        self.batch.last = Some(seq);
        true
    }
}

impl TableSnapshot {
    /// Returns the first tombstones after a seq that the client may learn about. A system table has none.
    fn tombstones(
        &self,
        feed: &Feed,
        sent_rows: &SentRows,
        key_filter: &KeyFilter,
        mut after: SeqId,
        scan_control: &ScanControl<'_>,
    ) -> Result<Vec<Tombstone>, LoadError> {
        let Self::Stored(snapshot) = self else {
            return Ok(Vec::new());
        };
        let reader = change_reader(snapshot, feed, scan_control.now);
        if !feed.can_hide_rows() && key_filter.0.is_empty() {
            return Ok(reader.tombstones(after, DELETES_MAX)?);
        }
        let types = feed.table().layouts.key_types();
        let mut found = Vec::new();
        loop {
            let page = reader.tombstones(after, DELETES_MAX)?;
            let is_last = page.len() < DELETES_MAX;
            for tombstone in page {
                scan_control.count_row()?;
                after = tombstone.seq;
                if found.len() < DELETES_MAX
                    && (!feed.can_hide_rows() || sent_rows.has_deleted_row(feed, &tombstone))
                    && key_filter.allows(&key_encoding::decode_key(&tombstone.key, &types)?)
                {
                    found.push(tombstone);
                }
            }
            if is_last || found.len() == DELETES_MAX {
                return Ok(found);
            }
        }
    }

    fn has_key(&self, feed: &Feed, key: &RowKey, now: Timestamp) -> Result<bool, LoadError> {
        let Self::Stored(snapshot) = self else {
            return Ok(false);
        };
        Ok(change_reader(snapshot, feed, now).seq_of(key)?.is_some())
    }
}

/// Returns the values of a row's primary key.
fn key_of(feed: &Feed, row: &Row) -> Vec<Value> {
    feed.table()
        .def
        .key_indexes()
        .map(|index| row.0[index].clone())
        .collect()
}

//! Remembers which rows a subscription has sent, if policies read columns outside the primary key (I6, I16).
//!
//! A subscription that catches up from storage finds hidden rows and tombstones, but not their earlier versions. Storage
//! therefore cannot tell a row that the client must remove from a row that the client must not learn about.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};

use kalam_model::{ChangeKind, Row, RowKey, SeqId, Timestamp};
use kalam_store::{Tombstone, key_encoding};
use parking_lot::Mutex;

use super::read_snapshot_or_changes::LoadBatch;
use super::{Feed, ResultChange, RoutedChange};
use crate::ledger::MemoryCharge;

/// The maximum number of rows that one subscription remembers, which take about 10 MB. A subscription with more rows,
/// or whose account has no memory for them, resyncs instead of catching up.
const ROWS_MAX: usize = 500_000;
const ROW_BYTES: usize = 20;

/// The rows that a client has. The subscription's connection and its load jobs take turns in using them.
#[derive(Default)]
pub(crate) struct SentRows(Mutex<Option<Box<RowIds>>>);

/// The identities of rows: the seq in a STREAM table, and otherwise a hash of the primary key. The hash has a random
/// key, so a collision cannot be constructed.
#[derive(Default)]
struct RowIds {
    hasher: RandomState,
    ids: BTreeSet<u64>,
    charge: MemoryCharge,
}

impl SentRows {
    /// Starts recording, for a client that has no rows yet.
    pub(crate) fn start(&self, charge: MemoryCharge) {
        *self.0.lock() = Some(Box::new(RowIds {
            charge,
            ..RowIds::default()
        }));
    }

    pub(crate) fn stop(&self) {
        *self.0.lock() = None;
    }

    pub(crate) fn is_recording(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Returns whether the client has any version of a row.
    pub(crate) fn has_row(&self, feed: &Feed, seq: SeqId, row: &Row) -> bool {
        let known = self.0.lock();
        known
            .as_ref()
            .is_some_and(|known| known.ids.contains(&known.id_of_row(feed, seq, row)))
    }

    /// Returns whether the client has any version of a deleted row.
    pub(crate) fn has_deleted_row(&self, feed: &Feed, tombstone: &Tombstone) -> bool {
        self.0.lock().as_ref().is_some_and(|known| {
            let id = known.id(feed, tombstone.old_seq, Some(&tombstone.key));
            known.ids.contains(&id)
        })
    }

    /// Records a batch that is about to be sent.
    pub(crate) fn record_batch(&self, feed: &Feed, batch: &LoadBatch, now: Timestamp) {
        self.update(feed, now, |known| {
            for removed in &batch.removed {
                let key = key_encoding::encode_key(&Vec::from_iter(&removed.key));
                let id = known.id(feed, removed.old_seq.unwrap_or_default(), key.as_ref());
                known.ids.remove(&id);
            }
            for (seq, row) in &batch.rows {
                let id = known.id_of_row(feed, *seq, row);
                known.ids.insert(id);
            }
        });
    }

    /// Records a change that is about to be sent.
    pub(crate) fn record_change(&self, feed: &Feed, routed: &RoutedChange, now: Timestamp) {
        self.update(feed, now, |known| {
            match (&routed.change.kind, routed.effect) {
                (
                    ChangeKind::Insert { new } | ChangeKind::Update { new, .. },
                    ResultChange::Insert { .. },
                ) => {
                    let id = known.id_of_row(feed, routed.seq(), new);
                    known.ids.insert(id);
                }
                (
                    ChangeKind::Delete { old, old_seq } | ChangeKind::Update { old, old_seq, .. },
                    ResultChange::Delete { .. },
                ) => {
                    let id = known.id_of_row(feed, *old_seq, old);
                    known.ids.remove(&id);
                }
                // An update within the result keeps the row's key.
                _ => {}
            }
        });
    }

    fn update(&self, feed: &Feed, now: Timestamp, change: impl FnOnce(&mut RowIds)) {
        if !feed.can_hide_rows() {
            return;
        }
        let mut recorded = self.0.lock();
        let Some(known) = recorded.as_deref_mut() else {
            return;
        };
        change(known);
        // The client removes the expired rows of a STREAM table without a message.
        if let Some(floor) = feed.expired_below(now) {
            while known.ids.first().is_some_and(|oldest| *oldest < floor.0) {
                known.ids.pop_first();
            }
        }
        let rows = known.ids.len();
        if rows > ROWS_MAX || known.charge.try_resize(rows * ROW_BYTES).is_err() {
            *recorded = None;
        }
    }
}

impl RowIds {
    fn id_of_row(&self, feed: &Feed, seq: SeqId, row: &Row) -> u64 {
        self.id(feed, seq, feed.table().layouts.key_of(row).as_ref())
    }

    fn id(&self, feed: &Feed, seq: SeqId, key: Option<&RowKey>) -> u64 {
        if feed.ttl_seconds().is_some() {
            seq.0
        } else {
            self.hasher.hash_one(key)
        }
    }
}

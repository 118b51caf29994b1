//! Sends updates as deltas to the clients that request them. `kalam_link_core::codec` defines the message.
//!
//! The server does not keep the rows in a client's slots, but only their versions. A delta is computed from the two rows
//! that the `change` message would have had, so it reveals nothing further (I16).

use std::borrow::Borrow;
use std::sync::Arc;

use kalam_link_core::SubscriptionId;
use kalam_link_core::codec::{ChangeBody, DELTA_SLOTS, Frame, RowDelta};
use kalam_model::{Row, SeqId, Value};

use super::outbound_queue::Slot;

/// The size of the smallest JSON row that is worth a slot.
const ROW_BYTES_MIN: usize = 128;

/// Only a few slots hold rows above this size, which bounds the client's memory.
const LARGE_ROW_BYTES: usize = 1 << 20;
const LARGE_SLOTS_MAX: usize = 4;

/// One side of an update.
#[derive(Clone, Copy)]
pub(crate) struct RowVersion<'a> {
    pub(crate) row: &'a Row,
    pub(crate) seq: SeqId,
    /// A number that no other row version of the subscription has.
    pub(crate) id: u64,
}

impl<'a> RowVersion<'a> {
    /// Returns a version of a table's row, which its seq identifies.
    pub(crate) const fn stored(row: &'a Row, seq: SeqId) -> Self {
        Self {
            row,
            seq,
            id: seq.0,
        }
    }
}

/// A delta with the ids of its two row versions. All subscribers of a change share it.
#[derive(Debug)]
pub(crate) struct VersionedDelta {
    delta: RowDelta,
    old: u64,
    new: u64,
    is_large: bool,
}

impl VersionedDelta {
    /// Returns `None` if the update must be sent with whole rows. `encode` writes the `columns` of a row as JSON. It
    /// never sees the large values that the client already has, so an append costs one comparison and its suffix.
    pub(crate) fn between(
        old: RowVersion<'_>,
        new: RowVersion<'_>,
        seq: SeqId,
        columns: impl Iterator<Item = usize>,
        encode: impl Fn(&Row, SeqId) -> Frame,
    ) -> Option<Arc<Self>> {
        let mut old_rest = Row(vec![Value::Null; new.row.0.len()]);
        let mut new_rest = old_rest.clone();
        let mut omitted_bytes = 0;
        for at in columns {
            (old_rest.0[at], new_rest.0[at]) = match (&old.row.0[at], &new.row.0[at]) {
                (Value::Text(start), Value::Text(text)) if text.starts_with(start.as_str()) => {
                    omitted_bytes += start.len();
                    let suffix = text[start.len()..].to_owned();
                    (Value::Text(String::new()), Value::Text(suffix))
                }
                (before @ (Value::Json(_) | Value::Bytes(_)), after) if before == after => {
                    omitted_bytes += before.heap_bytes();
                    continue;
                }
                (before, after) => (before.clone(), after.clone()),
            };
        }
        let (old_rest, new_rest) = (encode(&old_rest, old.seq), encode(&new_rest, new.seq));
        let bytes = omitted_bytes + new_rest.len();
        if bytes < ROW_BYTES_MIN {
            return None;
        }
        Some(Arc::new(Self {
            delta: RowDelta::between(&old_rest, &new_rest, seq)?,
            old: old.id,
            new: new.id,
            is_large: bytes > LARGE_ROW_BYTES,
        }))
    }
}

/// The server's record of one client's slots.
#[derive(Default)]
pub(crate) struct DeltaSlots {
    pub(crate) is_requested: bool,
    /// The used slots, least recently used first.
    slots: Vec<UsedSlot>,
}

/// The record of one row that the client keeps.
struct UsedSlot {
    number: usize,
    /// The subscription and the row version. A resync renumbers the subscription, so its earlier rows no longer match.
    row: (Slot, u64),
    is_large: bool,
}

impl DeltaSlots {
    /// Encodes a change, as a delta if possible. The frames must be sent in the order of the calls.
    pub(crate) fn frame<Body: Borrow<ChangeBody>>(
        &mut self,
        (subscription, id): (Slot, &SubscriptionId),
        body: impl FnOnce() -> Body,
        more: bool,
        delta: impl FnOnce() -> Option<Arc<VersionedDelta>>,
    ) -> Frame {
        let Some(update) = self.is_requested.then(delta).flatten() else {
            return <Body as Borrow<ChangeBody>>::borrow(&body()).frame(id, more);
        };
        let large = self.slots.iter().filter(|slot| slot.is_large);
        let needs_large_slot = update.is_large && large.count() == LARGE_SLOTS_MAX;
        let is_usable = |slot: &UsedSlot| slot.is_large || !needs_large_slot;
        let has_old = |slot: &UsedSlot| is_usable(slot) && slot.row == (subscription, update.old);
        let known = self.slots.iter().position(has_old);
        let is_full = needs_large_slot || self.slots.len() == DELTA_SLOTS;
        let evicted = || self.slots.iter().position(is_usable).filter(|_| is_full);
        let slot = match known.or_else(evicted) {
            Some(at) => self.slots.remove(at).number,
            None => self.slots.len(),
        };
        self.slots.push(UsedSlot {
            number: slot,
            row: (subscription, update.new),
            is_large: update.is_large,
        });
        let body = known.is_none().then(body);
        let body = body.as_ref().map(<Body as Borrow<ChangeBody>>::borrow);
        let old = body.and_then(ChangeBody::old_row);
        update.delta.message(id, slot, old, more)
    }
}

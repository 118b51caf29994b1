//! Sends updates as deltas to the clients that request them. `kalam_link_core::codec` defines the message.
//!
//! The server does not keep the rows in a client's slots, but only their hashes. A delta is computed from the two rows
//! that the `change` message would have had, so it reveals nothing further (I16).

use std::hash::{BuildHasher as _, RandomState};
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};

use kalam_link_core::SubscriptionId;
use kalam_link_core::codec::{ChangeBody, DELTA_SLOTS, Frame, RowDelta};
use kalam_link_core::message::{Feature, Protocol, Serialization};

use super::encode_ack_and_window::change_frame;

/// The sizes of the JSON rows that are sent as deltas. A smaller row is not worth a slot, and the upper limit bounds the
/// client's memory.
const ROW_BYTES: RangeInclusive<usize> = 128..=1 << 20;

/// The hash function has a secret key, so that no user can write two rows with the same hash.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A delta with the hashes of its two rows. All subscribers of a change share it.
#[derive(Debug)]
pub(crate) struct HashedDelta {
    delta: RowDelta,
    old: u64,
    new: u64,
}

impl HashedDelta {
    /// Returns `None` if the change must be sent with whole rows.
    pub(crate) fn of(body: &ChangeBody) -> Option<Arc<Self>> {
        let (old, new, seq) = body
            .json_update()
            .filter(|(_, new, _)| ROW_BYTES.contains(&new.len()))?;
        Some(Arc::new(Self {
            delta: RowDelta::between(old, new, seq)?,
            old: HASHER.hash_one(old),
            new: HASHER.hash_one(new),
        }))
    }
}

/// The server's record of one client's slots.
#[derive(Default)]
pub(crate) struct DeltaSlots {
    pub(crate) is_requested: bool,
    /// The number of each used slot and the hash of its row, least recently used first.
    slots: Vec<(usize, u64)>,
}

impl DeltaSlots {
    /// Encodes a change, as a delta if possible. The frames must be sent in the order of the calls.
    pub(crate) fn frame(
        &mut self,
        protocol: &Protocol,
        id: &SubscriptionId,
        body: &ChangeBody,
        more: bool,
        delta: impl FnOnce(&ChangeBody) -> Option<Arc<HashedDelta>>,
    ) -> Frame {
        let is_enabled = self.is_requested && protocol.serialization == Serialization::Json;
        let Some(hashed) = is_enabled.then(|| delta(body)).flatten() else {
            return change_frame(protocol, id, body, more);
        };
        let known = self.slots.iter().position(|(_, row)| *row == hashed.old);
        let slot = match known {
            None if self.slots.len() < DELTA_SLOTS => self.slots.len(),
            known => self.slots.remove(known.unwrap_or(0)).0,
        };
        self.slots.push((slot, hashed.new));
        let old = match known {
            Some(_) => None,
            None => body.json_update().map(|(old, ..)| old),
        };
        Frame::Text(
            hashed
                .delta
                .message(id, slot, old, more && protocol.has(Feature::Commits)),
        )
    }
}

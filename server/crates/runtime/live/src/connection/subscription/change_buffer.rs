//! Buffers the changes of a subscription that is not live yet, within the limits of its connection and its account.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::feed::RoutedChange;
use crate::feed::outbound_queue::{ConnQueue, QueuedBytes};
use crate::ledger::{Memory, MemoryCharge};

/// The changes that are buffered until a subscription is live. It allocates only when used.
#[derive(Default)]
pub(super) struct ChangeBuffer(pub(super) Option<Box<BufferedChanges>>);

/// The contents of a [`ChangeBuffer`].
#[derive(Default)]
pub(super) struct BufferedChanges {
    pub(super) changes: VecDeque<Arc<RoutedChange>>,
    bytes: QueuedBytes,
    charge: MemoryCharge,
    /// Whether changes were dropped, and must be read from storage instead.
    pub(super) overflowed: bool,
}

impl ChangeBuffer {
    pub(super) fn push(&mut self, change: Arc<RoutedChange>, queue: &ConnQueue) {
        let buffered = self.0.get_or_insert_with(|| {
            Box::new(BufferedChanges {
                charge: queue.charge(Memory::Changes),
                ..BufferedChanges::default()
            })
        });
        if buffered.overflowed {
            return;
        }
        let Some(bytes) = queue.admit_change(buffered.changes.len(), buffered.bytes, &change)
        else {
            return self.overflow();
        };
        buffered.bytes = bytes;
        buffered.charge.resize(bytes.total());
        buffered.changes.push_back(change);
    }

    pub(super) fn overflow(&mut self) {
        **self.0.get_or_insert_default() = BufferedChanges {
            overflowed: true,
            ..BufferedChanges::default()
        };
    }
}

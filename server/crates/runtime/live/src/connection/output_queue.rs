//! The actions that wait for a connection's driver. Their frames count in the account's ledger until the client has read them.

use std::collections::VecDeque;
use std::ops::Deref;

use super::{Conn, Output, close};
use crate::ledger::{ConnectionCharge, Memory, MemoryCharge};

/// The size of the pending frames up to which a connection is never closed for its account's total.
const EXEMPT_BYTES: usize = 64 << 10;

/// The pending outputs of a connection, in order.
#[derive(Default)]
pub(super) struct OutputQueue {
    outputs: VecDeque<Output>,
    /// The size of the frames in `outputs`.
    bytes: usize,
    /// The size of the frames that the driver has taken, but not sent.
    taken_bytes: usize,
    charge: MemoryCharge,
}

impl OutputQueue {
    pub(super) fn push_back(&mut self, output: Output) {
        self.bytes += frame_bytes(&output);
        self.outputs.push_back(output);
    }

    pub(super) fn extend(&mut self, outputs: impl Iterator<Item = Output>) {
        outputs.for_each(|output| self.push_back(output));
    }

    /// Takes the next output. An empty queue keeps no capacity, because most sockets are idle.
    pub(super) fn pop_front(&mut self) -> Option<Output> {
        let output = self.outputs.pop_front()?;
        self.bytes -= frame_bytes(&output);
        if self.outputs.is_empty() {
            self.clear();
        }
        Some(output)
    }

    pub(super) fn clear(&mut self) {
        (self.outputs, self.bytes) = (VecDeque::new(), 0);
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    fn update_charge(&mut self) {
        self.charge.resize(self.bytes + self.taken_bytes);
    }
}

impl Deref for OutputQueue {
    type Target = VecDeque<Output>;

    fn deref(&self) -> &Self::Target {
        &self.outputs
    }
}

impl Conn {
    /// Counts the connection and everything that it holds in an account's ledger. Call it before the first
    /// subscription.
    pub fn charge_to(&mut self, charge: ConnectionCharge) {
        self.output.charge = MemoryCharge::new(Some(&charge.ledger), Memory::Frames);
        self.queue.charge_to(charge);
    }

    #[must_use]
    pub fn is_charged(&self) -> bool {
        self.queue.ledger().is_some()
    }

    /// Reports the size of the frames that the driver has taken, but not sent.
    pub fn record_unsent(&mut self, bytes: usize) {
        self.output.taken_bytes = bytes;
        self.output.update_charge();
    }

    /// Closes the connection instead of adding to the frames that its account does not read. The client then resumes (I6).
    pub(super) fn close_if_flooded(&mut self) {
        if self.output.bytes <= EXEMPT_BYTES {
            return;
        }
        self.output.update_charge();
        if (self.queue.ledger()).is_some_and(|ledger| ledger.is_flooded()) {
            self.output.clear();
            let reason = "the account's unread changes exceed its limit on live query memory";
            self.close(close::TRY_AGAIN_LATER, reason);
        }
    }
}

fn frame_bytes(output: &Output) -> usize {
    match output {
        Output::Send(frame) => frame.len(),
        _ => 0,
    }
}

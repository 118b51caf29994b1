//! The queue of outgoing frames. Several frames are sent with one vectored write, and each is freed once it has been
//! sent.

use std::collections::VecDeque;
use std::io::IoSlice;

use kalam_executor::ResponseReservation;

use super::frames::{FrameKind, HEADER_BYTES_MAX, header};

/// Maximum number of slices in one vectored write. Each frame takes two: header and payload.
pub(super) const SLICES_MAX: usize = 64;

/// The frames that have not been sent completely.
#[derive(Default)]
pub(super) struct SendQueue {
    frames: VecDeque<Outgoing>,
    /// The number of bytes of the first frame that have been sent.
    sent: usize,
    /// The total number of unsent bytes.
    bytes: usize,
    /// The size of the frames that have memory guards.
    guarded_bytes: usize,
}

/// A queued frame.
struct Outgoing {
    header: [u8; HEADER_BYTES_MAX],
    header_bytes: u8,
    payload: Vec<u8>,
    /// The guards that count a query result against `limits.unsent_answers_bytes`.
    unsent: Vec<ResponseReservation>,
}

impl Outgoing {
    fn header(&self) -> &[u8] {
        &self.header[..usize::from(self.header_bytes)]
    }

    fn len(&self) -> usize {
        self.header().len() + self.payload.len()
    }
}

impl SendQueue {
    pub(super) fn push(&mut self, kind: FrameKind, payload: Vec<u8>) {
        let (header, header_bytes) = header(kind, payload.len());
        let frame = Outgoing {
            header,
            header_bytes: u8::try_from(header_bytes).expect("a frame header has only a few bytes"),
            payload,
            unsent: Vec::new(),
        };
        self.bytes += frame.len();
        self.frames.push_back(frame);
    }

    /// Attaches memory guards to the last frame, so that they are released when it has been sent. Waiting for an empty
    /// send queue would not work, because later frames may keep it from ever being empty.
    pub(super) fn attach_guards(&mut self, unsent: Vec<ResponseReservation>) {
        if let Some(last) = self.frames.back_mut() {
            if last.unsent.is_empty() && !unsent.is_empty() {
                self.guarded_bytes += last.len();
            }
            last.unsent.extend(unsent);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Returns the number of unsent bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of unsent bytes that no memory guard counts.
    pub(super) fn unguarded_bytes(&self) -> usize {
        self.bytes.saturating_sub(self.guarded_bytes)
    }

    /// Fills `slices` for the next vectored write, and returns how many it filled.
    pub(super) fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>; SLICES_MAX]) -> usize {
        let mut count = 0;
        let mut skip = self.sent;
        let pieces = self
            .frames
            .iter()
            .take(SLICES_MAX / 2)
            .flat_map(|frame| [frame.header(), frame.payload.as_slice()]);
        for piece in pieces {
            let rest = &piece[skip.min(piece.len())..];
            skip -= piece.len() - rest.len();
            if !rest.is_empty() {
                slices[count] = IoSlice::new(rest);
                count += 1;
            }
        }
        count
    }

    /// Records that `bytes` more bytes have been sent.
    pub(super) fn advance(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.sent += bytes;
        while let Some(first) = self.frames.front()
            && self.sent >= first.len()
        {
            self.sent -= first.len();
            if !first.unsent.is_empty() {
                self.guarded_bytes -= first.len();
            }
            self.frames.pop_front();
        }
        if self.frames.is_empty() {
            self.frames = VecDeque::new();
        }
    }
}

#[cfg(test)]
mod tests;

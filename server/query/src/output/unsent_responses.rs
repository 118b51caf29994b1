//! Limits the memory of responses that clients have not read yet.
//!
//! A query releases its memory when it finishes, but its response stays in memory until the client has read it, which
//! may never happen. Responses therefore have a separate budget, so that a slow reader cannot prevent others from
//! running queries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::Error;

/// The largest response that is not counted. Such responses use no more memory than the client's connection itself.
const UNCOUNTED_BYTES_MAX: u64 = 1 << 10;

/// The size from which a response may only use three quarters of the budget. The rest is reserved for smaller
/// responses.
const LARGE_BYTES: u64 = 64 << 10;

/// The server-wide memory budget for unsent responses.
pub(crate) struct UnsentResponses {
    bytes: Arc<AtomicU64>,
    bytes_max: u64,
}

/// One response's share of the budget, which is released on drop.
#[derive(Debug)]
pub struct ResponseReservation {
    all: Arc<AtomicU64>,
    bytes: u64,
}

impl Drop for ResponseReservation {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl UnsentResponses {
    pub fn new(bytes_max: u64) -> Self {
        Self {
            bytes: Arc::default(),
            bytes_max,
        }
    }

    /// Reserves memory for a response, or fails if the budget is exhausted. Returns `None` if the response is too small
    /// to count. A response of any size is accepted while no other response is waiting.
    pub fn try_reserve(&self, bytes: usize) -> Result<Option<ResponseReservation>, Error> {
        let bytes = bytes as u64;
        if bytes <= UNCOUNTED_BYTES_MAX {
            return Ok(None);
        }
        let bytes_max = if bytes < LARGE_BYTES {
            self.bytes_max
        } else {
            self.bytes_max / 4 * 3
        };
        let add_if_fits = |waiting: u64| {
            let all = waiting + bytes;
            (waiting == 0 || all <= bytes_max).then_some(all)
        };
        self.bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add_if_fits)
            .map_err(|_| Error::UnsentResponses {
                bytes_max: self.bytes_max,
            })?;
        Ok(Some(self.reservation(bytes)))
    }

    /// Reserves memory even if the budget is exhausted, for a response that reports work that is already done.
    pub fn reserve(&self, bytes: usize) -> Option<ResponseReservation> {
        let bytes = bytes as u64;
        (bytes > UNCOUNTED_BYTES_MAX).then(|| {
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
            self.reservation(bytes)
        })
    }

    fn reservation(&self, bytes: u64) -> ResponseReservation {
        ResponseReservation {
            all: Arc::clone(&self.bytes),
            bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_counted_until_they_are_dropped() {
        let responses = UnsentResponses::new(1 << 20);
        let large = responses.try_reserve(700 << 10).unwrap();
        assert!(
            responses.try_reserve(100 << 10).is_err(),
            "part of the budget is reserved for small responses"
        );
        let small = responses.try_reserve(50 << 10).unwrap();
        assert!(small.is_some());
        let done = responses.reserve(400 << 10);
        assert!(responses.try_reserve(2 << 10).is_err());
        assert!(responses.try_reserve(1 << 10).unwrap().is_none());
        drop((large, done));
        assert!(responses.try_reserve(100 << 10).is_ok());
        drop(small);
        assert_eq!(responses.bytes.load(Ordering::Relaxed), 0);
        assert!(
            responses.try_reserve(2 << 20).is_ok(),
            "a response of any size is accepted while no other is waiting"
        );
    }
}

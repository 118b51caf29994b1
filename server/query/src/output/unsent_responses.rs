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
pub(crate) struct UnsentAnswers {
    bytes: Arc<AtomicU64>,
    bytes_max: u64,
}

/// One response's share of the budget, which is released on drop.
#[derive(Debug)]
pub struct Unsent {
    all: Arc<AtomicU64>,
    bytes: u64,
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl UnsentAnswers {
    pub fn new(bytes_max: u64) -> Self {
        Self {
            bytes: Arc::default(),
            bytes_max,
        }
    }

    /// Reserves memory for a response, or fails if the budget is exhausted. Returns `None` if the response is too small
    /// to count. A response of any size is accepted while no other response is waiting.
    pub fn admit(&self, bytes: usize) -> Result<Option<Unsent>, Error> {
        let bytes = bytes as u64;
        if bytes <= UNCOUNTED_BYTES_MAX {
            return Ok(None);
        }
        let bytes_max = if bytes < LARGE_BYTES {
            self.bytes_max
        } else {
            self.bytes_max / 4 * 3
        };
        let with_it = |waiting: u64| {
            let all = waiting + bytes;
            (waiting == 0 || all <= bytes_max).then_some(all)
        };
        self.bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, with_it)
            .map_err(|_| Error::UnsentAnswers {
                bytes_max: self.bytes_max,
            })?;
        Ok(Some(self.unsent(bytes)))
    }

    /// Reserves memory even if the budget is exhausted, for a response that reports work that is already done.
    pub fn count(&self, bytes: usize) -> Option<Unsent> {
        let bytes = bytes as u64;
        (bytes > UNCOUNTED_BYTES_MAX).then(|| {
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
            self.unsent(bytes)
        })
    }

    fn unsent(&self, bytes: u64) -> Unsent {
        Unsent {
            all: Arc::clone(&self.bytes),
            bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_counted_until_they_are_dropped() {
        let answers = UnsentAnswers::new(1 << 20);
        let large = answers.admit(700 << 10).unwrap();
        assert!(
            answers.admit(100 << 10).is_err(),
            "part of the budget is reserved for small responses"
        );
        let small = answers.admit(50 << 10).unwrap();
        assert!(small.is_some());
        let done = answers.count(400 << 10);
        assert!(answers.admit(2 << 10).is_err());
        assert!(answers.admit(1 << 10).unwrap().is_none());
        drop((large, done));
        assert!(answers.admit(100 << 10).is_ok());
        drop(small);
        assert_eq!(answers.bytes.load(Ordering::Relaxed), 0);
        assert!(
            answers.admit(2 << 20).is_ok(),
            "one alone may have any size"
        );
    }
}

//! Memory of answers, from when they are made until their clients have taken them.
//!
//! A query gives its memory back when it ends. Its answer stays for as long as the client takes to read it, which may be
//! for ever; so answers have a budget of their own, and whoever reads slowly keeps nobody from running queries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::Error;

/// Answers up to this size are not counted: as many as a client can have at once are no more than its connection.
const UNCOUNTED_BYTES_MAX: u64 = 1 << 10;

/// Answers from this size on leave a quarter of the memory to smaller ones.
const LARGE_BYTES: u64 = 64 << 10;

/// The budget.
pub(crate) struct UnsentAnswers {
    bytes: Arc<AtomicU64>,
    bytes_max: u64,
}

/// What one answer has of the budget, until it is dropped.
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

    /// Counts an answer if there is room for it; `None` if it is too small to count. Where nothing else waits there is
    /// room for any.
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

    /// Counts an answer whether there is room or not: what it tells has been done.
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
        assert!(answers.admit(100 << 10).is_err(), "large ones leave room");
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

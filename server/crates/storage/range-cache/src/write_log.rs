//! The recent writes to the key spaces of one shard. They show whether a run that a reader has built is still current.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use crate::map_key::KeyHead;

/// The number of finished writes that are remembered. A snapshot that predates a forgotten write cannot fill the cache.
const WRITES_MAX: usize = 128;

/// The sequence number of a write whose commit has not finished.
const PENDING: u64 = u64::MAX;

struct Write {
    /// The hash of the key space, or `None` for any space.
    space: Option<u32>,
    keys: RangeInclusive<KeyHead>,
    /// The write is in all snapshots from this sequence number on.
    sequence: u64,
}

/// A log of writes, which are numbered from 0.
#[derive(Default)]
pub(crate) struct WriteLog {
    writes: VecDeque<Write>,
    forgotten_count: usize,
    forgotten_sequence: u64,
}

impl WriteLog {
    pub const ALL_KEYS: RangeInclusive<KeyHead> = KeyHead::MIN..=KeyHead::MAX;

    /// Adds pending writes, and returns their numbers.
    pub fn begin(
        &mut self,
        space: Option<u32>,
        keys: impl IntoIterator<Item = RangeInclusive<KeyHead>>,
    ) -> Range<usize> {
        let (first, sequence) = (self.forgotten_count + self.writes.len(), PENDING);
        self.writes.extend(keys.into_iter().map(|keys| Write {
            space,
            keys,
            sequence,
        }));
        first..self.forgotten_count + self.writes.len()
    }

    pub fn finish(&mut self, numbers: Range<usize>, sequence: u64) {
        for number in numbers {
            self.writes[number - self.forgotten_count].sequence = sequence;
        }
        while self.writes.len() > WRITES_MAX
            && let Some(oldest) = self.writes.pop_front_if(|own| own.sequence != PENDING)
        {
            self.forgotten_count += 1;
            self.forgotten_sequence = self.forgotten_sequence.max(oldest.sequence);
        }
        if self.writes.capacity() > 4 * self.writes.len().max(WRITES_MAX) {
            self.writes.shrink_to(2 * WRITES_MAX);
        }
    }

    /// Returns a sequence number after which no key in a range has changed. No snapshot has reached it if a write is pending.
    pub fn last_write(&self, space: u32, keys: Range<&[u8]>) -> u64 {
        let (start, end) = (KeyHead::new(keys.start), KeyHead::new(keys.end));
        let overlapping = self.writes.iter().filter(|write| {
            write.space.is_none_or(|own| own == space)
                && *write.keys.start() <= end
                && start <= *write.keys.end()
        });
        overlapping.fold(self.forgotten_sequence, |last, own| last.max(own.sequence))
    }

    /// Makes each write stand for all keys, because keys are user data.
    pub fn erase_keys(&mut self) {
        // A new buffer, because the unused part of the old one still has the keys of forgotten writes.
        self.writes = VecDeque::from_iter(self.writes.iter().map(|write| Write {
            space: None,
            keys: Self::ALL_KEYS,
            sequence: write.sequence,
        }));
    }
}

//! The ranges of sequence numbers that a scan reads, and which partition reads which.
//!
//! Sequence numbers follow the time, and rows do not: a busy hour lies in one range. So no partition has ranges of its own;
//! each takes the next one when it is done with its last.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kalam_model::SeqRange;
use kalam_store::{Direction, Error, SliceReader, Wanted};

/// Ranges of hot rows for each partition, if all have as many rows.
const RANGES: u64 = 8;

/// What the partitions of one execution have still to read. A clone shares it.
#[derive(Clone)]
pub(super) struct Ranges {
    all: Arc<[SeqRange]>,
    taken: Arc<AtomicUsize>,
}

impl Ranges {
    pub fn one(range: SeqRange) -> Self {
        Self::new(Arc::new([range]))
    }

    fn new(all: Arc<[SeqRange]>) -> Self {
        Self {
            all,
            taken: Arc::default(),
        }
    }

    /// Ranges for `count` partitions that together have every row of the slice in `range`; `None` if there are too few
    /// rows to part.
    pub fn parted(
        reader: &SliceReader,
        wanted: &Wanted,
        range: SeqRange,
        count: usize,
    ) -> Result<Option<Self>, Error> {
        let ranges = reader.parts(wanted, range, RANGES * count as u64)?;
        Ok((ranges.len() > 1).then(|| Self::new(ranges.into())))
    }

    /// The same for another execution.
    pub fn anew(&self) -> Self {
        Self::new(Arc::clone(&self.all))
    }

    /// The next range that no partition has.
    pub fn take(&self, direction: Direction) -> Option<SeqRange> {
        // Counts on beyond the end, once for each partition.
        let index = self.taken.fetch_add(1, Ordering::Relaxed);
        let index = match direction {
            Direction::Forward => index,
            Direction::Reverse => self.all.len().checked_sub(index + 1)?,
        };
        self.all.get(index).copied()
    }
}

#[cfg(test)]
mod tests {
    use kalam_model::SeqId;

    use super::*;

    fn range(first: u64, last: u64) -> SeqRange {
        SeqRange {
            first: SeqId(first),
            last: SeqId(last),
        }
    }

    #[test]
    fn partitions_share_and_executions_do_not() {
        let parts = [range(1, 2), range(3, 4), range(5, 6)];
        for direction in [Direction::Forward, Direction::Reverse] {
            let mut wanted = parts.map(Some);
            if direction == Direction::Reverse {
                wanted.reverse();
            }
            let ranges = Ranges::new(Arc::new(parts));
            for execution in [ranges.clone(), ranges.anew()] {
                let other = execution.clone();
                assert_eq!(execution.take(direction), wanted[0]);
                assert_eq!(other.take(direction), wanted[1]);
                assert_eq!(execution.take(direction), wanted[2]);
                assert_eq!(other.take(direction), None);
                assert_eq!(execution.take(direction), None);
            }
        }
    }
}

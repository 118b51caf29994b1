//! Distributes the sequence number ranges of a scan among its partitions.
//!
//! Sequence numbers follow the clock, so rows are unevenly spread over them: a busy hour may fall into a single range.
//! Ranges are therefore not assigned in advance. Each partition takes the next range when it finishes its current one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kalam_model::SeqRange;
use kalam_store::{Direction, Error, ScanRequest, SliceReader};

/// The number of hot tier ranges per partition, if all ranges hold the same number of rows.
const RANGES: u64 = 8;

/// The queue of ranges that the partitions of one execution still have to read. Clones share the queue.
#[derive(Clone)]
pub(super) struct RangeQueue {
    all: Arc<[SeqRange]>,
    taken: Arc<AtomicUsize>,
}

impl RangeQueue {
    pub fn one(range: SeqRange) -> Self {
        Self::new(Arc::new([range]))
    }

    fn new(all: Arc<[SeqRange]>) -> Self {
        Self {
            all,
            taken: Arc::default(),
        }
    }

    /// Splits `range` for `count` partitions, so that the parts together cover all of the slice's rows in it. Returns
    /// `None` if there are too few rows to split.
    pub fn split(
        reader: &SliceReader,
        wanted: &ScanRequest,
        range: SeqRange,
        count: usize,
    ) -> Result<Option<Self>, Error> {
        let ranges = reader.parts(wanted, range, RANGES * count as u64)?;
        Ok((ranges.len() > 1).then(|| Self::new(ranges.into())))
    }

    /// Returns a new queue with all ranges, for another execution.
    pub fn restarted(&self) -> Self {
        Self::new(Arc::clone(&self.all))
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns a new queue with only the range at this position of the scan order.
    pub fn only(&self, index: usize, direction: Direction) -> Self {
        Self::new(self.get(index, direction).into_iter().collect())
    }

    /// Takes the next range that no partition has taken yet.
    pub fn take(&self, direction: Direction) -> Option<SeqRange> {
        // The counter runs past the end, once for each partition.
        self.get(self.taken.fetch_add(1, Ordering::Relaxed), direction)
    }

    fn get(&self, index: usize, direction: Direction) -> Option<SeqRange> {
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
    fn partitions_share_a_queue_and_executions_do_not() {
        let parts = [range(1, 2), range(3, 4), range(5, 6)];
        for direction in [Direction::Forward, Direction::Reverse] {
            let mut wanted = parts.map(Some);
            if direction == Direction::Reverse {
                wanted.reverse();
            }
            let ranges = RangeQueue::new(Arc::new(parts));
            for execution in [ranges.clone(), ranges.restarted()] {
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

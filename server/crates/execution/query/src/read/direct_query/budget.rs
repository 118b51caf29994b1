//! Limits the work and the memory of a whole direct read.
//!
//! A short read runs on a thread that all requests share, so it falls back when it has done a few milliseconds of work. A
//! long run yields instead, and reserves its memory from the query memory.

use std::time::{Duration, Instant};

use kalam_direct_read::BoundQuery;
use kalam_query_runtime::OutputMemory;
use kalam_store::LISTED_ROWS_MAX;

use super::Fallback;

/// The total size of the rows that a short read fetches and joins.
pub(super) const BYTES_MAX: usize = 16 << 20;

/// The steps that nested loops may take, for each row that a query may read.
const STEPS_PER_ROW: usize = 2;

/// The cost of running a subquery or an index lookup for one row. Joining two rows costs one step.
const PROBE_STEPS: usize = 4;

/// The number of rows that a long run processes between two checkpoints.
pub(super) const LONG_BATCH_ROWS: usize = 1_024;

/// The time for which a long run keeps its thread.
const TIME_SLICE: Duration = Duration::from_millis(10);

/// The unit in which a long run reserves memory, so that most checkpoints take no lock.
const RESERVATION_BYTES: usize = 64 << 10;

/// The work that a direct read has done, and its limits.
pub(super) struct Budget<'a> {
    rows_max: usize,
    /// The number of rows read from all tables.
    rows_read: usize,
    /// The budget for work that repeats for each row, whether or not it reads more rows. `None` for a simple query, whose
    /// work is proportional to the rows that it reads, and for a run without a row limit.
    steps_left: Option<usize>,
    bytes_max: usize,
    /// The memory of the working rows. Only a long run subtracts the rows that it drops.
    working_bytes: usize,
    /// The memory of the rows that are kept until the end of the statement.
    kept_bytes: usize,
    long_run: Option<LongRun<'a>>,
}

struct LongRun<'a> {
    memory: &'a OutputMemory,
    reserved_bytes: usize,
    resumed_at: Instant,
}

impl<'a> Budget<'a> {
    pub fn short(rows_max: usize, is_simple: bool) -> Self {
        Self {
            rows_max,
            rows_read: 0,
            steps_left: (rows_max.checked_mul(STEPS_PER_ROW)).filter(|_| !is_simple),
            bytes_max: BYTES_MAX,
            working_bytes: 0,
            kept_bytes: 0,
            long_run: None,
        }
    }

    /// Creates the budget of a long run. `rows_max` is `usize::MAX` for no limit.
    pub fn long(rows_max: usize, bytes_max: usize, memory: &'a OutputMemory) -> Self {
        let long_run = LongRun {
            memory,
            reserved_bytes: 0,
            resumed_at: Instant::now(),
        };
        Self {
            bytes_max,
            long_run: Some(long_run),
            ..Self::short(rows_max, false)
        }
    }

    /// Returns whether the query has no planner to fall back to, and so must scan whatever it cannot look up.
    pub const fn is_unlimited(&self) -> bool {
        self.rows_max == usize::MAX
    }

    pub const fn rows_max(&self) -> usize {
        self.rows_max
    }

    pub const fn rows_read(&self) -> usize {
        self.rows_read
    }

    /// Returns the number of rows that a key or an index may list.
    pub const fn listed_rows_max(&self) -> usize {
        if self.is_unlimited() {
            LISTED_ROWS_MAX
        } else {
            self.rows_max - self.rows_read
        }
    }

    /// Returns the number of rows to read in one step.
    pub const fn batch_rows_max(&self) -> usize {
        if self.long_run.is_some() {
            LONG_BATCH_ROWS
        } else {
            usize::MAX
        }
    }

    pub const fn bytes_left(&self) -> usize {
        self.bytes_max - self.working_bytes - self.kept_bytes
    }

    pub const fn working_bytes(&self) -> usize {
        self.working_bytes
    }

    pub fn spend(&mut self, rows: usize, bytes: usize) -> Result<(), Fallback> {
        self.rows_read += rows;
        if self.rows_read > self.rows_max {
            return Err(Fallback::TooManyRows);
        }
        if bytes > self.bytes_left() {
            return Err(Fallback::TooManyBytes);
        }
        self.working_bytes += bytes;
        Ok(())
    }

    /// Spends memory on rows that are kept until the end of the statement.
    pub fn keep(&mut self, bytes: usize) -> Result<(), Fallback> {
        let before = self.working_bytes;
        self.spend(0, bytes).map(|()| self.keep_since(before))
    }

    /// Keeps the memory that has been spent since the working rows had `working_bytes`.
    pub const fn keep_since(&mut self, working_bytes: usize) {
        self.kept_bytes += self.working_bytes - working_bytes;
        self.working_bytes = working_bytes;
    }

    /// In a long run, sets the memory of the working rows, after some of them have been dropped or have grown.
    pub fn recount(&mut self, working_bytes: impl FnOnce() -> usize) -> Result<(), Fallback> {
        if self.long_run.is_none() {
            return Ok(());
        }
        self.working_bytes = 0;
        self.spend(0, working_bytes())
    }

    /// Pays for a batch of probes in advance, so that too large a batch falls back without wasting any work.
    pub fn probe(&mut self, count: usize) -> Result<(), Fallback> {
        self.spend_steps(count * PROBE_STEPS)
    }

    pub const fn counts_steps(&self) -> bool {
        self.steps_left.is_some()
    }

    pub fn spend_steps(&mut self, steps: usize) -> Result<(), Fallback> {
        match &mut self.steps_left {
            Some(left) if *left < steps => return Err(Fallback::TooManyLookups),
            Some(left) => *left -= steps,
            None => {}
        }
        Ok(())
    }

    /// In a long run, reserves the memory that is in use, and lets other queries run.
    pub async fn checkpoint(&mut self, query: &mut BoundQuery<'_>) -> Result<(), Fallback> {
        let Some(run) = &mut self.long_run else {
            return Ok(());
        };
        query.renew_budget();
        let bytes = (self.working_bytes + self.kept_bytes).next_multiple_of(RESERVATION_BYTES);
        if bytes != run.reserved_bytes {
            run.memory
                .try_resize(bytes)
                .map_err(|_| Fallback::TooManyBytes)?;
            run.reserved_bytes = bytes;
        }
        if run.resumed_at.elapsed() > TIME_SLICE {
            tokio::task::yield_now().await;
            run.resumed_at = Instant::now();
        }
        Ok(())
    }
}

//! Decides which slices are due for an automatic flush under their table's `FLUSH_POLICY`.
//!
//! Commits report which slices grew. After a restart or a policy change, one sweep over the table finds the others. An
//! idle user with few rows needs no entry here, no timer and no file.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use kalam_model::{FlushPolicy, Scope, SeqId, SeqRange, TableNumber, Timestamp};
use kalam_state::{Catalog, SLICES_MAX, SliceName};
use kalam_store::cold_tier::{self, HotRun};
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::{Error, Slice, Snapshot};

use super::segment_plan::SEGMENT_ROWS_MAX;

/// The minimum number of rows for which age alone flushes a user's slice. A smaller slice takes less disk space in
/// RocksDB than as a directory with two files.
const AGED_ROWS_MIN: u64 = 1_000;

/// The minimum row count that is cached. Smaller slices are counted again when they grow.
const CACHED_ROWS_MIN: u64 = 32;

/// Returns when a slice with these hot rows is due, in Unix milliseconds. Returns `None` if only more rows can make it
/// due.
fn due_ms(policy: FlushPolicy, scope: &Scope, rows: u64, oldest: SeqId) -> Option<u64> {
    if policy.rows.is_some_and(|wanted| rows >= wanted) {
        return Some(0);
    }
    let seconds = policy
        .interval_s
        .filter(|_| *scope == Scope::Shared || rows >= AGED_ROWS_MIN)?;
    Some(
        oldest
            .unix_ms()
            .saturating_add(seconds.saturating_mul(1_000)),
    )
}

/// Returns the row count above which further rows do not change when a slice is due.
fn rows_that_matter(policy: FlushPolicy) -> u64 {
    policy.rows.unwrap_or(0).max(AGED_ROWS_MIN)
}

/// Bounds on a slice's hot rows: there are at most `rows`, and none is older than `oldest`.
#[derive(Clone, Copy)]
struct HotRowEstimate {
    rows: u64,
    oldest: SeqId,
}

/// The schedule of automatic flushes.
#[derive(Default)]
pub(super) struct FlushScheduler {
    policies: BTreeMap<TableNumber, FlushPolicy>,
    estimates: HashMap<SliceName, HotRowEstimate>,
    /// The time at which to check each slice again, in Unix milliseconds. It is never later than the slice is due.
    timers: BTreeSet<(u64, SliceName)>,
    /// The time at which to sweep each table that has slices which are or will be due but have no timer.
    later_sweeps: BTreeMap<TableNumber, u64>,
    sweeps: VecDeque<SliceLister>,
}

impl FlushScheduler {
    /// Loads the flush policies from the catalog, and sweeps each table whose policy changed.
    pub fn update_policies(&mut self, catalog: &Catalog) {
        let policies = catalog
            .tables()
            .filter_map(|table| Some((table.def.number, table.def.options.flush_policy?)));
        let before = std::mem::replace(&mut self.policies, policies.collect());
        for (table, policy) in self.policies.clone() {
            if before.get(&table) != Some(&policy) {
                self.sweep(table);
            }
        }
    }

    /// Queues a sweep of the table. A sweep in progress does not count, because it may have passed the slices of
    /// interest.
    pub fn sweep(&mut self, table: TableNumber) {
        self.estimates.retain(|slice, _| slice.0 != table);
        let is_waiting = self
            .sweeps
            .iter()
            .skip(1)
            .any(|sweep| sweep.table() == table);
        if !is_waiting {
            self.sweeps
                .push_back(SliceLister::new(table, SlicesWith::HotRows));
        }
    }

    pub fn sweep_at(&mut self, table: TableNumber, at_ms: u64) {
        let sweep_ms = self.later_sweeps.entry(table).or_insert(at_ms);
        *sweep_ms = at_ms.min(*sweep_ms);
    }

    pub fn is_sweeping(&self) -> bool {
        !self.sweeps.is_empty()
    }

    /// Sets the timers for the next page of slices in the current sweep.
    pub fn continue_sweep(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        let Some(sweep) = self.sweeps.front_mut() else {
            return Ok(());
        };
        let table = sweep.table();
        let page = match self.policies.get(&table) {
            Some(policy) => sweep.count_page(snapshot, rows_that_matter(*policy))?,
            None => Vec::new(),
        };
        if page.is_empty() {
            tracing::debug!(
                table = table.0,
                "finished checking the slices of a table against its flush policy"
            );
            self.sweeps.pop_front();
        }
        for found in page {
            self.set_timer(
                (table, found.scope),
                HotRowEstimate {
                    rows: found.count,
                    oldest: found.first,
                },
            );
        }
        Ok(())
    }

    pub fn record_growth(&mut self, slice: SliceName, rows: u64) {
        match self.estimates.get_mut(&slice) {
            Some(estimate) => {
                estimate.rows += rows;
                let estimate = *estimate;
                self.set_timer(slice, estimate);
            }
            None => self.check_at(0, slice),
        }
    }

    /// Clears the cached row counts, to free the memory of slices that have become idle.
    pub fn clear_estimates(&mut self) {
        self.estimates = HashMap::new();
    }

    pub fn next_ms(&self) -> Option<u64> {
        self.timers
            .first()
            .map(|(at_ms, _)| *at_ms)
            .into_iter()
            .chain(self.later_sweeps.values().copied())
            .min()
    }

    /// Returns the next slice whose timer has fired. It is not necessarily due.
    pub fn take_candidate(&mut self, now: Timestamp) -> Option<SliceName> {
        for (table, _) in Vec::from_iter(
            self.later_sweeps
                .extract_if(.., |_, at_ms| *at_ms <= now.unix_ms()),
        ) {
            self.sweep(table);
        }
        self.timers
            .first()
            .filter(|(at_ms, _)| *at_ms <= now.unix_ms())?;
        self.timers.pop_first().map(|(_, slice)| slice)
    }

    /// Returns the seq up to which a slice must be flushed, if it is due. The newest tenth of its rows stays, so that
    /// the most recent page is still in the hot tier.
    pub fn flush_limit(
        &mut self,
        snapshot: &Snapshot,
        name: &SliceName,
        now: Timestamp,
    ) -> Result<Option<SeqId>, Error> {
        self.estimates.remove(name);
        let Some(&policy) = self.policies.get(&name.0) else {
            return Ok(None);
        };
        let slice = Slice::new(name.0, &name.1);
        let seqs = cold_tier::hot_part(
            SeqRange::ALL,
            &cold_tier::segments(snapshot, &slice, SeqRange::ALL)?,
        );
        let first =
            |rows| cold_tier::hot_rows(snapshot, &slice, seqs, |hot: &HotRun| hot.rows >= rows);
        let Some(hot) = first(rows_that_matter(policy).max(SEGMENT_ROWS_MAX))? else {
            return Ok(None);
        };
        let estimate = HotRowEstimate {
            rows: hot.rows,
            oldest: hot.seqs.first,
        };
        if due_ms(policy, &name.1, estimate.rows, estimate.oldest)
            .is_none_or(|at_ms| at_ms > now.unix_ms())
        {
            self.cache_estimate(name, estimate);
            return Ok(None);
        }
        // In a SHARED table, old rows among the newest tenth would immediately make the slice due again.
        let seconds = policy.interval_s.filter(|_| name.1 == Scope::Shared);
        let aged = seconds.map(|seconds| {
            SeqId::at_time(now.unix_ms().saturating_sub(seconds.saturating_mul(1_000)) + 1)
        });
        Ok(first(hot.rows - hot.rows / 10)?
            .map(|leaving| leaving.seqs.last)
            .max(aged))
    }

    fn cache_estimate(&mut self, slice: &SliceName, estimate: HotRowEstimate) {
        if self.estimates.len() >= SLICES_MAX {
            self.clear_estimates();
        }
        if estimate.rows >= CACHED_ROWS_MIN {
            self.estimates.insert(slice.clone(), estimate);
        }
        self.set_timer(slice.clone(), estimate);
    }

    fn set_timer(&mut self, slice: SliceName, estimate: HotRowEstimate) {
        if let Some(at_ms) = self
            .policies
            .get(&slice.0)
            .and_then(|policy| due_ms(*policy, &slice.1, estimate.rows, estimate.oldest))
        {
            self.check_at(at_ms, slice);
        }
    }

    /// Sets a timer. If there are too many timers, the latest one is replaced by a sweep of its table.
    fn check_at(&mut self, at_ms: u64, slice: SliceName) {
        self.timers.insert((at_ms, slice));
        if self.timers.len() > SLICES_MAX
            && let Some((latest_ms, (table, _))) = self.timers.pop_last()
        {
            self.sweep_at(table, latest_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use kalam_model::UserId;

    use super::*;

    #[test]
    fn age_alone_does_not_flush_a_small_user_slice() {
        const WRITTEN_MS: u64 = 1_800_000_000_000;
        let user = Scope::User(UserId::new("ann").unwrap());
        let due = |policy: &str, scope, rows| {
            due_ms(
                policy.parse().unwrap(),
                scope,
                rows,
                SeqId::at_time(WRITTEN_MS),
            )
        };
        assert_eq!(due("rows:10", &user, 9), None);
        assert_eq!(due("rows:10,interval:60", &user, 10), Some(0));
        assert_eq!(due("interval:60", &user, 999), None);
        assert_eq!(due("interval:60", &user, 1_000), Some(WRITTEN_MS + 60_000));
        assert_eq!(
            due("interval:60", &Scope::Shared, 1),
            Some(WRITTEN_MS + 60_000)
        );
        assert_eq!(
            due("interval:18446744073709551615", &Scope::Shared, 1),
            Some(u64::MAX)
        );
    }
}

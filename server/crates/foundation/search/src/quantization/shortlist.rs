//! Selects the rows that may be among the k nearest from their estimated distances.

use super::Estimate;

/// The rows whose lower bound does not exceed the k-th smallest upper bound. The order in which rows are added has no
/// effect on that set.
pub struct Shortlist {
    k: usize,
    /// At least the k-th smallest upper bound. Only [`prune`](Self::prune) lowers it.
    pub(super) cutoff: f64,
    rows: Vec<(u64, Estimate)>,
    /// The number of rows at which the list is pruned again.
    rows_max: usize,
}

impl Shortlist {
    /// Creates an empty list. `k` must be at least 1.
    #[must_use]
    pub const fn new(k: usize) -> Self {
        Self {
            k,
            cutoff: f64::INFINITY,
            rows: Vec::new(),
            rows_max: 2 * k,
        }
    }

    pub fn add(&mut self, id: u64, estimate: Estimate) {
        if estimate.lower <= self.cutoff {
            self.rows.push((id, estimate));
            if self.rows.len() >= self.rows_max {
                self.prune();
            }
        }
    }

    /// Removes the rows that are too far, and returns the k-th smallest upper bound. That is infinite with fewer than k rows.
    pub fn prune(&mut self) -> f64 {
        if self.rows.len() >= self.k {
            let (_, (_, kth), _) = self
                .rows
                .select_nth_unstable_by(self.k - 1, |a, b| a.1.upper.total_cmp(&b.1.upper));
            self.cutoff = kth.upper;
            self.rows
                .retain(|(_, estimate)| estimate.lower <= self.cutoff);
            self.rows_max = 2 * self.rows.len();
        }
        self.cutoff
    }

    /// Returns the ids and estimates of the rows, in any order.
    #[must_use]
    pub fn into_rows(mut self) -> Vec<(u64, Estimate)> {
        self.prune();
        self.rows
    }
}

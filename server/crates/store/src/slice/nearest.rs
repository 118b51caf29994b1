//! Uses a vector index to find the rows that may be among the k nearest. The caller computes their exact distances.
//!
//! Among the visible rows that match the filter, the search returns those whose estimated lower bound does not exceed the
//! k-th smallest upper bound. That set depends on neither hidden rows (I16) nor the cache, and it has at least k rows. There
//! are two ways to compute it:
//!
//! 1. Check the best estimates against the filter, until the next lower bound is too high. This reads few rows.
//! 2. If the filter rejects too many of them, list all matching rows first, without decoding their vectors. If
//!    only a few rows match, return them all.

mod read_codes;

use std::sync::Arc;

use kalam_model::{IndexDef, SeqId, SeqRange};
use kalam_search::quantization::{Estimate, Estimator};
use kalam_segment::yield_now;

use super::{AccessMethod, CandidateRows, ScanRequest, SliceReader};
use crate::cold_tier::read_segment::seqs_of;
use crate::error::Error;
use crate::hot_tier::Direction;
use crate::search_cache::CodeList;
use read_codes::CodeReader;

/// The number of best estimates that the first method may check.
const CHECKED_ROWS_MAX: usize = 8_192;

/// Checking one row by its seq takes about as long as scanning this many rows.
const SCANNED_ROWS_PER_CHECK: usize = 4;

/// The maximum number of rows that are checked together. A scan of more listed rows may return others too.
const CHUNK_ROWS_MAX: usize = super::scan::SINGLE_READS_MAX;

const SCAN_BATCH_ROWS: usize = 8_192;

/// A k-nearest-neighbour search in one slice.
pub struct NearestSearch<'a> {
    pub reader: &'a SliceReader,
    /// A vector index that is ready in the reader's snapshot.
    pub index: &'a Arc<IndexDef>,
    /// The query vector, which has the dimensions of the indexed column.
    pub estimator: Estimator,
    /// The number of neighbours, from 1 to [`K_MAX`](Self::K_MAX).
    pub k: usize,
    /// The request whose filter the rows must match.
    pub request: &'a ScanRequest,
    /// The rows that another index has listed for that filter.
    pub listed: Option<&'a CandidateRows>,
}

type Estimates = Vec<(SeqId, Estimate)>;

impl NearestSearch<'_> {
    /// The largest number of neighbours for which the index saves time.
    pub const K_MAX: usize = 1_000;

    /// Fewer rows than this are compared exactly.
    pub const ROWS_MIN: usize = 1_000;

    /// Returns the number of the index's codes, if a search can read them from the cache. It includes hidden rows.
    pub fn cached_rows(&self) -> Result<Option<usize>, Error> {
        let Some(codes) = self.cached_codes() else {
            return Ok(None);
        };
        let is_usable = CodeReader::new(self.reader, self.index, None)?.is_usable(codes.version)?;
        Ok(is_usable.then(|| codes.rows()))
    }

    fn cached_codes(&self) -> Option<Arc<CodeList>> {
        let cache = &self.reader.snapshot.store_state().search_cache;
        cache
            .codes
            .peek(&(self.reader.slice.clone(), self.index.number))
    }

    /// Returns whether the slice is too small for the index. The cached codes can show that it is not, which saves counting.
    fn has_few_rows(&self) -> Result<bool, Error> {
        let SliceReader {
            snapshot, slice, ..
        } = self.reader;
        if let Some(codes) = self.cached_codes()
            && let Some(spare) = codes.rows().checked_sub(Self::ROWS_MIN)
            && codes
                .version
                .is_recent(snapshot, slice, spare.min(Self::ROWS_MIN))?
        {
            return Ok(false);
        }
        Ok(self.reader.count_rows_up_to(Self::ROWS_MIN - 1)?.is_some())
    }

    /// Returns the candidates, or `None` if there are too few rows to use the index.
    pub async fn run(&self) -> Result<Option<CandidateRows>, Error> {
        let has_few_rows = match self.listed {
            Some(listed) => listed.seqs.len() < Self::ROWS_MIN,
            None => self.has_few_rows()?,
        };
        if has_few_rows {
            return Ok(None);
        }
        if self.listed.is_none() {
            self.reader.record_whole_read();
        }
        // Hidden rows must not decide which rows the filter sees (I16). Listed rows are visible.
        if (self.listed.is_some() || self.reader.policy_filter().is_none())
            && let Some(found) = self.check_best_estimates().await?
        {
            return Ok(Some(found));
        }
        self.estimate_matching_rows().await.map(Some)
    }

    async fn check_best_estimates(&self) -> Result<Option<CandidateRows>, Error> {
        let (mut best, mut cutoff, mut rows) = (Estimates::new(), f64::INFINITY, 0);
        self.estimate(self.listed.map(|listed| &*listed.seqs), |seq, estimate| {
            rows += 1;
            if estimate.lower <= cutoff {
                best.push((seq, estimate));
                if best.len() == 2 * CHECKED_ROWS_MAX {
                    cutoff = keep_best(&mut best);
                }
            }
        })
        .await?;
        keep_best(&mut best);
        let (mut shortlist, mut checked) = (Shortlist::new(self.k), 0);
        while checked < best.len() {
            let end = best
                .len()
                .min(checked + self.k.max(checked).min(CHUNK_ROWS_MAX));
            // Most searches check few rows, so only the next chunk is sorted.
            let (before_last, ..) =
                best[checked..].select_nth_unstable_by(end - checked - 1, by_lower_bound);
            before_last.sort_unstable_by(by_lower_bound);
            let count = best[checked..end]
                .partition_point(|(_, estimate)| estimate.lower <= shortlist.threshold());
            if count == 0 {
                return Ok(Some(self.candidates(&shortlist.finish())));
            }
            if checked * SCANNED_ROWS_PER_CHECK > rows {
                break;
            }
            let chunk = &best[checked..][..count];
            let matching = self.matching_candidates(&self.candidates(chunk)).await?;
            for (seq, estimate) in chunk
                .iter()
                .filter(|(seq, _)| matching.binary_search(seq).is_ok())
            {
                shortlist.add(*seq, *estimate);
            }
            checked += count;
        }
        Ok(None)
    }

    async fn estimate_matching_rows(&self) -> Result<CandidateRows, Error> {
        let (matching, mut shortlist) = (
            self.matching_rows(self.listed).await?,
            Shortlist::new(self.k),
        );
        if matching.len() >= Self::ROWS_MIN {
            self.estimate(Some(&matching), |seq, estimate| {
                shortlist.add(seq, estimate)
            })
            .await?;
        }
        if shortlist.threshold().is_finite() {
            return Ok(self.candidates(&shortlist.finish()));
        }
        // Few rows match, or fewer than k of them have a vector. All of them are compared exactly.
        Ok(CandidateRows {
            seqs: matching.into(),
            ..self.candidates(&[])
        })
    }

    async fn estimate(
        &self,
        among: Option<&[SeqId]>,
        mut visit: impl FnMut(SeqId, Estimate) + Send,
    ) -> Result<(), Error> {
        let codes = CodeReader::new(self.reader, self.index, among)?;
        codes
            .visit(&mut |seq, code| visit(seq, self.estimator.estimate(code)))
            .await
    }

    /// Works like [`matching_rows`](Self::matching_rows). Without a filter, one multi-get is cheaper than a scan.
    async fn matching_candidates(&self, candidates: &CandidateRows) -> Result<Vec<SeqId>, Error> {
        if self.request.filter.is_some() {
            return self.matching_rows(Some(candidates)).await;
        }
        let reader = self.reader.clone().of_columns(Arc::default());
        let rows = reader.rows_at(&candidates.seqs, usize::MAX).await?;
        let found = candidates.seqs.iter().zip(rows.into_iter().flatten());
        Ok(found.filter_map(|(seq, row)| row.map(|_| *seq)).collect())
    }

    /// Returns the live, visible rows that match the filter, in ascending order.
    async fn matching_rows(&self, among: Option<&CandidateRows>) -> Result<Vec<SeqId>, Error> {
        let request = ScanRequest {
            columns: vec![self.reader.layouts.current().columns.len()],
            filter: self.request.filter.clone(),
        };
        let mut batches =
            self.reader
                .batches(Arc::new(request), among, SeqRange::ALL, Direction::Forward)?;
        let mut seqs = Vec::new();
        while let Some(batch) = batches.next(SCAN_BATCH_ROWS, usize::MAX).await? {
            seqs.extend(batch.arrays.iter().flat_map(seqs_of));
            yield_now().await;
        }
        Ok(seqs)
    }

    fn candidates(&self, estimates: &[(SeqId, Estimate)]) -> CandidateRows {
        let mut seqs = Vec::from_iter(estimates.iter().map(|(seq, _)| *seq));
        seqs.sort_unstable();
        CandidateRows::new(AccessMethod::Index(Arc::clone(self.index)), seqs.into())
    }
}

/// Keeps the [`CHECKED_ROWS_MAX`] best estimates, and returns the lowest bound among the others.
fn keep_best(estimates: &mut Estimates) -> f64 {
    if estimates.len() <= CHECKED_ROWS_MAX {
        return f64::INFINITY;
    }
    let (_, first_dropped) = *estimates
        .select_nth_unstable_by(CHECKED_ROWS_MAX, by_lower_bound)
        .1;
    estimates.truncate(CHECKED_ROWS_MAX);
    first_dropped.lower
}

fn by_lower_bound(a: &(SeqId, Estimate), b: &(SeqId, Estimate)) -> std::cmp::Ordering {
    a.1.lower.total_cmp(&b.1.lower).then(a.0.cmp(&b.0))
}

/// The matching rows so far that may be among the k nearest.
struct Shortlist {
    /// The k smallest upper bounds in ascending order, padded with infinity.
    upper_bounds: Vec<f64>,
    rows: Estimates,
}

impl Shortlist {
    fn new(k: usize) -> Self {
        Self {
            upper_bounds: vec![f64::INFINITY; k],
            rows: Vec::new(),
        }
    }

    fn threshold(&self) -> f64 {
        *self.upper_bounds.last().expect("k is at least 1")
    }

    fn add(&mut self, seq: SeqId, estimate: Estimate) {
        if estimate.lower <= self.threshold() {
            self.rows.push((seq, estimate));
            let position = self
                .upper_bounds
                .partition_point(|upper| *upper <= estimate.upper);
            self.upper_bounds.insert(position, estimate.upper);
            self.upper_bounds.pop();
        }
    }

    fn finish(mut self) -> Estimates {
        let threshold = self.threshold();
        self.rows
            .retain(|(_, estimate)| estimate.lower <= threshold);
        self.rows
    }
}

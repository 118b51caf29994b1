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

use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_model::{IndexDef, SeqId, SeqRange};
use kalam_search::quantization::{Estimate, Estimator, Shortlist};
use kalam_segment::yield_now;

use super::{AccessMethod, CandidateRows, ScanRequest, SliceReader};
use crate::cold_tier::read_segment::seqs_of;
use crate::error::Error;
use crate::hot_tier::Direction;
use read_codes::CodeReader;

/// The number of best estimates that the first method may check.
const CHECKED_ROWS_MAX: usize = 8_192;

/// Without a filter, only stale codes fail the check. The first attempt then needs only twice k estimates and this many more,
/// so that the scan can skip most codes.
const SPARE_ROWS: usize = 16;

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

impl NearestSearch<'_> {
    /// The largest number of neighbours for which the index saves time.
    pub const K_MAX: usize = 1_000;

    /// Fewer rows than this are compared exactly.
    pub const ROWS_MIN: usize = 1_000;

    /// Returns the size of the index's codes, if a search can read them from the cache. It includes hidden rows.
    pub fn cached_bytes(&self) -> Result<Option<u64>, Error> {
        let cached = CodeReader::new(self.reader, self.index, None)?.cached()?;
        Ok(cached.map(|cached| cached.last().totals.bytes))
    }

    /// Returns whether the slice is too small for the index. The cached codes can show that it is not, which saves counting.
    fn has_few_rows(&self) -> Result<bool, Error> {
        let cached = CodeReader::new(self.reader, self.index, None)?.cached()?;
        Ok(
            cached.is_none_or(|cached| cached.rows_min() < Self::ROWS_MIN)
                && self.reader.count_rows_up_to(Self::ROWS_MIN - 1)?.is_some(),
        )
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
        if self.listed.is_some() || self.reader.policy_filter().is_none() {
            let few = self
                .request
                .filter
                .is_none()
                .then_some(2 * self.k + SPARE_ROWS);
            for depth in few.into_iter().chain([CHECKED_ROWS_MAX]) {
                match self.check_best_estimates(depth).await? {
                    ControlFlow::Break(Some(found)) => return Ok(Some(found)),
                    ControlFlow::Break(None) => break,
                    ControlFlow::Continue(()) => {}
                }
            }
        }
        self.estimate_matching_rows().await.map(Some)
    }

    /// Checks the rows that may be among the `depth` nearest. Continues if too few of them match, and breaks without
    /// candidates if checking has become too expensive.
    async fn check_best_estimates(
        &self,
        depth: usize,
    ) -> Result<ControlFlow<Option<CandidateRows>>, Error> {
        let (mut best, among) = (
            Shortlist::new(depth),
            self.listed.map(|listed| &*listed.seqs),
        );
        let rows = self.estimate(among, &mut best).await?;
        let (cutoff, mut best) = (best.prune(), best.into_rows());
        let (mut shortlist, mut checked) = (Shortlist::new(self.k), 0);
        while checked < best.len() {
            let end = best
                .len()
                .min(checked + self.k.max(checked).min(CHUNK_ROWS_MAX));
            // Most searches check few rows, so only the next chunk is sorted.
            let (before_last, ..) =
                best[checked..].select_nth_unstable_by(end - checked - 1, by_lower_bound);
            before_last.sort_unstable_by(by_lower_bound);
            let threshold = shortlist.prune();
            let count =
                best[checked..end].partition_point(|(_, estimate)| estimate.lower <= threshold);
            if count == 0 {
                break;
            }
            if checked * SCANNED_ROWS_PER_CHECK > rows || checked >= CHECKED_ROWS_MAX {
                return Ok(ControlFlow::Break(None));
            }
            let chunk = &best[checked..][..count];
            let matching = self.matching_candidates(&self.candidates(chunk)).await?;
            for (seq, estimate) in chunk {
                if matching.binary_search(&SeqId(*seq)).is_ok() {
                    shortlist.add(*seq, *estimate);
                }
            }
            checked += count;
        }
        // The lower bound of every row that is not in `best` exceeds the cutoff.
        let threshold = shortlist.prune();
        Ok(if threshold.is_finite() && threshold <= cutoff {
            ControlFlow::Break(Some(self.candidates(&shortlist.into_rows())))
        } else {
            ControlFlow::Continue(())
        })
    }

    async fn estimate_matching_rows(&self) -> Result<CandidateRows, Error> {
        let (matching, mut shortlist) = (
            self.matching_rows(self.listed).await?,
            Shortlist::new(self.k),
        );
        if matching.len() >= Self::ROWS_MIN {
            self.estimate(Some(&matching), &mut shortlist).await?;
        }
        if shortlist.prune().is_finite() {
            return Ok(self.candidates(&shortlist.into_rows()));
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
        shortlist: &mut Shortlist,
    ) -> Result<usize, Error> {
        let codes = CodeReader::new(self.reader, self.index, among)?;
        codes.scan(&self.estimator, shortlist).await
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

    fn candidates(&self, estimates: &[(u64, Estimate)]) -> CandidateRows {
        let mut seqs = Vec::from_iter(estimates.iter().map(|(seq, _)| SeqId(*seq)));
        seqs.sort_unstable();
        CandidateRows::new(AccessMethod::Index(Arc::clone(self.index)), seqs.into())
    }
}

fn by_lower_bound(a: &(u64, Estimate), b: &(u64, Estimate)) -> std::cmp::Ordering {
    a.1.lower.total_cmp(&b.1.lower).then(a.0.cmp(&b.0))
}

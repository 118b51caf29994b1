//! Lazy scans over a range of a slice. A scan reads the range's segments and its hot rows one after the other.

use std::sync::Arc;

use kalam_model::{Row, SeqId, SeqRange};
use kalam_segment::yield_now;

use super::decode_hot_rows::Decoder;
use super::rebatch_to_conceal_hidden_rows::{DeferredError, Rebatcher};
use super::scan_cold_tier::{ColdRows, SeqSelection};
use super::scan_hot_tier::HotRows;
use super::scan_request::{ColumnBatch, ScanRequest};
use super::{CandidateRows, SliceReader};
use crate::cold_tier;
use crate::error::Error;
use crate::hot_tier::Direction;

/// Candidate hot rows are fetched one by one, unless there are more than this many and they are dense enough for a
/// range scan to be faster.
pub(super) const SINGLE_READS_MAX: usize = 256;
const SCANNED_PER_LISTED_MAX: u64 = 3;

/// The maximum stored size of a batch of hot rows, not counting its last row. It keeps batches of large rows small.
const BATCH_BYTES: usize = 4 << 20;

/// The number of cold rows that [`RowScan`] decodes at a time, which is one page.
const DECODE_BATCH_ROWS: usize = 1_024;

/// A scan yields to other tasks after skipping this many hot rows that policies hide, which takes a few milliseconds.
const HIDDEN_ROWS_PER_YIELD: usize = 32_768;

/// The cold or hot part of a scan.
#[allow(clippy::large_enum_variant)] // a box would add an allocation to every scan
enum Part {
    Cold(Box<ColdRows>),
    Hot(HotRows),
}

/// A scan that returns rows in columnar batches.
pub struct BatchScan {
    reader: SliceReader,
    request: Arc<ScanRequest>,
    /// The remaining parts. The last one is being read.
    parts: Vec<Part>,
    /// The listed hot rows in ascending order, if a range scan reads them under a policy filter.
    dense_rows: Option<Vec<SeqId>>,
    /// The buffer for rebatching, used only with a policy filter.
    rebatcher: Rebatcher,
    /// The error of the query's filter, if there is also a policy filter.
    deferred: Option<DeferredError>,
}

impl BatchScan {
    pub(super) fn new(
        reader: &SliceReader,
        request: Arc<ScanRequest>,
        listed: Option<&CandidateRows>,
        range: SeqRange,
        direction: Direction,
    ) -> Result<Self, Error> {
        let seqs = match listed {
            Some(listed) => SeqSelection::listed(
                listed
                    .seqs
                    .iter()
                    .copied()
                    .filter(|seq| range.contains(*seq))
                    .collect(),
            ),
            None => SeqSelection::Range(range),
        };
        let segments = cold_tier::segments(&reader.snapshot, &reader.slice, seqs.span())?;
        debug_assert!(
            segments.is_sorted_by(|one, next| one.seqs.last < next.seqs.first),
            "I14: segments overlap"
        );
        let mut hot = cold_tier::hot_part(seqs.span(), &segments);
        if let Some([first, ..]) = seqs.listed_in(hot) {
            hot.first = *first;
        }
        let (hot_rows, dense_rows) = match seqs.listed_in(hot) {
            Some(named) if !are_dense(reader, named)? => {
                (HotRows::of_seqs(reader, named.to_vec(), direction), None)
            }
            // Hidden rows decide whether the listed rows are dense. A query's filter must therefore not see the other
            // rows of the range, on which it could fail (I16).
            named => {
                let named = named.filter(|_| reader.policy_check.is_some());
                let rows = HotRows::of_range(reader, hot, direction)?;
                (rows, named.map(<[SeqId]>::to_vec))
            }
        };
        let deferred = (reader.policy_check.is_some() && request.filter.is_some())
            .then(DeferredError::default);
        let request_for = |order: Direction| match &deferred {
            Some(deferred) => deferred.wrap(&request, order),
            None => Arc::clone(&request),
        };
        let mut parts = vec![Part::Hot(hot_rows)];
        if !segments.is_empty() {
            parts.push(Part::Cold(Box::new(ColdRows::new(
                reader,
                request_for(direction),
                segments,
                seqs,
                direction,
            ))));
        }
        if direction == Direction::Reverse {
            parts.reverse();
        }
        Ok(Self {
            reader: reader.clone(),
            // Unlike cold rows, hot rows reach the filter in the order of the scan.
            request: request_for(Direction::Forward),
            parts,
            dense_rows,
            rebatcher: Rebatcher::default(),
            deferred,
        })
    }

    /// Examines up to `batch_rows` rows and returns those that match, which may be none. Returns `None` at the end.
    ///
    /// `limit` is the total number of rows that the caller still needs. The caller must not continue after a batch that
    /// reaches it.
    pub async fn next(
        &mut self,
        batch_rows: usize,
        limit: usize,
    ) -> Result<Option<ColumnBatch>, Error> {
        if self.reader.policy_check.is_none() {
            return self.next_piece(batch_rows, limit).await;
        }
        let rows_max = batch_rows.min(limit);
        while self.rebatcher.rows() < rows_max
            && self.rebatcher.bytes() < BATCH_BYTES
            && let Some(piece) = self
                .next_piece(batch_rows, limit - self.rebatcher.rows())
                .await?
        {
            self.rebatcher.push(piece);
            yield_now().await;
        }
        Ok(self.rebatcher.take(rows_max, BATCH_BYTES))
    }

    async fn next_piece(
        &mut self,
        batch_rows: usize,
        limit: usize,
    ) -> Result<Option<ColumnBatch>, Error> {
        if let Some(deferred) = &self.deferred {
            deferred.check()?;
        }
        while let Some(part) = self.parts.last_mut() {
            let columns = match part {
                Part::Cold(rows) => Box::pin(rows.next(batch_rows, limit)).await?,
                Part::Hot(rows) => {
                    let (reader, dense_rows) = (&self.reader, self.dense_rows.as_deref());
                    hot_batch(rows, reader, dense_rows, &self.request, batch_rows, limit)?
                }
            };
            if columns.is_some() {
                return Ok(columns);
            }
            self.parts.pop();
        }
        Ok(None)
    }
}

/// Returns whether these hot rows, in ascending order, are dense enough for a range scan.
fn are_dense(reader: &SliceReader, seqs: &[SeqId]) -> Result<bool, Error> {
    if seqs.len() <= SINGLE_READS_MAX {
        return Ok(false);
    }
    let (span, rows_max) = (
        SeqRange::new(seqs[0], seqs[seqs.len() - 1]),
        seqs.len() as u64 * SCANNED_PER_LISTED_MAX,
    );
    let between = cold_tier::hot_rows(&reader.snapshot, &reader.slice, span, |hot| {
        hot.rows > rows_max
    })?;
    Ok(between.is_none_or(|hot| hot.rows <= rows_max))
}

/// Returns whether a scan skips a hot row. A listed row needs no policy check, because the reader lists no hidden row.
fn is_skipped(
    reader: &SliceReader,
    dense_rows: Option<&[SeqId]>,
    seq: SeqId,
    bytes: &[u8],
) -> Result<bool, Error> {
    match dense_rows {
        Some(listed) => Ok(listed.binary_search(&seq).is_err()),
        None => Ok(!reader.allows_stored(bytes)?),
    }
}

fn hot_batch(
    rows: &mut HotRows,
    reader: &SliceReader,
    dense_rows: Option<&[SeqId]>,
    request: &ScanRequest,
    batch_rows: usize,
    limit: usize,
) -> Result<Option<ColumnBatch>, Error> {
    let rows_max = if request.filter.is_none() {
        limit.min(batch_rows)
    } else {
        batch_rows
    };
    let (mut decoder, mut bytes, mut hidden) = (None, 0, 0);
    while hidden < HIDDEN_ROWS_PER_YIELD
        && let Some((seq, row)) = rows.next()?
    {
        if is_skipped(reader, dense_rows, seq, row)? {
            hidden += 1;
            continue;
        }
        let decoder =
            decoder.get_or_insert_with(|| Decoder::new(&reader.layouts, request, rows_max));
        bytes += row.len();
        decoder.push(seq, row)?;
        if decoder.rows() >= rows_max || bytes >= BATCH_BYTES {
            break;
        }
    }
    match decoder {
        Some(decoder) => decoder.finish(limit).map(Some),
        None => Ok((hidden == HIDDEN_ROWS_PER_YIELD).then(ColumnBatch::default)),
    }
}

/// A scan that returns rows one by one.
pub struct RowScan {
    batches: BatchScan,
    decoded: std::vec::IntoIter<(SeqId, Row)>,
}

impl RowScan {
    pub(super) fn new(batches: BatchScan) -> Self {
        Self {
            batches,
            decoded: Vec::new().into_iter(),
        }
    }

    pub async fn next(&mut self) -> Result<Option<(SeqId, Row)>, Error> {
        let BatchScan {
            reader,
            request,
            parts,
            dense_rows,
            ..
        } = &mut self.batches;
        let (dense_rows, mut hidden) = (dense_rows.as_deref(), 0);
        while self.decoded.len() == 0
            && let Some(part) = parts.last_mut()
        {
            if hidden == HIDDEN_ROWS_PER_YIELD {
                hidden = 0;
                yield_now().await;
            }
            match part {
                Part::Hot(rows) => match rows.next()? {
                    Some((seq, bytes)) if is_skipped(reader, dense_rows, seq, bytes)? => {
                        hidden += 1
                    }
                    Some((seq, bytes)) => {
                        return Ok(Some((seq, reader.decode(bytes)?)));
                    }
                    None => drop(parts.pop()),
                },
                Part::Cold(rows) => match Box::pin(rows.next(DECODE_BATCH_ROWS, usize::MAX)).await?
                {
                    Some(columns) => {
                        self.decoded = columns
                            .into_rows(reader.layouts.current(), request)?
                            .into_iter()
                    }
                    None => drop(parts.pop()),
                },
            }
        }
        Ok(self.decoded.next())
    }
}

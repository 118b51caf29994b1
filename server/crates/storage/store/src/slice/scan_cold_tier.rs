//! The part of a scan that reads segments.
//!
//! Sequence number ranges and min/max statistics prune segments first, then pages. The remaining rows are selected in
//! batches and narrowed in steps, each of which decodes only the rows that the previous step kept:
//! 1. `_seq` removes dead rows and rows that were not requested.
//! 2. The policy filter removes hidden rows.
//! 3. The query's filter is evaluated.
//! 4. The limit is applied.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, UInt64Array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::take_arrays;
use kalam_model::{Row, Segment, SeqId, SeqRange};
use kalam_segment::{RowRun, SelectedRows, yield_now};

use super::SliceReader;
use super::scan_request::{ColumnBatch, PruningBounds, ScanFilter, ScanRequest};
use crate::cold_tier;
use crate::cold_tier::read_segment::{self, SegmentFile, seqs_of};
use crate::error::Error;
use crate::hot_tier::Direction;

/// The minimum number of rows to select, even for a small limit, because most of them may be dead.
const SELECTED_ROWS_MIN: usize = 1_024;

/// The number of rows searched in one step when looking up specific sequence numbers. It takes a few milliseconds.
const SEARCHED_ROWS: usize = 16_384;

/// The rows that a scan requests, as a range or a list of sequence numbers.
pub(super) enum SeqSelection {
    Range(SeqRange),
    /// Distinct sequence numbers in ascending order.
    Listed(Vec<SeqId>),
}

impl SeqSelection {
    pub fn listed(mut seqs: Vec<SeqId>) -> Self {
        seqs.sort_unstable();
        seqs.dedup();
        Self::Listed(seqs)
    }

    pub fn span(&self) -> SeqRange {
        match self {
            Self::Range(range) => *range,
            Self::Listed(seqs) => SeqRange::new(
                seqs.first().copied().unwrap_or(SeqId(1)),
                seqs.last().copied().unwrap_or_default(),
            ),
        }
    }

    /// Returns the listed sequence numbers within `range`, or `None` if the selection is not a list.
    pub fn listed_in(&self, range: SeqRange) -> Option<&[SeqId]> {
        let Self::Listed(seqs) = self else {
            return None;
        };
        let rest = &seqs[seqs.partition_point(|seq| *seq < range.first)..];
        Some(&rest[..rest.partition_point(|seq| *seq <= range.last)])
    }

    fn has_some_of(&self, range: SeqRange) -> bool {
        self.listed_in(range)
            .map_or_else(|| self.span().overlaps(range), |listed| !listed.is_empty())
    }

    fn has_all_of(&self, other: SeqRange) -> bool {
        matches!(self, Self::Range(range) if range.covers(other))
    }
}

/// Fetches the live cold rows with these sequence numbers. Stops early once they total more than `bytes_max` bytes.
pub(super) async fn rows_at(
    reader: &SliceReader,
    seqs: Vec<SeqId>,
    bytes_max: usize,
) -> Result<BTreeMap<SeqId, Row>, Error> {
    let (table, count, seqs) = (
        reader.layouts.current(),
        seqs.len(),
        SeqSelection::listed(seqs),
    );
    let segments = cold_tier::segments(&reader.snapshot, &reader.slice, seqs.span())?;
    let mut rows = ColdRows::new(
        reader,
        reader.scan_request(),
        segments,
        seqs,
        Direction::Forward,
    );
    let (mut found, mut bytes) = (BTreeMap::new(), 0);
    while let Some(columns) = rows.next(SEARCHED_ROWS, usize::MAX).await? {
        for (seq, row) in columns.into_rows(table, &rows.params.scan_request)? {
            bytes += row.encoded_bytes();
            found.insert(seq, row);
        }
        if found.len() == count || bytes > bytes_max {
            break;
        }
        yield_now().await;
    }
    Ok(found)
}

/// An ordered scan over the live rows of several segments.
pub(super) struct ColdRows {
    params: ColdScanParams,
    segments: VecDeque<Segment>,
    current: CurrentSegment,
}

/// The parameters of a scan, which stay constant while it runs.
struct ColdScanParams {
    reader: SliceReader,
    scan_request: Arc<ScanRequest>,
    seqs: SeqSelection,
    direction: Direction,
}

/// The unread remainder of the current segment.
enum CurrentSegment {
    /// The number of remaining rows, when only a count is needed and no file is opened.
    Counted(usize),
    File(Box<OpenFile>),
}

/// An open segment file with its unread row groups.
struct OpenFile {
    file: SegmentFile,
    groups: VecDeque<usize>,
    /// The current row group. `runs` holds its unread rows.
    group: usize,
    runs: VecDeque<RowRun>,
}

impl ColdRows {
    pub fn new(
        reader: &SliceReader,
        scan_request: Arc<ScanRequest>,
        segments: Vec<Segment>,
        seqs: SeqSelection,
        direction: Direction,
    ) -> Self {
        Self {
            params: ColdScanParams {
                reader: reader.clone(),
                scan_request,
                seqs,
                direction,
            },
            segments: segments.into(),
            current: CurrentSegment::Counted(0),
        }
    }

    /// Returns the next batch. See [`BatchScan::next`](super::BatchScan::next).
    pub async fn next(
        &mut self,
        batch_rows: usize,
        limit: usize,
    ) -> Result<Option<ColumnBatch>, Error> {
        let params = &self.params;
        let rows_max = if params.scan_request.filter.is_none() {
            batch_rows.min(limit.max(SELECTED_ROWS_MIN))
        } else {
            batch_rows
        };
        loop {
            match &mut self.current {
                CurrentSegment::Counted(0) => match params.take(&mut self.segments) {
                    Some(segment) => self.current = params.open(segment).await?,
                    None => return Ok(None),
                },
                CurrentSegment::Counted(left) => {
                    let rows = batch_rows.min(limit).min(*left);
                    *left -= rows;
                    return Ok(Some(ColumnBatch::counted(rows)));
                }
                CurrentSegment::File(open) if open.runs.is_empty() => {
                    match params.take(&mut open.groups) {
                        Some(group) => {
                            (open.group, open.runs) = (group, params.runs(&open.file, group)?)
                        }
                        None => self.current = CurrentSegment::Counted(0),
                    }
                }
                CurrentSegment::File(open) => {
                    let runs = params.take_rows(&mut open.runs, rows_max.min(open.file.rows_max()));
                    return params.read(open, &runs, limit).await.map(Some);
                }
            }
        }
    }
}

impl ColdScanParams {
    fn take<T>(&self, queue: &mut VecDeque<T>) -> Option<T> {
        match self.direction {
            Direction::Forward => queue.pop_front(),
            Direction::Reverse => queue.pop_back(),
        }
    }

    async fn open(&self, segment: Segment) -> Result<CurrentSegment, Error> {
        let SliceReader {
            snapshot,
            layouts,
            slice,
            ..
        } = &self.reader;
        if !self.seqs.has_some_of(segment.seqs) || !self.may_pass(&segment)? {
            return Ok(CurrentSegment::Counted(0));
        }
        if self.scan_request.only_counts()
            && self.reader.policy_check.is_none()
            && self.seqs.has_all_of(segment.seqs)
        {
            let live = segment
                .rows
                .saturating_sub(cold_tier::dead_rows(snapshot, slice, &segment)?);
            return Ok(CurrentSegment::Counted(live as usize));
        }
        let file = SegmentFile::open(snapshot, layouts, segment).await?;
        let groups = file.reader.groups();
        let groups = (0..groups.len())
            .filter(|group| self.seqs.has_some_of(span_of(&groups[*group])))
            .collect();
        Ok(CurrentSegment::File(Box::new(OpenFile {
            file,
            groups,
            group: 0,
            runs: VecDeque::new(),
        })))
    }

    /// Returns the filter if statistics may be used for pruning. They may not with a policy filter: the statistics
    /// cover hidden rows too, so whether the filter fails on a neighbouring row could reveal their values (I16).
    fn filter_for_bounds(&self) -> Option<&ScanFilter> {
        let filter = self.scan_request.filter.as_ref();
        filter.filter(|_| self.reader.policy_check.is_none())
    }

    fn may_pass(&self, segment: &Segment) -> Result<bool, Error> {
        let Some((filter, may_pass)) = self
            .filter_for_bounds()
            .and_then(|filter| Some((filter, filter.may_pass.as_ref()?)))
        else {
            return Ok(true);
        };
        let columns = filter
            .columns
            .iter()
            .map(|column| read_segment::bounds(&self.reader.layouts, segment, *column));
        let bounds = PruningBounds {
            sets: 1,
            columns: columns.collect::<Result<_, _>>()?,
        };
        Ok(may_pass(&bounds).map_err(Error::Filter)? == [true])
    }

    /// Returns the runs of a row group that may contain a requested row.
    fn runs(&self, file: &SegmentFile, group: usize) -> Result<VecDeque<RowRun>, Error> {
        let is_wanted = |run: &RowRun| self.seqs.has_some_of(run.seqs);
        let pages = &file.reader.groups()[group];
        if let Some(filter) = self.filter_for_bounds()
            && let Some(may_pass) = &filter.may_pass
        {
            let (runs, columns) = file.bounded_runs(group, &filter.columns)?;
            let may_pass = may_pass(&PruningBounds {
                sets: runs.len(),
                columns,
            })
            .map_err(Error::Filter)?;
            return Ok(runs
                .into_iter()
                .zip(may_pass)
                .filter_map(|(run, may)| may.then_some(run))
                .filter(is_wanted)
                .collect());
        }
        Ok(pages.iter().filter(|run| is_wanted(run)).cloned().collect())
    }

    /// Takes the next runs, up to `rows_max` rows, and returns them in file order. A run is split only if it exceeds
    /// the limit by itself.
    fn take_rows(&self, runs: &mut VecDeque<RowRun>, rows_max: usize) -> Vec<RowRun> {
        let is_forward = self.direction == Direction::Forward;
        let (mut taken, mut left) = (Vec::new(), rows_max);
        while let Some(next) = if is_forward {
            runs.front_mut()
        } else {
            runs.back_mut()
        } {
            if next.rows.len() <= left {
                left -= next.rows.len();
                taken.extend(self.take(runs));
                continue;
            }
            if taken.is_empty() {
                let (start, end) = (next.rows.start, next.rows.end);
                let (rows, rest) = if is_forward {
                    (start..start + left, start + left..end)
                } else {
                    (end - left..end, start..end - left)
                };
                taken.push(RowRun {
                    rows,
                    seqs: next.seqs,
                });
                next.rows = rest;
            }
            break;
        }
        taken.sort_by_key(|run| run.rows.start);
        taken
    }

    async fn read(
        &self,
        open: &OpenFile,
        runs: &[RowRun],
        limit: usize,
    ) -> Result<ColumnBatch, Error> {
        let file = &open.file;
        let mut selected = file.reader.select(open.group, runs);
        self.keep_live(file, &mut selected, span_of(runs)).await?;
        if let Some(policy_check) = &self.reader.policy_check
            && selected.rows() > 0
        {
            let arrays = file.read(&selected, policy_check.filter.columns()).await?;
            selected.narrow(policy_check.allowed_mask(&arrays, selected.rows())?);
        }
        if let Some(filter) = &self.scan_request.filter
            && selected.rows() > 0
        {
            let arrays = file.read(&selected, &filter.columns).await?;
            selected.narrow(filter.passing(ColumnBatch {
                arrays,
                rows: selected.rows(),
            })?);
        }
        let (found, is_forward) = (selected.rows(), self.direction == Direction::Forward);
        if found > limit {
            let kept = if is_forward {
                0..limit
            } else {
                found - limit..found
            };
            selected.narrow(BooleanBuffer::collect_bool(found, |row| kept.contains(&row)).into());
        }
        let rows = found.min(limit);
        if rows == 0 {
            return Ok(ColumnBatch::default());
        }
        let arrays = file.read(&selected, &self.scan_request.columns).await?;
        Ok(ColumnBatch {
            arrays: if is_forward {
                arrays
            } else {
                reversed(&arrays, rows)
            },
            rows,
        })
    }

    /// Removes dead and unrequested rows from the selection. This must precede the filter, which could fail on a row
    /// that the statement cannot see.
    async fn keep_live(
        &self,
        file: &SegmentFile,
        selected: &mut SelectedRows,
        span: SeqRange,
    ) -> Result<(), Error> {
        let (
            SliceReader {
                snapshot, slice, ..
            },
            name,
        ) = (&self.reader, file.reader.segment().name);
        if let Some(listed) = self.seqs.listed_in(span) {
            let mut live = Vec::with_capacity(listed.len());
            for &seq in listed {
                live.extend((!cold_tier::is_dead(snapshot, slice, name, seq)?).then_some(seq));
            }
            return Ok(file.reader.keep_seqs(selected, &live).await?);
        }
        let (range, dead) = (
            self.seqs.span(),
            cold_tier::dead(snapshot, slice, name, span)?,
        );
        if !dead.is_empty() || !range.covers(span) {
            selected.narrow(live_mask(&file.seqs(selected).await?, &dead, range));
        }
        Ok(())
    }
}

/// Returns the range that covers `runs`, which must be non-empty and in file order.
fn span_of(runs: &[RowRun]) -> SeqRange {
    SeqRange::new(runs[0].seqs.first, runs[runs.len() - 1].seqs.last)
}

/// Returns which sequence numbers are in `range` and not in `dead`. `seqs` and `dead` must be in ascending order.
fn live_mask(seqs: &ArrayRef, dead: &[SeqId], range: SeqRange) -> BooleanArray {
    let mut dead = dead.iter().peekable();
    let kept = seqs_of(seqs).map(|seq| {
        while dead.next_if(|dead| **dead < seq).is_some() {}
        dead.peek() != Some(&&seq) && range.contains(seq)
    });
    kept.collect::<BooleanBuffer>().into()
}

fn reversed(arrays: &[ArrayRef], rows: usize) -> Vec<ArrayRef> {
    let backwards = UInt64Array::from_iter_values((0..rows as u64).rev());
    take_arrays(arrays, &backwards, None).expect("each row is taken once")
}

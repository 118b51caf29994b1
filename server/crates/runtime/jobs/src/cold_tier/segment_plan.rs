//! Chooses the seq range of a slice's next segment. A job plans again after each segment, until its goal is reached.

use kalam_model::{Segment, SeqId, SeqRange, SliceDirectory, Timestamp};
use kalam_store::cold_tier::{self, HotRun, directories, row_sizes};
use kalam_store::{Error, Layouts, Slice, Snapshot};

use crate::retention::windows;

/// The size limits of one segment. Its file is built in memory and uploaded with a single request.
pub(super) const SEGMENT_ROWS_MAX: u64 = 1 << 20;
const HOT_BYTES_MAX: u64 = 64 << 20;
const MERGED_BYTES_MAX: u64 = 32 << 20;

const HOUR_MS: u64 = 3_600_000;

/// The state that a job brings a slice into. Only data up to the seq `until` counts, so the job finishes even while
/// writes continue.
#[derive(Clone, Copy, Debug)]
pub(super) enum SliceGoal {
    /// No row is in the hot tier.
    Flush { until: SeqId },
    /// No row is in the hot tier, and the directory contains exactly the live rows, with the current columns.
    Export { until: SeqId },
    /// There are as few segments as possible, and no dead rows.
    Compact { until: SeqId },
    /// Less than a quarter of each segment is dead, and no dead row is kept beyond the table's retention period.
    Clean { until: SeqId, now: Timestamp },
}

/// The inputs of one segment to be written.
#[derive(Clone, Copy, Debug)]
pub(super) struct SegmentPlan {
    pub seqs: SeqRange,
    pub hot_rows: u64,
    hot_bytes: u64,
    merged_rows: u64,
    merged_bytes: u64,
}

impl SegmentPlan {
    fn of_hot(hot: HotRun) -> Self {
        Self {
            seqs: hot.seqs,
            hot_rows: hot.rows,
            hot_bytes: hot.bytes,
            merged_rows: 0,
            merged_bytes: 0,
        }
    }

    fn of_segment(segment: &Segment) -> Self {
        Self {
            seqs: segment.seqs,
            hot_rows: 0,
            hot_bytes: 0,
            merged_rows: segment.rows,
            merged_bytes: segment.bytes,
        }
    }

    /// Returns the number of bytes that must be read to write the segment.
    pub fn bytes(&self) -> u64 {
        self.hot_bytes + self.merged_bytes
    }

    fn rows(&self) -> u64 {
        self.hot_rows + self.merged_rows
    }

    /// Adds an adjacent segment. Returns false if the result would exceed the size limits, or leave the retention window.
    fn merge(&mut self, segment: &Segment, window: SeqRange) -> bool {
        let fits = window.covers(segment.seqs)
            && self.rows() + segment.rows <= SEGMENT_ROWS_MAX
            && self.merged_bytes + segment.bytes <= MERGED_BYTES_MAX;
        if fits {
            self.seqs = SeqRange::new(
                self.seqs.first.min(segment.seqs.first),
                self.seqs.last.max(segment.seqs.last),
            );
            self.merged_rows += segment.rows;
            self.merged_bytes += segment.bytes;
        }
        fits
    }
}

/// The planner of one slice's segments.
pub(super) struct SegmentPlanner<'a> {
    pub snapshot: &'a Snapshot,
    pub layouts: &'a Layouts,
    /// The directory for new files.
    pub directory: &'a SliceDirectory,
    /// A test for damaged segments. They are skipped, so that they do not block other work.
    pub is_damaged: &'a dyn Fn(&Segment) -> bool,
}

impl SegmentPlanner<'_> {
    /// Returns the next segment to write, or `None` if the goal is reached.
    pub fn plan(&self, goal: SliceGoal) -> Result<Option<SegmentPlan>, Error> {
        let segments =
            cold_tier::segments(self.snapshot, &Slice::of(self.directory), SeqRange::ALL)?;
        let first = match goal {
            SliceGoal::Flush { until } | SliceGoal::Export { until } => {
                self.flush(&segments, until)?
            }
            SliceGoal::Compact { until } => self.merge(&segments, until),
            SliceGoal::Clean { .. } => None,
        };
        if first.is_some() {
            return Ok(first);
        }
        for segment in &segments {
            if self.needs_rewriting(segment, goal)? {
                return Ok(Some(SegmentPlan::of_segment(segment)));
            }
        }
        Ok(None)
    }

    /// Plans a flush of the oldest hot rows. Each preceding segment is merged in if it has less than twice the rows
    /// gathered so far. A slice therefore has few segments even if its flushes get smaller, and a row is rewritten
    /// about once each time its segment doubles.
    fn flush(&self, segments: &[Segment], until: SeqId) -> Result<Option<SegmentPlan>, Error> {
        let seqs = cold_tier::hot_part(SeqRange::new(SeqId::ZERO, until), segments);
        let slice = Slice::of(self.directory);
        let Some(oldest) = cold_tier::hot_rows(self.snapshot, &slice, seqs, |_| true)? else {
            return Ok(None);
        };
        let window = self.window_of(oldest.seqs);
        // Windows that have already expired share a segment, because a new period can make thousands expire.
        let cutoff = windows::cutoff(&self.layouts.current().options, Timestamp::now().unix_ms());
        let last = window.last.max(SeqId(cutoff.0.saturating_sub(1)));
        let seqs = SeqRange::new(oldest.seqs.first, until.min(last));
        let is_full = |hot: &HotRun| hot.rows >= SEGMENT_ROWS_MAX || hot.bytes >= HOT_BYTES_MAX;
        let Some(mut plan) =
            cold_tier::hot_rows(self.snapshot, &slice, seqs, is_full)?.map(SegmentPlan::of_hot)
        else {
            return Ok(None);
        };
        for segment in segments.iter().rev() {
            // Another storage may be unavailable, and must not block a flush to this one.
            let is_mergeable = segment.place.storage == self.directory.place.storage
                && !(self.is_damaged)(segment);
            if !is_mergeable || segment.rows >= 2 * plan.rows() || !plan.merge(segment, window) {
                break;
            }
        }
        Ok(Some(plan))
    }

    /// Plans a merge of the first adjacent segments that fit into one.
    fn merge(&self, segments: &[Segment], until: SeqId) -> Option<SegmentPlan> {
        let runs =
            segments.split(|segment| (self.is_damaged)(segment) || segment.seqs.first > until);
        runs.flat_map(|run| (0..run.len()).map(|start| &run[start..]))
            .find_map(|run| {
                let mut plan = SegmentPlan::of_segment(&run[0]);
                let window = self.window_of(plan.seqs);
                let merged = run[1..]
                    .iter()
                    .take_while(|next| plan.merge(next, window))
                    .count();
                (merged > 0).then_some(plan)
            })
    }

    fn window_of(&self, seqs: SeqRange) -> SeqRange {
        windows::containing(&self.layouts.current().options, seqs.first)
    }

    fn needs_rewriting(&self, segment: &Segment, goal: SliceGoal) -> Result<bool, Error> {
        let dead = || cold_tier::dead_rows(self.snapshot, &Slice::of(self.directory), segment);
        Ok(match goal {
            SliceGoal::Flush { .. } => false,
            // Only a segment without live rows can be replaced unread.
            _ if (self.is_damaged)(segment) && dead()? < segment.rows => false,
            SliceGoal::Export { until } | SliceGoal::Compact { until } => {
                segment.name <= until
                    && (dead()? > 0
                        || row_sizes::are_missing(self.snapshot, self.layouts.current(), segment)?
                        || !directories::is_current(self.layouts, self.directory, segment)?)
            }
            SliceGoal::Clean { until, now } => {
                let options = &self.layouts.current().options;
                let kept_ms = u64::from(options.deleted_retention_hours) * HOUR_MS;
                let dead_threshold = if segment.seqs.last < windows::cutoff(options, now.unix_ms())
                {
                    // The retention job is deleting all rows of the segment.
                    segment.rows
                } else if segment.written_at.plus_ms(kept_ms) < now {
                    1
                } else {
                    segment.rows.div_ceil(4)
                };
                segment.name <= until && dead()? >= dead_threshold
            }
        })
    }
}

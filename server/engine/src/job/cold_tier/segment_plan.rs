//! Chooses the seq range of a slice's next segment. A job plans again after each segment, until its goal is reached.

use kalam_model::{Segment, SeqId, SeqRange, SliceFolder, Timestamp};
use kalam_store::cold::{self, HotRows, directories};
use kalam_store::{Error, Layouts, Slice, Snapshot};

/// The size limits of one segment. Its file is built in memory and uploaded with a single request.
pub(super) const SEGMENT_ROWS_MAX: u64 = 1 << 20;
const HOT_BYTES_MAX: u64 = 64 << 20;
const MERGED_BYTES_MAX: u64 = 32 << 20;

const HOUR_MS: u64 = 3_600_000;

/// The state that a job brings a slice into. Only data up to the seq `until` counts, so the job finishes even while
/// writes continue.
#[derive(Clone, Copy, Debug)]
pub(super) enum Goal {
    /// No row is in the hot tier.
    Move { until: SeqId },
    /// No row is in the hot tier, and the directory contains exactly the live rows, with the current columns.
    Export { until: SeqId },
    /// There are as few segments as possible, and no dead rows.
    Compact { until: SeqId },
    /// Less than a quarter of each segment is dead, and no dead row is kept beyond the table's retention period.
    Clean { until: SeqId, now: Timestamp },
}

/// The inputs of one segment to be written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub seqs: SeqRange,
    pub hot_rows: u64,
    hot_bytes: u64,
    merged_rows: u64,
    merged_bytes: u64,
}

impl Plan {
    fn of_hot(hot: HotRows) -> Self {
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

    /// Adds an adjacent segment. Returns false if the result would exceed the size limits.
    fn merge(&mut self, segment: &Segment) -> bool {
        let fits = self.rows() + segment.rows <= SEGMENT_ROWS_MAX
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
pub(super) struct Subject<'a> {
    pub snapshot: &'a Snapshot,
    pub layouts: &'a Layouts,
    /// The directory for new files.
    pub folder: &'a SliceFolder,
    /// A test for damaged segments. They are skipped, so that they do not block other work.
    pub is_damaged: &'a dyn Fn(&Segment) -> bool,
}

impl Subject<'_> {
    /// Returns the next segment to write, or `None` if the goal is reached.
    pub fn plan(&self, goal: Goal) -> Result<Option<Plan>, Error> {
        let segments = cold::segments(self.snapshot, &Slice::of(self.folder), SeqRange::ALL)?;
        let first = match goal {
            Goal::Move { until } | Goal::Export { until } => self.flush(&segments, until)?,
            Goal::Compact { until } => self.merge(&segments, until),
            Goal::Clean { .. } => None,
        };
        if first.is_some() {
            return Ok(first);
        }
        for segment in segments
            .iter()
            .filter(|segment| !(self.is_damaged)(segment))
        {
            if self.needs_rewriting(segment, goal)? {
                return Ok(Some(Plan::of_segment(segment)));
            }
        }
        Ok(None)
    }

    /// Plans a flush of the oldest hot rows. Each preceding segment is merged in if it has less than twice the rows
    /// gathered so far. A slice therefore has few segments even if its flushes get smaller, and a row is rewritten
    /// about once each time its segment doubles.
    fn flush(&self, segments: &[Segment], until: SeqId) -> Result<Option<Plan>, Error> {
        let seqs = cold::hot_part(SeqRange::new(SeqId::ZERO, until), segments);
        let is_full = |hot: &HotRows| hot.rows >= SEGMENT_ROWS_MAX || hot.bytes >= HOT_BYTES_MAX;
        let Some(mut plan) = cold::hot_rows(self.snapshot, &Slice::of(self.folder), seqs, is_full)?
            .map(Plan::of_hot)
        else {
            return Ok(None);
        };
        for segment in segments.iter().rev() {
            // Another storage may be unavailable, and must not block a flush to this one.
            let is_near =
                segment.place.storage == self.folder.place.storage && !(self.is_damaged)(segment);
            if !is_near || segment.rows >= 2 * plan.rows() || !plan.merge(segment) {
                break;
            }
        }
        Ok(Some(plan))
    }

    /// Plans a merge of the first adjacent segments that fit into one.
    fn merge(&self, segments: &[Segment], until: SeqId) -> Option<Plan> {
        let runs =
            segments.split(|segment| (self.is_damaged)(segment) || segment.seqs.first > until);
        runs.flat_map(|run| (0..run.len()).map(|start| &run[start..]))
            .find_map(|run| {
                let mut plan = Plan::of_segment(&run[0]);
                let merged = run[1..].iter().take_while(|next| plan.merge(next)).count();
                (merged > 0).then_some(plan)
            })
    }

    fn needs_rewriting(&self, segment: &Segment, goal: Goal) -> Result<bool, Error> {
        let dead = || cold::dead_rows(self.snapshot, &Slice::of(self.folder), segment);
        Ok(match goal {
            Goal::Move { .. } => false,
            Goal::Export { until } | Goal::Compact { until } => {
                segment.name <= until
                    && (dead()? > 0
                        || !directories::is_current(self.layouts, self.folder, segment)?)
            }
            Goal::Clean { until, now } => {
                let kept_ms =
                    u64::from(self.layouts.current().options.deleted_retention_hours) * HOUR_MS;
                let too_many = if segment.written_at.plus_ms(kept_ms) < now {
                    1
                } else {
                    segment.rows.div_ceil(4)
                };
                segment.name <= until && dead()? >= too_many
            }
        })
    }
}

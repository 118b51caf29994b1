//! Which seqs of a slice go into its next segment. A job asks again after each one, until nothing is left.

use kalam_model::{Segment, SeqId, SeqRange, SliceFolder, Timestamp};
use kalam_store::cold::{self, HotRows, directories};
use kalam_store::{Error, Layouts, Slice, Snapshot};

/// What one segment is made of at most. Its file is made in memory and stored with one request.
pub(super) const SEGMENT_ROWS_MAX: u64 = 1 << 20;
const HOT_BYTES_MAX: u64 = 64 << 20;
const MERGED_BYTES_MAX: u64 = 32 << 20;

const HOUR_MS: u64 = 3_600_000;

/// What is to become of a slice. Each concerns only what was there `until` a position, so it ends while writers go on.
#[derive(Clone, Copy, Debug)]
pub(super) enum Goal {
    /// No row is hot.
    Move { until: SeqId },
    /// The same, and the folder has exactly the live rows, in today's columns.
    Export { until: SeqId },
    /// As few segments as may be, and no dead rows.
    Compact { until: SeqId },
    /// No segment is a quarter dead, or keeps dead rows beyond the table's retention.
    Clean { until: SeqId, now: Timestamp },
}

/// One segment to make.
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

    /// What is read for it.
    pub fn bytes(&self) -> u64 {
        self.hot_bytes + self.merged_bytes
    }

    fn rows(&self) -> u64 {
        self.hot_rows + self.merged_rows
    }

    /// Takes in a neighbour; false if that does not fit.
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

/// A slice as it is planned.
pub(super) struct Subject<'a> {
    pub snapshot: &'a Snapshot,
    pub layouts: &'a Layouts,
    /// Where its new files go.
    pub folder: &'a SliceFolder,
    /// Damaged segments are left alone, so that they stop nothing else.
    pub is_damaged: &'a dyn Fn(&Segment) -> bool,
}

impl Subject<'_> {
    /// `None` if the goal is reached.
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

    /// The oldest hot rows, with each segment before them that is less than twice what has been gathered. So a slice has few
    /// segments even if its flushes shrink, and a row is rewritten about as often as its segment doubles.
    fn flush(&self, segments: &[Segment], until: SeqId) -> Result<Option<Plan>, Error> {
        let seqs = cold::hot_part(SeqRange::new(SeqId::ZERO, until), segments);
        let is_full = |hot: &HotRows| hot.rows >= SEGMENT_ROWS_MAX || hot.bytes >= HOT_BYTES_MAX;
        let Some(mut plan) = cold::hot_rows(self.snapshot, &Slice::of(self.folder), seqs, is_full)?
            .map(Plan::of_hot)
        else {
            return Ok(None);
        };
        for segment in segments.iter().rev() {
            // Another storage may be gone, and must not stop a flush to this one.
            let is_near =
                segment.place.storage == self.folder.place.storage && !(self.is_damaged)(segment);
            if !is_near || segment.rows >= 2 * plan.rows() || !plan.merge(segment) {
                break;
            }
        }
        Ok(Some(plan))
    }

    /// The first neighbours that fit into one segment.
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

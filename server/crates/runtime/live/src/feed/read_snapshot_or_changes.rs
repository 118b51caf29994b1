//! Reads a feed's rows from one snapshot, in batches: either all rows, or those that changed since a seq (I6). Such a
//! read is called a load.
//!
//! A load can continue after its database snapshot was released. In seq order, the remaining rows are those after the
//! last seq that was sent. In any other order, the load keeps the seqs of the remaining rows.

mod batch_builder;

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeSet, VecDeque, btree_map};
use std::iter::Rev;
use std::pin::pin;
use std::sync::Weak;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use kalam_link_core::Value;
use kalam_model::{Restriction, Row, SeqId, SeqRange, ServerError, Timestamp};
use kalam_sql::SelectedColumn;
use kalam_state::Error;
use kalam_store::{
    CandidateRows, Direction, IndexSelector, Lookup, Slice, SliceReader, Snapshot, TopNStrategy,
    raft_groups,
};

pub(crate) use self::batch_builder::DELETES_MAX;
use self::batch_builder::{BatchBuilder, KeyFilter};
use super::Feed;
use super::limit_window::Window;
use super::polled_rows::PolledRows;
use super::sent_rows::SentRows;

/// The number of rows after which a scan yields to other jobs. Reading that many takes a few milliseconds.
const ROWS_PER_YIELD: usize = 4_096;

/// The time after which the scan of an account with limits yields, because its filter can take that long for one row.
const TIME_PER_YIELD: Duration = Duration::from_millis(20);

/// The number of non-matching rows that a window skips along a key or index before it falls back to another access
/// path.
const SKIPPED_ROWS_MAX: usize = 8_192;

/// A load of missed changes lists its key range if this many of the first [`SAMPLED_CHANGES`] are outside it.
const IRRELEVANT_CHANGES_MAX: usize = 64;
const SAMPLED_CHANGES: usize = 80;

/// The size at which a batch takes no further row.
pub(crate) const BATCH_BYTES: usize = 512 << 10;

/// The maximum number of rows that are sorted in memory for one subscription.
const ORDERED_ROWS_MAX: usize = 100_000;

/// The memory limit for those rows, and for the rows of a window. Dozens of subscriptions can load concurrently.
pub(crate) const ORDERED_BYTES_MAX: usize = 16 << 20;

/// An error from reading a subscription's rows.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Engine(#[from] Error),
    #[error(transparent)]
    Query(#[from] kalam_sql::Error),
    #[error(
        "more than {ORDERED_ROWS_MAX} rows or {} MB to sort: select fewer rows or remove ORDER BY",
        ORDERED_BYTES_MAX >> 20
    )]
    SortLimitExceeded,
    /// The subscription was removed, so no client sees this error.
    #[error("the subscription was cancelled")]
    Cancelled,
    #[error("{}", .0.message)]
    SystemTable(ServerError),
}

impl From<kalam_store::Error> for LoadError {
    fn from(error: kalam_store::Error) -> Self {
        Self::Engine(Error::Store(error))
    }
}

/// A function that releases the job's concurrency slot, calls its argument, which may block, and then waits for a slot
/// again.
pub type YieldFn<'a> = dyn Fn(&mut dyn FnMut()) + 'a;

/// The time, cancellation token and cooperative scheduling of a scan. A scan must yield, because only the size of the
/// table bounds it.
pub(crate) struct ScanControl<'a> {
    pub(crate) now: Timestamp,
    /// The cancellation token, which the subscription keeps alive.
    pub(crate) cancellation: &'a Weak<()>,
    pub(crate) pause: &'a YieldFn<'a>,
    pub(crate) rows: Cell<usize>,
    /// The time of the last yield, if the scan also yields by time.
    pub(crate) yielded_at: Cell<Option<Instant>>,
}

impl ScanControl<'_> {
    /// Counts a row that is about to be read, and periodically yields and checks for cancellation.
    pub(crate) fn count_row(&self) -> Result<(), LoadError> {
        let rows = self.rows.get() + 1;
        self.rows.set(rows);
        let yielded_at = self.yielded_at.get();
        if rows.is_multiple_of(ROWS_PER_YIELD)
            || yielded_at.is_some_and(|at| at.elapsed() > TIME_PER_YIELD)
        {
            (self.pause)(&mut || ());
            self.yielded_at.set(yielded_at.map(|_| Instant::now()));
            self.check_cancelled()?;
        }
        Ok(())
    }

    /// Waits for a read. If it is not ready, the job's slot is released meanwhile, so that a slow bucket does not delay
    /// other loads.
    pub(crate) fn wait<T>(&self, reading: impl Future<Output = T>) -> T {
        let mut reading = pin!(reading);
        if let Poll::Ready(read) = reading
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            return read;
        }
        let mut read = None;
        (self.pause)(&mut || read = Some(kalam_segment::block_on(reading.as_mut())));
        read.expect("the yield function calls its argument")
    }

    pub(crate) fn check_cancelled(&self) -> Result<(), LoadError> {
        if self.cancellation.strong_count() == 0 {
            return Err(LoadError::Cancelled);
        }
        Ok(())
    }
}

/// A consistent snapshot of a table's rows.
pub(crate) enum TableSnapshot {
    Stored(Snapshot),
    /// The polled rows of a system table.
    System(PolledRows),
}

impl TableSnapshot {
    /// Returns the database's snapshot, unless this is a system table.
    pub(crate) fn stored(&self) -> Option<Snapshot> {
        match self {
            Self::Stored(snapshot) => Some(snapshot.clone()),
            Self::System(_) => None,
        }
    }

    /// Returns the seq of the newest change in the Raft group that owns the feed's slice.
    pub(crate) fn seq(&self, feed: &Feed) -> Result<SeqId, kalam_store::Error> {
        match self {
            Self::Stored(snapshot) => raft_groups::last_seq(snapshot, &feed.key.slice),
            Self::System(reading) => Ok(reading.seq),
        }
    }
}

fn reader(snapshot: &Snapshot, feed: &Feed, now: Timestamp) -> SliceReader {
    SliceReader::new(
        snapshot,
        &feed.table().layouts,
        Slice::clone(&feed.key.slice),
        now,
    )
    .with_policy_filter(feed.policy_filter().cloned())
}

/// Returns a reader for the changes that a client has missed. If an update can hide a row, the reader returns hidden
/// rows and all tombstones, because the client may have an earlier version. [`SentRows`] must then filter them (I16).
fn change_reader(snapshot: &Snapshot, feed: &Feed, now: Timestamp) -> SliceReader {
    let reader = reader(snapshot, feed, now);
    if feed.can_hide_rows() {
        reader.with_policy_filter(None)
    } else {
        reader
    }
}

/// Runs an index search. It uses the snapshot's indexes instead of the feed's, because a feed can be older than an
/// index.
fn find<T>(
    reader: &SliceReader,
    restrictions: &[Restriction],
    scan_control: &ScanControl<'_>,
    search: impl AsyncFnOnce(IndexSelector<'_>) -> Result<T, kalam_store::Error>,
) -> Result<T, LoadError> {
    let indexes = reader.indexes()?;
    let selector = IndexSelector {
        reader,
        indexes: &indexes,
        restrictions,
    };
    Ok(scan_control.wait(search(selector))?)
}

/// A load in progress, with the snapshot that it reads.
pub(crate) struct RowLoader {
    view: TableSnapshot,
    /// The rows that may match, if a key or index can narrow them down.
    listed: OnceCell<Option<CandidateRows>>,
    pub(crate) progress: LoadProgress,
}

/// The position of a load, from which it can continue in another snapshot.
pub(crate) struct LoadProgress {
    /// The seq of the newest change that the load reflects.
    pub(crate) snapshot_seq: SeqId,
    /// The seq up to which rows have been sent.
    pub(crate) rows_after: SeqId,
    /// The seq up to which deletes cannot affect any row that the client has.
    pub(crate) deletes_after: SeqId,
    /// The remaining rows in ORDER BY order, or `None` if rows are sent in seq order.
    pub(crate) ordered: Option<VecDeque<SeqId>>,
    /// The window whose visible rows are being sent. The subscription maintains it afterwards.
    pub(crate) window: Option<Window>,
}

impl LoadProgress {
    pub(crate) fn memory_bytes(&self) -> usize {
        let ordered = self.ordered.as_ref().map_or(0, VecDeque::len);
        ordered * size_of::<SeqId>() + self.window.as_ref().map_or(0, Window::memory_bytes)
    }

    /// Returns whether the client has rows from an older snapshot, which the load may have to remove.
    fn follows_older_rows(&self) -> bool {
        self.deletes_after < self.snapshot_seq
    }
}

/// A row that the client must remove.
#[derive(Debug)]
pub(crate) struct RemovedRow {
    /// The seq of the delete, or of the version that no longer matches.
    pub(crate) seq: SeqId,
    /// The seq of the deleted version, if it is known.
    pub(crate) old_seq: Option<SeqId>,
    /// The values of the primary key.
    pub(crate) key: Vec<Value>,
}

/// One batch of a load: removed rows first, then current rows. All of them follow those of earlier batches.
#[derive(Debug)]
pub(crate) struct LoadBatch {
    pub(crate) removed: Vec<RemovedRow>,
    pub(crate) rows: Vec<(SeqId, Row)>,
    /// The seq up to which everything is sent with this batch. It is `None` while rows are not in seq order.
    pub(crate) last: Option<SeqId>,
    pub(crate) more: bool,
}

/// The order of deletes relative to rows within a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interleaving {
    /// A batch stops before a delete that follows one of its rows, so that all messages are in seq order.
    Strict,
    /// All deletes of a batch precede its rows. The client applies such a batch atomically.
    Grouped,
}

/// An iterator over the rows of a slice in seq order.
struct Rows<'a> {
    source: Source<'a>,
    scan_control: &'a ScanControl<'a>,
}

/// The scan behind [`Rows`]: stored rows, or the polled rows of a system table.
enum Source<'a> {
    Stored(Box<kalam_store::RowScan>),
    System(btree_map::Range<'a, SeqId, Row>),
    SystemReverse(Rev<btree_map::Range<'a, SeqId, Row>>),
}

impl<'a> Rows<'a> {
    fn open(
        feed: &'a Feed,
        load: &'a RowLoader,
        direction: Direction,
        scan_control: &'a ScanControl<'a>,
    ) -> Result<Self, LoadError> {
        let seqs = SeqRange::ALL.after(load.progress.rows_after);
        Self::within(feed, load, seqs, direction, scan_control)
    }

    fn within(
        feed: &'a Feed,
        load: &'a RowLoader,
        seqs: SeqRange,
        direction: Direction,
        scan_control: &'a ScanControl<'a>,
    ) -> Result<Self, LoadError> {
        let source = match &load.view {
            TableSnapshot::System(reading) => {
                let rows = reading.rows.range(seqs.first..=seqs.last);
                match direction {
                    Direction::Forward => Source::System(rows),
                    Direction::Reverse => Source::SystemReverse(rows.rev()),
                }
            }
            TableSnapshot::Stored(snapshot) => {
                let reader = if load.progress.follows_older_rows() {
                    change_reader(snapshot, feed, scan_control.now)
                } else {
                    reader(snapshot, feed, scan_control.now)
                };
                let listed = load.listed(&reader, feed, scan_control)?;
                let rows = reader.rows_among(listed, seqs, direction)?;
                Source::Stored(Box::new(rows))
            }
        };
        Ok(Self {
            source,
            scan_control,
        })
    }

    fn next(&mut self) -> Result<Option<(SeqId, Row)>, LoadError> {
        self.scan_control.count_row()?;
        Ok(match &mut self.source {
            Source::Stored(rows) => self.scan_control.wait(rows.next())?,
            Source::System(rows) => rows.next().map(owned),
            Source::SystemReverse(rows) => rows.next().map(owned),
        })
    }
}

fn owned((seq, row): (&SeqId, &Row)) -> (SeqId, Row) {
    (*seq, row.clone())
}

impl RowLoader {
    const fn new(view: TableSnapshot, progress: LoadProgress) -> Self {
        Self {
            view,
            listed: OnceCell::new(),
            progress,
        }
    }

    /// Starts a load of all rows.
    pub(crate) fn all(feed: &Feed, view: TableSnapshot) -> Result<Self, LoadError> {
        let snapshot_seq = view.seq(feed)?;
        let progress = LoadProgress {
            snapshot_seq,
            rows_after: SeqId::ZERO,
            deletes_after: snapshot_seq,
            ordered: None,
            window: None,
        };
        Ok(Self::new(view, progress))
    }

    /// Starts a load of the changes after a seq.
    pub(crate) fn since(feed: &Feed, view: TableSnapshot, after: SeqId) -> Result<Self, LoadError> {
        let progress = LoadProgress {
            snapshot_seq: after,
            rows_after: after,
            deletes_after: after,
            ordered: None,
            window: None,
        };
        Self::resume(feed, view, progress)
    }

    /// Continues a load in a newer snapshot. An ordered load keeps its original snapshot seq: rows that have changed
    /// since are omitted, and must be read afterwards.
    pub(crate) fn resume(
        feed: &Feed,
        view: TableSnapshot,
        mut progress: LoadProgress,
    ) -> Result<Self, LoadError> {
        if progress.ordered.is_none() {
            progress.snapshot_seq = view.seq(feed)?;
        }
        Ok(Self::new(view, progress))
    }

    /// Restricts the load to the newest `count` rows of the result.
    pub(crate) fn keep_last(
        &mut self,
        feed: &Feed,
        count: u64,
        scan_control: &ScanControl<'_>,
    ) -> Result<(), LoadError> {
        let mut rows = Rows::open(feed, self, Direction::Reverse, scan_control)?;
        let mut left = count;
        let mut first = None;
        while left > 0
            && let Some((seq, row)) = rows.next()?
        {
            if feed.matches(&row, seq)? {
                left -= 1;
                first = Some(seq);
            }
        }
        if left == 0 {
            self.progress.rows_after =
                first.map_or(self.progress.snapshot_seq, |first| SeqId(first.0 - 1));
        }
        Ok(())
    }

    /// Sorts the rows in query order.
    pub(crate) fn order(
        &mut self,
        feed: &Feed,
        scan_control: &ScanControl<'_>,
    ) -> Result<(), LoadError> {
        let ordering = ordering_columns(feed);
        let mut found = Vec::new();
        let mut bytes = 0;
        self.visit(feed, scan_control, |seq, mut row| {
            for (index, value) in row.0.iter_mut().enumerate() {
                if !ordering.contains(&index) {
                    *value = Value::Null;
                }
            }
            bytes += row.memory_bytes();
            found.push((seq, row));
            if found.len() > ORDERED_ROWS_MAX || bytes > ORDERED_BYTES_MAX {
                return Err(LoadError::SortLimitExceeded);
            }
            Ok(())
        })?;
        found.sort_by(|(a_seq, a), (b_seq, b)| {
            feed.shape.query.compare((&a.0, *a_seq), (&b.0, *b_seq))
        });
        self.progress.ordered = Some(found.iter().map(|(seq, _)| *seq).collect());
        Ok(())
    }

    /// Loads the LIMIT window, and restricts the load to its visible rows.
    pub(crate) fn window(
        &mut self,
        feed: &Feed,
        scan_control: &ScanControl<'_>,
    ) -> Result<(), LoadError> {
        let window = Window::load(self, feed, scan_control)?;
        self.progress.ordered = Some(window.visible().iter().map(|(seq, _)| *seq).collect());
        self.progress.window = Some(window);
        Ok(())
    }

    /// Calls `visit` for each row of the result, in seq order.
    pub(crate) fn visit(
        &self,
        feed: &Feed,
        scan_control: &ScanControl<'_>,
        mut visit: impl FnMut(SeqId, Row) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        let mut rows = Rows::open(feed, self, Direction::Forward, scan_control)?;
        while let Some((seq, row)) = rows.next()? {
            if feed.matches(&row, seq)? {
                visit(seq, row)?;
            }
        }
        Ok(())
    }

    /// Calls `visit` for the first `count` rows in query order, and possibly more, by scanning a key or index that has
    /// this order. Returns false if there is no such index or too few of its rows match. The visited rows must then be
    /// discarded.
    pub(crate) fn visit_first(
        &self,
        feed: &Feed,
        count: usize,
        scan_control: &ScanControl<'_>,
        mut visit: impl FnMut(SeqId, Row) -> Result<(), LoadError>,
    ) -> Result<bool, LoadError> {
        let TableSnapshot::Stored(snapshot) = &self.view else {
            return Ok(false);
        };
        let (reader, order) = (
            reader(snapshot, feed, scan_control.now),
            feed.shape.query.order(&feed.table().def),
        );
        let rows_max = reader.listed_rows_max();
        let mut first = match find(
            &reader,
            &feed.restrictions(),
            scan_control,
            async |selector| selector.first_visible(&order, count, rows_max).await,
        )? {
            TopNStrategy::Sorted(first) => first,
            strategy => {
                self.listed.get_or_init(|| {
                    if let TopNStrategy::Listed(listed) = strategy {
                        Some(listed)
                    } else {
                        None
                    }
                });
                return Ok(false);
            }
        };
        let (mut lookup, mut read) = (Lookup::new(reader), 0);
        while read < count + SKIPPED_ROWS_MAX {
            let found = scan_control.wait(first.next_rows())?;
            let seqs = Vec::from_iter(found.iter().map(|row| row.seq));
            if seqs.is_empty() {
                return Ok(true);
            }
            read += seqs.len();
            for (at, &seq) in seqs.iter().enumerate() {
                scan_control.count_row()?;
                let Some(row) = scan_control.wait(lookup.by_seq(seq, &seqs[at + 1..]))? else {
                    continue;
                };
                if !first.reaches(&row) {
                    return Ok(true);
                }
                if feed.matches(&row, seq)? {
                    first.count(&row);
                    visit(seq, row)?;
                }
            }
        }
        Ok(false)
    }

    /// Returns the candidate rows from a key or index. A client that has older rows must also learn which ones no
    /// longer match, so its load is narrowed only by the primary key, which no update changes (I6).
    fn listed(
        &self,
        reader: &SliceReader,
        feed: &Feed,
        scan_control: &ScanControl<'_>,
    ) -> Result<Option<&CandidateRows>, LoadError> {
        let progress = &self.progress;
        let is_narrowed = feed.predicate.is_some() || feed.policy.is_some();
        if !is_narrowed || progress.rows_after >= progress.snapshot_seq {
            return Ok(None);
        }
        if let Some(listed) = self.listed.get() {
            return Ok(listed.as_ref());
        }
        let restrictions = if !progress.follows_older_rows() {
            feed.restrictions()
        } else if self.has_mostly_other_keys(feed, scan_control)? {
            KeyFilter::restrictions(feed)
        } else {
            return Ok(None);
        };
        let listed = find(reader, &restrictions, scan_control, async |selector| {
            selector.list_visible(reader.listed_rows_max()).await
        })?;
        Ok(self.listed.get_or_init(|| listed).as_ref())
    }

    /// Returns whether the next changes are mostly to keys that the query's filter excludes.
    fn has_mostly_other_keys(
        &self,
        feed: &Feed,
        scan_control: &ScanControl<'_>,
    ) -> Result<bool, LoadError> {
        let TableSnapshot::Stored(snapshot) = &self.view else {
            return Ok(false);
        };
        if feed.ttl_seconds().is_some() || KeyFilter::restrictions(feed).is_empty() {
            return Ok(false);
        }
        let reader = reader(snapshot, feed, scan_control.now).with_policy_filter(None);
        let seqs = SeqRange::ALL.after(self.progress.rows_after);
        let mut rows = reader.rows(seqs, Direction::Forward)?;
        let (key_filter, mut irrelevant) = (KeyFilter::of(feed), 0);
        for _ in 0..SAMPLED_CHANGES {
            let Some((_, row)) = scan_control.wait(rows.next())? else {
                return Ok(false);
            };
            irrelevant += usize::from(!key_filter.allows_row(feed, &row));
        }
        Ok(irrelevant >= IRRELEVANT_CHANGES_MAX)
    }

    /// Returns whether the newest matching rows up to `last` have seqs that add up to `seq_sum`. Older rows may be left
    /// out, as `last_rows` does. Gives up after `scanned_max` rows.
    pub(crate) fn has_seq_sum(
        &self,
        feed: &Feed,
        last: SeqId,
        mut seq_sum: u64,
        scanned_max: usize,
        scan_control: &ScanControl<'_>,
    ) -> Result<bool, LoadError> {
        let seqs = SeqRange::new(SeqId::ZERO, last);
        let mut rows = Rows::within(feed, self, seqs, Direction::Reverse, scan_control)?;
        let mut left = scanned_max;
        while seq_sum != 0
            && left > 0
            && let Some((seq, row)) = rows.next()?
        {
            left -= 1;
            if feed.matches(&row, seq)? {
                seq_sum = seq_sum.wrapping_sub(seq.0);
            }
        }
        Ok(seq_sum == 0)
    }

    /// Returns whether [`next_batch`](Self::next_batch) can find all rows that the client must remove (I6).
    pub(crate) fn can_find_removed_rows(&self, feed: &Feed, sent_rows: &SentRows) -> bool {
        !feed.can_hide_rows() || !self.progress.follows_older_rows() || sent_rows.is_recording()
    }

    /// Reads the next batch of about `rows_max` rows, and records it in `sent_rows`.
    pub(crate) fn next_batch(
        &mut self,
        feed: &Feed,
        sent_rows: &SentRows,
        rows_max: usize,
        interleaving: Interleaving,
        scan_control: &ScanControl<'_>,
    ) -> Result<LoadBatch, LoadError> {
        if let Some(ordered) = self.progress.ordered.take() {
            let batch = self.next_ordered_batch(ordered, feed, rows_max, scan_control)?;
            sent_rows.record_batch(feed, &batch, scan_control.now);
            return Ok(batch);
        }
        let builder = BatchBuilder::new(feed, sent_rows, rows_max, interleaving, scan_control.now);
        let mut batch = builder.build(self, scan_control)?;
        let progress = &mut self.progress;
        let last = if batch.more {
            batch.last.unwrap_or(progress.rows_after)
        } else {
            progress.snapshot_seq.max(progress.rows_after)
        };
        batch.last = Some(last);
        progress.rows_after = last;
        progress.deletes_after = progress.deletes_after.max(last);
        sent_rows.record_batch(feed, &batch, scan_control.now);
        Ok(batch)
    }

    fn next_ordered_batch(
        &mut self,
        mut ordered: VecDeque<SeqId>,
        feed: &Feed,
        rows_max: usize,
        scan_control: &ScanControl<'_>,
    ) -> Result<LoadBatch, LoadError> {
        let mut bytes = 0;
        let mut rows = Vec::new();
        let mut lookup = None;
        while rows.len() < rows_max
            && bytes < BATCH_BYTES
            && let Some(seq) = ordered.pop_front()
        {
            scan_control.count_row()?;
            let row = match &self.view {
                TableSnapshot::System(reading) => reading.rows.get(&seq).cloned(),
                TableSnapshot::Stored(snapshot) => {
                    let lookup = lookup.get_or_insert_with(|| {
                        Lookup::new(reader(snapshot, feed, scan_control.now))
                    });
                    let upcoming = ordered.len().min(rows_max - rows.len() - 1);
                    scan_control.wait(lookup.by_seq(seq, &ordered.make_contiguous()[..upcoming]))?
                }
            };
            if let Some(mut row) = row {
                feed.shape.add_computed(&mut row, seq)?;
                bytes += row.memory_bytes();
                rows.push((seq, row));
            }
        }
        let more = !ordered.is_empty();
        self.progress.ordered = Some(ordered);
        Ok(LoadBatch {
            removed: Vec::new(),
            rows,
            last: (!more).then_some(self.progress.snapshot_seq),
            more,
        })
    }
}

/// Returns the columns that determine the order of rows.
fn ordering_columns(feed: &Feed) -> BTreeSet<usize> {
    let terms = feed.shape.query.order_by.iter();
    let named = terms.filter_map(|term| match term.column {
        SelectedColumn::Column(index) => Some(index),
        SelectedColumn::Seq => None,
    });
    named.chain(feed.table().def.key_indexes()).collect()
}

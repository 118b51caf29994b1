//! Rows of a feed at one snapshot, step by step in seq order: all of them, or those that changed since a seq (I6).
//!
//! A load in seq order can go on from any row that was sent: everything after it is found by its seq. Of a load in another
//! order the seqs are kept. So each goes on after its snapshot was given back.

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeSet, VecDeque, btree_map};
use std::iter::Rev;
use std::ops::Bound;
use std::pin::pin;
use std::sync::Weak;
use std::task::{Context, Poll, Waker};

use kalam_link_core::{ServerError, Value};
use kalam_model::{GroupId, Row, RowKey, SeqId, SeqRange, Timestamp};
use kalam_sql::SelectedColumn;
use kalam_store::{
    Direction, Finder, Listed, Lookup, Route, Slice, SliceReader, Snapshot, Tombstone, key, meta,
};

use super::feed::Feed;
use super::limit_window::Window;
use super::system_tables::Reading;
use crate::error::Error;

/// Rows that one step reads at most, whether they match or not: bounds how long others wait for a thread.
const SCAN_ROWS_MAX: usize = 100_000;

/// Rows after which a scan lets others go first: some milliseconds.
const ROWS_PER_TURN: usize = 4_096;

/// Rows that a window passes over along a key or index before it looks for its own in another way.
const PASSED_OVER_MAX: usize = 8_192;

/// Deletes of one step.
const GONE_MAX: usize = 1_000;

/// Bytes of rows after which a step ends.
const STEP_BYTES: usize = 512 << 10;

/// Rows that are put in order in memory for one subscription.
const ORDERED_ROWS_MAX: usize = 100_000;

/// Their memory, and that of the rows of a window. Dozens of subscriptions load at the same time.
pub(crate) const ORDERED_BYTES_MAX: usize = 16 << 20;

/// Why rows could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Engine(#[from] Error),
    #[error(transparent)]
    Query(#[from] kalam_sql::Error),
    #[error(
        "more than {ORDERED_ROWS_MAX} rows or {} MB to put in order: ask for fewer or leave ORDER BY out",
        ORDERED_BYTES_MAX >> 20
    )]
    TooManyToOrder,
    /// Nobody reads this.
    #[error("the subscription is gone")]
    Gone,
    #[error("{}", .0.message)]
    Served(ServerError),
}

impl From<kalam_store::Error> for LoadError {
    fn from(error: kalam_store::Error) -> Self {
        Self::Engine(Error::Store(error))
    }
}

/// Gives a load's turn to others, calls its argument, which may block, and waits for the next turn.
pub type Pause<'a> = dyn Fn(&mut dyn FnMut()) + 'a;

/// When rows are read, and what their reader owes to others: a scan has no bound but the table's.
pub(crate) struct Pace<'a> {
    pub(crate) now: Timestamp,
    /// Held by the subscription that the rows are for.
    pub(crate) wanted: &'a Weak<()>,
    pub(crate) pause: &'a Pause<'a>,
    pub(crate) rows: Cell<usize>,
}

impl Pace<'_> {
    /// A row is about to be read.
    fn row(&self) -> Result<(), LoadError> {
        let rows = self.rows.get() + 1;
        self.rows.set(rows);
        if rows.is_multiple_of(ROWS_PER_TURN) {
            (self.pause)(&mut || ());
            self.check_wanted()?;
        }
        Ok(())
    }

    /// Without its turn if that takes time: a slow bucket holds up nobody else's load.
    pub(crate) fn wait<T>(&self, reading: impl Future<Output = T>) -> T {
        let mut reading = pin!(reading);
        if let Poll::Ready(read) = reading
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            return read;
        }
        let mut read = None;
        (self.pause)(&mut || read = Some(kalam_segment::wait(reading.as_mut())));
        read.expect("a pause calls its argument")
    }

    pub(crate) fn check_wanted(&self) -> Result<(), LoadError> {
        if self.wanted.strong_count() == 0 {
            return Err(LoadError::Gone);
        }
        Ok(())
    }
}

/// The rows of a table at one moment.
pub(crate) enum View {
    Stored(Snapshot),
    /// Of a table that the server fills.
    Served(Reading),
}

impl View {
    /// Of the newest change that it has.
    pub(crate) fn seq(&self) -> Result<SeqId, kalam_store::Error> {
        match self {
            Self::Stored(snapshot) => Ok(meta::LAST_SEQ
                .get(snapshot, &GroupId::LOCAL)?
                .unwrap_or_default()),
            Self::Served(reading) => Ok(reading.seq),
        }
    }

    /// The first deletes after a seq. Of a table that the server fills nothing is known but its rows.
    fn tombstones(
        &self,
        feed: &Feed,
        after: SeqId,
        now: Timestamp,
    ) -> Result<Vec<Tombstone>, LoadError> {
        let Self::Stored(snapshot) = self else {
            return Ok(Vec::new());
        };
        Ok(reader(snapshot, feed, now).tombstones(after, GONE_MAX)?)
    }

    fn has_key(&self, feed: &Feed, key: &RowKey, now: Timestamp) -> Result<bool, LoadError> {
        let Self::Stored(snapshot) = self else {
            return Ok(false);
        };
        Ok(reader(snapshot, feed, now).seq_of(key)?.is_some())
    }
}

fn reader(snapshot: &Snapshot, feed: &Feed, now: Timestamp) -> SliceReader {
    SliceReader::new(
        snapshot,
        &feed.table().layouts,
        Slice::clone(&feed.key.slice),
        now,
    )
    .within(feed.permit().cloned())
}

/// Asks the keys and indexes of the snapshot: a feed may be older than an index.
fn find<T>(
    reader: &SliceReader,
    feed: &Feed,
    ask: impl FnOnce(Finder<'_>) -> Result<T, kalam_store::Error>,
) -> Result<T, LoadError> {
    let restrictions = feed
        .predicate
        .as_ref()
        .map(|predicate| predicate.restrictions(&feed.table().def))
        .unwrap_or_default();
    Ok(ask(Finder {
        reader,
        indexes: &reader.indexes()?,
        restrictions: &restrictions,
    })?)
}

/// A load and where it reads.
pub(crate) struct Load {
    view: View,
    /// The rows of the view that may match, if a key or index tells.
    listed: OnceCell<Option<Listed>>,
    pub(crate) rest: Rest,
}

/// What is left of a load.
pub(crate) struct Rest {
    /// Seq of the newest change that the load has.
    pub(crate) snapshot_seq: SeqId,
    /// Rows up to here were sent.
    pub(crate) rows_after: SeqId,
    /// The receiver has no row that a delete up to here could mean.
    pub(crate) deletes_after: SeqId,
    /// The rows that are left to send, in the order of ORDER BY; else they come in seq order.
    pub(crate) ordered: Option<VecDeque<SeqId>>,
    /// The window whose first rows are sent; kept from then on.
    pub(crate) window: Option<Window>,
}

/// A row that the receiver must forget.
#[derive(Debug)]
pub(crate) struct Gone {
    /// Of the delete, or of the version that does not match any more.
    pub(crate) seq: SeqId,
    /// Of the version that was deleted, as far as it is known.
    pub(crate) old_seq: Option<SeqId>,
    /// Values of the primary key.
    pub(crate) key: Vec<Value>,
}

/// One piece of a load: first what is gone, then rows, all of them after the steps before.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) gone: Vec<Gone>,
    pub(crate) rows: Vec<(SeqId, Row)>,
    /// Everything up to here is sent with this step; `None` in rows that are not in seq order.
    pub(crate) last: Option<SeqId>,
    pub(crate) more: bool,
}

/// How deletes may stand among rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interleaving {
    /// A step ends before a delete that follows one of its rows: each message is after the one before.
    Strict,
    /// Deletes of a step come before its rows: for clients that take a step as one.
    Grouped,
}

/// Rows of a slice in seq order.
struct Rows<'a> {
    source: Source<'a>,
    pace: &'a Pace<'a>,
}

enum Source<'a> {
    Stored(kalam_store::Rows),
    Served(btree_map::Range<'a, SeqId, Row>),
    ServedReverse(Rev<btree_map::Range<'a, SeqId, Row>>),
}

impl<'a> Rows<'a> {
    fn open(
        feed: &'a Feed,
        load: &'a Load,
        direction: Direction,
        pace: &'a Pace<'a>,
    ) -> Result<Self, LoadError> {
        let after = load.rest.rows_after;
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let source = match &load.view {
            View::Served(reading) => {
                let rows = reading.rows.range(range);
                match direction {
                    Direction::Forward => Source::Served(rows),
                    Direction::Reverse => Source::ServedReverse(rows.rev()),
                }
            }
            View::Stored(snapshot) => {
                let reader = reader(snapshot, feed, pace.now);
                Source::Stored(reader.rows_among(
                    load.listed(&reader, feed)?,
                    SeqRange::ALL.after(after),
                    direction,
                )?)
            }
        };
        Ok(Self { source, pace })
    }

    fn next(&mut self) -> Result<Option<(SeqId, Row)>, LoadError> {
        self.pace.row()?;
        Ok(match &mut self.source {
            Source::Stored(rows) => self.pace.wait(rows.next())?,
            Source::Served(rows) => rows.next().map(owned),
            Source::ServedReverse(rows) => rows.next().map(owned),
        })
    }
}

fn owned((seq, row): (&SeqId, &Row)) -> (SeqId, Row) {
    (*seq, row.clone())
}

impl Load {
    const fn new(view: View, rest: Rest) -> Self {
        Self {
            view,
            listed: OnceCell::new(),
            rest,
        }
    }

    /// Every row.
    pub(crate) fn all(view: View) -> Result<Self, LoadError> {
        let snapshot_seq = view.seq()?;
        let rest = Rest {
            snapshot_seq,
            rows_after: SeqId::ZERO,
            deletes_after: snapshot_seq,
            ordered: None,
            window: None,
        };
        Ok(Self::new(view, rest))
    }

    /// What changed since.
    pub(crate) fn since(view: View, after: SeqId) -> Result<Self, LoadError> {
        let rest = Rest {
            snapshot_seq: after,
            rows_after: after,
            deletes_after: after,
            ordered: None,
            window: None,
        };
        Self::again(view, rest)
    }

    /// What is left, at a newer snapshot. With an order of its own the load stays as old as it was: what has changed
    /// since is left out, and to be read after it.
    pub(crate) fn again(view: View, mut rest: Rest) -> Result<Self, LoadError> {
        if rest.ordered.is_none() {
            rest.snapshot_seq = view.seq()?;
        }
        Ok(Self::new(view, rest))
    }

    /// Only the newest rows of the result.
    pub(crate) fn keep_last(
        &mut self,
        feed: &Feed,
        count: u64,
        pace: &Pace<'_>,
    ) -> Result<(), LoadError> {
        let mut rows = Rows::open(feed, self, Direction::Reverse, pace)?;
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
            self.rest.rows_after = first.map_or(self.rest.snapshot_seq, |first| SeqId(first.0 - 1));
        }
        Ok(())
    }

    /// Puts the rows in the order of the query.
    pub(crate) fn order(&mut self, feed: &Feed, pace: &Pace<'_>) -> Result<(), LoadError> {
        let ordering = ordering_columns(feed);
        let mut found = Vec::new();
        let mut bytes = 0;
        self.visit(feed, pace, |seq, mut row| {
            for (index, value) in row.0.iter_mut().enumerate() {
                if !ordering.contains(&index) {
                    *value = Value::Null;
                }
            }
            bytes += row.memory_bytes();
            found.push((seq, row));
            if found.len() > ORDERED_ROWS_MAX || bytes > ORDERED_BYTES_MAX {
                return Err(LoadError::TooManyToOrder);
            }
            Ok(())
        })?;
        found.sort_by(|(a_seq, a), (b_seq, b)| {
            feed.shape.query.compare((&a.0, *a_seq), (&b.0, *b_seq))
        });
        self.rest.ordered = Some(found.iter().map(|(seq, _)| *seq).collect());
        Ok(())
    }

    /// Keeps a window of the rows and sends what stands in it.
    pub(crate) fn window(&mut self, feed: &Feed, pace: &Pace<'_>) -> Result<(), LoadError> {
        let window = Window::load(self, feed, pace)?;
        self.rest.ordered = Some(window.visible().iter().map(|(seq, _)| *seq).collect());
        self.rest.window = Some(window);
        Ok(())
    }

    /// Shows each row of the result, in seq order.
    pub(crate) fn visit(
        &self,
        feed: &Feed,
        pace: &Pace<'_>,
        mut visit: impl FnMut(SeqId, Row) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        let mut rows = Rows::open(feed, self, Direction::Forward, pace)?;
        while let Some((seq, row)) = rows.next()? {
            if feed.matches(&row, seq)? {
                visit(seq, row)?;
            }
        }
        Ok(())
    }

    /// Shows the first `count` rows of the result's order and perhaps others, as far as a key or index has that order. False if
    /// none has, or if too few of its rows match: what was shown then says nothing.
    pub(crate) fn visit_first(
        &self,
        feed: &Feed,
        count: usize,
        pace: &Pace<'_>,
        mut visit: impl FnMut(SeqId, Row) -> Result<(), LoadError>,
    ) -> Result<bool, LoadError> {
        let View::Stored(snapshot) = &self.view else {
            return Ok(false);
        };
        let (reader, order) = (
            reader(snapshot, feed, pace.now),
            feed.shape.query.order(&feed.table().def),
        );
        let mut first = match find(&reader, feed, |finder| {
            finder.first(&order, count, reader.listed_rows_max())
        })? {
            Route::Sorted(first) => first,
            route => {
                self.listed.get_or_init(|| {
                    if let Route::Listed(listed) = route {
                        Some(listed)
                    } else {
                        None
                    }
                });
                return Ok(false);
            }
        };
        let (mut lookup, mut read) = (Lookup::new(reader), 0);
        while read < count + PASSED_OVER_MAX {
            let seqs = first.next_seqs()?;
            if seqs.is_empty() {
                return Ok(true);
            }
            read += seqs.len();
            for (at, &seq) in seqs.iter().enumerate() {
                pace.row()?;
                let Some(row) = pace.wait(lookup.by_seq(seq, &seqs[at + 1..]))? else {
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

    /// A receiver that has older rows must also learn of those that match no more, so nothing is left out for it (I6).
    fn listed(&self, reader: &SliceReader, feed: &Feed) -> Result<Option<&Listed>, LoadError> {
        let Rest {
            snapshot_seq,
            rows_after,
            deletes_after,
            ..
        } = self.rest;
        let is_narrowed = feed.predicate.is_some() || feed.viewer.is_some();
        if !is_narrowed || deletes_after < snapshot_seq || rows_after >= snapshot_seq {
            return Ok(None);
        }
        if let Some(listed) = self.listed.get() {
            return Ok(listed.as_ref());
        }
        let listed = find(reader, feed, |finder| finder.list(reader.listed_rows_max()))?;
        Ok(self.listed.get_or_init(|| listed).as_ref())
    }

    /// The next piece, of about `rows_max` rows.
    pub(crate) fn step(
        &mut self,
        feed: &Feed,
        rows_max: usize,
        interleaving: Interleaving,
        pace: &Pace<'_>,
    ) -> Result<Step, LoadError> {
        if let Some(ordered) = self.rest.ordered.take() {
            return self.ordered_step(ordered, feed, rows_max, pace);
        }
        let mut step = Merge {
            feed,
            now: pace.now,
            interleaving,
            rows_max,
            bytes: 0,
            step: Step {
                gone: Vec::new(),
                rows: Vec::new(),
                last: None,
                more: false,
            },
        };
        let ended = step.fill(self, pace)?;
        let mut step = step.step;
        let rest = &mut self.rest;
        step.more = !ended;
        let last = if ended {
            rest.snapshot_seq.max(rest.rows_after)
        } else {
            step.last.unwrap_or(rest.rows_after)
        };
        step.last = Some(last);
        rest.rows_after = last;
        rest.deletes_after = rest.deletes_after.max(last);
        Ok(step)
    }

    fn ordered_step(
        &mut self,
        mut ordered: VecDeque<SeqId>,
        feed: &Feed,
        rows_max: usize,
        pace: &Pace<'_>,
    ) -> Result<Step, LoadError> {
        let mut bytes = 0;
        let mut rows = Vec::new();
        let mut lookup = None;
        while rows.len() < rows_max
            && bytes < STEP_BYTES
            && let Some(seq) = ordered.pop_front()
        {
            pace.row()?;
            let row = match &self.view {
                View::Served(reading) => reading.rows.get(&seq).cloned(),
                View::Stored(snapshot) => {
                    let lookup =
                        lookup.get_or_insert_with(|| Lookup::new(reader(snapshot, feed, pace.now)));
                    let upcoming = ordered.len().min(rows_max - rows.len() - 1);
                    pace.wait(lookup.by_seq(seq, &ordered.make_contiguous()[..upcoming]))?
                }
            };
            if let Some(row) = row {
                bytes += row.memory_bytes();
                rows.push((seq, row));
            }
        }
        let more = !ordered.is_empty();
        self.rest.ordered = Some(ordered);
        Ok(Step {
            gone: Vec::new(),
            rows,
            last: (!more).then_some(self.rest.snapshot_seq),
            more,
        })
    }
}

/// The columns that say where a row stands beside another.
fn ordering_columns(feed: &Feed) -> BTreeSet<usize> {
    let terms = feed.shape.query.order_by.iter();
    let named = terms.filter_map(|term| match term.column {
        SelectedColumn::Column(index) => Some(index),
        SelectedColumn::Seq => None,
    });
    named.chain(feed.table().def.key_indexes()).collect()
}

/// Rows and tombstones of one step, merged by seq.
struct Merge<'a> {
    feed: &'a Feed,
    now: Timestamp,
    interleaving: Interleaving,
    rows_max: usize,
    bytes: usize,
    step: Step,
}

impl Merge<'_> {
    /// True if there is nothing after this step.
    fn fill(&mut self, load: &Load, pace: &Pace<'_>) -> Result<bool, LoadError> {
        let after = load.rest.deletes_after.max(load.rest.rows_after);
        let tombstones = load.view.tombstones(self.feed, after, self.now)?;
        // Those that did not fit come with the next step, and so do the rows behind them.
        let horizon = if tombstones.len() == GONE_MAX {
            tombstones.last().map(|tombstone| tombstone.seq)
        } else {
            None
        };
        let mut tombstones = self.last_of_each_key(tombstones).into_iter().peekable();
        let mut rows = Rows::open(self.feed, load, Direction::Forward, pace)?;
        let mut scanned = 0;
        while let Some((seq, row)) = rows.next()? {
            while let Some(tombstone) = tombstones.next_if(|tombstone| tombstone.seq < seq) {
                if !self.bury(load, tombstone)? {
                    return Ok(false);
                }
            }
            if horizon.is_some_and(|horizon| seq > horizon) || scanned == SCAN_ROWS_MAX {
                return Ok(false);
            }
            scanned += 1;
            if !self.row(load, seq, row)? {
                return Ok(false);
            }
        }
        for tombstone in tombstones {
            if !self.bury(load, tombstone)? {
                return Ok(false);
            }
        }
        Ok(horizon.is_none())
    }

    /// A key that was deleted more than once is told once. Rows of a stream are told apart by seq.
    fn last_of_each_key(&self, mut tombstones: Vec<Tombstone>) -> Vec<Tombstone> {
        if self.feed.ttl_seconds().is_none() {
            let mut seen = BTreeSet::new();
            tombstones.reverse();
            tombstones.retain(|tombstone| seen.insert(tombstone.key.clone()));
            tombstones.reverse();
        }
        tombstones
    }

    /// False if the row belongs to the next step.
    fn row(&mut self, load: &Load, seq: SeqId, row: Row) -> Result<bool, LoadError> {
        if !self.feed.matches(&row, seq)? {
            // Its older version may have matched. Rows of a stream have none.
            if seq > load.rest.deletes_after && self.feed.ttl_seconds().is_none() {
                let key = key_of(self.feed, &row);
                return Ok(self.gone(seq, None, key));
            }
            self.step.last = Some(seq);
            return Ok(true);
        }
        if self.step.rows.len() >= self.rows_max || self.bytes >= STEP_BYTES {
            return Ok(false);
        }
        self.bytes += row.memory_bytes();
        self.step.rows.push((seq, row));
        self.step.last = Some(seq);
        Ok(true)
    }

    /// A tombstone whose key lives again says nothing: the row comes with its own seq.
    fn bury(&mut self, load: &Load, tombstone: Tombstone) -> Result<bool, LoadError> {
        let types = self.feed.table().layouts.key_types();
        let is_stream = self.feed.ttl_seconds().is_some();
        if !is_stream && load.view.has_key(self.feed, &tombstone.key, self.now)? {
            self.step.last = Some(tombstone.seq);
            return Ok(true);
        }
        let key = key::decode_key(&tombstone.key, &types)?;
        Ok(self.gone(tombstone.seq, Some(tombstone.old_seq), key))
    }

    /// False if the delete belongs to the next step.
    fn gone(&mut self, seq: SeqId, old_seq: Option<SeqId>, key: Vec<Value>) -> bool {
        let strict = self.interleaving == Interleaving::Strict;
        if self.step.gone.len() >= GONE_MAX || (strict && !self.step.rows.is_empty()) {
            return false;
        }
        self.step.gone.push(Gone { seq, old_seq, key });
        self.step.last = Some(seq);
        true
    }
}

/// The values of a row's primary key.
fn key_of(feed: &Feed, row: &Row) -> Vec<Value> {
    feed.table()
        .def
        .key_indexes()
        .map(|index| row.0[index].clone())
        .collect()
}

//! Chooses between the primary key and the indexes of a slice. Queries, writes and the initial snapshots of
//! subscriptions all use it.
//!
//! There are no statistics, because they would differ for each user. Instead, the candidate access paths are scanned in
//! lockstep, and the first to finish has the fewest rows. This reads only keys, never rows or segments.
//!
//! A policy filter narrows a path as a query's filter does. For example, a user's chat rooms become key ranges. Entries
//! of hidden rows are ignored, so the choice of path reveals nothing about them (I16). If an entry does not show whether
//! its row is hidden, [`visible_rows`] takes over.

mod visible_rows;

use std::fmt;
use std::sync::Arc;

use kalam_model::{IndexDef, OrderColumn, Restriction, RuleRestrictions, SeqId};

use super::SliceReader;
use super::access_path::{AccessPath, PathOrder};
use super::top_n::{LoggedScan, TopNScan};
use crate::error::Error;
use crate::hot_tier::{Direction, KeyRange, KeyScan};
use crate::index::deferred_rows;
use crate::raft_groups;
use crate::read_log::LoggedRange;
use crate::read_log::validation::ready_index;
use crate::system_records::INDEX_COPIES;

/// The maximum number of candidate rows. Fetching a row by sequence number costs about as much as scanning ten, and
/// discovering that there are too many candidates takes a few milliseconds.
pub const LISTED_ROWS_MAX: usize = 32_768;

/// Up to this many rows, fetching and sorting is cheaper than following a path that has the right order but is less
/// selective.
const SORTED_ROWS_MAX: usize = 1_024;

/// A selector that finds the candidate rows for a filter through the best key or index.
#[derive(Clone, Copy)]
pub struct IndexSelector<'a> {
    pub reader: &'a SliceReader,
    /// The indexes to consider. The list may be older or newer than the reader's snapshot, which decides whether an
    /// index is usable.
    pub indexes: &'a [Arc<IndexDef>],
    pub restrictions: &'a [Restriction],
}

/// The key or index through which rows were found. It displays in the form that EXPLAIN shows.
#[derive(Clone, Debug)]
pub enum AccessMethod {
    Keys(usize),
    KeyRange,
    Index(Arc<IndexDef>),
    /// Any of these methods. Naming the ones that were used would reveal something about hidden rows.
    AnyOf(Vec<AccessMethod>),
}

/// The sequence numbers of all rows that may match a filter. Some may no longer be live.
#[derive(Clone, Debug)]
pub struct CandidateRows {
    pub via: AccessMethod,
    /// The sequence numbers in ascending order.
    pub seqs: Arc<[SeqId]>,
}

/// The strategy for reading the first rows in a sort order.
pub enum TopNStrategy {
    Scan,
    Listed(CandidateRows),
    Sorted(Box<TopNScan>),
}

type SeqIter<'a> = Box<dyn Iterator<Item = Result<SeqId, Error>> + 'a>;

impl<'a> IndexSelector<'a> {
    /// Lists the candidate rows. Returns `None` if no access path narrows them to at most `rows_max`.
    ///
    /// A reader that checks whole rows has no such path here, and needs [`list_visible`](Self::list_visible).
    pub fn list(self, rows_max: usize) -> Result<Option<CandidateRows>, Error> {
        match self.reader.policy_filter() {
            Some(_) if self.reader.checks_whole_rows() => Ok(None),
            Some(filter) => self.list_parts(&filter.narrow(self.restrictions), rows_max),
            None => {
                let key = self.key_path();
                let may_win =
                    |path: &AccessPath<'_>| path.index.is_none() || !key.is_as_narrow_as(path);
                self.race(
                    &self.paths(|path| path.narrows() && may_win(path))?,
                    rows_max,
                )
            }
        }
    }

    /// Chooses how to read the first `rows` rows in `order`, for a caller that is willing to sort at most `rows_max`
    /// rows.
    ///
    /// A reader that checks whole rows always scans here, and needs [`first_visible`](Self::first_visible).
    pub fn first(
        self,
        order: &[OrderColumn],
        rows: usize,
        rows_max: usize,
    ) -> Result<TopNStrategy, Error> {
        let Some(filter) = self.reader.policy_filter() else {
            return self.first_along(|_| true, order, rows, rows_max);
        };
        if self.reader.checks_whole_rows() {
            return Ok(TopNStrategy::Scan);
        }
        match &filter.narrow(self.restrictions)[..] {
            [part] => {
                let may_follow = |path: &AccessPath<'_>| is_confined(path, part);
                self.of(part).first_along(may_follow, order, rows, rows_max)
            }
            parts => Ok(self
                .list_parts(parts, rows_max)?
                .map_or(TopNStrategy::Scan, TopNStrategy::Listed)),
        }
    }

    /// Returns whether every key or index that a search may use is confined to the rows that policies allow, so that
    /// hidden rows elsewhere cannot block the thread. Always true without a policy filter, and for a reader that checks
    /// whole rows, whose searches yield to other tasks.
    pub fn is_confined_by_policies(self) -> Result<bool, Error> {
        if self.reader.checks_whole_rows() {
            return Ok(true);
        }
        let parts = self
            .reader
            .policy_filter()
            .map(|filter| filter.narrow(self.restrictions));
        for part in parts.iter().flatten() {
            let paths = self.of(part).paths(AccessPath::narrows)?;
            let (confined, unconfined): (Vec<_>, Vec<_>) =
                paths.iter().partition(|path| is_confined(path, part));
            let loses = |unconfined: &&AccessPath<'_>| {
                confined.iter().any(|confined| {
                    confined.is_as_narrow_as(unconfined) && !unconfined.is_as_narrow_as(confined)
                })
            };
            if confined.is_empty() || !unconfined.iter().all(loses) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn of<'b>(self, part: &'b RuleRestrictions) -> IndexSelector<'b>
    where
        'a: 'b,
    {
        IndexSelector {
            reader: self.reader,
            indexes: self.indexes,
            restrictions: &part.restrictions,
        }
    }

    fn list_parts(
        self,
        parts: &[RuleRestrictions],
        rows_max: usize,
    ) -> Result<Option<CandidateRows>, Error> {
        let (mut via, mut seqs) = (AccessMethod::Keys(0), Vec::new());
        for selector in parts.iter().map(|part| self.of(part)) {
            let paths = selector.paths(AccessPath::narrows)?;
            let Some(listed) = selector.race(&paths, rows_max.saturating_sub(seqs.len()))? else {
                return Ok(None);
            };
            via = listed.via;
            seqs.extend_from_slice(&listed.seqs);
        }
        seqs.sort_unstable();
        seqs.dedup();
        let seqs = seqs.into();
        Ok(Some(CandidateRows { via, seqs }))
    }

    /// Chooses the strategy. `may_follow` selects the paths that may be followed for their order.
    fn first_along(
        self,
        may_follow: impl Fn(&AccessPath<'_>) -> bool,
        order: &[OrderColumn],
        rows: usize,
        rows_max: usize,
    ) -> Result<TopNStrategy, Error> {
        let key = self.key_path();
        let is_key_sorted =
            may_follow(&key) && key.sorted(order).is_some_and(|own| own.is_complete);
        let mut paths = self.paths(|path| {
            let is_sorted = path.sorted(order).is_some();
            let beats_key = is_sorted && (!is_key_sorted || self.is_covering(path));
            let is_redundant = path.index.is_some() && key.is_as_narrow_as(path) && !beats_key;
            (path.narrows() || is_sorted) && !is_redundant
        })?;
        paths.retain(|path| path.narrows() || may_follow(path));
        let Some((at, sorted)) = self.best_sorted(&paths, may_follow, order) else {
            return Ok(self
                .race(&paths, rows_max)?
                .map_or(TopNStrategy::Scan, TopNStrategy::Listed));
        };
        // Looking up one key is much cheaper than opening a cursor.
        if paths[at].is_point_lookup()
            && let Some(listed) = self.race(&paths[at..=at], rows_max)?
        {
            return Ok(TopNStrategy::Listed(listed));
        }
        let path = paths.remove(at);
        paths.retain(|other| !path.is_as_narrow_as(other));
        if let Some(listed) = self.race(&paths, rows.max(SORTED_ROWS_MAX).min(rows_max))? {
            return Ok(TopNStrategy::Listed(listed));
        }
        Ok(self.follow(&path, sorted, rows))
    }

    /// Returns the strategy that reads the first `rows` rows in the order of a path.
    fn follow(self, path: &AccessPath<'_>, sorted: PathOrder, rows: usize) -> TopNStrategy {
        let Some(prefix) = path.prefixes().pop() else {
            return TopNStrategy::Listed(CandidateRows {
                via: AccessMethod::Keys(0),
                seqs: Arc::default(),
            });
        };
        let range = path.range(&prefix);
        let scan = self.scan(path, &range, sorted.direction);
        let logged = self.reader.read_log().map(|log| LoggedScan {
            log: log.clone(),
            slice: self.reader.slice.clone(),
            index: path.index_number(),
            range,
        });
        let mut scan = TopNScan::new(via(path), scan, logged, sorted, rows);
        scan.is_covering = self.is_covering(path);
        TopNStrategy::Sorted(Box::new(scan))
    }

    /// Returns the position of the narrowest path that provides some of `order`, and how much it provides.
    fn best_sorted(
        self,
        paths: &[AccessPath<'_>],
        may_follow: impl Fn(&AccessPath<'_>) -> bool,
        order: &[OrderColumn],
    ) -> Option<(usize, PathOrder)> {
        let sorted = paths
            .iter()
            .enumerate()
            .filter(|(_, path)| may_follow(path))
            .filter_map(|(at, path)| Some((at, path.sorted(order)?)));
        sorted.rev().max_by_key(|(at, sorted)| {
            (
                paths
                    .iter()
                    .filter(|other| paths[*at].is_as_narrow_as(other))
                    .count(),
                sorted.is_complete,
                sorted.columns.len(),
                self.is_covering(&paths[*at]),
            )
        })
    }

    /// Returns whether the entries of a path contain all columns that the reader needs. A reader that checks whole rows
    /// fetches every row anyway.
    fn is_covering(self, path: &AccessPath<'_>) -> bool {
        let (reader, table) = (self.reader, self.reader.layouts.current());
        let Some(index) = path.index.filter(|index| !index.included.is_empty()) else {
            return false;
        };
        let is_covered = |position: usize| index.covers(table, position);
        !reader.checks_whole_rows()
            && match &reader.columns {
                Some(columns) => columns.iter().copied().all(is_covered),
                None => (0..table.columns.len()).all(is_covered),
            }
    }

    /// Returns an access method that a restriction on this column narrows, if there is one.
    pub fn serving(self, column: usize) -> Result<Option<AccessMethod>, Error> {
        Ok(self
            .paths(|path| path.is_narrowed_by(column))?
            .first()
            .map(via))
    }

    fn key_path(self) -> AccessPath<'a> {
        AccessPath::of_primary_key(self.reader.layouts.current(), self.restrictions)
    }

    /// Returns the useful paths that can be read. Checking that takes a lookup for each index.
    fn paths(
        self,
        is_useful: impl Fn(&AccessPath<'a>) -> bool,
    ) -> Result<Vec<AccessPath<'a>>, Error> {
        let (table, mut paths) = (self.reader.layouts.current(), Vec::new());
        // STREAM tables have neither keys nor indexes.
        if self.reader.stream_floor.is_some() || !self.reader.has_current_keys()? {
            return Ok(paths);
        }
        let indexes = self.indexes.iter().filter(|index| index.fits(table));
        let indexed =
            indexes.flat_map(|index| AccessPath::of_index(table, index, self.restrictions));
        for path in std::iter::once(self.key_path()).chain(indexed) {
            if is_useful(&path)
                && path
                    .index
                    .map_or(Ok(true), |index| self.reader.can_read(index))?
            {
                paths.push(path);
            }
        }
        Ok(paths)
    }

    /// Scans the paths in lockstep, and returns the rows of the first to finish within `rows_max`.
    fn race(
        self,
        paths: &[AccessPath<'_>],
        rows_max: usize,
    ) -> Result<Option<CandidateRows>, Error> {
        let mut runs: Vec<_> = narrowest(paths)
            .into_iter()
            .map(|path| (path, self.seqs(path), Vec::new()))
            .collect();
        while runs
            .first()
            .is_some_and(|(_, _, found)| found.len() <= rows_max)
        {
            for (path, seqs, found) in &mut runs {
                let Some(seq) = seqs.next() else {
                    self.record_read(path);
                    found.sort_unstable();
                    // A row can have several of a path's terms.
                    found.dedup();
                    return Ok(Some(CandidateRows {
                        via: via(path),
                        seqs: found.as_slice().into(),
                    }));
                };
                found.push(seq?);
            }
        }
        Ok(None)
    }

    /// Records that a path was read to its end. A lookup of complete keys records itself.
    fn record_read(self, path: &AccessPath<'_>) {
        if let Some(log) = self.reader.read_log()
            && !path.is_point_lookup()
        {
            for prefix in path.prefixes() {
                log.add_range(&self.reader.slice, || LoggedRange {
                    index: path.index_number(),
                    keys: path.range(&prefix),
                    is_unique: false,
                });
            }
        }
    }

    fn seqs(self, path: &'a AccessPath<'a>) -> SeqIter<'a> {
        let prefixes = path.prefixes().into_iter();
        if path.is_point_lookup() {
            Box::new(prefixes.filter_map(move |key| self.reader.seq_of(&key).transpose()))
        } else {
            Box::new(
                prefixes.flat_map(move |prefix| {
                    self.scan(path, &path.range(&prefix), Direction::Forward)
                }),
            )
        }
    }

    fn scan(self, path: &AccessPath<'_>, range: &KeyRange, direction: Direction) -> KeyScan {
        let SliceReader {
            snapshot, slice, ..
        } = self.reader;
        let scan = match path.index {
            Some(index) => KeyScan::new(
                snapshot,
                &slice.entries_prefix(index.number),
                range,
                direction,
            ),
            None => KeyScan::new(snapshot, slice.prefix(), range, direction),
        };
        scan.with_policy_check(self.reader.key_check().cloned())
    }
}

/// Returns the paths for which no other path is known to yield fewer rows.
fn narrowest<'p, 'a>(paths: &'p [AccessPath<'a>]) -> Vec<&'p AccessPath<'a>> {
    let mut candidates: Vec<&AccessPath<'_>> = Vec::new();
    for path in paths {
        if !candidates
            .iter()
            .any(|candidate| candidate.is_as_narrow_as(path))
        {
            candidates.retain(|candidate| !path.is_as_narrow_as(candidate));
            candidates.push(path);
        }
    }
    candidates
}

/// Returns whether the path looks up complete keys or is narrowed by a policy rule.
fn is_confined(path: &AccessPath<'_>, part: &RuleRestrictions) -> bool {
    path.is_point_lookup()
        || part
            .columns
            .iter()
            .any(|column| path.is_narrowed_by(*column))
}

fn via(path: &AccessPath<'_>) -> AccessMethod {
    match path.index {
        Some(index) => AccessMethod::Index(Arc::clone(index)),
        None if path.is_point_lookup() => AccessMethod::Keys(path.prefixes().len()),
        None => AccessMethod::KeyRange,
    }
}

impl fmt::Display for AccessMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keys(count) => write!(f, "keys={count}"),
            Self::KeyRange => f.write_str("keys=range"),
            Self::Index(index) => write!(f, "index={}", index.name),
            Self::AnyOf(methods) => {
                f.write_str(&Vec::from_iter(methods.iter().map(Self::to_string)).join(" or "))
            }
        }
    }
}

impl SliceReader {
    /// Returns the table's indexes as of the snapshot.
    pub fn indexes(&self) -> Result<Vec<Arc<IndexDef>>, Error> {
        Ok(INDEX_COPIES
            .under(
                &self.snapshot,
                &(
                    raft_groups::owner(&self.snapshot, &self.slice)?,
                    self.slice.table(),
                ),
            )?
            .into_iter()
            .map(Arc::new)
            .collect())
    }

    /// Returns whether the snapshot has the entries of all of the slice's rows in this index.
    pub fn can_read(&self, index: &IndexDef) -> Result<bool, Error> {
        let Self {
            snapshot, slice, ..
        } = self;
        if !index.is_outdated() && self.readable_index.get() == Some(&index.number) {
            return Ok(true);
        }
        if index.is_outdated()
            || !self.has_current_keys()?
            || (index.method.analyzer().is_some() && deferred_rows(snapshot, slice)?.is_some())
        {
            return Ok(false);
        }
        let is_ready =
            ready_index(snapshot, slice, index.number)?.is_some_and(|copy| !copy.is_outdated());
        if is_ready {
            self.readable_index.get_or_init(|| index.number);
        }
        Ok(is_ready)
    }
}

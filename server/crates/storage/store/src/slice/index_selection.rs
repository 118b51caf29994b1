//! Chooses between the primary key and the indexes of a slice. Queries, writes and the initial snapshots of
//! subscriptions all use it.
//!
//! There are no statistics, because they would differ for each user. Instead, the candidate access paths are scanned in
//! lockstep, and the first to finish has the fewest rows. This reads only keys, never rows or segments.
//!
//! A policy filter narrows a path as a query's filter does. For example, a user's chat rooms become key ranges. Entries
//! of hidden rows are ignored, so the choice of path reveals nothing about them (I16). If an entry does not show whether
//! its row is hidden, [`visible_rows`] takes over.

mod probes;
mod visible_rows;

use std::fmt;
use std::sync::Arc;

use kalam_model::{IndexDef, OrderColumn, Restriction, RowKey, RuleRestrictions, SeqId};

pub use probes::Probes;

use self::probes::PathRequest;
use super::access_path::{AccessPath, PathOrder};
use super::path_scan::PathScan;
use super::top_n::{LoggedScan, TopNScan};
use super::{RowRef, SliceReader};
use crate::error::Error;
use crate::hot_tier::{Direction, KeyRange};
use crate::index::markers::{self, Marker};
use crate::index::{IndexEntries, deferred_rows};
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
#[derive(Clone)]
pub struct CandidateRows {
    pub via: AccessMethod,
    /// The sequence numbers in ascending order.
    pub seqs: Arc<[SeqId]>,
    /// The entries of `seqs`, if a reader with the row cache has listed them.
    pub(super) entries: Vec<RowRef>,
    /// A bit for each column in which all rows are known to have the same value.
    pub constant_columns: u64,
}

impl CandidateRows {
    #[must_use]
    pub const fn new(via: AccessMethod, seqs: Arc<[SeqId]>) -> Self {
        Self {
            via,
            seqs,
            entries: Vec::new(),
            constant_columns: 0,
        }
    }

    /// Sorts the rows that a reader has found. A row may have been found several times.
    fn of(reader: &SliceReader, via: AccessMethod, mut found: Vec<RowRef>) -> Self {
        found.sort_unstable_by_key(|row| row.seq);
        found.dedup_by_key(|row| row.seq);
        let mut listed = Self::new(via, found.iter().map(|row| row.seq).collect());
        if reader.caches_keys {
            listed.entries = found;
        }
        listed
    }

    /// Returns the rows in ascending order, for [`SliceReader::rows_of`].
    #[must_use]
    pub fn into_rows(self) -> Vec<RowRef> {
        if self.entries.is_empty() {
            return self.seqs.iter().copied().map(RowRef::from).collect();
        }
        self.entries
    }
}

impl fmt::Debug for CandidateRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rows by {}", self.seqs.len(), self.via)
    }
}

/// The strategy for reading the first rows in a sort order.
pub enum TopNStrategy {
    Scan,
    Listed(CandidateRows),
    Sorted(Box<TopNScan>),
}

type RowIter<'a> = Box<dyn Iterator<Item = Result<RowRef, Error>> + 'a>;

impl<'a> IndexSelector<'a> {
    /// Lists the candidate rows. Returns `None` if no access path narrows them to at most `rows_max`.
    ///
    /// A reader that checks whole rows has no such path here, and needs [`list_visible`](Self::list_visible).
    pub fn list(self, rows_max: usize) -> Result<Option<CandidateRows>, Error> {
        match self.reader.policy_filter() {
            Some(_) if self.reader.checks_whole_rows() => Ok(None),
            Some(filter) => self.list_parts(&filter.narrow(self.restrictions), rows_max),
            None => self.list_narrowest(None, rows_max),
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
            return self.first_along(None, order, rows, rows_max);
        };
        if self.reader.checks_whole_rows() {
            return Ok(TopNStrategy::Scan);
        }
        match &filter.narrow(self.restrictions)[..] {
            [part] => self.of(part).first_along(Some(part), order, rows, rows_max),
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
            let selector = self.of(part);
            if !selector.is_known_to_be_confined(part) && !selector.is_confined_by(part)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn is_confined_by(self, rule: &RuleRestrictions) -> Result<bool, Error> {
        let paths = self.paths(AccessPath::narrows)?;
        let (confined, unconfined): (Vec<_>, Vec<_>) =
            paths.iter().partition(|path| is_confined(path, rule));
        let loses = |unconfined: &&AccessPath<'_>| {
            confined.iter().any(|confined| {
                confined.is_as_narrow_as(unconfined) && !unconfined.is_as_narrow_as(confined)
            })
        };
        Ok(!confined.is_empty() && unconfined.iter().all(loses))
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
        if let [only] = parts {
            return self.of(only).list_narrowest(Some(only), rows_max);
        }
        let (mut via, mut found) = (AccessMethod::Keys(0), Vec::new());
        for part in parts {
            let rows_left = rows_max.saturating_sub(found.len());
            let Some(listed) = self.of(part).list_narrowest(Some(part), rows_left)? else {
                return Ok(None);
            };
            via = listed.via.clone();
            found.append(&mut listed.into_rows());
        }
        Ok(Some(CandidateRows::of(self.reader, via, found)))
    }

    /// Lists the rows of the path that has the fewest. The restrictions include those of `rule`.
    fn list_narrowest(
        self,
        rule: Option<&RuleRestrictions>,
        rows_max: usize,
    ) -> Result<Option<CandidateRows>, Error> {
        let request = PathRequest { order: None, rule };
        if let Some((path, _)) = self.probe(request)? {
            return self.race(&[&path], rows_max);
        }
        let key = self.key_path();
        let may_win = |path: &AccessPath<'_>| path.index.is_none() || !key.is_as_narrow_as(path);
        let paths = self.paths(|path| path.narrows() && may_win(path))?;
        self.list_one_of(request, &paths, rows_max)
    }

    fn list_one_of(
        self,
        request: PathRequest<'_>,
        paths: &[AccessPath<'_>],
        rows_max: usize,
    ) -> Result<Option<CandidateRows>, Error> {
        let paths = narrowest(paths);
        if let [only] = paths[..] {
            self.remember(request, only, None)?;
        }
        self.race(&paths, rows_max)
    }

    /// Chooses the strategy. Only a path that `rule` confines may be followed for its order.
    fn first_along(
        self,
        rule: Option<&RuleRestrictions>,
        order: &[OrderColumn],
        rows: usize,
        rows_max: usize,
    ) -> Result<TopNStrategy, Error> {
        let request = PathRequest {
            order: Some(order),
            rule,
        };
        let or_scan = |listed: Option<_>| listed.map_or(TopNStrategy::Scan, TopNStrategy::Listed);
        match self.probe(request)? {
            Some((path, Some(sorted))) => return Ok(self.follow(&path, sorted, rows)),
            Some((path, None)) => return self.race(&[&path], rows_max).map(or_scan),
            None => {}
        }
        let may_follow = |path: &AccessPath<'_>| rule.is_none_or(|rule| is_confined(path, rule));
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
            return self.list_one_of(request, &paths, rows_max).map(or_scan);
        };
        // Looking up one key is much cheaper than opening a cursor.
        if paths[at].is_point_lookup()
            && let Some(listed) = self.list_one_of(request, &paths[at..=at], rows_max)?
        {
            return Ok(TopNStrategy::Listed(listed));
        }
        let path = paths.remove(at);
        paths.retain(|other| !path.is_as_narrow_as(other));
        let sorted_rows_max = rows.max(SORTED_ROWS_MAX).min(rows_max);
        if paths.is_empty() {
            self.remember(request, &path, Some(&sorted))?;
        } else if let Some(listed) = self.race(&narrowest(&paths), sorted_rows_max)? {
            return Ok(TopNStrategy::Listed(listed));
        }
        Ok(self.follow(&path, sorted, rows))
    }

    /// Returns the strategy that reads the first `rows` rows in the order of a path.
    fn follow(self, path: &AccessPath<'_>, sorted: PathOrder, rows: usize) -> TopNStrategy {
        let Some(prefix) = path.prefixes().pop() else {
            return TopNStrategy::Listed(CandidateRows::new(AccessMethod::Keys(0), Arc::default()));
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
        scan.constant_columns = path.constant_columns(self.reader.layouts.current());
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
        for mut path in std::iter::once(self.key_path()).chain(indexed) {
            match path.index {
                _ if !is_useful(&path) => {}
                Some(index) if !self.reader.can_read(index)? => {
                    self.reader.lacks_index.get_or_init(|| ());
                }
                Some(index) if path.text_column().is_some() => {
                    let markers = self.reader.markers(index)?;
                    path.markers = (!markers.is_empty()).then(|| markers.into_boxed_slice());
                    paths.push(path);
                }
                _ => paths.push(path),
            }
        }
        Ok(paths)
    }

    /// Scans the paths in lockstep, and returns the rows of the first to finish within `rows_max`.
    fn race(
        self,
        paths: &[&AccessPath<'_>],
        rows_max: usize,
    ) -> Result<Option<CandidateRows>, Error> {
        if let [only] = paths
            && !only.is_point_lookup()
        {
            let mut found = Vec::new();
            for prefix in only.prefixes() {
                let mut scan = self.scan(only, &only.range(&prefix), Direction::Forward);
                scan.append_rows(&mut found, rows_max)?;
                if found.len() > rows_max {
                    return Ok(None);
                }
            }
            return Ok(Some(self.listed(only, found)));
        }
        let mut runs: Vec<_> = (paths.iter())
            .map(|path| (*path, self.rows(path), Vec::new()))
            .collect();
        while runs
            .first()
            .is_some_and(|(_, _, found)| found.len() <= rows_max)
        {
            for (path, rows, found) in &mut runs {
                let Some(row) = rows.next() else {
                    return Ok(Some(self.listed(path, std::mem::take(found))));
                };
                found.push(row?);
            }
        }
        Ok(None)
    }

    /// Returns the candidates of a path that was read to its end.
    fn listed(self, path: &AccessPath<'_>, found: Vec<RowRef>) -> CandidateRows {
        self.record_read(path);
        CandidateRows {
            constant_columns: path.constant_columns(self.reader.layouts.current()),
            ..CandidateRows::of(self.reader, via(path), found)
        }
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

    fn rows(self, path: &'a AccessPath<'a>) -> RowIter<'a> {
        let prefixes = path.prefixes().into_iter();
        if path.is_point_lookup() {
            Box::new(prefixes.filter_map(move |key| self.reader.find(&key).transpose()))
        } else {
            Box::new(
                prefixes.flat_map(move |prefix| {
                    self.scan(path, &path.range(&prefix), Direction::Forward)
                }),
            )
        }
    }

    fn scan(self, path: &AccessPath<'_>, range: &KeyRange, direction: Direction) -> PathScan {
        let mut scan = PathScan::new(self.reader, path.index_number(), range, direction);
        let checked = self.reader.policy_filter().map(|filter| filter.columns());
        scan.has_one_verdict = checked.is_some_and(|own| own.iter().all(|at| path.fixes(*at)));
        scan.is_covering = self.is_covering(path);
        if let Some(markers) = &path.markers {
            scan.add_candidates(markers);
        }
        scan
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

    /// Returns the markers of a full-text index. A transaction depends on them, because an append adds no posting.
    pub(super) fn markers(&self, index: &IndexDef) -> Result<Vec<Marker>, Error> {
        if let Some(log) = self.read_log() {
            log.add_range(&self.slice, || LoggedRange {
                index: Some(index.number),
                keys: KeyRange::with_prefix(&RowKey(markers::VALUES.to_vec())),
                is_unique: false,
            });
        }
        IndexEntries::new(&self.slice, index.number).markers(&self.snapshot)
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

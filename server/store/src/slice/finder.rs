//! Chooses among the primary key and the indexes of a slice, for queries, writes and live loads alike.
//!
//! It keeps no statistics, which would differ for each user. Paths that may be the best are read side by side, and the one that
//! ends first has the fewest rows. No row and no file is read for that.

use std::fmt;
use std::sync::Arc;

use kalam_model::{GroupId, IndexDef, IndexState, OrderColumn, Restriction, SeqId};

use super::SliceReader;
use super::first_rows::FirstRows;
use super::path::Path;
use crate::error::Error;
use crate::hot::{Direction, KeyRange, KeyScan};
use crate::meta::INDEX_COPIES;

/// A row by its seq costs as much as some ten in a scan, and to find out that there are too many takes some milliseconds.
pub const LISTED_ROWS_MAX: usize = 32_768;

/// So few rows are better read and sorted than looked for along a path that has their order but others too.
const SORTED_ROWS_MAX: usize = 1_024;

/// Finds where the rows of a filter are.
#[derive(Clone, Copy)]
pub struct Finder<'a> {
    pub reader: &'a SliceReader,
    /// May be older or newer than the reader's snapshot, which decides.
    pub indexes: &'a [Arc<IndexDef>],
    pub restrictions: &'a [Restriction],
}

/// How rows were found. Displays as EXPLAIN says it.
#[derive(Clone, Debug)]
pub enum Via {
    Keys(usize),
    KeyRange,
    Index(Arc<IndexDef>),
}

/// Every row that may pass. Seqs that live no more may be among them.
#[derive(Clone, Debug)]
pub struct Listed {
    pub via: Via,
    /// In rising order.
    pub seqs: Arc<[SeqId]>,
}

/// How to read the first rows of an order.
pub enum Route {
    Scan,
    Listed(Listed),
    Sorted(Box<FirstRows>),
}

type Seqs<'a> = Box<dyn Iterator<Item = Result<SeqId, Error>> + 'a>;

impl<'a> Finder<'a> {
    /// `None` if no path narrows the rows to `rows_max`.
    pub fn list(self, rows_max: usize) -> Result<Option<Listed>, Error> {
        self.race(&self.paths(Path::narrows)?, rows_max)
    }

    /// For a reader that wants the first `rows` rows of an order, and would sort `rows_max` at most.
    pub fn first(
        self,
        order: &[OrderColumn],
        rows: usize,
        rows_max: usize,
    ) -> Result<Route, Error> {
        let mut paths = self.paths(|path| path.narrows() || path.sorted(order).is_some())?;
        let sorted = paths
            .iter()
            .enumerate()
            .filter_map(|(at, path)| Some((at, path.sorted(order)?)));
        let best = sorted.rev().max_by_key(|(at, sorted)| {
            (
                paths
                    .iter()
                    .filter(|other| paths[*at].is_as_narrow_as(other))
                    .count(),
                sorted.is_complete,
                sorted.columns.len(),
            )
        });
        let Some((at, sorted)) = best else {
            return Ok(self
                .race(&paths, rows_max)?
                .map_or(Route::Scan, Route::Listed));
        };
        let path = paths.remove(at);
        paths.retain(|other| !path.is_as_narrow_as(other));
        if let Some(listed) = self.race(&paths, rows.max(SORTED_ROWS_MAX).min(rows_max))? {
            return Ok(Route::Listed(listed));
        }
        let Some(beginning) = path.beginnings().pop() else {
            return Ok(Route::Listed(Listed {
                via: Via::Keys(0),
                seqs: Arc::default(),
            }));
        };
        let scan = self.scan(&path, &path.range(&beginning), sorted.direction);
        Ok(Route::Sorted(Box::new(FirstRows::new(
            via(&path),
            scan,
            sorted,
            rows,
        ))))
    }

    /// A path that the restriction of this column narrows.
    pub fn serving(self, column: usize) -> Result<Option<Via>, Error> {
        Ok(self
            .paths(|path| path.is_narrowed_by(column))?
            .first()
            .map(via))
    }

    fn paths(self, is_useful: impl Fn(&Path<'a>) -> bool) -> Result<Vec<Path<'a>>, Error> {
        let (table, mut paths) = (self.reader.layouts.current(), Vec::new());
        // STREAM tables have neither keys nor indexes.
        if self.reader.stream_floor.is_some() {
            return Ok(paths);
        }
        for index in [None].into_iter().chain(
            self.indexes
                .iter()
                .filter(|index| index.fits(table))
                .map(Some),
        ) {
            let path = Path::new(table, index, self.restrictions);
            if is_useful(&path) && index.map_or(Ok(true), |index| self.reader.can_read(index))? {
                paths.push(path);
            }
        }
        Ok(paths)
    }

    fn race(self, paths: &[Path<'_>], rows_max: usize) -> Result<Option<Listed>, Error> {
        let mut rivals: Vec<&Path<'_>> = Vec::new();
        for path in paths {
            if !rivals.iter().any(|rival| rival.is_as_narrow_as(path)) {
                rivals.retain(|rival| !path.is_as_narrow_as(rival));
                rivals.push(path);
            }
        }
        let mut runs: Vec<_> = rivals
            .into_iter()
            .map(|path| (path, self.seqs(path), Vec::new()))
            .collect();
        while runs
            .first()
            .is_some_and(|(_, _, found)| found.len() <= rows_max)
        {
            for (path, seqs, found) in &mut runs {
                let Some(seq) = seqs.next() else {
                    found.sort_unstable();
                    return Ok(Some(Listed {
                        via: via(path),
                        seqs: found.as_slice().into(),
                    }));
                };
                found.push(seq?);
            }
        }
        Ok(None)
    }

    fn seqs(self, path: &'a Path<'a>) -> Seqs<'a> {
        let beginnings = path.beginnings().into_iter();
        if path.names_keys() {
            Box::new(beginnings.filter_map(move |key| self.reader.seq_of(&key).transpose()))
        } else {
            Box::new(beginnings.flat_map(move |beginning| {
                self.scan(path, &path.range(&beginning), Direction::Forward)
            }))
        }
    }

    fn scan(self, path: &Path<'_>, range: &KeyRange, direction: Direction) -> KeyScan {
        let SliceReader {
            snapshot, slice, ..
        } = self.reader;
        match path.index {
            Some(index) => KeyScan::new(
                snapshot,
                &slice.entries_prefix(index.number),
                range,
                direction,
            ),
            None => KeyScan::new(snapshot, slice.prefix(), range, direction),
        }
    }
}

fn via(path: &Path<'_>) -> Via {
    match path.index {
        Some(index) => Via::Index(Arc::clone(index)),
        None if path.names_keys() => Via::Keys(path.beginnings().len()),
        None => Via::KeyRange,
    }
}

impl fmt::Display for Via {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keys(count) => write!(f, "keys={count}"),
            Self::KeyRange => f.write_str("keys=range"),
            Self::Index(index) => write!(f, "index={}", index.name),
        }
    }
}

impl SliceReader {
    /// The indexes of the table as the snapshot has them.
    pub fn indexes(&self) -> Result<Vec<Arc<IndexDef>>, Error> {
        Ok(INDEX_COPIES
            .under(&self.snapshot, &(GroupId::LOCAL, self.slice.table()))?
            .into_iter()
            .map(Arc::new)
            .collect())
    }

    /// Whether the snapshot has all entries of the index.
    fn can_read(&self, index: &IndexDef) -> Result<bool, Error> {
        let copy =
            INDEX_COPIES.get(&self.snapshot, &(GroupId::LOCAL, index.table, index.number))?;
        Ok(copy.is_some_and(|copy| copy.state == IndexState::Ready))
    }
}

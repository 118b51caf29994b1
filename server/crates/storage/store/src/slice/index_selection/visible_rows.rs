//! Uses keys and indexes under a policy filter that reads columns outside the primary key.
//!
//! An entry then does not show whether its row is hidden, so the rows of the entries are fetched and checked. The path
//! with the fewest entries is read, which depends on hidden rows. The result does not (I16):
//!
//! - The rows are also checked against the restrictions that the other paths use, so every path yields the same rows.
//! - Limits count only the rows that pass these checks.
//! - The reported access method names all paths that were considered.

use std::collections::{BTreeMap, BTreeSet};

use kalam_model::{IndexNumber, OrderColumn, PolicyFilter, Restriction, RuleRestrictions, SeqId};

use super::{
    AccessMethod, CandidateRows, IndexSelector, LISTED_ROWS_MAX, SORTED_ROWS_MAX, TopNStrategy,
    narrowest, via,
};
use crate::error::Error;
use crate::hot_tier::{Direction, KeyRange};
use crate::read_log::LoggedRange;
use crate::slice::access_path::AccessPath;
use crate::slice::path_scan::PathScan;
use crate::slice::verify_candidates::{RowCheck, VisibleEntries};
use crate::slice::{RowRef, SliceReader};

/// The entries among which all visible rows of a query are found.
#[derive(Default)]
struct Entries {
    listed: BTreeMap<SeqId, RowRef>,
    /// The ranges of the primary key or an index that have too many entries to list.
    ranges: BTreeSet<(Option<IndexNumber>, KeyRange)>,
    /// The paths that were considered.
    methods: Vec<AccessMethod>,
    /// The columns on which rows must satisfy the query's restrictions, such as those that narrow the paths.
    columns: BTreeSet<usize>,
}

/// A scan in the order of a query.
struct OrderedPath {
    strategy: TopNStrategy,
    /// Whether other paths use further restrictions, and may therefore lead to only a few rows.
    has_narrower_paths: bool,
}

impl IndexSelector<'_> {
    /// Like [`list`](Self::list), for any reader. All listed rows are visible.
    #[inline]
    pub async fn list_visible(self, rows_max: usize) -> Result<Option<CandidateRows>, Error> {
        let Some(filter) = self.whole_row_filter() else {
            return self.list(rows_max);
        };
        let Some(mut entries) = self.entries(&filter.narrow(self.restrictions))? else {
            return Ok(None);
        };
        // A rule whose list contradicts the query has no path, but some paths of other rules may lead to its rows.
        let restricted = self.restrictions.iter().map(|one| one.column);
        let listed = restricted.filter(|column| filter.has_list_for(*column));
        entries.columns.extend(listed);
        Box::pin(entries.visible_rows(self.reader, self.restrictions, rows_max)).await
    }

    /// Like [`first`](Self::first), for any reader. All listed rows are visible.
    #[inline]
    pub async fn first_visible(
        self,
        order: &[OrderColumn],
        rows: usize,
        rows_max: usize,
    ) -> Result<TopNStrategy, Error> {
        let Some(filter) = self.whole_row_filter() else {
            return self.first(order, rows, rows_max);
        };
        let ordered = self.ordered_path(&filter.narrow(self.restrictions), order, rows)?;
        let (fallback, listed_max) = match ordered {
            None => (TopNStrategy::Scan, rows_max),
            Some(path) if !path.has_narrower_paths => return Ok(path.strategy),
            Some(path) => (path.strategy, rows.max(SORTED_ROWS_MAX).min(rows_max)),
        };
        let listed = Box::pin(self.list_visible(listed_max)).await?;
        Ok(listed.map_or(fallback, TopNStrategy::Listed))
    }

    fn whole_row_filter(&self) -> Option<&PolicyFilter> {
        let filter = self.reader.policy_filter();
        filter.filter(|_| self.reader.checks_whole_rows())
    }

    /// Chooses a path for each rule. Returns `None` if a rule has no path.
    fn entries(self, parts: &[RuleRestrictions]) -> Result<Option<Entries>, Error> {
        let mut paths_by_part = Vec::with_capacity(parts.len());
        for part in parts {
            let selector = self.of(part);
            match selector.paths(AccessPath::narrows)? {
                paths if paths.is_empty() => return Ok(None),
                paths => paths_by_part.push((selector, paths)),
            }
        }
        let mut entries = Entries::default();
        for (selector, paths) in &paths_by_part {
            let considered = narrowest(paths);
            considered.iter().for_each(|path| entries.consider(path));
            if let Some(listed) = selector.race(&considered, LISTED_ROWS_MAX / parts.len())? {
                let rows = listed.into_rows().into_iter();
                entries.listed.extend(rows.map(|row| (row.seq, row)));
                continue;
            }
            let considered = considered.into_iter().rev();
            let path = considered.max_by_key(|path| path.narrowing_columns().count());
            let path = path.expect("each rule has a path");
            let (index, prefixes) = (path.index_number(), path.prefixes());
            let ranges = prefixes.iter().map(|prefix| (index, path.range(prefix)));
            entries.ranges.extend(ranges);
            for marker in path.markers.as_deref().unwrap_or_default() {
                entries.listed.insert(marker.seq, RowRef::from(marker.seq));
            }
        }
        Ok(Some(entries))
    }

    /// Returns a scan over the rows of all rules, if a key or an index provides some of `order`.
    fn ordered_path(
        self,
        parts: &[RuleRestrictions],
        order: &[OrderColumn],
        rows: usize,
    ) -> Result<Option<OrderedPath>, Error> {
        let Some((first, others)) = parts.split_first() else {
            return Ok(None);
        };
        let is_common =
            |one: &&Restriction| others.iter().all(|part| part.restrictions.contains(*one));
        let common = first.restrictions.iter().filter(is_common);
        let restrictions = Vec::from_iter(common.chain(self.restrictions).cloned());
        let selector = IndexSelector {
            reader: self.reader,
            indexes: self.indexes,
            restrictions: &restrictions,
        };
        let paths = selector.paths(|path| path.sorted(order).is_some())?;
        let Some((at, sorted)) = selector.best_sorted(&paths, |_| true, order) else {
            return Ok(None);
        };
        let path = &paths[at];
        let mut has_narrower_paths = true;
        for part in parts {
            let paths = self.of(part).paths(AccessPath::narrows)?;
            has_narrower_paths &= paths.iter().any(|other| !path.is_as_narrow_as(other));
        }
        let strategy = match selector.follow(path, sorted, rows) {
            TopNStrategy::Sorted(scan) => {
                let visible = VisibleEntries::new(self.reader);
                TopNStrategy::Sorted(Box::new(scan.verified_by(visible)))
            }
            empty => empty,
        };
        Ok(Some(OrderedPath {
            strategy,
            has_narrower_paths,
        }))
    }
}

impl Entries {
    fn consider(&mut self, path: &AccessPath<'_>) {
        self.columns
            .extend(path.narrowing_columns().chain(path.text_column()));
        let method = via(path);
        let name = method.to_string();
        if self.methods.iter().all(|known| known.to_string() != name) {
            self.methods.push(method);
        }
    }

    /// Lists the visible rows that satisfy the restrictions on `columns`. Returns `None` if there are more than
    /// `rows_max`.
    async fn visible_rows(
        self,
        reader: &SliceReader,
        restrictions: &[Restriction],
        rows_max: usize,
    ) -> Result<Option<CandidateRows>, Error> {
        let mut check = RowCheck::new(reader, restrictions, &self.columns);
        let (mut unchecked, mut visible) = (self.rows(reader), BTreeMap::new());
        while let Some(rows) = check.next_passing(&mut unchecked, rows_max).await? {
            visible.extend(rows.into_iter().map(|row| (row.seq, row)));
            if visible.len() > rows_max {
                return Ok(None);
            }
        }
        if let Some(log) = reader.read_log() {
            for (index, keys) in self.ranges {
                log.add_range(&reader.slice, || LoggedRange {
                    index,
                    keys,
                    is_unique: false,
                });
            }
        }
        let via = if self.methods.is_empty() {
            AccessMethod::Keys(0)
        } else {
            AccessMethod::AnyOf(self.methods)
        };
        let visible = visible.into_values().collect();
        Ok(Some(CandidateRows::of(reader, via, visible)))
    }

    /// Returns the rows of all entries. They may repeat.
    fn rows<'r>(
        &self,
        reader: &'r SliceReader,
    ) -> Box<dyn Iterator<Item = Result<RowRef, Error>> + Send + 'r> {
        let scan = move |(index, keys): (Option<IndexNumber>, KeyRange)| {
            PathScan::new(reader, index, &keys, Direction::Forward)
        };
        let listed = self.listed.clone().into_values().map(Ok);
        Box::new(listed.chain(self.ranges.clone().into_iter().flat_map(scan)))
    }
}

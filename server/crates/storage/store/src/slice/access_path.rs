//! Access paths. For the primary key or one index, works out which key ranges contain a query's rows and which sort
//! order they provide.
//!
//! Index entries end with the primary key, so its columns count as the trailing columns of every index.
//! A full-text index has one path for each list of terms that a search query requires.

use std::borrow::Cow;
use std::sync::Arc;

use kalam_link_core::DataType;
use kalam_model::{
    AllowedValues, IndexColumn, IndexDef, IndexMethod, IndexNumber, OrderColumn, Restriction,
    RowKey, TableDef, Value,
};
use kalam_search::Term;

use crate::hot_tier::{Direction, KeyRange};
use crate::index::markers::Marker;
use crate::index::term_prefix;
use crate::key_encoding;

/// Value lists on several columns multiply into key ranges. A column whose list would exceed this many ranges is left
/// to the filter.
const RANGES_MAX: usize = 4_096;

/// The maximum number of paths through one full-text index. All of them are scanned in lockstep.
const TERM_PATHS_MAX: usize = 8;

/// The initial room for one encoded value, and for a key prefix.
const VALUE_BYTES: usize = 17;
const PREFIX_BYTES: usize = 2 * VALUE_BYTES;

/// The primary key or an index, narrowed by a query's restrictions.
pub(super) struct AccessPath<'a> {
    /// The index, or `None` for the primary key.
    pub index: Option<&'a Arc<IndexDef>>,
    /// For a full-text index, its column and the terms whose postings are read. The terms precede `parts`.
    terms: Option<(usize, Vec<&'a Term>)>,
    /// For a full-text index, the marked rows if there are any. They are candidates for every term.
    pub markers: Option<Box<[Marker]>>,
    restrictions: &'a [Restriction],
    parts: Cow<'a, [PathColumn]>,
    /// The number of leading columns that are restricted to a list of values.
    fixed: usize,
    /// The number of columns that narrow the path: the fixed ones, plus the next one if it has bounds.
    narrowing: usize,
}

/// A path through the primary key or a B-tree index, without its restrictions.
pub(super) struct PathLayout {
    index: Option<Arc<IndexDef>>,
    parts: Vec<PathColumn>,
    fixed: usize,
    narrowing: usize,
}

impl PathLayout {
    /// Returns the path for restrictions that differ from the original ones only in their values.
    pub fn with<'a>(&'a self, restrictions: &'a [Restriction]) -> AccessPath<'a> {
        AccessPath {
            index: self.index.as_ref(),
            terms: None,
            markers: None,
            restrictions,
            parts: Cow::Borrowed(&self.parts),
            fixed: self.fixed,
            narrowing: self.narrowing,
        }
    }
}

/// One column of an access path.
#[derive(Clone, Copy)]
struct PathColumn {
    column: usize,
    is_nullable: bool,
    /// The index column, or `None` for a primary key column.
    indexed: Option<IndexColumn>,
}

/// The extent to which an access path provides a requested sort order.
#[derive(Clone)]
pub(super) struct PathOrder {
    pub direction: Direction,
    /// The leading columns of the order that the path provides.
    pub columns: Vec<usize>,
    /// True if no further sorting is needed.
    pub is_complete: bool,
}

impl<'a> AccessPath<'a> {
    pub fn of_primary_key(table: &TableDef, restrictions: &'a [Restriction]) -> Self {
        Self::new(table, None, None, restrictions)
    }

    /// Returns the paths through an index.
    pub fn of_index(
        table: &TableDef,
        index: &'a Arc<IndexDef>,
        restrictions: &'a [Restriction],
    ) -> impl Iterator<Item = Self> {
        let mut searches = Vec::new();
        for Restriction { column, allowed } in restrictions {
            if let AllowedValues::Matches(query) = allowed
                && index.method == IndexMethod::FullText(query.analyzer())
                && index.positions(table).eq([*column])
            {
                searches.extend(
                    query
                        .required_terms()
                        .into_iter()
                        .map(|terms| Some((*column, terms))),
                );
            }
        }
        searches.truncate(TERM_PATHS_MAX);
        let terms = index
            .method
            .is_btree()
            .then_some(None)
            .into_iter()
            .chain(searches);
        terms.map(move |terms| Self::new(table, Some(index), terms, restrictions))
    }

    fn new(
        table: &TableDef,
        index: Option<&'a Arc<IndexDef>>,
        terms: Option<(usize, Vec<&'a Term>)>,
        restrictions: &'a [Restriction],
    ) -> Self {
        let indexed = index.iter().filter(|_| terms.is_none()).flat_map(|index| {
            index
                .positions(table)
                .zip(index.columns.iter().copied().map(Some))
        });
        let mut parts: Vec<_> = indexed
            .chain(table.key_indexes().map(|column| (column, None)))
            .map(|(column, indexed)| PathColumn {
                column,
                is_nullable: table.columns[column].nullable,
                indexed,
            })
            .collect();
        let mut ranges = 1;
        if let Some((_, terms)) = &terms {
            ranges = terms.len().max(1);
            // The postings of a prefix are not ordered by primary key.
            parts.retain(|_| terms.iter().all(|term| !term.is_prefix));
        }
        let fixed = parts
            .iter()
            .map_while(|part| Restriction::values(restrictions, part.column))
            .take_while(|values| {
                ranges *= values.len();
                ranges <= RANGES_MAX && values.iter().all(is_short)
            })
            .count();
        let has_bounds = parts
            .get(fixed)
            .is_some_and(|part| part.bounds(restrictions).next().is_some());
        Self {
            index,
            terms,
            restrictions,
            markers: None,
            narrowing: fixed + usize::from(has_bounds),
            parts: parts.into(),
            fixed,
        }
    }

    pub fn layout(&self) -> PathLayout {
        PathLayout {
            index: self.index.cloned(),
            parts: self.parts.to_vec(),
            fixed: self.fixed,
            narrowing: self.narrowing,
        }
    }

    /// Returns the fixed columns with their possible values.
    fn fixed_values(&self) -> impl Iterator<Item = (&PathColumn, &'a [Value])> {
        let values = |column| Restriction::values(self.restrictions, column).unwrap_or_default();
        (self.parts[..self.fixed].iter()).map(move |part| (part, values(part.column)))
    }

    /// Returns whether all entries of one [prefix](Self::prefixes) have the same value in a column.
    pub fn fixes(&self, column: usize) -> bool {
        (self.parts[..self.fixed].iter()).any(|part| part.column == column)
    }

    /// Returns a bit for each column in which all rows of the path have the same value. A key does not tell 0 from -0.
    pub fn constant_columns(&self, table: &TableDef) -> u64 {
        let mut bits = 0;
        for (&PathColumn { column, .. }, values) in self.fixed_values() {
            let data_type = table.columns[column].data_type;
            let is_float = matches!(
                data_type,
                DataType::Float | DataType::Double | DataType::Embedding(_)
            );
            if values.len() == 1 && column < 64 && !is_float {
                bits |= 1 << column;
            }
        }
        bits
    }

    /// Returns the number of the index, or `None` for the primary key.
    pub fn index_number(&self) -> Option<IndexNumber> {
        self.index.map(|index| index.number)
    }

    pub const fn narrows(&self) -> bool {
        self.narrowing > 0 || self.terms.is_some()
    }

    /// Returns the column of a full-text index.
    pub fn text_column(&self) -> Option<usize> {
        self.terms.as_ref().map(|(column, _)| *column)
    }

    /// Returns whether this path uses every restriction that `other` uses, and so yields no more rows.
    pub fn is_as_narrow_as(&self, other: &Self) -> bool {
        (other.terms.is_none() || (self.terms == other.terms && self.index == other.index))
            && other.parts[..other.narrowing]
                .iter()
                .all(|part| self.is_narrowed_by(part.column))
    }

    pub fn is_narrowed_by(&self, column: usize) -> bool {
        self.narrowing_columns()
            .any(|narrowing| narrowing == column)
    }

    /// Returns the columns whose restrictions the path uses, apart from search queries.
    pub fn narrowing_columns(&self) -> impl Iterator<Item = usize> {
        self.parts[..self.narrowing].iter().map(|part| part.column)
    }

    /// Returns whether each of the path's [`prefixes`](Self::prefixes) is a complete primary key.
    pub fn is_point_lookup(&self) -> bool {
        self.index.is_none() && self.fixed == self.parts.len()
    }

    /// Returns the distinct key prefixes, one for each combination of the fixed values.
    pub fn prefixes(&self) -> Vec<RowKey> {
        let mut all = match &self.terms {
            Some((_, terms)) => terms.iter().copied().map(term_prefix).collect(),
            None => vec![RowKey(Vec::with_capacity(PREFIX_BYTES))],
        };
        for (part, values) in self.fixed_values() {
            if let [only] = values {
                all.retain_mut(|prefix| part.push(prefix, only).is_some());
                continue;
            }
            all = all
                .iter()
                .flat_map(|before| values.iter().filter_map(|value| part.after(before, value)))
                .collect();
        }
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns the range of entries that start with `prefix` and whose next column is within its bounds.
    pub fn range(&self, prefix: &RowKey) -> KeyRange {
        let mut range = KeyRange::with_prefix(prefix);
        if let Some(part) = self.parts.get(self.fixed) {
            for bound in part.bounds(self.restrictions) {
                part.narrow(&mut range, prefix, bound);
                // A primary key column has no NULL.
                if part.indexed.is_some() {
                    part.narrow(&mut range, prefix, &AllowedValues::NotNull);
                }
            }
        }
        range
    }

    /// Returns how much of `order` the path provides, or `None` if it provides nothing.
    pub fn sorted(&self, order: &[OrderColumn]) -> Option<PathOrder> {
        let mixes_terms =
            |(_, terms): &(_, Vec<&Term>)| !matches!(terms[..], [term] if !term.is_prefix);
        if self.terms.as_ref().is_some_and(mixes_terms)
            || self.fixed_values().any(|(_, values)| values.len() != 1)
        {
            return None;
        }
        let mut sorted = PathOrder {
            direction: Direction::Forward,
            columns: Vec::new(),
            is_complete: true,
        };
        let (fixed, free) = self.parts.split_at(self.fixed);
        for term in order {
            let is_settled = |column| {
                sorted.columns.contains(&column) || fixed.iter().any(|part| part.column == column)
            };
            if is_settled(term.column) {
                continue;
            }
            // If no column is left, the whole key is determined and there are no ties.
            let Some(part) = free.iter().find(|part| !is_settled(part.column)) else {
                break;
            };
            let direction = if part.is_descending() == term.is_descending {
                Direction::Forward
            } else {
                Direction::Reverse
            };
            let is_bounded = sorted.columns.is_empty() && self.narrowing > fixed.len();
            let orders_nulls =
                term.nulls_first == term.is_descending || !part.is_nullable || is_bounded;
            let reverses_direction = !sorted.columns.is_empty() && direction != sorted.direction;
            if part.column != term.column || !orders_nulls || reverses_direction {
                sorted.is_complete = false;
                break;
            }
            sorted.direction = direction;
            sorted.columns.push(part.column);
        }
        (sorted.is_complete || !sorted.columns.is_empty()).then_some(sorted)
    }
}

/// Returns whether a value can occur in a key. Longer values cannot, and every range would hold a copy of them.
pub(super) fn is_short(value: &Value) -> bool {
    value.heap_bytes() <= key_encoding::KEY_BYTES_MAX
}

impl PathColumn {
    fn is_descending(self) -> bool {
        self.indexed.is_some_and(|column| column.is_descending)
    }

    fn bounds(self, restrictions: &[Restriction]) -> impl Iterator<Item = &AllowedValues> {
        Restriction::of_column(restrictions, self.column).filter(move |allowed| match allowed {
            AllowedValues::OneOf(_) | AllowedValues::Matches(_) => false,
            AllowedValues::NotNull => self.is_nullable,
            AllowedValues::Above(value)
            | AllowedValues::AtLeast(value)
            | AllowedValues::Below(value)
            | AllowedValues::AtMost(value) => is_short(value),
        })
    }

    /// Appends a value to a key prefix. Returns `None` for NULL in a primary key column.
    fn push(self, prefix: &mut RowKey, value: &Value) -> Option<()> {
        match self.indexed {
            Some(column) => key_encoding::push_indexed(&mut prefix.0, value, column),
            None => key_encoding::push_value(&mut prefix.0, value)?,
        }
        Some(())
    }

    fn after(self, before: &RowKey, value: &Value) -> Option<RowKey> {
        let mut prefix = RowKey(Vec::with_capacity(before.0.len() + VALUE_BYTES));
        prefix.0.extend_from_slice(&before.0);
        self.push(&mut prefix, value).map(|()| prefix)
    }

    fn narrow(self, range: &mut KeyRange, prefix: &RowKey, bound: &AllowedValues) {
        type Narrow = fn(&mut KeyRange, &RowKey);
        let (value, ascending, descending): (_, Narrow, Narrow) = match bound {
            AllowedValues::OneOf(_) | AllowedValues::Matches(_) => return,
            AllowedValues::NotNull => (&Value::Null, KeyRange::below, KeyRange::above),
            AllowedValues::Above(value) => (value, KeyRange::above, KeyRange::below),
            AllowedValues::AtLeast(value) => (value, KeyRange::at_least, KeyRange::at_most),
            AllowedValues::Below(value) => (value, KeyRange::below, KeyRange::above),
            AllowedValues::AtMost(value) => (value, KeyRange::at_most, KeyRange::at_least),
        };
        if let Some(end) = self.after(prefix, value) {
            let narrow = if self.is_descending() {
                descending
            } else {
                ascending
            };
            narrow(range, &end);
        }
    }
}

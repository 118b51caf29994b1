//! What the primary key or one index can do for a query: which of its ranges have all wanted rows, and in which order.
//!
//! The entries of an index end with the primary key, whose columns so count as the last ones of each index.

use std::sync::Arc;

use kalam_model::{
    Allowed, IndexColumn, IndexDef, OrderColumn, Restriction, RowKey, TableDef, Value,
};

use crate::hot::{Direction, KeyRange};
use crate::key;

/// Lists of values multiply; a column whose list would make more ranges than this is left to the filter.
const RANGES_MAX: usize = 4_096;

/// The primary key or an index, narrowed by restrictions.
pub(super) struct Path<'a> {
    /// `None` is the primary key.
    pub index: Option<&'a Arc<IndexDef>>,
    restrictions: &'a [Restriction],
    parts: Vec<Part>,
    /// The values that each of the first parts may have.
    fixed: Vec<&'a [Value]>,
    /// Parts that narrow the path: those that are fixed, and the next one if it has bounds.
    narrowing: usize,
}

/// One column of a path.
#[derive(Clone, Copy)]
struct Part {
    column: usize,
    is_nullable: bool,
    /// `None` inside the primary key.
    indexed: Option<IndexColumn>,
}

/// How far a path has rows in a wanted order.
pub(super) struct Sorted {
    pub direction: Direction,
    /// The first columns of the order, which the path follows.
    pub columns: Vec<usize>,
    /// Whether nothing is left to sort.
    pub is_complete: bool,
}

impl<'a> Path<'a> {
    pub fn new(
        table: &TableDef,
        index: Option<&'a Arc<IndexDef>>,
        restrictions: &'a [Restriction],
    ) -> Self {
        let indexed = index.iter().flat_map(|index| {
            index
                .positions(table)
                .zip(index.columns.iter().copied().map(Some))
        });
        let parts: Vec<_> = indexed
            .chain(table.key_indexes().map(|column| (column, None)))
            .map(|(column, indexed)| Part {
                column,
                is_nullable: table.columns[column].nullable,
                indexed,
            })
            .collect();
        let mut ranges = 1;
        let fixed: Vec<_> = parts
            .iter()
            .map_while(|part| Restriction::values(restrictions, part.column))
            .take_while(|values| {
                ranges *= values.len();
                ranges <= RANGES_MAX && values.iter().all(is_short)
            })
            .collect();
        let has_bounds = parts
            .get(fixed.len())
            .is_some_and(|part| part.bounds(restrictions).next().is_some());
        Self {
            index,
            restrictions,
            narrowing: fixed.len() + usize::from(has_bounds),
            parts,
            fixed,
        }
    }

    pub const fn narrows(&self) -> bool {
        self.narrowing > 0
    }

    /// Whether it uses every restriction that the other does, and so has no more rows.
    pub fn is_as_narrow_as(&self, other: &Self) -> bool {
        other.parts[..other.narrowing]
            .iter()
            .all(|part| self.is_narrowed_by(part.column))
    }

    pub fn is_narrowed_by(&self, column: usize) -> bool {
        self.parts[..self.narrowing]
            .iter()
            .any(|part| part.column == column)
    }

    /// Whether each of its [`beginnings`](Self::beginnings) is a whole primary key.
    pub const fn names_keys(&self) -> bool {
        self.index.is_none() && self.fixed.len() == self.parts.len()
    }

    /// Each combination of the fixed values once, encoded.
    pub fn beginnings(&self) -> Vec<RowKey> {
        let mut all = vec![RowKey::default()];
        for (part, values) in self.parts.iter().zip(&self.fixed) {
            all = all
                .iter()
                .flat_map(|before| values.iter().filter_map(|value| part.after(before, value)))
                .collect();
        }
        all.sort_unstable();
        all.dedup();
        all
    }

    /// The entries with that beginning whose next part is within its bounds.
    pub fn range(&self, beginning: &RowKey) -> KeyRange {
        let mut range = KeyRange::default();
        range.at_least(beginning);
        range.at_most(beginning);
        if let Some(part) = self.parts.get(self.fixed.len()) {
            for bound in part.bounds(self.restrictions) {
                part.narrow(&mut range, beginning, bound);
                part.narrow(&mut range, beginning, &Allowed::NotNull);
            }
        }
        range
    }

    /// `None` if its order is of no use.
    pub fn sorted(&self, order: &[OrderColumn]) -> Option<Sorted> {
        if self.fixed.iter().any(|values| values.len() != 1) {
            return None;
        }
        let mut sorted = Sorted {
            direction: Direction::Forward,
            columns: Vec::new(),
            is_complete: true,
        };
        let (fixed, free) = self.parts.split_at(self.fixed.len());
        for term in order {
            let is_settled = |column| {
                sorted.columns.contains(&column) || fixed.iter().any(|part| part.column == column)
            };
            if is_settled(term.column) {
                continue;
            }
            // Without another part the whole key is settled, and no two rows are equal.
            let Some(part) = free.iter().find(|part| !is_settled(part.column)) else {
                break;
            };
            let direction = if part.is_descending() == term.is_descending {
                Direction::Forward
            } else {
                Direction::Reverse
            };
            let is_bounded = sorted.columns.is_empty() && self.narrowing > fixed.len();
            let places_nulls =
                term.nulls_first == term.is_descending || !part.is_nullable || is_bounded;
            let turns_round = !sorted.columns.is_empty() && direction != sorted.direction;
            if part.column != term.column || !places_nulls || turns_round {
                sorted.is_complete = false;
                break;
            }
            sorted.direction = direction;
            sorted.columns.push(part.column);
        }
        (sorted.is_complete || !sorted.columns.is_empty()).then_some(sorted)
    }
}

/// No entry has a longer value, and each range would hold a copy of it.
fn is_short(value: &Value) -> bool {
    value.heap_bytes() <= key::KEY_BYTES_MAX
}

impl Part {
    fn is_descending(self) -> bool {
        self.indexed.is_some_and(|column| column.is_descending)
    }

    fn bounds(self, restrictions: &[Restriction]) -> impl Iterator<Item = &Allowed> {
        Restriction::of_column(restrictions, self.column).filter(move |allowed| match allowed {
            Allowed::OneOf(_) => false,
            Allowed::NotNull => self.is_nullable,
            Allowed::Above(value)
            | Allowed::AtLeast(value)
            | Allowed::Below(value)
            | Allowed::AtMost(value) => is_short(value),
        })
    }

    /// `None` for NULL in the primary key.
    fn after(self, before: &RowKey, value: &Value) -> Option<RowKey> {
        let mut bytes = before.0.clone();
        match self.indexed {
            Some(column) => key::push_indexed(&mut bytes, value, column),
            None => key::push_value(&mut bytes, value)?,
        }
        Some(RowKey(bytes))
    }

    fn narrow(self, range: &mut KeyRange, beginning: &RowKey, bound: &Allowed) {
        type Narrow = fn(&mut KeyRange, &RowKey);
        let (value, rising, falling): (_, Narrow, Narrow) = match bound {
            Allowed::OneOf(_) => return,
            Allowed::NotNull => (&Value::Null, KeyRange::below, KeyRange::above),
            Allowed::Above(value) => (value, KeyRange::above, KeyRange::below),
            Allowed::AtLeast(value) => (value, KeyRange::at_least, KeyRange::at_most),
            Allowed::Below(value) => (value, KeyRange::below, KeyRange::above),
            Allowed::AtMost(value) => (value, KeyRange::at_most, KeyRange::at_least),
        };
        if let Some(end) = self.after(beginning, value) {
            let narrow = if self.is_descending() {
                falling
            } else {
                rising
            };
            narrow(range, &end);
        }
    }
}

//! What a filter and an order say about single columns: enough to choose a key or an index, whoever has read the SQL.
//!
//! Columns are positions in the table; the position after the last one is `_seq`.

use std::cmp::Ordering;

use kalam_link_core::{DataType, SeqId, Value};

use crate::seq_range::SeqRange;
use crate::table::TableDef;

/// Holds for every row that passes a filter. It narrows what is read and never replaces the filter.
#[derive(Clone, Debug, PartialEq)]
pub struct Restriction {
    pub column: usize,
    pub allowed: Allowed,
}

/// Values have the type of their column.
#[derive(Clone, Debug, PartialEq)]
pub enum Allowed {
    /// NULL among them stands for IS NULL.
    OneOf(Vec<Value>),
    NotNull,
    Above(Value),
    AtLeast(Value),
    Below(Value),
    AtMost(Value),
}

/// One column of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrderColumn {
    pub column: usize,
    pub is_descending: bool,
    pub nulls_first: bool,
}

impl Allowed {
    #[must_use]
    pub fn only(value: Value) -> Self {
        Self::OneOf(vec![value])
    }

    /// The texts that begin as a pattern of LIKE does.
    #[must_use]
    pub fn like(pattern: &str, escape: char) -> Vec<Self> {
        let beginning = pattern.split(['%', '_', escape]).next().unwrap_or_default();
        let Some((at, last)) = beginning.char_indices().next_back() else {
            return Vec::new();
        };
        let end = (last..=char::MAX)
            .nth(1)
            .map(|next| Self::Below(Value::Text(format!("{}{next}", &beginning[..at]))));
        end.into_iter()
            .chain([Self::AtLeast(Value::Text(beginning.to_owned()))])
            .collect()
    }
}

impl Restriction {
    /// All that `allowed` gives for the type of a column.
    pub fn all<A: IntoIterator<Item = Allowed>>(
        table: &TableDef,
        column: usize,
        allowed: impl FnOnce(DataType) -> A,
    ) -> Vec<Self> {
        let data_type = table
            .columns
            .get(column)
            .map_or(DataType::BigInt, |column| column.data_type);
        allowed(data_type)
            .into_iter()
            .map(|allowed| Self { column, allowed })
            .collect()
    }

    /// What holds whichever side of an OR does: the columns whose values both sides name.
    #[must_use]
    pub fn either(mut left: Vec<Self>, right: &[Self]) -> Vec<Self> {
        left.retain_mut(
            |one| match (&mut one.allowed, Self::values(right, one.column)) {
                (Allowed::OneOf(values), Some(more)) => {
                    values.extend_from_slice(more);
                    true
                }
                _ => false,
            },
        );
        left
    }

    /// The shortest list of values that a column is restricted to.
    #[must_use]
    pub fn values(all: &[Self], column: usize) -> Option<&[Value]> {
        let lists = Self::of_column(all, column).filter_map(|allowed| match allowed {
            Allowed::OneOf(values) => Some(values.as_slice()),
            _ => None,
        });
        lists.min_by_key(|values| values.len())
    }

    pub fn of_column(all: &[Self], column: usize) -> impl Iterator<Item = &Allowed> {
        all.iter()
            .filter(move |one| one.column == column)
            .map(|one| &one.allowed)
    }

    /// The range of `_seq` outside of which no row passes.
    #[must_use]
    pub fn seqs(all: &[Self], table: &TableDef) -> SeqRange {
        let number = |value: &Value| match value {
            Value::BigInt(number) => Some(i128::from(*number)),
            _ => None,
        };
        let range = |allowed: &Allowed| {
            let (first, last) = match allowed {
                Allowed::OneOf(values) => (
                    values.iter().filter_map(number).min()?,
                    values.iter().filter_map(number).max()?,
                ),
                Allowed::NotNull => return None,
                Allowed::Above(value) => (number(value)? + 1, u64::MAX.into()),
                Allowed::AtLeast(value) => (number(value)?, u64::MAX.into()),
                Allowed::Below(value) => (0, number(value)? - 1),
                Allowed::AtMost(value) => (0, number(value)?),
            };
            // Sequence numbers are not negative: bounds below zero let all rows through or none.
            Some(match u64::try_from(last) {
                Ok(last) => SeqRange::new(SeqId(u64::try_from(first).unwrap_or(0)), SeqId(last)),
                Err(_) => SeqRange::new(SeqId(1), SeqId::ZERO),
            })
        };
        Self::of_column(all, table.columns.len())
            .filter_map(range)
            .fold(SeqRange::ALL, SeqRange::intersection)
    }
}

impl OrderColumn {
    #[must_use]
    pub const fn rising(column: usize) -> Self {
        Self {
            column,
            is_descending: false,
            nulls_first: false,
        }
    }

    /// Where one row stands beside another.
    #[must_use]
    pub fn compare(&self, a: &[Value], b: &[Value]) -> Ordering {
        let (a, b) = (&a[self.column], &b[self.column]);
        // NULL is the greatest value, and values of one column have one type.
        let order = a.compare(b).unwrap_or(Ordering::Equal);
        let is_reversed = if a.is_null() || b.is_null() {
            self.nulls_first
        } else {
            self.is_descending
        };
        if is_reversed { order.reverse() } else { order }
    }
}

//! Per-column restrictions and sort orders extracted from a query. They are enough to choose a key or an index, and are
//! the same whether or not the query went through the planner.
//!
//! Columns are identified by their position in the table. The position after the last column stands for `_seq`.

use std::cmp::Ordering;
use std::sync::Arc;

use kalam_link_core::{DataType, SeqId, Value};
use kalam_search::{Analyzer, TextQuery};

use crate::seq_range::SeqRange;
use crate::table::TableDef;

/// A condition on one column that every row matching a filter satisfies. It reduces the range to scan, but never
/// replaces the filter.
#[derive(Clone, Debug, PartialEq)]
pub struct Restriction {
    pub column: usize,
    pub allowed: AllowedValues,
}

/// The values that a [`Restriction`] allows. They have the type of the column.
#[derive(Clone, Debug, PartialEq)]
pub enum AllowedValues {
    /// One of the listed values. A NULL in the list stands for IS NULL.
    OneOf(Vec<Value>),
    NotNull,
    Above(Value),
    AtLeast(Value),
    Below(Value),
    AtMost(Value),
    /// The strings that match a search query.
    Matches(Arc<TextQuery>),
}

/// One column of a sort order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrderColumn {
    pub column: usize,
    pub is_descending: bool,
    pub nulls_first: bool,
}

impl AllowedValues {
    #[must_use]
    pub fn only(value: Value) -> Self {
        Self::OneOf(vec![value])
    }

    /// Returns the strings that `text_match` accepts, given its arguments after the first. Returns `None` if they are invalid.
    #[must_use]
    pub fn text_match(arguments: &[Value]) -> Option<Self> {
        let (query, analyzer) = match arguments {
            [Value::Text(query)] => (query, Analyzer::default()),
            [Value::Text(query), Value::Text(language)] => (query, language.parse().ok()?),
            _ => return None,
        };
        Some(Self::Matches(Arc::new(
            TextQuery::parse(query, analyzer).ok()?,
        )))
    }

    /// Returns the range of strings that start with the literal prefix of a LIKE pattern.
    #[must_use]
    pub fn like(pattern: &str, escape: char) -> Vec<Self> {
        let is_special = |character: &char| ['%', '_', escape].contains(character);
        let mut characters = pattern.chars();
        let prefix = String::from_iter(std::iter::from_fn(|| match characters.next()? {
            '%' | '_' => None,
            own if own == escape => characters.next().filter(is_special),
            own => Some(own),
        }));
        let Some((at, last)) = prefix.char_indices().next_back() else {
            return Vec::new();
        };
        let end = (last..=char::MAX)
            .nth(1)
            .map(|next| Self::Below(Value::Text(format!("{}{next}", &prefix[..at]))));
        end.into_iter()
            .chain([Self::AtLeast(Value::Text(prefix))])
            .collect()
    }
}

impl Restriction {
    /// Builds the restrictions on `column`. `allowed` receives the column's type and returns the allowed values.
    pub fn all<A: IntoIterator<Item = AllowedValues>>(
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

    /// Returns the restrictions that hold for `left OR right`. A column stays restricted if both sides list values, or if one
    /// lists strings and the other has a range, as in `path = 'a' OR path LIKE 'a/%'`.
    #[must_use]
    pub fn either(mut left: Vec<Self>, right: &[Self]) -> Vec<Self> {
        let own = left.iter().filter_map(|bound| bound.widened(right));
        let bounds =
            Vec::from_iter(own.chain(right.iter().filter_map(|bound| bound.widened(&left))));
        left.retain_mut(
            |one| match (&mut one.allowed, Self::values(right, one.column)) {
                (AllowedValues::OneOf(values), Some(more)) => {
                    values.extend_from_slice(more);
                    true
                }
                _ => false,
            },
        );
        left.extend(bounds);
        left
    }

    /// Returns this bound, moved so that it also allows the strings that `other` lists for the column.
    fn widened(&self, other: &[Self]) -> Option<Self> {
        let listed = || -> Option<Vec<&String>> {
            let values = Self::values(other, self.column)?.iter();
            let strings = values.map(|value| match value {
                Value::Text(text) => Some(text),
                _ => None,
            });
            strings.collect()
        };
        let allowed = match &self.allowed {
            AllowedValues::AtLeast(Value::Text(start)) => {
                let least = listed()?.into_iter().fold(start, Ord::min);
                AllowedValues::AtLeast(Value::Text(least.clone()))
            }
            AllowedValues::Below(Value::Text(end)) if listed()?.iter().all(|text| *text < end) => {
                self.allowed.clone()
            }
            _ => return None,
        };
        Some(Self {
            column: self.column,
            allowed,
        })
    }

    /// Returns the shortest list of values that `column` is restricted to.
    #[must_use]
    pub fn values(all: &[Self], column: usize) -> Option<&[Value]> {
        let lists = Self::of_column(all, column).filter_map(|allowed| match allowed {
            AllowedValues::OneOf(values) => Some(values.as_slice()),
            _ => None,
        });
        lists.min_by_key(|values| values.len())
    }

    pub fn of_column(all: &[Self], column: usize) -> impl Iterator<Item = &AllowedValues> {
        all.iter()
            .filter(move |one| one.column == column)
            .map(|one| &one.allowed)
    }

    /// Returns the range of `_seq` that contains all matching rows.
    #[must_use]
    pub fn seqs(all: &[Self], table: &TableDef) -> SeqRange {
        let number = |value: &Value| match value {
            Value::BigInt(number) => Some(i128::from(*number)),
            _ => None,
        };
        let range = |allowed: &AllowedValues| {
            let (first, last) = match allowed {
                AllowedValues::OneOf(values) => (
                    values.iter().filter_map(number).min()?,
                    values.iter().filter_map(number).max()?,
                ),
                AllowedValues::NotNull | AllowedValues::Matches(_) => return None,
                AllowedValues::Above(value) => (number(value)? + 1, u64::MAX.into()),
                AllowedValues::AtLeast(value) => (number(value)?, u64::MAX.into()),
                AllowedValues::Below(value) => (0, number(value)? - 1),
                AllowedValues::AtMost(value) => (0, number(value)?),
            };
            // Sequence numbers are never negative, so a negative bound matches either all rows or none.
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
    pub const fn ascending(column: usize) -> Self {
        Self {
            column,
            is_descending: false,
            nulls_first: false,
        }
    }

    /// Compares two rows by this column.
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

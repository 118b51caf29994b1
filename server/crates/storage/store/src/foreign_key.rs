//! Follows a foreign key in both directions: from a row to its parent, and from a parent to its children. Both read
//! only primary key and index entries, which are in RocksDB whether the rows are hot or cold.

use std::ops::{ControlFlow, Range};

use kalam_link_core::{DataType, SeqId, Value};
use kalam_model::IndexValues;
use kalam_model::{
    ColumnId, ForeignKey, IndexColumn, IndexDef, IndexNumber, IndexState, Row, RowKey, TableDef,
};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::hot_tier::{self, KeyRange};
use crate::index;
use crate::key_encoding::{self, Slice};
use crate::read_log::LoggedRange;

/// The mapping from a child row to its parent. A *parent key* is the referenced values, encoded as a primary key is.
#[derive(Clone, Debug)]
pub struct ParentLookup {
    /// For each column of the parent's key, the position of the child's column and the type of the parent's column.
    columns: Vec<(usize, DataType)>,
    /// The positions of the referenced columns in the parent.
    referenced: Vec<usize>,
    /// The parent's unique index, with the position of each of its columns in a parent key. `None` stands for the primary key.
    index: Option<(IndexNumber, Vec<(usize, IndexColumn)>)>,
}

/// The access path from a parent key to its children.
#[derive(Clone, Debug)]
pub struct ChildLookup {
    parent_types: Vec<DataType>,
    /// The index to scan, or `None` for the child's primary key.
    index: Option<IndexNumber>,
    prefix: Vec<PrefixColumn>,
}

/// One of the leading columns of the scanned key.
#[derive(Clone, Copy, Debug)]
struct PrefixColumn {
    /// The position of its value in the parent's key.
    source: usize,
    data_type: DataType,
    column: IndexColumn,
}

/// A paginated scan over the children of one parent.
pub struct ChildScan<'a> {
    slice: &'a Slice,
    index: Option<IndexNumber>,
    /// The length of the part of a stored key that precedes the indexed values or the primary key.
    prefix_bytes: usize,
    /// The stored keys that are left, or `None` at the end.
    left: Option<Range<Vec<u8>>>,
    /// Whether the read log of a transaction has the range of the scan.
    is_logged: bool,
}

impl ParentLookup {
    /// Returns `None` if a table lacks a column of the foreign key, or if none of the parent's `indexes` has its unique columns.
    #[must_use]
    pub fn new(
        key: &ForeignKey,
        child: &TableDef,
        parent: &TableDef,
        indexes: &[&IndexDef],
    ) -> Option<Self> {
        let referenced: Vec<usize> = key
            .referenced(parent)
            .iter()
            .map(|id| parent.position_of(*id))
            .collect::<Option<_>>()?;
        let columns = (key.columns.iter().zip(&referenced))
            .map(|(id, at)| Some((child.position_of(*id)?, parent.columns[*at].data_type)))
            .collect::<Option<_>>()?;
        let mut index = None;
        if !key.unique_columns.is_empty() {
            let unique = indexes.iter().find(|index| key.relies_on(index))?;
            let source = |column: &IndexColumn| {
                Some((
                    key.unique_columns.iter().position(|id| *id == column.id)?,
                    *column,
                ))
            };
            index = Some((
                unique.number,
                unique.columns.iter().map(source).collect::<Option<_>>()?,
            ));
        }
        Some(Self {
            columns,
            referenced,
            index,
        })
    }

    /// Returns whether the referenced columns are not the primary key, so that an update can change them.
    #[must_use]
    pub const fn is_by_index(&self) -> bool {
        self.index.is_some()
    }

    /// Returns the positions of the referenced columns in the parent.
    #[must_use]
    pub fn referenced(&self) -> &[usize] {
        &self.referenced
    }

    /// Returns the key that a row references, or `None` if a column is NULL. For a number that is too large for the
    /// parent's column, the result is the empty key, which no row has.
    #[must_use]
    pub fn key_of(&self, row: &Row) -> Option<RowKey> {
        self.encode(
            self.columns
                .iter()
                .map(|(position, _)| row.0.get(*position)),
        )
    }

    /// Returns the key by which children reference a row of the parent, or `None` if a column is NULL.
    #[must_use]
    pub fn key_of_parent(&self, row: &Row) -> Option<RowKey> {
        self.encode(self.referenced.iter().map(|position| row.0.get(*position)))
    }

    /// Returns the position of each of the child's columns, with the value that it needs to reference a row of the parent.
    pub fn values_of_parent(&self, row: &Row) -> impl Iterator<Item = (usize, Value)> {
        (self.columns.iter().zip(&self.referenced))
            .map(|((position, _), at)| (*position, row.0[*at].clone()))
    }

    /// Returns whether a live row of the parent's `slice` has a parent key.
    pub fn exists(&self, reader: &impl Reader, slice: &Slice, key: &RowKey) -> Result<bool, Error> {
        let Some((number, columns)) = self.index.as_ref().filter(|_| !key.0.is_empty()) else {
            return Ok(hot_tier::live_seq(reader, slice, key)?.is_some());
        };
        let types = Vec::from_iter(self.columns.iter().map(|(_, data_type)| *data_type));
        let (values, mut indexed) = (
            key_encoding::decode_key(key, &types)?,
            IndexValues {
                is_exclusive: true,
                ..IndexValues::default()
            },
        );
        for (source, column) in columns {
            key_encoding::push_indexed(&mut indexed.bytes, &values[*source], *column);
        }
        Ok(index::IndexEntries::new(slice, *number)
            .find(reader, &indexed, |_| true)?
            .is_some())
    }

    #[inline]
    fn encode<'a>(&self, values: impl Iterator<Item = Option<&'a Value>>) -> Option<RowKey> {
        let (mut bytes, mut fits) = (Vec::with_capacity(self.columns.len() * 10), true);
        for (value, (_, data_type)) in values.zip(&self.columns) {
            fits &= push_as(
                &mut bytes,
                value.filter(|value| !value.is_null())?,
                *data_type,
            )
            .is_some();
        }
        Some(RowKey(if fits { bytes } else { Vec::new() }))
    }
}

impl ChildLookup {
    /// Returns `None` unless the child's primary key or a ready index begins with the columns of the foreign key.
    #[must_use]
    pub fn new(
        key: &ForeignKey,
        child: &TableDef,
        indexes: &[&IndexDef],
        parent: &TableDef,
    ) -> Option<Self> {
        let (index, columns) = if key.is_prefix_of(&child.primary_key) {
            let ascending = |id: &ColumnId| IndexColumn {
                id: *id,
                is_descending: false,
            };
            (None, child.primary_key.iter().map(ascending).collect())
        } else {
            let mut usable = indexes.iter().filter(|index| key.can_use(index));
            let index = usable.find(|index| index.state == IndexState::Ready)?;
            (Some(index.number), index.columns.clone())
        };
        let prefix_column = |column: IndexColumn| {
            Some(PrefixColumn {
                source: key.columns.iter().position(|id| *id == column.id)?,
                data_type: child.column(column.id)?.data_type,
                column,
            })
        };
        let leading = columns.into_iter().take(key.columns.len());
        Some(Self {
            parent_types: key
                .referenced(parent)
                .iter()
                .map(|id| Some(parent.column(*id)?.data_type))
                .collect::<Option<_>>()?,
            index,
            prefix: leading.map(prefix_column).collect::<Option<_>>()?,
        })
    }

    /// Starts a scan of the child's `slice` for the rows that reference `parent`.
    pub fn scan<'a>(&self, slice: &'a Slice, parent: &RowKey) -> Result<ChildScan<'a>, Error> {
        let values = key_encoding::decode_key(parent, &self.parent_types)?;
        let mut bytes = match self.index {
            Some(index) => slice.entries_prefix(index),
            None => slice.prefix().to_vec(),
        };
        let (prefix_bytes, mut fits) = (bytes.len(), true);
        for part in &self.prefix {
            let value = &values[part.source];
            match self.index {
                Some(_) => key_encoding::push_indexed(&mut bytes, value, part.column),
                None => fits &= push_as(&mut bytes, value, part.data_type).is_some(),
            }
        }
        Ok(ChildScan {
            slice,
            index: self.index,
            prefix_bytes,
            left: fits.then(|| key_encoding::prefix_range(&bytes)),
            is_logged: false,
        })
    }
}

impl ChildScan<'_> {
    #[must_use]
    pub const fn is_finished(&self) -> bool {
        self.left.is_none()
    }

    /// Returns the key and sequence number of up to `limit` further live rows.
    pub fn next_page(
        &mut self,
        reader: &impl Reader,
        limit: usize,
    ) -> Result<Vec<(RowKey, SeqId)>, Error> {
        let Some(range) = self.left.take() else {
            return Ok(Vec::new());
        };
        if let Some(log) = reader.read_log()
            && !std::mem::replace(&mut self.is_logged, true)
        {
            log.add_range(self.slice, || LoggedRange {
                index: self.index,
                keys: KeyRange::with_prefix(&RowKey(range.start[self.prefix_bytes..].to_vec())),
                is_unique: false,
            });
        }
        let (mut page, mut next) = (Vec::new(), None);
        reader.scan(
            Family::Keys,
            &range.start..&range.end,
            &mut |stored, value| {
                page.extend(self.live_row(reader, stored, value)?);
                if page.len() < limit {
                    return Ok(ControlFlow::Continue(()));
                }
                next = Some(key_encoding::joined(stored, &[0]));
                Ok(ControlFlow::Break(()))
            },
        )?;
        self.left = next.map(|next| next..range.end);
        Ok(page)
    }

    /// Decodes a primary key entry or an index entry. Returns `None` for a stale index entry (I15).
    fn live_row(
        &self,
        reader: &impl Reader,
        stored: &[u8],
        value: &[u8],
    ) -> Result<Option<(RowKey, SeqId)>, Error> {
        let (rest, (seq, key_bytes)) = (&stored[self.prefix_bytes..], hot_tier::split_seq(value)?);
        if self.index.is_none() {
            return Ok(Some((RowKey(rest.to_vec()), seq)));
        }
        let key = RowKey(index::split_entry(rest, key_bytes)?.key.to_vec());
        let is_live = hot_tier::live_seq(reader, self.slice, &key)? == Some(seq);
        Ok(is_live.then_some((key, seq)))
    }
}

pub(crate) fn key_types(table: &TableDef) -> impl Iterator<Item = DataType> {
    table.key_indexes().map(|key| table.columns[key].data_type)
}

/// Appends the key encoding that a value has in a column of type `to`. Returns `None` if the type cannot hold it.
pub(crate) fn push_as(bytes: &mut Vec<u8>, value: &Value, to: DataType) -> Option<()> {
    let number = match *value {
        Value::SmallInt(number) => i64::from(number),
        Value::Int(number) => i64::from(number),
        Value::BigInt(number) => number,
        _ => return key_encoding::push_value(bytes, value),
    };
    let converted = match to {
        DataType::SmallInt => Value::SmallInt(number.try_into().ok()?),
        DataType::Int => Value::Int(number.try_into().ok()?),
        _ => Value::BigInt(number),
    };
    key_encoding::push_value(bytes, &converted)
}

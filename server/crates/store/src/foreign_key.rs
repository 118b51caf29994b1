//! Follows a foreign key in both directions: from a row to its parent, and from a parent to its children. Both read
//! only primary key and index entries, which are in RocksDB whether the rows are hot or cold.

use std::ops::{ControlFlow, Range};

use kalam_link_core::{DataType, SeqId, Value};
use kalam_model::{
    ColumnId, ForeignKey, IndexColumn, IndexDef, IndexNumber, IndexState, Row, RowKey, TableDef,
};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::hot_tier::{self, KeyRange};
use crate::index;
use crate::key_encoding::{self, Slice};
use crate::read_log::LoggedRange;

/// The mapping from a child row to the primary key of its parent.
#[derive(Clone, Debug)]
pub struct ParentLookup {
    /// For each column of the parent's key, the position of the child's column and the type of the parent's column.
    columns: Vec<(usize, DataType)>,
}

/// The access path from a parent's primary key to its children.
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
    /// Returns `None` if the child lacks a column of the foreign key.
    #[must_use]
    pub fn new(key: &ForeignKey, child: &TableDef, parent: &TableDef) -> Option<Self> {
        let columns = (key.columns.iter().zip(key_types(parent)))
            .map(|(id, data_type)| Some((child.position_of(*id)?, data_type)))
            .collect::<Option<_>>()?;
        Some(Self { columns })
    }

    /// Returns the key that a row references, or `None` if a column is NULL. For a number that is too large for the
    /// parent's column, the result is the empty key, which no row has.
    #[must_use]
    pub fn key_of(&self, row: &Row) -> Option<RowKey> {
        let (mut bytes, mut fits) = (Vec::with_capacity(self.columns.len() * 10), true);
        for &(position, data_type) in &self.columns {
            let value = row.0.get(position).filter(|value| !value.is_null())?;
            fits &= push_as(&mut bytes, value, data_type).is_some();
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
            parent_types: key_types(parent).collect(),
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

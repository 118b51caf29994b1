//! Secondary indexes. They are no part of a table's schema: one that comes or goes disturbs no write and no subscriber.

use kalam_link_core::SeqId;
use serde::{Deserialize, Serialize};

use crate::row::RowKey;
use crate::table::{ColumnDef, ColumnId, TableDef, TableNumber};
use crate::timestamp::Timestamp;

/// Number of an index inside the keys of its entries. It comes from the counter of tables, so no table has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IndexNumber(pub u32);

/// An index of a table. Each slice has entries of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexDef {
    pub number: IndexNumber,
    pub table: TableNumber,
    /// No other index in the table's namespace has it.
    pub name: String,
    pub columns: Vec<IndexColumn>,
    /// No two rows of a slice have the same values, unless one of the values is NULL.
    pub is_unique: bool,
    pub state: IndexState,
    pub created_at: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexColumn {
    pub id: ColumnId,
    pub is_descending: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexState {
    /// Writes keep it, but older rows may be missing: no query reads it.
    Building,
    /// Every live row has its entry (I15).
    Ready,
}

/// Leads from indexed values to one version of a row. It counts only while that is the live version of the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexEntry {
    pub values: IndexValues,
    pub key: RowKey,
    pub seq: SeqId,
}

/// The indexed values of a row, encoded so that the order of the bytes is the order of the index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IndexValues {
    pub bytes: Vec<u8>,
    /// Whether no other row may have them.
    pub is_exclusive: bool,
}

impl IndexDef {
    #[must_use]
    pub fn has_column(&self, id: ColumnId) -> bool {
        self.columns.iter().any(|column| column.id == id)
    }

    /// Whether both have the same table, columns, order and uniqueness.
    #[must_use]
    pub fn is_equivalent(&self, other: &Self) -> bool {
        self.table == other.table
            && self.columns == other.columns
            && self.is_unique == other.is_unique
    }

    /// Whether this version of the table has all of its columns.
    #[must_use]
    pub fn fits(&self, table: &TableDef) -> bool {
        self.positions(table).count() == self.columns.len()
    }

    /// Where its columns stand in the table.
    pub fn positions(&self, table: &TableDef) -> impl Iterator<Item = usize> {
        self.columns
            .iter()
            .filter_map(|column| table.position_of(column.id))
    }

    pub fn columns_of<'a>(&self, table: &'a TableDef) -> impl Iterator<Item = &'a ColumnDef> {
        self.positions(table)
            .map(|position| &table.columns[position])
    }
}

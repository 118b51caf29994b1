//! The hidden key, which identifies the rows of a USER or SHARED table that declares no primary key.
//!
//! To storage and to live queries, it is an ordinary key. Its column is the last one, so hiding it moves no other column.

use kalam_link_core::{DataType, Value};

use crate::index::{IndexDef, IndexOrigin, IndexState};
use crate::table::{ColumnDef, ColumnId, TableDef};

/// The name of the hidden key's column. Like `_seq`, it can be read by name.
pub const ROW_ID: &str = "_row_id";

/// One less than the Parquet field id of `_seq`.
const COLUMN_ID: ColumnId = ColumnId(1_999_999_999);

impl ColumnDef {
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.id == COLUMN_ID
    }
}

impl TableDef {
    pub fn add_hidden_key(&mut self) {
        self.primary_key = vec![COLUMN_ID];
        self.columns.push(ColumnDef {
            id: COLUMN_ID,
            name: ROW_ID.to_owned(),
            data_type: DataType::BigInt,
            nullable: false,
            default: Some("SNOWFLAKE_ID()".to_owned()),
            max_chars: None,
            declared: None,
            sql_version: crate::SqlVersion::V3,
            initial: Value::Null,
            comment: None,
        });
    }

    #[must_use]
    pub fn has_hidden_key(&self) -> bool {
        self.primary_key == [COLUMN_ID]
    }

    /// Returns the columns that `*` and the catalogs show.
    #[must_use]
    pub fn visible_columns(&self) -> &[ColumnDef] {
        match self.columns.split_last() {
            Some((last, others)) if last.is_hidden() => others,
            _ => &self.columns,
        }
    }

    /// Returns the columns of the primary key, or none if that key is hidden.
    #[must_use]
    pub fn declared_key(&self) -> &[ColumnId] {
        if self.has_hidden_key() {
            &[]
        } else {
            &self.primary_key
        }
    }

    /// Adds a column after the visible columns.
    pub fn append_column(&mut self, column: ColumnDef) {
        self.columns.insert(self.visible_columns().len(), column);
    }

    /// Returns whether ADD PRIMARY KEY has run between `older` and this version.
    #[must_use]
    pub fn replaces_hidden_key_of(&self, older: &Self) -> bool {
        older.has_hidden_key() && !self.has_hidden_key()
    }
}

impl IndexDef {
    /// Returns whether this is the UNIQUE constraint that ADD PRIMARY KEY turns into the key of `table`.
    #[must_use]
    pub fn becomes_key_of(&self, table: &TableDef) -> bool {
        self.origin == IndexOrigin::UniqueConstraint
            && self.state == IndexState::Ready
            && self.name == table.primary_key_name()
            && (self.columns.iter().map(|column| &column.id)).eq(&table.primary_key)
    }

    /// Returns whether a job may add entries to the index. Entries that it has computed with an earlier key would be lost.
    #[must_use]
    pub fn blocks_key_change(&self) -> bool {
        self.state != IndexState::Ready || self.method.analyzer().is_some()
    }
}

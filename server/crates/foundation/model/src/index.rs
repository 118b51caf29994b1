//! Secondary indexes. They are not part of a table's schema, so creating or dropping one does not interrupt writes or
//! subscriptions.

use kalam_link_core::SeqId;
use kalam_search::{Analyzer, AnalyzerVersion};
use serde::{Deserialize, Serialize};

use crate::declared_index::DeclaredIndex;
use crate::row::RowKey;
use crate::table::{ColumnDef, ColumnId, TableDef, TableNumber};
use crate::timestamp::Timestamp;

/// The number that identifies an index in the keys of its entries. It comes from the same counter as table numbers, so
/// it never equals one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IndexNumber(pub u32);

/// The definition of a secondary index. Each slice has its own entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexDef {
    pub number: IndexNumber,
    pub table: TableNumber,
    /// The index name, unique in the table's namespace.
    pub name: String,
    pub columns: Vec<IndexColumn>,
    /// True if no two rows of a slice may have the same values. Rows with a NULL in an indexed column are exempt.
    pub is_unique: bool,
    pub state: IndexState,
    pub created_at: Timestamp,
    #[serde(default, skip_serializing_if = "IndexOrigin::is_statement")]
    pub origin: IndexOrigin,
    #[serde(default, skip_serializing_if = "IndexMethod::is_btree")]
    pub method: IndexMethod,
    /// The version that computes the entries of a full-text index. Other indexes have the default.
    #[serde(default, skip_serializing_if = "AnalyzerVersion::is_first")]
    pub analyzer_version: AnalyzerVersion,
    /// The columns after INCLUDE, whose values a B-tree index stores in its entries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub included: Vec<ColumnId>,
    /// The written definition, if the other fields do not express it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared: Option<Box<DeclaredIndex>>,
}

/// The method after USING, which determines the entries of a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexMethod {
    /// One entry, ordered by the values of the indexed columns.
    #[default]
    BTree,
    /// One entry, a *posting*, for each term of one TEXT column.
    FullText(Analyzer),
    /// One entry with the quantised value of one EMBEDDING column.
    Vector,
    /// One entry for each row that a partial or lower-case unique index constrains. Queries do not use it.
    Uniqueness,
    /// No entries. The index only keeps a name and a declared definition.
    Placeholder,
}

impl IndexMethod {
    #[must_use]
    pub const fn is_btree(&self) -> bool {
        matches!(self, Self::BTree)
    }

    #[must_use]
    pub const fn is_search(self) -> bool {
        matches!(self, Self::FullText(_) | Self::Vector)
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::BTree => "btree",
            Self::FullText(_) => "fulltext",
            Self::Vector => "vector",
            Self::Uniqueness => "uniqueness",
            Self::Placeholder => "none",
        }
    }

    #[must_use]
    pub const fn analyzer(self) -> Option<Analyzer> {
        match self {
            Self::FullText(analyzer) => Some(analyzer),
            Self::BTree | Self::Vector | Self::Uniqueness | Self::Placeholder => None,
        }
    }
}

/// The reason why an index exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexOrigin {
    /// CREATE INDEX.
    #[default]
    Statement,
    /// The index is a UNIQUE constraint, and has its name.
    UniqueConstraint,
    /// A foreign key needed the index to find the children of a parent.
    ForeignKey,
    /// An owner column needed the index to find the rows of a user.
    OwnerColumn,
}

impl IndexOrigin {
    #[must_use]
    pub const fn is_statement(&self) -> bool {
        matches!(self, Self::Statement)
    }
}

/// An indexed column and its sort direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexColumn {
    pub id: ColumnId,
    pub is_descending: bool,
}

/// The build state of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexState {
    /// Writes maintain the index, but older rows may still be missing from it, so queries do not use it.
    Building,
    /// Every live row has an entry (I15).
    Ready,
    /// Like `Building`, for an index that was ready with an older analyzer, or before the recovery of a user group. Searches
    /// read the rows meanwhile, and a failure does not drop the index.
    Rebuilding,
}

/// A mapping from indexed values to one version of a row. The entry is valid only while that version is live.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexEntry {
    pub values: IndexValues,
    pub key: RowKey,
    pub seq: SeqId,
}

/// The indexed values of a row, encoded so that byte order equals index order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IndexValues {
    pub bytes: Vec<u8>,
    /// True if no other row may have the same values.
    pub is_exclusive: bool,
    /// The data of a full-text, vector or covering entry that is not part of its key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub payload: Vec<u8>,
}

impl IndexDef {
    /// Returns whether the index finds the rows with a given value in this column, once it is built.
    #[must_use]
    pub fn starts_with(&self, column: ColumnId) -> bool {
        self.method.is_btree() && self.columns.first().is_some_and(|first| first.id == column)
    }

    /// Returns whether the column is indexed, included, or used by an expression or the predicate.
    #[must_use]
    pub fn has_column(&self, id: ColumnId) -> bool {
        self.columns.iter().any(|column| column.id == id)
            || self.included.contains(&id)
            || self.declared_columns().any(|used| used == id)
    }

    fn declared_columns(&self) -> impl Iterator<Item = ColumnId> {
        self.declared
            .iter()
            .flat_map(|declared| declared.columns.values().copied())
    }

    /// Returns whether the entries store the value of the column at this position. An index with INCLUDE stores its own
    /// columns and those of the primary key.
    #[must_use]
    pub fn covers(&self, table: &TableDef, position: usize) -> bool {
        let id = table.columns[position].id;
        !self.included.is_empty() && (self.has_column(id) || table.is_key(id))
    }

    /// Returns whether this is a full-text index whose entries queries cannot use, because an older analyzer computes them.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.method.analyzer().is_some() && self.analyzer_version < AnalyzerVersion::CURRENT
    }

    /// Returns the definition for a build that starts over.
    #[must_use]
    pub fn unbuilt(self) -> Self {
        let state = if self.state == IndexState::Building || self.analyzer_version.is_first() {
            IndexState::Building
        } else {
            IndexState::Rebuilding
        };
        Self { state, ..self }
    }

    /// Returns whether both indexes have the same table, method, columns, order and uniqueness.
    #[must_use]
    pub fn is_equivalent(&self, other: &Self) -> bool {
        let written = |index: &Self| {
            index.declared.as_deref().map(|declared| DeclaredIndex {
                unicode_version: None,
                time_zone_version: None,
                ..declared.clone()
            })
        };
        self.table == other.table
            && self.method == other.method
            && self.columns == other.columns
            && self.included == other.included
            && self.is_unique == other.is_unique
            && written(self) == written(other)
    }

    /// Returns whether this version of the table has all columns that the index uses.
    #[must_use]
    pub fn fits(&self, table: &TableDef) -> bool {
        self.positions(table).count() == self.columns.len()
            && self.included_columns(table).count() == self.included.len()
            && self
                .declared_columns()
                .all(|id| table.position_of(id).is_some())
    }

    /// Returns the positions of the indexed columns in the table.
    pub fn positions(&self, table: &TableDef) -> impl Iterator<Item = usize> {
        self.columns
            .iter()
            .filter_map(|column| table.position_of(column.id))
    }

    pub fn columns_of<'a>(&self, table: &'a TableDef) -> impl Iterator<Item = &'a ColumnDef> {
        self.positions(table)
            .map(|position| &table.columns[position])
    }

    pub fn included_columns<'a>(&self, table: &'a TableDef) -> impl Iterator<Item = &'a ColumnDef> {
        let positions = self.included.iter().filter_map(|id| table.position_of(*id));
        positions.map(|position| &table.columns[position])
    }
}

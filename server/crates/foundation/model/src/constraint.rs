//! Table constraints. CHECK constraints and foreign keys are part of a table's schema. A UNIQUE constraint is an index.

use std::fmt;

use kalam_link_core::DataType;
use serde::{Deserialize, Serialize};

use crate::index::{IndexDef, IndexState};
use crate::object_name::IDENTIFIER_BYTES_MAX;
use crate::sql_version::{SqlVersion, as_flag};
use crate::table::ColumnDef;
use crate::table::{ColumnId, TableDef, TableKind, TableNumber};

/// The maximum number of CHECK, UNIQUE and FOREIGN KEY constraints per table. Each adds to the cost of every write.
pub const CONSTRAINTS_MAX: usize = 64;

/// A named constraint in a table's schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraint {
    /// The name, unique among the constraints of the table.
    pub name: String,
    pub rule: ConstraintRule,
    pub state: ConstraintState,
}

/// The rule that a constraint imposes on each row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConstraintRule {
    /// Gives the table's primary key a name other than the default.
    PrimaryKey,
    /// A condition that must not be false.
    Check {
        /// The SQL text, in which columns are unqualified.
        sql: String,
        /// The columns that the condition reads, ordered by id.
        columns: Vec<ColumnId>,
        #[serde(
            rename = "is_corrected",
            with = "as_flag",
            default = "as_flag::unset",
            skip_serializing_if = "as_flag::is_unset"
        )]
        sql_version: SqlVersion,
    },
    ForeignKey(ForeignKey),
}

/// Whether the rows that predate a constraint are known to satisfy it. New writes are checked in every state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConstraintState {
    Valid,
    /// ADD CONSTRAINT is checking the older rows, or was interrupted while it did.
    Validating,
    /// The constraint was added with NOT VALID.
    NotValid,
}

/// A reference from the rows of a child table to the primary key or to unique columns of a parent table, within one scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    /// The child's columns, in the order of the referenced columns.
    pub columns: Vec<ColumnId>,
    /// In a command that creates a table, the table's placeholder number stands for the table itself.
    pub parent: TableNumber,
    pub on_delete: OnDelete,
    /// The ON UPDATE action, unless it is NO ACTION. It runs only for unique columns, because primary keys are immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_update: Option<OnDelete>,
    /// Set if the foreign key is DEFERRABLE. A transaction then checks it only at COMMIT.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deferral: Option<Deferral>,
    /// The parent's columns, unless they are its primary key. A unique index must have exactly these columns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unique_columns: Vec<ColumnId>,
}

/// The INITIALLY clause of a DEFERRABLE foreign key, which migration tools compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deferral {
    InitiallyImmediate,
    InitiallyDeferred,
}

impl Deferral {
    /// Returns the SQL spelling.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InitiallyImmediate => "DEFERRABLE",
            Self::InitiallyDeferred => "DEFERRABLE INITIALLY DEFERRED",
        }
    }
}

/// The referential action that deleting a parent row has on its child rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnDelete {
    NoAction,
    /// Checked like `NoAction`.
    Restrict,
    Cascade,
    /// Sets these columns of the foreign key to NULL.
    SetNull(Vec<ColumnId>),
}

/// The way in which a write would break a foreign key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForeignKeyViolation {
    /// The row of the mutation with this index references a parent that does not exist.
    MissingParent { mutation: u64 },
    /// A deleted row still has children.
    StillReferenced,
    /// The parent table was truncated, but the child table has rows.
    Truncated,
    /// An update has changed unique values that children still reference.
    ValuesChanged,
}

/// The type of a constraint, as errors and system tables report it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConstraintKind {
    PrimaryKey,
    Unique,
    Check,
    ForeignKey,
}

impl ConstraintKind {
    /// Returns the SQL spelling.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::PrimaryKey => "PRIMARY KEY",
            Self::Unique => "UNIQUE",
            Self::Check => "CHECK",
            Self::ForeignKey => "FOREIGN KEY",
        }
    }
}

impl fmt::Display for ConstraintKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl ConstraintRule {
    #[must_use]
    pub const fn kind(&self) -> ConstraintKind {
        match self {
            Self::PrimaryKey => ConstraintKind::PrimaryKey,
            Self::Check { .. } => ConstraintKind::Check,
            Self::ForeignKey(_) => ConstraintKind::ForeignKey,
        }
    }

    /// Returns the columns that a CHECK or a foreign key reads.
    #[must_use]
    pub fn columns(&self) -> &[ColumnId] {
        match self {
            Self::PrimaryKey => &[],
            Self::Check { columns, .. } | Self::ForeignKey(ForeignKey { columns, .. }) => columns,
        }
    }
}

impl OnDelete {
    /// Returns the SQL spelling.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::NoAction => "NO ACTION",
            Self::Restrict => "RESTRICT",
            Self::Cascade => "CASCADE",
            Self::SetNull(_) => "SET NULL",
        }
    }

    /// Returns whether deleting a parent changes its children, instead of being rejected because of them.
    #[must_use]
    pub const fn changes_children(&self) -> bool {
        matches!(self, Self::Cascade | Self::SetNull(_))
    }
}

impl ForeignKey {
    /// Returns whether the types allow a column to reference a column of a parent.
    #[must_use]
    pub fn can_reference(child: &ColumnDef, parent: &ColumnDef) -> bool {
        use DataType::{BigInt, Decimal, Int, SmallInt};
        child.data_type == parent.data_type && !child.is_citext() && !parent.is_citext()
            || matches!(
                (child.data_type, parent.data_type),
                (SmallInt | Int | BigInt, SmallInt | Int | BigInt)
                    | (Decimal { .. }, Decimal { .. })
            )
    }

    /// Returns whether the foreign key is well-formed for these versions of its tables.
    #[must_use]
    pub fn fits(&self, child: &TableDef, parent: &TableDef) -> bool {
        let referenced = self.referenced(parent);
        let column_fits = |(id, key): (&ColumnId, &ColumnId)| {
            child
                .column(*id)
                .zip(parent.column(*key))
                .is_some_and(|(column, key)| Self::can_reference(column, key))
        };
        child.kind == parent.kind
            && child.kind != TableKind::Stream
            && parent.options.retention_seconds.is_none()
            && self.columns.len() == referenced.len()
            && (self.columns.iter().zip(referenced)).all(column_fits)
    }

    /// Returns the referenced columns of the parent.
    #[must_use]
    pub fn referenced<'a>(&'a self, parent: &'a TableDef) -> &'a [ColumnId] {
        match self.unique_columns.is_empty() {
            true => &parent.primary_key,
            false => &self.unique_columns,
        }
    }

    /// Returns whether an index of the parent keeps the referenced columns unique, and finds the row that has given values.
    #[must_use]
    pub fn relies_on(&self, index: &IndexDef) -> bool {
        index.is_unique
            && index.method.is_btree()
            && index.state != IndexState::Building
            && index.columns.len() == self.unique_columns.len()
            && index
                .columns
                .iter()
                .all(|column| self.unique_columns.contains(&column.id))
    }

    /// Returns whether the parent's primary key or one of its `indexes` keeps the referenced columns unique.
    pub fn has_unique_parent<'a>(&self, mut indexes: impl Iterator<Item = &'a IndexDef>) -> bool {
        self.unique_columns.is_empty() || indexes.any(|index| self.relies_on(index))
    }

    /// Returns whether a key with these columns begins with the columns of the foreign key, in any order. Such a key
    /// finds the children of a parent.
    #[must_use]
    pub fn is_prefix_of(&self, key: &[ColumnId]) -> bool {
        key.get(..self.columns.len())
            .is_some_and(|prefix| self.columns.iter().all(|id| prefix.contains(id)))
    }

    /// Returns whether the index finds the children of a parent once it is built.
    #[must_use]
    pub fn can_use(&self, index: &IndexDef) -> bool {
        index.method.is_btree()
            && self.is_prefix_of(&Vec::from_iter(
                index.columns.iter().map(|column| column.id),
            ))
    }

    /// Returns whether the child's primary key or a ready index finds the children of a parent.
    pub fn is_indexed<'a>(
        &self,
        child: &TableDef,
        mut indexes: impl Iterator<Item = &'a IndexDef>,
    ) -> bool {
        self.is_prefix_of(&child.primary_key)
            || indexes.any(|index| index.state == IndexState::Ready && self.can_use(index))
    }
}

impl TableDef {
    #[must_use]
    pub fn constraint(&self, name: &str) -> Option<&Constraint> {
        self.constraints.iter().find(|one| one.name == name)
    }

    #[must_use]
    pub fn primary_key_name(&self) -> String {
        let mut constraints = self.constraints.iter();
        match constraints.find(|one| one.rule == ConstraintRule::PrimaryKey) {
            Some(named) => named.name.clone(),
            None => default_name(&self.id.name, &[], "pkey"),
        }
    }

    pub fn foreign_keys(&self) -> impl Iterator<Item = (&Constraint, &ForeignKey)> {
        self.constraints.iter().filter_map(|one| match &one.rule {
            ConstraintRule::ForeignKey(key) => Some((one, key)),
            _ => None,
        })
    }
}

/// Returns the name that PostgreSQL generates for a constraint, such as `messages_room_id_fkey`. If that would be too
/// long, the longer of the first two parts is truncated.
#[must_use]
pub fn default_name(table: &str, columns: &[String], label: &str) -> String {
    let (mut table, mut columns) = (table.to_owned(), columns.join("_"));
    let separators = 1 + usize::from(!columns.is_empty());
    while table.len() + columns.len() + label.len() + separators > IDENTIFIER_BYTES_MAX {
        if table.len() > columns.len() {
            table.pop();
        } else {
            columns.pop();
        }
    }
    if columns.is_empty() {
        format!("{table}_{label}")
    } else {
        format!("{table}_{columns}_{label}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_names_are_truncated_as_in_postgresql() {
        assert_eq!(default_name("t", &[], "pkey"), "t_pkey");
        assert_eq!(
            default_name("t", &["a".into(), "b".into()], "key1"),
            "t_a_b_key1"
        );
        assert_eq!(
            default_name(&"t".repeat(63), &["c".repeat(40)], "fkey"),
            format!("{}_{}_fkey", "t".repeat(29), "c".repeat(28))
        );
    }
}

//! Definitions of tables and namespaces.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use kalam_link_core::{DataType, SeqId, Value};
use serde::{Deserialize, Serialize};

use crate::column_privileges::UpdatableColumns;
use crate::constraint::Constraint;
use crate::declared_type::DeclaredType;
use crate::enum_type::EnumType;
use crate::object_name::{Namespace, TableId};
use crate::policy::{Policy, PolicyCommand};
use crate::routine::{Language, RoutineKind};
use crate::serial::{Sequence, SerialCounter};
use crate::sql_version::{SqlVersion, as_flag};
use crate::storage_definition::StorageKind;
use crate::timestamp::Timestamp;
use crate::trigger::{TriggerDef, TriggerEvent, TriggerTiming};

/// The number that identifies a table in storage keys. It is never reused, even after DROP TABLE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TableNumber(pub u32);

/// The number that identifies a column within its table. It is never reused, even after DROP COLUMN.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ColumnId(pub u32);

/// The table type, which determines how rows are divided among users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TableKind {
    /// Each user has a private slice.
    User,
    /// All users share one slice.
    Shared,
    /// Append-only events that expire. Each user has a private slice, unless the access level is `Public`.
    Stream,
}

/// The ACCESS_LEVEL option. It controls who may read a SHARED table, and whether all users share one slice of a STREAM
/// table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AccessLevel {
    Public,
    #[default]
    Private,
    Restricted,
}

/// The WRITE_LEVEL option. It controls which of a table's readers may also write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum WriteLevel {
    #[default]
    Service,
    Public,
}

/// The ON_PURGE option. It controls what the purge of an account does to the user's rows in a SHARED table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnPurge {
    Delete,
    SetNull,
}

/// The OWNER_CHECK option. It controls which names a write may store in an owner column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnerCheck {
    /// The role `user` can store only their own name.
    #[default]
    Caller,
    /// Any writer can store the name of any account, as with a foreign key to the accounts.
    Account,
}

impl OwnerCheck {
    #[must_use]
    pub const fn is_caller(&self) -> bool {
        matches!(self, Self::Caller)
    }
}

macro_rules! spelled {
    ($type:ident { $($variant:ident = $text:literal),+ $(,)? }) => {
        impl $type {
            /// Returns the SQL spelling.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text),+ }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl FromStr for $type {
            type Err = UnknownOption;

            /// Parses the SQL spelling, ignoring case.
            fn from_str(text: &str) -> Result<Self, UnknownOption> {
                $(if text.eq_ignore_ascii_case($text) { return Ok(Self::$variant); })+
                Err(UnknownOption { given: text.to_owned(), allowed: concat!($($text, " "),+) })
            }
        }
    };
}

spelled!(TableKind { User = "USER", Shared = "SHARED", Stream = "STREAM" });
spelled!(AccessLevel { Public = "PUBLIC", Private = "PRIVATE", Restricted = "RESTRICTED" });
spelled!(StorageKind { Filesystem = "filesystem", S3 = "s3", Gcs = "gcs", Azure = "azure" });
spelled!(PolicyCommand { All = "ALL", Select = "SELECT", Insert = "INSERT", Update = "UPDATE", Delete = "DELETE" });
spelled!(RoutineKind { Function = "FUNCTION", Procedure = "PROCEDURE" });
spelled!(Language { Sql = "sql", PlPgSql = "plpgsql" });
spelled!(TriggerTiming { Before = "BEFORE", After = "AFTER" });
spelled!(TriggerEvent { Insert = "INSERT", Delete = "DELETE", Update = "UPDATE" });
spelled!(OnPurge { Delete = "DELETE", SetNull = "SET NULL" });
spelled!(OwnerCheck { Caller = "CALLER", Account = "ACCOUNT" });
spelled!(WriteLevel { Service = "SERVICE", Public = "PUBLIC" });

/// The error for an option value that is not one of the allowed words.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown value `{given}`: expected one of {allowed}")]
pub struct UnknownOption {
    pub given: String,
    pub allowed: &'static str,
}

/// The thresholds at which hot rows are flushed to the cold tier. Reaching either one triggers a flush. Written as
/// `rows:N`, `interval:S`, or both separated by a comma.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlushPolicy {
    /// The number of hot rows in one slice.
    pub rows: Option<u64>,
    /// Age of the oldest hot row in seconds.
    pub interval_s: Option<u64>,
}

/// The error for a string that is not a valid flush policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid flush policy `{0}`: expected rows:N, interval:SECONDS or rows:N,interval:SECONDS, with values of at least 1"
)]
pub struct FlushPolicyError(pub String);

impl FromStr for FlushPolicy {
    type Err = FlushPolicyError;

    fn from_str(text: &str) -> Result<Self, FlushPolicyError> {
        let malformed = || FlushPolicyError(text.to_owned());
        let mut policy = Self {
            rows: None,
            interval_s: None,
        };
        for part in text.split(',') {
            let (name, number) = part.split_once(':').ok_or_else(malformed)?;
            let number = number
                .trim()
                .parse::<u64>()
                .ok()
                .filter(|n| *n > 0)
                .ok_or_else(malformed)?;
            let slot = match name.trim().to_ascii_lowercase().as_str() {
                "rows" => &mut policy.rows,
                "interval" => &mut policy.interval_s,
                _ => return Err(malformed()),
            };
            if slot.replace(number).is_some() {
                return Err(malformed());
            }
        }
        Ok(policy)
    }
}

impl fmt::Display for FlushPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.rows, self.interval_s) {
            (Some(rows), Some(seconds)) => write!(f, "rows:{rows},interval:{seconds}"),
            (Some(rows), None) => write!(f, "rows:{rows}"),
            (None, Some(seconds)) => write!(f, "interval:{seconds}"),
            (None, None) => Ok(()),
        }
    }
}

/// The options in a table's WITH clause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableOptions {
    pub storage_id: String,
    pub flush_policy: Option<FlushPolicy>,
    /// The time for which tombstones are kept, so that a resuming client learns of deletes.
    pub deleted_retention_hours: u32,
    /// The time to live of rows in a STREAM table.
    pub ttl_seconds: Option<u32>,
    /// Rows below this sequence number had already expired when the TTL was increased. They stay expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expired_below: Option<SeqId>,
    pub access_level: AccessLevel,
    /// The stored value. Use [`TableDef::write_level`] for the effective one.
    pub write_level: WriteLevel,
    /// True if a statement set `write_level` explicitly. Otherwise the record holds the placeholder `Service`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub write_level_is_set: bool,
    pub use_user_storage: bool,
    /// True if a row of a STREAM table is deleted when the WebSocket that inserted it closes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deletes_on_disconnect: bool,
    /// The columns that ALTER TABLE is making NOT NULL. They are nullable, but writes of NULL already fail. This needs
    /// no new storage format, because a server that ignores the field correctly treats the columns as nullable.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub pending_not_null: BTreeSet<ColumnId>,
    /// The latest `RESTART` of each serial column that has had one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub serial_restarts: BTreeMap<ColumnId, SerialCounter>,
    /// The sequences that IDENTITY and OWNED BY have declared.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sequences: BTreeMap<ColumnId, Sequence>,
    /// The columns that the role `user` may update.
    #[serde(default, skip_serializing_if = "UpdatableColumns::is_unrestricted")]
    pub updatable_columns: UpdatableColumns,
    /// The time after its last write at which a row of a USER or SHARED table may be deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_seconds: Option<u32>,
    /// The [column that names the user](crate::user_column) who owns a row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner_column: Option<ColumnId>,
    /// Set if, and only if, a SHARED table has an owner column.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_purge: Option<OnPurge>,
    #[serde(default, skip_serializing_if = "OwnerCheck::is_caller")]
    pub owner_check: OwnerCheck,
    /// In the staging table of a rewrite, the original table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<TableNumber>,
    /// The staging table of the latest rewrite. `apply` rejects writes while a table with that number exists, which is
    /// until the rewrite is cancelled or this table is dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub frozen_by: Option<TableNumber>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rewrites: Option<Box<RewriteHistory>>,
}

/// The link from a rewritten table to its predecessors, with which backups and outdated replicas are matched to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewriteHistory {
    /// The table's number before its first rewrite.
    pub origin: TableNumber,
    /// How often a USING expression has replaced the values of each column.
    pub conversions: BTreeMap<ColumnId, u32>,
}

impl TableOptions {
    /// The storage that always exists.
    pub const LOCAL_STORAGE: &str = "local";
    /// The constraint name under which an owner column depends on its index.
    pub const OWNER_CONSTRAINT: &str = "OWNER_COLUMN";
    /// One week.
    pub const DELETED_RETENTION_HOURS_DEFAULT: u32 = 168;
}

impl Default for TableOptions {
    fn default() -> Self {
        Self {
            storage_id: Self::LOCAL_STORAGE.to_owned(),
            flush_policy: None,
            deleted_retention_hours: Self::DELETED_RETENTION_HOURS_DEFAULT,
            ttl_seconds: None,
            expired_below: None,
            access_level: AccessLevel::default(),
            write_level: WriteLevel::default(),
            write_level_is_set: false,
            use_user_storage: false,
            deletes_on_disconnect: false,
            pending_not_null: BTreeSet::new(),
            serial_restarts: BTreeMap::new(),
            sequences: BTreeMap::new(),
            updatable_columns: UpdatableColumns::default(),
            retention_seconds: None,
            owner_column: None,
            on_purge: None,
            owner_check: OwnerCheck::Caller,
            replaces: None,
            frozen_by: None,
            rewrites: None,
        }
    }
}

/// The definition of a column.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ColumnDef {
    pub id: ColumnId,
    pub name: String,
    pub data_type: DataType,
    pub nullable: bool,
    /// The SQL text of the default, evaluated for each inserted row that omits the column.
    pub default: Option<String>,
    /// The version that the default or the generation was written for.
    #[serde(
        rename = "is_corrected",
        with = "as_flag",
        default = "as_flag::unset",
        skip_serializing_if = "as_flag::is_unset"
    )]
    pub sql_version: SqlVersion,
    /// The maximum length in characters, for VARCHAR(n) and CHAR(n).
    pub max_chars: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared: Option<DeclaredType>,
    /// The value for rows written before the column existed: the default of ADD COLUMN, evaluated once.
    pub initial: Value,
    pub comment: Option<String>,
}

/// The definition of a table at one schema version.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableDef {
    pub number: TableNumber,
    pub id: TableId,
    pub kind: TableKind,
    /// The columns in table order, which is also the order of a row's values.
    pub columns: Vec<ColumnDef>,
    /// Columns of the primary key in key order; empty only in STREAM tables.
    pub primary_key: Vec<ColumnId>,
    pub options: TableOptions,
    /// The row-level security policies. `None` until the first policy is created. From then on, policies alone decide
    /// what the role `user` may access, even if all of them are dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policies: Option<Vec<Policy>>,
    /// Starts at 1 and increases by one with each ALTER.
    pub schema_version: u32,
    /// The id for the next new column.
    pub next_column: ColumnId,
    pub comment: Option<String>,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    /// The CHECK constraints, the foreign keys and the name of the primary key, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub constraints: Vec<Constraint>,
    /// The row triggers, ordered by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub triggers: Vec<TriggerDef>,
}

impl TableDef {
    /// Returns the position of the column with this name. The comparison is case-sensitive.
    #[must_use]
    pub fn column_index(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    #[must_use]
    pub fn position_of(&self, id: ColumnId) -> Option<usize> {
        self.columns.iter().position(|column| column.id == id)
    }

    #[must_use]
    pub fn column(&self, id: ColumnId) -> Option<&ColumnDef> {
        self.columns.iter().find(|column| column.id == id)
    }

    /// Returns the position of the owner column.
    #[must_use]
    pub fn owner_position(&self) -> Option<usize> {
        self.position_of(self.options.owner_column?)
    }

    /// Returns the owner column of a SHARED table, unless the primary key already finds the rows of an owner.
    #[must_use]
    pub fn owner_to_index(&self) -> Option<ColumnId> {
        let owner = self.options.owner_column;
        owner.filter(|id| self.kind == TableKind::Shared && self.primary_key.first() != Some(id))
    }

    /// Returns whether a statement may write NULL to the column.
    #[must_use]
    pub fn accepts_null(&self, column: &ColumnDef) -> bool {
        column.nullable && !self.options.pending_not_null.contains(&column.id)
    }

    /// Returns the positions of the primary key columns, in key order.
    pub fn key_indexes(&self) -> impl Iterator<Item = usize> + '_ {
        self.primary_key
            .iter()
            .filter_map(|id| self.position_of(*id))
    }

    #[must_use]
    pub fn is_key(&self, column: ColumnId) -> bool {
        self.primary_key.contains(&column)
    }

    /// Returns the effective write level. The default is `Service` for SHARED tables and `Public` for the other types.
    #[must_use]
    pub fn write_level(&self) -> WriteLevel {
        if self.kind == TableKind::Shared || self.options.write_level_is_set {
            self.options.write_level
        } else {
            WriteLevel::Public
        }
    }

    /// Returns whether a policy depends on the caller's e-mail address.
    #[must_use]
    pub fn has_email_policy(&self) -> bool {
        self.each_policy()
            .flat_map(Policy::conditions)
            .any(|condition| condition.root.uses_email())
    }

    /// Returns whether all callers share one slice of the table.
    #[must_use]
    pub fn has_one_scope(&self) -> bool {
        match self.kind {
            TableKind::User => false,
            TableKind::Shared => true,
            TableKind::Stream => self.options.access_level == AccessLevel::Public,
        }
    }
}

/// The definition of a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceDef {
    pub name: Namespace,
    pub description: Option<String>,
    pub created_at: Timestamp,
    /// The enum types, ordered by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub enums: Vec<Arc<EnumType>>,
    /// The extensions that were created here. Their features are built in, so only the catalogs and casts to citext depend on them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extensions: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flush_policies_round_trip() {
        for text in ["rows:1000", "interval:600", "rows:10000,interval:600"] {
            assert_eq!(
                text.parse::<FlushPolicy>()
                    .map(|p| p.to_string())
                    .as_deref(),
                Ok(text)
            );
        }
        for bad in [
            "",
            "rows",
            "rows:0",
            "rows:x",
            "rows:1,rows:2",
            "size:3",
            "rows:-1",
        ] {
            assert!(bad.parse::<FlushPolicy>().is_err(), "{bad:?}");
        }
    }
}

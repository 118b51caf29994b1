//! Serial columns: integer columns whose default is the next number of a counter.
//!
//! Each such column has one counter for all users. The counter is stored in the meta group, and each node reserves
//! blocks of numbers from it.

use kalam_link_core::DataType;
use serde::{Deserialize, Serialize};

use crate::constraint::default_name;
use crate::table::{ColumnDef, ColumnId, TableDef};

/// The SQL text of a serial column's default.
const SERIAL_DEFAULT: &str = "nextval()";

/// The position of a serial column's counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SerialCounter {
    /// The schema version of the RESTART that the counter continues from, or 0. Numbers that were reserved before a
    /// later RESTART are not used.
    pub restart_version: u32,
    /// The lowest number that has not been reserved.
    pub next: u64,
}

/// The sequence that a column owns. It describes the column's counter to PostgreSQL's tools.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence {
    pub name: String,
    pub start: u64,
    pub identity: Option<Identity>,
}

/// The form of `GENERATED … AS IDENTITY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Identity {
    Always,
    ByDefault,
}

impl ColumnDef {
    /// Returns whether the column's default is the next number of its counter.
    #[must_use]
    pub fn is_serial(&self) -> bool {
        let default = self.default.as_deref();
        default.is_some_and(|text| text.eq_ignore_ascii_case(SERIAL_DEFAULT))
    }

    /// Returns the highest number that fits the column, or `None` if its type is not an integer type.
    #[must_use]
    pub fn serial_max(&self) -> Option<u64> {
        let max = match self.data_type {
            DataType::SmallInt => i64::from(i16::MAX),
            DataType::Int => i64::from(i32::MAX),
            DataType::BigInt => i64::MAX,
            _ => return None,
        };
        Some(max.unsigned_abs())
    }
}

impl TableDef {
    /// Returns the sequence of a column, or the one that SERIAL implies.
    #[must_use]
    pub fn sequence(&self, column: &ColumnDef) -> Sequence {
        let stored = self.options.sequences.get(&column.id).cloned();
        stored.unwrap_or_else(|| Sequence {
            name: default_name(&self.id.name, std::slice::from_ref(&column.name), "seq"),
            start: 1,
            identity: None,
        })
    }

    /// Returns the form of a column's `GENERATED … AS IDENTITY`, if it has that clause.
    #[must_use]
    pub fn identity(&self, column: &ColumnDef) -> Option<Identity> {
        self.options.sequences.get(&column.id)?.identity
    }

    /// Returns the position at which a column's counter was last started or restarted.
    #[must_use]
    pub fn serial_start(&self, column: ColumnId) -> SerialCounter {
        let restart = self.options.serial_restarts.get(&column).copied();
        restart.unwrap_or(SerialCounter {
            restart_version: 0,
            next: self
                .options
                .sequences
                .get(&column)
                .map_or(1, |one| one.start),
        })
    }

    /// Returns whether the table has a serial column.
    #[must_use]
    pub fn has_serial_column(&self) -> bool {
        self.columns.iter().any(ColumnDef::is_serial)
    }
}

//! The data that a schema transaction stores ahead of its commit, under table and index numbers that no catalog has yet.

use kalam_link_core::SeqId;
use serde::{Deserialize, Serialize};

use crate::index::{IndexDef, IndexEntry};
use crate::row::Row;
use crate::slice_scope::Scope;
use crate::table::{TableDef, TableNumber};
use crate::timestamp::Timestamp;

/// A row of a staging table, with the sequence number that it keeps. A row without one gets a new number.
pub type StagedRow = (Option<SeqId>, Row);

/// A change to staged data. The end of the schema lock drops the data that the catalog does not refer to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum StageCommand {
    /// Stores a version of a staging table, and its indexes, in the data groups. Idempotent.
    Table {
        table: Box<TableDef>,
        indexes: Vec<IndexDef>,
    },
    /// Adds rows to a staging table. The rows of a purged user are skipped.
    Rows {
        table: TableNumber,
        time: Timestamp,
        slices: Vec<(Scope, Vec<StagedRow>)>,
    },
    /// Adds the entries of live rows to an index that writes do not maintain yet. Idempotent.
    Entries {
        index: Box<IndexDef>,
        slices: Vec<(Scope, Vec<IndexEntry>)>,
    },
}

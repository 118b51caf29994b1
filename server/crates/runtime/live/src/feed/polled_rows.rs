//! The numbers and rows of system tables, which feeds read in place of stored slices.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::{Row, SeqId, TableNumber};

/// The first table number of system tables.
pub(crate) const FIRST_NUMBER: u32 = u32::MAX - 0xffff;

/// Returns whether the number belongs to a system table.
pub(crate) const fn is_system_table(table: TableNumber) -> bool {
    table.0 >= FIRST_NUMBER
}

/// The rows of a system table as of one poll.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolledRows {
    /// The seq of the newest change.
    pub(crate) seq: SeqId,
    pub(crate) rows: Arc<BTreeMap<SeqId, Row>>,
}

//! Limits a restore to the tables in its TABLES clause.

use std::fmt;

use kalam_model::TableId;

use super::table_pair::TablePair;
use crate::user_data_error::UserDataError;

/// A table that cannot be restored, although the user has or had rows in it.
pub(super) struct SkippedTable {
    pub table: TableId,
    pub reason: &'static str,
}

/// The tables of one restore.
pub(super) struct Selection {
    pub pairs: Vec<TablePair>,
    pub skipped: Vec<SkippedTable>,
    /// The tables that could be restored, but that the statement does not name.
    pub omitted: Vec<TableId>,
}

impl SkippedTable {
    pub fn new(table: &TableId, reason: &'static str) -> Self {
        let table = table.clone();
        Self { table, reason }
    }
}

impl fmt::Display for SkippedTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.table, self.reason)
    }
}

/// Selects the `named` tables, or all tables if none is named. A named table is never skipped: the restore fails instead.
pub(super) fn select(
    pairs: Vec<TablePair>,
    skipped: Vec<SkippedTable>,
    named: &[TableId],
) -> Result<Selection, UserDataError> {
    if named.is_empty() {
        let omitted = Vec::new();
        return Ok(Selection {
            pairs,
            skipped,
            omitted,
        });
    }
    let id = |pair: &TablePair| pair.table.def.id.clone();
    let (pairs, omitted): (Vec<_>, Vec<_>) =
        (pairs.into_iter()).partition(|pair| named.contains(&id(pair)));
    let is_matched = |table: &&TableId| pairs.iter().any(|pair| id(pair) == **table);
    if let Some(table) = named.iter().find(|table| !is_matched(table)) {
        let known = skipped.iter().rfind(|skipped| skipped.table == *table);
        return Err(UserDataError::NotRestorable {
            table: table.clone(),
            reason: known
                .map_or("no matching table in the backup", |known| known.reason)
                .to_owned(),
        });
    }
    Ok(Selection {
        pairs,
        skipped,
        omitted: omitted.iter().map(id).collect(),
    })
}

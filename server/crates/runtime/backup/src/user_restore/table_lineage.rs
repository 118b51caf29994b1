//! Determines which columns a table has in common with its definition in a backup, whose history may have diverged from the server's.
//!
//! After a fork, both histories assign the same ids to new columns, and count their own conversions. Only what the table had at
//! the fork is therefore known to be the same in both.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_model::{ColumnDef, ColumnId, TableDef};
use kalam_store::Snapshot;
use kalam_store::history::{FORKED_TABLES, ForkedTable};

use crate::user_data_error::UserDataError;

/// The tables at the forks that only the server's history or only the backup's has passed.
pub(super) struct Forks(Vec<ForkedTable>);

/// Two definitions of one table, and the definitions at the forks between them.
pub(super) struct TableLineage<'a> {
    current: &'a TableDef,
    saved: &'a TableDef,
    forks: Vec<&'a TableDef>,
    /// Whether the two definitions are known to have a common origin, and so to share their older column ids.
    is_related: bool,
}

impl Forks {
    pub fn between(current: &Snapshot, backup: &Snapshot) -> Result<Self, UserDataError> {
        let (mut tables, saved) = (FORKED_TABLES.all(current)?, FORKED_TABLES.all(backup)?);
        let ids = |tables: &[ForkedTable]| {
            BTreeSet::from_iter(tables.iter().map(|table| table.fork.clone()))
        };
        let shared = &ids(&tables) & &ids(&saved);
        tables.extend(saved);
        tables.retain(|table| !shared.contains(&table.fork));
        Ok(Self(tables))
    }

    /// Relates a table to its definition in the backup. `versions` are the current table's.
    pub fn lineage<'a>(
        &'a self,
        current: &'a TableDef,
        saved: &'a TableDef,
        versions: &[Arc<TableDef>],
    ) -> TableLineage<'a> {
        let is_same = |def: &&TableDef| def.is_same_table(current) && def.is_same_table(saved);
        let forks = Vec::from_iter(self.0.iter().map(|table| &table.def).filter(is_same));
        let version = |def: &TableDef| {
            (
                def.number,
                def.created_at,
                def.schema_version,
                def.updated_at,
            )
        };
        let is_related = !forks.is_empty()
            || (current.is_same_table(saved) && current.number > saved.number)
            || versions.iter().any(|def| version(def) == version(saved));
        TableLineage {
            current,
            saved,
            forks,
            is_related,
        }
    }
}

impl TableLineage<'_> {
    /// Returns the position of the backup's column that has the values of a current column.
    ///
    /// Columns are matched by id, which follows renames. They are matched by name if the table was created again, or if both
    /// histories have added them.
    pub fn source_of(&self, column: &ColumnDef) -> Option<usize> {
        let namesake = self.saved.column_index(&column.name);
        if !self.is_related {
            namesake
        } else if self.is_shared(column.id) {
            self.saved.position_of(column.id)
        } else {
            namesake.filter(|at| !self.is_shared(self.saved.columns[*at].id))
        }
    }

    /// Returns whether the values of a column may mean something else than in the backup.
    pub fn is_converted(&self) -> bool {
        let (current, saved) = (self.current, self.saved);
        if !current.is_same_table(saved) {
            // A rewrite in storage format 21 kept the time of creation, but no history.
            return current.created_at == saved.created_at;
        }
        current.columns.iter().any(|column| {
            let source = self.source_of(column).map(|at| saved.columns[at].id);
            let counts = source.map(|source| {
                [
                    current.conversions_of(column.id),
                    saved.conversions_of(source),
                ]
            });
            counts.is_some_and(|counts| counts != [self.shared_conversions(column.id); 2])
        })
    }

    /// Returns the number of a column's conversions that both definitions have in common.
    fn shared_conversions(&self, column: ColumnId) -> u32 {
        let counts = self.definitions().map(|def| def.conversions_of(column));
        counts.min().filter(|_| self.is_shared(column)).unwrap_or(0)
    }

    fn definitions(&self) -> impl Iterator<Item = &TableDef> {
        self.forks.iter().copied().chain([self.current, self.saved])
    }

    /// Returns whether both definitions mean the same column by this id.
    fn is_shared(&self, column: ColumnId) -> bool {
        self.definitions().all(|def| column < def.next_column)
    }
}

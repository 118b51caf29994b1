//! Copies the rows of a table with the mutations of a large write applied, and checks the foreign keys that they can break.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use kalam_engine::{RowChunk, RowChunks, Table, TableRewrite};
use kalam_model::{ColumnId, IndexDef, Mutation, Rejection, Row, Scope, SeqId, TableDef};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;

use crate::statements::ddl::constraints::existing_rows;
use crate::statements::ddl::rewrite;

/// A rewrite that keeps the table's definition.
pub(super) struct StagedRows {
    rewrite: TableRewrite,
    table: Arc<TableDef>,
    /// The old rows that have not been copied yet.
    chunks: RowChunks,
    /// The number of new rows.
    inserts: u64,
    has_deletes: bool,
    /// The columns in which an update has changed a value.
    changed: BTreeSet<ColumnId>,
}

impl StagedRows {
    pub async fn begin(env: &StatementEnv<'_>, table: &Arc<Table>) -> Result<Self, Error> {
        let (engine, def) = (&env.state.engine, &table.def);
        let indexes = Vec::from_iter(table.indexes.iter().map(|index| IndexDef::clone(index)));
        let rewrite = TableRewrite::begin(engine, table, TableDef::clone(def), indexes).await?;
        Ok(Self {
            rewrite,
            table: Arc::clone(def),
            chunks: RowChunks::start(engine.snapshot(), table, (0..def.columns.len()).collect()),
            inserts: 0,
            has_deletes: false,
            changed: BTreeSet::new(),
        })
    }

    /// Returns the next old rows, which the caller must pass to [`write`](Self::write).
    pub async fn next_chunk(&mut self) -> Result<Option<RowChunk>, Error> {
        Ok(self.chunks.next_chunk().await?)
    }

    /// Stages old rows and new ones. A row that no mutation names keeps its sequence number.
    pub async fn write(
        &mut self,
        env: &StatementEnv<'_>,
        scope: &Scope,
        mut rows: Vec<(SeqId, Row)>,
        mutations: Vec<Mutation>,
    ) -> Result<(), Error> {
        let (mut replaced, mut inserted) = (HashMap::new(), Vec::new());
        for mutation in mutations {
            match mutation {
                Mutation::Insert { row } => inserted.push(row),
                Mutation::Update { old_seq, row, .. } => drop(replaced.insert(old_seq, Some(row))),
                Mutation::Delete { old_seq, .. } => drop(replaced.insert(old_seq, None)),
                Mutation::Truncate => (rows, self.has_deletes) = (Vec::new(), true),
                Mutation::InsertEncoded { .. } => {
                    return Err(Error::internal("a large write has an encoded mutation"));
                }
            }
        }
        for (seq, old) in rows {
            match replaced.remove(&seq) {
                None => self.stage(env, scope, Some(seq), old).await?,
                Some(None) => self.has_deletes = true,
                Some(Some(new)) => {
                    self.note_changes(&old, &new);
                    self.stage(env, scope, None, new).await?;
                }
            }
        }
        if !replaced.is_empty() {
            return Err(Error::internal("a part has changed a row of another part"));
        }
        for row in inserted {
            self.inserts += 1;
            self.stage(env, scope, None, row).await?;
        }
        Ok(())
    }

    /// Copies the remaining rows unchanged, and replaces the table.
    pub async fn finish(mut self, env: &StatementEnv<'_>) -> Result<(), Error> {
        while let Some(chunk) = self.next_chunk().await? {
            self.write(env, &chunk.scope, chunk.rows, Vec::new())
                .await?;
        }
        let finished = self.rewrite.finish().await?;
        let new =
            finished.map_err(|rejection| rejected(env, &self.table, self.inserts, rejection))?;
        let catalog = env.state.engine.catalog();
        let has_changed = |columns: &[ColumnId]| columns.iter().any(|id| self.changed.contains(id));
        let mut affected = Vec::new();
        for child in catalog.tables() {
            for (constraint, key) in child.def.foreign_keys() {
                let may_lack_parent = child.def.number == new.def.number
                    && (self.inserts > 0 || has_changed(&key.columns));
                let may_lose_parent = key.parent == new.def.number
                    && (self.has_deletes || has_changed(key.referenced(&new.def)));
                if may_lack_parent || may_lose_parent {
                    affected.push((Arc::clone(child), constraint.clone()));
                }
            }
        }
        for (child, constraint) in affected {
            existing_rows::check(env, &child, &constraint).await?;
        }
        Ok(())
    }

    fn note_changes(&mut self, old: &Row, new: &Row) {
        for ((column, old), new) in self.table.columns.iter().zip(&old.0).zip(&new.0) {
            if old != new {
                self.changed.insert(column.id);
            }
        }
    }

    async fn stage(
        &mut self,
        env: &StatementEnv<'_>,
        scope: &Scope,
        kept: Option<SeqId>,
        row: Row,
    ) -> Result<(), Error> {
        match self.rewrite.write(scope, kept, row).await? {
            Some(rejection) => Err(rejected(env, &self.table, self.inserts, rejection)),
            None => Ok(()),
        }
    }
}

/// Returns the error for a rejected row. The rows of an INSERT are staged before the old ones, so their numbers are known.
fn rejected(env: &StatementEnv<'_>, table: &TableDef, inserts: u64, rejection: Rejection) -> Error {
    match rejection {
        Rejection::DuplicateKey { mutation, .. } if mutation < inserts => {
            Error::duplicate_key(table, Some(mutation + 1))
        }
        other => rewrite::rejected(env, table, other),
    }
}

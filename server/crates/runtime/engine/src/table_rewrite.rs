//! Replaces all rows of a locked table inside a schema transaction, however many there are.
//!
//! 1. The transaction records the creation of a *staging table*, whose definition is also staged in the data groups.
//! 2. The new rows are staged, with one command per batch. A schema version then tells each group that it has all rows.
//! 3. The transaction records the command that gives the staging table the original's place.
//!
//! Nothing needs to be undone after a failure, because the end of the schema lock drops the staged data.

use std::sync::Arc;

use kalam_model::constraint::default_name;
use kalam_model::topic::TopicDef;
use kalam_model::{
    AccessLevel, ApplyResult, ConstraintRule, ConstraintState, IndexDef, MetaCommand, OwnerCheck,
    Rejection, Row, Scope, SeqId, SerialCounter, StageCommand, StagedRow, TableDef, TableId,
    TableKind, TableOptions, TableReplacement, Timestamp, ViewDef, WriteLevel, is_provisional,
};
use kalam_state::{Error, Table, expect_done};
use kalam_store::system_records::SERIAL_COUNTERS;

use crate::engine::Engine;
use crate::staging::{CHUNK_BYTES, SliceBuffer};

/// A running rewrite.
pub struct TableRewrite {
    engine: Arc<Engine>,
    old: Arc<Table>,
    /// The definition after the rewrite, still with the original's number.
    new: TableDef,
    staging: Arc<Table>,
    unsent: SliceBuffer<StagedRow>,
    sent_rows: u64,
}

impl TableRewrite {
    /// Creates the staging table for the definition `new` with these indexes. The engine must be private.
    pub async fn begin(
        engine: &Arc<Engine>,
        old: &Arc<Table>,
        mut new: TableDef,
        indexes: Vec<IndexDef>,
    ) -> Result<Self, Error> {
        engine.check_policy_columns(&old.def, &new)?;
        new.options.frozen_by = None;
        new.rewrite_history_mut();
        let staging = staging_definition(&old.def, &new);
        let staging = engine.create_table(staging, indexes).await?;
        stage_definition(engine, &staging).await?;
        Ok(Self {
            engine: Arc::clone(engine),
            old: Arc::clone(old),
            new,
            staging,
            unsent: SliceBuffer::new(),
            sent_rows: 0,
        })
    }

    /// Returns the staging table. Of the new constraints, it has the valid CHECK constraints, but no foreign key.
    #[must_use]
    pub const fn staging(&self) -> &Arc<Table> {
        &self.staging
    }

    /// Adds a row, which keeps the sequence number `kept` if that one is committed. Rows are sent in batches, so a rejection
    /// can concern an earlier row.
    pub async fn write(
        &mut self,
        scope: &Scope,
        kept: Option<SeqId>,
        row: Row,
    ) -> Result<Option<Rejection>, Error> {
        let (kept, bytes) = (
            kept.filter(|seq| !is_provisional(*seq)),
            row.encoded_bytes(),
        );
        self.unsent.push(scope, (kept, row), bytes);
        if self.unsent.bytes() < CHUNK_BYTES {
            return Ok(None);
        }
        self.send_rows().await
    }

    /// Replaces the original table with the staging table, and returns the result or the rejection of a row. The caller must
    /// then check the foreign keys.
    pub async fn finish(mut self) -> Result<Result<Arc<Table>, Rejection>, Error> {
        if let Some(rejection) = self.send_rows().await? {
            return Ok(Err(rejection));
        }
        let filled = TableDef {
            schema_version: TableReplacement::FILLED_VERSION,
            ..TableDef::clone(&self.staging.def)
        };
        let filled = self.engine.alter_table(filled).await?;
        stage_definition(&self.engine, &filled).await?;
        self.engine.transaction()?.refresh().await?;
        self.rebase_views().await?;
        let command = MetaCommand::ReplaceTable(Box::new(self.replacement()?));
        match self.engine.meta(command).await? {
            ApplyResult::Rejected(Rejection::Topic(rejection)) => return Err(rejection.into()),
            other => expect_done(other)?,
        }
        let table = self.engine.catalog().table(&self.new.id).cloned();
        table.map(Ok).ok_or(Error::TableNotFound(self.new.id))
    }

    async fn send_rows(&mut self) -> Result<Option<Rejection>, Error> {
        let (bytes, slices) = (self.unsent.bytes(), self.unsent.take());
        if slices.is_empty() {
            return Ok(None);
        }
        let (table, time) = (self.staging.def.number, Timestamp::now());
        let earlier = self.sent_rows;
        self.sent_rows += slices
            .iter()
            .map(|(_, rows)| rows.len() as u64)
            .sum::<u64>();
        let command = StageCommand::Rows {
            table,
            time,
            slices,
        };
        match self.engine.stage(command, bytes).await? {
            ApplyResult::Rejected(mut rejection) => {
                if let Rejection::DuplicateKey { mutation, .. }
                | Rejection::DuplicateValues { mutation, .. }
                | Rejection::KeyTooLong { mutation, .. } = &mut rejection
                {
                    *mutation += earlier;
                }
                Ok(Some(rejection))
            }
            _ => Ok(None),
        }
    }

    /// Updates the views that follow a renamed column through the original's history.
    async fn rebase_views(&self) -> Result<(), Error> {
        let (old, catalog) = (&self.old, self.engine.catalog());
        let mut changed = Vec::new();
        for view in catalog.views() {
            let bindings = &view.bindings;
            let Some(at) = bindings.iter().position(|one| one.table == old.def.id) else {
                continue;
            };
            let rebased = bindings[at].rebased(&old.def, &old.history);
            if rebased.renamed_columns != bindings[at].renamed_columns {
                let mut view = ViewDef::clone(view);
                view.bindings[at] = rebased;
                changed.push(view);
            }
        }
        for view in changed {
            self.engine.put_view(view, true).await?;
        }
        Ok(())
    }

    fn replacement(&self) -> Result<TableReplacement, Error> {
        let (catalog, now) = (self.engine.catalog(), Timestamp::now());
        let (old, staging) = (&self.old.def, &self.staging.def);
        let mut table = TableDef {
            number: staging.number,
            schema_version: TableReplacement::FILLED_VERSION + 1,
            updated_at: now,
            ..self.new.clone()
        };
        table.redirect_references(old.number, staging.number);
        continue_serials(&self.engine, &mut table, old)?;
        let mut dependents = Vec::new();
        for other in catalog
            .tables()
            .filter(|other| other.def.number != old.number)
        {
            let mut def = TableDef {
                schema_version: other.def.schema_version + 1,
                updated_at: now,
                ..TableDef::clone(&other.def)
            };
            if def.redirect_references(old.number, staging.number) {
                dependents.push(def);
            }
        }
        let topics = catalog.topics().of_table(old.number).map(|topic| {
            let mut next = TopicDef::clone(topic);
            next.revision += 1;
            for source in next
                .sources
                .iter_mut()
                .filter(|one| one.table == old.number)
            {
                source.table = staging.number;
            }
            next
        });
        Ok(TableReplacement {
            old: old.number,
            old_version: old.schema_version,
            old_indexes: self.old.indexes.iter().map(|index| index.number).collect(),
            table,
            dependents,
            topics: topics.collect(),
        })
    }
}

/// Sends a version of the staging table to the data groups. Fails for a USER table while a user group has no majority, because
/// this node may lack the newest rows of that group.
async fn stage_definition(engine: &Engine, staging: &Table) -> Result<(), Error> {
    if let Some(group) = engine.lost_groups().first()
        && staging.def.kind == TableKind::User
    {
        return Err(Error::NoGroupLeader { group: group.0 });
    }
    let command = StageCommand::Table {
        table: Box::new(TableDef::clone(&staging.def)),
        indexes: Vec::from_iter(staging.indexes.iter().map(|index| IndexDef::clone(index))),
    };
    expect_done(engine.stage(command, 0).await?)
}

/// Returns a table that has the columns of `new`, and that refers to no other table and to no account. A parent may be
/// uncommitted, and a copied row may await the purge of its owner.
fn staging_definition(old: &TableDef, new: &TableDef) -> TableDef {
    let name = default_name(&old.id.name, &[old.number.0.to_string()], "rewrite");
    let mut def = TableDef {
        id: TableId {
            namespace: old.id.namespace.clone(),
            name: name.into(),
        },
        options: TableOptions {
            access_level: AccessLevel::Private,
            write_level: WriteLevel::Service,
            write_level_is_set: true,
            flush_policy: None,
            retention_seconds: None,
            replaces: Some(old.number),
            owner_column: None,
            on_purge: None,
            owner_check: OwnerCheck::Caller,
            ..new.options.clone()
        },
        policies: None,
        triggers: Vec::new(),
        schema_version: 1,
        ..new.clone()
    };
    def.constraints.retain(|one| {
        one.state == ConstraintState::Valid && !matches!(one.rule, ConstraintRule::ForeignKey(_))
    });
    def
}

/// Restarts the serial columns of `table` after every number that `old` has reserved.
fn continue_serials(engine: &Engine, table: &mut TableDef, old: &TableDef) -> Result<(), Error> {
    let snapshot = engine.snapshot();
    table.options.serial_restarts.clear();
    for column in table.columns.iter().filter(|column| column.is_serial()) {
        let start = old.serial_start(column.id);
        let stored = SERIAL_COUNTERS.get(&snapshot, &(old.number, column.id.0))?;
        let current = stored.filter(|counter| counter.restart_version == start.restart_version);
        let restart = SerialCounter {
            restart_version: table.schema_version,
            next: current.unwrap_or(start).next.max(1),
        };
        table.options.serial_restarts.insert(column.id, restart);
    }
    Ok(())
}

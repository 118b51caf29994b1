//! Replaces all rows of a table atomically, however many there are.
//!
//! 1. A *staging table* with the new definition is created. From then on, writes to the original table wait.
//! 2. A schema version *freezes* the original: `apply` rejects its writes, in every group.
//! 3. The staging table is filled, with one commit per batch. A schema version then tells each group that it has all rows.
//! 4. One command gives it the name, the policies and the references of the original, which is dropped.
//!
//! Until the last step, dropping the staging table undoes everything. After a crash, the startup of a single node or the
//! retention job does that.

mod copy_rows;

use std::sync::Arc;
use std::time::Duration;

use kalam_model::constraint::default_name;
use kalam_model::{
    AccessLevel, ApplyResult, ColumnId, Constraint, ConstraintRule, ConstraintState, IndexDef,
    MetaCommand, OwnerCheck, Rejection, SerialCounter, TableDef, TableId, TableKind, TableOptions,
    TableReplacement, Timestamp, WriteLevel,
};
use kalam_state::expect_done;
use kalam_state::{Error, Table};
use kalam_store::system_records::SERIAL_COUNTERS;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::engine::Engine;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The number of attempts to replace the table while its dependents are altered concurrently.
const ATTEMPTS_MAX: u32 = 8;

/// The source of the staging table's rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RowSource {
    /// The rows of the original table. They may violate a NOT VALID constraint, or await the purge of their owner.
    Original,
    /// New rows, which must satisfy every rule of the table.
    Client,
}

/// A running rewrite. Dropping it drops the staging table in the background.
pub struct TableRewrite {
    engine: Arc<Engine>,
    /// The original table, in the version that no write has.
    old: Arc<Table>,
    /// The definition after the rewrite, still with the original's number.
    new: TableDef,
    staging: Arc<Table>,
    heartbeat: JoinHandle<()>,
}

impl TableRewrite {
    /// Stops the writes to `old`, and creates the staging table for the definition `new` with these indexes.
    pub async fn begin(
        engine: &Arc<Engine>,
        old: &Arc<Table>,
        mut new: TableDef,
        indexes: Vec<IndexDef>,
        source: RowSource,
    ) -> Result<Self, Error> {
        engine.check_policy_columns(&old.def, &new)?;
        check_groups(engine, &old.def)?;
        if engine.catalog().is_being_rewritten(old.def.number) {
            return Err(Error::BeingRewritten(old.def.id.clone()));
        }
        new.options.frozen_by = None;
        new.rewrite_history_mut();
        let staging = engine
            .create_table(staging_definition(engine, &old.def, &new, source)?, indexes)
            .await?;
        let heartbeat = tokio::spawn(send_heartbeats(Arc::clone(engine)));
        let mut rewrite = Self {
            engine: Arc::clone(engine),
            old: Arc::clone(old),
            new,
            staging,
            heartbeat,
        };
        let mut barrier = TableDef::clone(&old.def);
        barrier.schema_version += 1;
        barrier.options.frozen_by = Some(rewrite.staging.def.number);
        let frozen = engine.alter_table(barrier).await;
        match frozen.and_then(|frozen| check_groups(engine, &old.def).map(|()| frozen)) {
            Ok(frozen) if frozen.indexes == old.indexes => {
                rewrite.old = frozen;
                Ok(rewrite)
            }
            other => {
                rewrite.cancel().await;
                Err(other.err().unwrap_or(Error::Conflict))
            }
        }
    }

    #[must_use]
    pub const fn staging(&self) -> &Arc<Table> {
        &self.staging
    }

    /// Returns the valid foreign keys from the table to itself, redirected to the staging table. That table lacks them, because
    /// a row can precede its parent, so the caller must check them.
    #[must_use]
    pub fn unchecked_constraints(&self) -> Vec<Constraint> {
        let mut def = self.new.clone();
        def.constraints
            .retain(|one| references_itself(&self.new, one) && one.state == ConstraintState::Valid);
        def.redirect_references(self.new.number, self.staging.def.number);
        def.constraints
    }

    /// Replaces the original table with the staging table, and returns the result.
    pub async fn finish(&self) -> Result<Arc<Table>, Error> {
        let filled = TableDef {
            schema_version: TableReplacement::FILLED_VERSION,
            ..TableDef::clone(&self.staging.def)
        };
        self.engine.alter_table(filled).await?;
        for _ in 0..ATTEMPTS_MAX {
            let command = MetaCommand::ReplaceTable(Box::new(self.replacement()?));
            match self.engine.meta(command).await? {
                ApplyResult::Rejected(Rejection::Stale) => continue,
                other => expect_done(other)?,
            }
            let table = self
                .engine
                .catalog()
                .table_by_number(self.staging.def.number)
                .cloned();
            return table.ok_or_else(|| Error::TableNotFound(self.new.id.clone()));
        }
        Err(Error::Conflict)
    }

    /// Drops the staging table, unless it has replaced the original.
    pub async fn cancel(&self) {
        drop_staging(Arc::clone(&self.engine), Arc::clone(&self.staging)).await;
    }

    fn replacement(&self) -> Result<TableReplacement, Error> {
        let (catalog, now) = (self.engine.catalog(), Timestamp::now());
        let (old, staging) = (&self.old.def, &self.staging.def);
        self.engine.check_policy_columns(old, &self.new)?;
        let mut table = TableDef {
            number: staging.number,
            schema_version: TableReplacement::FILLED_VERSION + 1,
            updated_at: now,
            ..self.new.clone()
        };
        table.redirect_references(old.number, staging.number);
        continue_serials(&self.engine, &mut table, &[old, staging])?;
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
        Ok(TableReplacement {
            old: old.number,
            old_version: old.schema_version,
            old_indexes: self.old.indexes.iter().map(|index| index.number).collect(),
            table,
            dependents,
        })
    }
}

impl Drop for TableRewrite {
    fn drop(&mut self) {
        self.heartbeat.abort();
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(drop_staging(
                Arc::clone(&self.engine),
                Arc::clone(&self.staging),
            ));
        }
    }
}

/// Fails for a USER table while a user group has no majority, because this node may lack the newest rows of that group.
fn check_groups(engine: &Engine, table: &TableDef) -> Result<(), Error> {
    match engine.lost_groups().first() {
        Some(group) if table.kind == TableKind::User => {
            Err(Error::NoGroupLeader { group: group.0 })
        }
        _ => Ok(()),
    }
}

/// Returns a table that has the columns and constraints of `new`, and that users cannot write.
fn staging_definition(
    engine: &Engine,
    old: &TableDef,
    new: &TableDef,
    source: RowSource,
) -> Result<TableDef, Error> {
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
            ..new.options.clone()
        },
        policies: None,
        triggers: Vec::new(),
        schema_version: 1,
        ..new.clone()
    };
    def.constraints.retain(|one| {
        !references_itself(new, one)
            && (source == RowSource::Client || one.state == ConstraintState::Valid)
    });
    if source == RowSource::Original {
        (
            def.options.owner_column,
            def.options.on_purge,
            def.options.owner_check,
        ) = (None, None, OwnerCheck::Caller);
    }
    continue_serials(engine, &mut def, &[old])?;
    Ok(def)
}

fn references_itself(table: &TableDef, constraint: &Constraint) -> bool {
    matches!(&constraint.rule, ConstraintRule::ForeignKey(key) if key.parent == table.number)
}

/// Restarts the serial columns of `table` after every number that the `earlier` tables have reserved.
fn continue_serials(
    engine: &Engine,
    table: &mut TableDef,
    earlier: &[&TableDef],
) -> Result<(), Error> {
    let snapshot = engine.snapshot();
    let serials: Vec<ColumnId> = table
        .columns
        .iter()
        .filter(|column| column.is_serial())
        .map(|column| column.id)
        .collect();
    table.options.serial_restarts.clear();
    for column in serials {
        let mut next = 1;
        for def in earlier {
            let (start, stored) = (
                def.serial_start(column),
                SERIAL_COUNTERS.get(&snapshot, &(def.number, column.0))?,
            );
            next = next.max(
                stored
                    .filter(|counter| counter.restart_version == start.restart_version)
                    .unwrap_or(start)
                    .next,
            );
        }
        table.options.serial_restarts.insert(
            column,
            SerialCounter {
                restart_version: table.schema_version,
                next,
            },
        );
    }
    Ok(())
}

async fn send_heartbeats(engine: Arc<Engine>) {
    loop {
        let (name, value) = (
            TableReplacement::HEARTBEAT_SETTING.to_owned(),
            Timestamp::now().0.to_string(),
        );
        if let Err(error) = engine.meta(MetaCommand::PutSetting { name, value }).await {
            tracing::warn!(%error, "the heartbeat of a table rewrite was not stored");
        }
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
}

/// A DROP names the table, so it cannot reach a staging table that has meanwhile taken the original's name.
async fn drop_staging(engine: Arc<Engine>, staging: Arc<Table>) {
    if !engine.catalog().is_taken(&staging.def.id) {
        return;
    }
    match engine.drop_table(&staging).await {
        Ok(()) | Err(Error::TableNotFound(_)) => {}
        Err(error) => {
            tracing::warn!(%error, table = %staging.def.id, "the staging table of a failed rewrite is left to the retention job")
        }
    }
}

//! Brings a change of the meta group to the data group, in the same commit. The user groups of a split cluster get the change
//! through the outbox.

use kalam_model::topic::TopicCommand;
use kalam_model::{ApplyResult, Command, MetaCommand, TableNumber};
use kalam_store::{Batch, cluster_records};

use super::Applier;
use crate::error::Error;

/// A read that failed while a command or its follow-up command was applied.
#[derive(Debug)]
pub struct ApplyFailure {
    pub error: Error,
    /// Whether the batch contains the command without its follow-up command, and so must not be committed.
    pub is_half_applied: bool,
}

impl Applier {
    /// Applies a command. If it changes a definition or purges an account, the corresponding data group command is
    /// applied right after it.
    pub fn apply_with_follow_up(
        &mut self,
        batch: &mut Batch,
        command: Command,
    ) -> Result<ApplyResult, ApplyFailure> {
        let unapplied = |error| ApplyFailure {
            error,
            is_half_applied: false,
        };
        let when_done = follow_ups_of(batch, command.without_audit()).map_err(unapplied)?;
        let has_indexes = matches!(
            command.without_audit(),
            Command::Meta(MetaCommand::CreateTableWithIndexes { .. })
        );
        let applied = self.apply(batch, command).map_err(unapplied)?;
        self.fill_outbox(batch);
        let follow_ups = match &applied {
            ApplyResult::Table(table) => vec![Command::PutSchema {
                table: table.clone(),
            }],
            ApplyResult::Indexes { table, indexes } => vec![Command::PutIndexes {
                table: *table,
                indexes: indexes.clone(),
            }],
            ApplyResult::Topic(def) => vec![Command::Topic {
                topic: def.number,
                command: TopicCommand::Define(def.clone()),
            }],
            ApplyResult::Done => when_done,
            _ => return Ok(applied),
        };
        let indexes = match &applied {
            ApplyResult::Table(table) if has_indexes => self.copy_of_indexes(table.number),
            _ => None,
        };
        for command in follow_ups.into_iter().chain(indexes) {
            self.relay_follow_up(batch, &command);
            self.apply(batch, command).map_err(|error| ApplyFailure {
                error,
                is_half_applied: true,
            })?;
        }
        Ok(applied)
    }

    /// Returns the command that copies a table's indexes to the data group.
    fn copy_of_indexes(&self, table: TableNumber) -> Option<Command> {
        let indexes = self.catalog.table_by_number(table)?.indexes.iter();
        let indexes = indexes.map(|index| (**index).clone()).collect();
        Some(Command::PutIndexes { table, indexes })
    }
}

/// Returns the follow-up commands of a command whose result is `Done`.
fn follow_ups_of(batch: &Batch, command: &Command) -> Result<Vec<Command>, Error> {
    Ok(match command {
        Command::Meta(MetaCommand::DropTable { number, .. }) => {
            vec![Command::DropTable { table: *number }]
        }
        Command::Meta(MetaCommand::DropTopic { number, .. }) => vec![Command::Topic {
            topic: *number,
            command: TopicCommand::Forget,
        }],
        Command::Meta(
            MetaCommand::PurgeUser { id, .. } | MetaCommand::DropAndPurgeUser { id, .. },
        ) => {
            let has_markers = !cluster_records::predates(batch, 13)?;
            let marker = has_markers.then(|| Command::MarkPurged { user: id.clone() });
            marker
                .into_iter()
                .chain([Command::PurgeUser { user: id.clone() }])
                .collect()
        }
        Command::Meta(MetaCommand::ChangeDefinitions(change)) => {
            let tables = change.tables.iter().cloned();
            let schemas = tables.map(|table| Command::PutSchema { table });
            let topics = change.rename.iter().flat_map(|rename| &rename.topics);
            let copies = topics.map(|def| Command::Topic {
                topic: def.number,
                command: TopicCommand::Define(Box::new(def.clone())),
            });
            schemas.chain(copies).collect()
        }
        Command::Meta(MetaCommand::ReplaceTable(change)) => {
            // A user group applies these one at a time. Its writes to the new table must find the foreign keys redirected.
            let tables = change.dependents.iter().chain([&change.table]).cloned();
            let schemas = tables.map(|table| Command::PutSchema { table });
            schemas
                .chain([Command::DropTable { table: change.old }])
                .collect()
        }
        _ => Vec::new(),
    })
}

//! Brings a change of the meta group to the data group, in the same commit. The user groups of a split cluster get the change
//! through the outbox.

use kalam_model::topic::TopicCommand;
use kalam_model::{ApplyResult, Command, MetaCommand};
use kalam_store::{Batch, cluster_records};

use super::Applier;
use crate::catalog::Catalog;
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
        let follow_ups = FollowUps::of(batch, &command).map_err(unapplied)?;
        let applied = self.apply(batch, command).map_err(unapplied)?;
        self.fill_outbox(batch);
        for command in follow_ups.after(&applied, &self.catalog) {
            self.relay_follow_up(batch, &command);
            self.apply(batch, command).map_err(|error| ApplyFailure {
                error,
                is_half_applied: true,
            })?;
        }
        Ok(applied)
    }
}

/// The part of a command that determines its follow-up commands, together with its result.
pub(super) struct FollowUps {
    when_done: Vec<Command>,
    has_indexes: bool,
}

impl FollowUps {
    #[inline]
    pub fn of(batch: &Batch, command: &Command) -> Result<Self, Error> {
        let command = command.without_audit();
        Ok(Self {
            when_done: follow_ups_of(batch, command)?,
            has_indexes: matches!(
                command,
                Command::Meta(MetaCommand::CreateTableWithIndexes { .. })
            ),
        })
    }

    /// Returns the follow-up commands, given the command's result and the catalog after it.
    #[inline]
    pub fn after(self, applied: &ApplyResult, catalog: &Catalog) -> Vec<Command> {
        match applied {
            ApplyResult::Table(def) => {
                let created = (catalog.table_by_number(def.number)).filter(|_| self.has_indexes);
                let indexes = created.map(|table| Command::PutIndexes {
                    table: def.number,
                    indexes: Vec::from_iter(table.indexes.iter().map(|index| (**index).clone())),
                });
                let schema = Command::PutSchema { table: def.clone() };
                [schema].into_iter().chain(indexes).collect()
            }
            ApplyResult::Indexes { table, indexes } => vec![Command::PutIndexes {
                table: *table,
                indexes: indexes.clone(),
            }],
            ApplyResult::Topic(def) => vec![Command::Topic {
                topic: def.number,
                command: TopicCommand::Define(def.clone()),
            }],
            ApplyResult::Done => self.when_done,
            _ => Vec::new(),
        }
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
            let topics = change.topics.iter().map(|def| Command::Topic {
                topic: def.number,
                command: TopicCommand::Define(Box::new(def.clone())),
            });
            schemas
                .chain(topics)
                .chain([Command::DropTable { table: change.old }])
                .collect()
        }
        _ => Vec::new(),
    })
}

//! Brings the data group's copies of schemas, indexes and topics up to date with the meta group at startup. The two
//! groups are ordered separately, so a crash can leave a definition applied in only one of them.

use std::collections::BTreeSet;

use kalam_model::topic::TopicCommand;
use kalam_model::{ApplyResult, Command, MetaCommand, Namespace, TableNumber, Timestamp};
use kalam_store::{Store, Sync};

use super::Applier;
use crate::catalog::Catalog;
use crate::error::Error;

/// Rolls back an interrupted schema transaction, applies the missing commands, and drops the staging tables that an earlier release
/// has left in the catalog. On the first start, this also creates the default namespace.
pub fn reconcile_schemas(applier: &mut Applier, store: &Store) -> Result<(), Error> {
    let mut batch = store.batch();
    applier.release_abandoned_lock(&mut batch)?;
    for command in missing_commands(applier) {
        if let ApplyResult::Rejected(rejection) = applier.apply(&mut batch, command)? {
            return Err(Error::UnexpectedResult(Box::new(ApplyResult::Rejected(
                rejection,
            ))));
        }
    }
    for staging in applier.catalog().staging_tables() {
        let (id, number) = (staging.def.id.clone(), staging.def.number);
        // If an administrator has made another object depend on the table, the server must still start.
        let dropping = applier.apply_with_follow_up(
            &mut batch,
            Command::Meta(MetaCommand::DropTable { id, number }),
        );
        dropping.map_err(|failure| failure.error)?;
    }
    applier.finish(&mut batch);
    if !batch.is_empty() {
        batch.commit(Sync::Yes)?;
    }
    Ok(())
}

fn missing_commands(applier: &Applier) -> Vec<Command> {
    let mut commands = Vec::new();
    let default = Namespace::default_namespace();
    if applier.catalog.namespace(&default).is_none() {
        commands.push(Command::Meta(MetaCommand::CreateNamespace {
            name: default,
            at: Timestamp::now(),
        }));
    }
    commands.extend(missing_definitions(&applier.catalog, applier));
    commands
}

/// Returns the commands that make a data group's copies of the definitions equal to those of the catalog.
pub(super) fn missing_definitions(catalog: &Catalog, applier: &Applier) -> Vec<Command> {
    let mut commands = Vec::new();
    for table in catalog
        .tables()
        .filter(|table| applier.group.is_main() || !table.def.has_one_scope())
    {
        let known = applier
            .schemas
            .get(&table.def.number)
            .map_or(0, |layouts| layouts.current().schema_version);
        let newer = table
            .history
            .iter()
            .filter(|version| version.schema_version > known);
        commands.extend(newer.map(|version| Command::PutSchema {
            table: (**version).clone(),
        }));
        let indexes: Vec<_> = table
            .indexes
            .iter()
            .map(|index| (**index).clone())
            .collect();
        if indexes != applier.indexes_of(table.def.number) {
            commands.push(Command::PutIndexes {
                table: table.def.number,
                indexes,
            });
        }
    }
    let wanted = catalog
        .tables()
        .map(|table| table.def.number)
        .collect::<BTreeSet<TableNumber>>();
    let gone = applier
        .schemas
        .keys()
        .filter(|number| !wanted.contains(number));
    commands.extend(gone.map(|number| Command::DropTable { table: *number }));
    commands.extend(missing_topic_commands(catalog, applier));
    commands
}

fn missing_topic_commands<'a>(
    catalog: &'a Catalog,
    applier: &'a Applier,
) -> impl Iterator<Item = Command> + 'a {
    let (wanted, copies) = (catalog.topics(), &applier.topic_sources);
    let changed = wanted
        .all()
        .filter(|def| copies.topic(def.number) != Some(*def))
        .map(|def| (def.number, TopicCommand::Define(Box::new((**def).clone()))));
    let gone = copies
        .topics()
        .filter(|copy| wanted.get(&copy.id).map(|def| def.number) != Some(copy.number))
        .map(|copy| (copy.number, TopicCommand::Forget));
    changed
        .chain(gone)
        .map(|(topic, command)| Command::Topic { topic, command })
}

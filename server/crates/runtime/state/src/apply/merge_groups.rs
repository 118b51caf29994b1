//! Merges the Raft groups of a split cluster's database, after a restore or `--recover-single` has made it a single node's.
//!
//! One node's replicas can be at different moments, and an outbox may already lack records that they have not applied. The
//! merge therefore compares each user group with the catalog and the accounts. Both ways of leaving a cluster raise the
//! resume floor, so the groups' own floors are discarded.

use std::ops::ControlFlow;

use kalam_model::{Command, RaftGroup};
use kalam_store::schema_lock::RELAYED_COMMIT_COUNTER;
use kalam_store::system_records::{COUNTERS, EmptyKey, INDEXES, USERS};
use kalam_store::{Batch, Outbox, Store, Sync, purges, raft_groups, replicated_keys};

use super::Applier;
use super::recover_group::repair_before_merge;
use crate::error::Error;

/// Merges the groups atomically. Does nothing unless the database is split.
pub fn merge_groups(store: &Store) -> Result<(), Error> {
    let layout = raft_groups::layout(&store.snapshot())?;
    if !layout.is_split() {
        return Ok(());
    }
    for group in layout.user_groups() {
        finish_schema_transaction(store, group)?;
        repair_before_merge(store, group)?;
    }
    let snapshot = store.snapshot();
    let (mut main, mut batch) = (Applier::load(store)?, store.batch());
    for group in layout.user_groups() {
        let mut user_group = Applier::load_group(&snapshot, group)?;
        if user_group.definitions_received() < Some(main.outbox.end()) {
            user_group.catch_up_with(&main, &mut batch)?;
        }
        // The main group knows the staging tables, and drops them with its own lock.
        for &table in user_group.schemas.keys() {
            user_group.drop_staged_indexes(&mut batch, table)?;
        }
        let mut received = main.outbox.received_from(group);
        while received < user_group.outbox.end() {
            let relay = user_group
                .outbox
                .relay_to(&snapshot, main.group, received)?;
            received = relay.first + relay.records.len().max(1) as u64;
            for record in relay.records {
                main.apply_record(&mut batch, record)?;
            }
        }
        main.last_seq = main.last_seq.max(user_group.last_seq);
        replicated_keys::clear_group_records(&mut batch, group)?;
    }
    main.outbox.delete(&mut batch)?;
    COUNTERS.delete(&mut batch, RELAYED_COMMIT_COUNTER);
    raft_groups::delete_layout(&mut batch)?;
    main.finish(&mut batch);
    Ok(batch.commit(Sync::Yes)?)
}

/// Gives a user group the commit or the rollback of the schema transaction whose lock it has, if the main group's outbox still has
/// that record. The catalog does not show the transaction's writes.
fn finish_schema_transaction(store: &Store, group: RaftGroup) -> Result<(), Error> {
    let (snapshot, mut batch) = (store.snapshot(), store.batch());
    let outbox = Outbox::read(&snapshot, RaftGroup::MAIN)?;
    let mut replica = Applier::load_group(&snapshot, group)?;
    while replica.lock.is_some() {
        let received = replica.outbox.received_from(RaftGroup::MAIN);
        let relay = outbox.relay_to(&snapshot, group, received)?;
        if relay.first != received || relay.records.is_empty() {
            break;
        }
        (replica.apply_with_follow_up(&mut batch, Command::Relay(relay)))
            .map_err(|failure| failure.error)?;
    }
    replica.finish(&mut batch);
    Ok(batch.commit(Sync::Yes)?)
}

impl Applier {
    /// Removes the data that the main group has dropped or purged, and has the indexes built again that may be incomplete
    /// in this user group.
    fn catch_up_with(&mut self, main: &Self, batch: &mut Batch) -> Result<(), Error> {
        let mut commands = Vec::new();
        for (&table, layouts) in &self.schemas {
            let stored = main.catalog.table_by_number(table);
            let mut versions = stored.into_iter().flat_map(|stored| &stored.history);
            if let Some(keyed) = versions.find(|def| def.replaces_hidden_key_of(layouts.current()))
            {
                let table = (**keyed).clone();
                commands.push(Command::PutSchema { table });
            }
            let indexes = main.indexes_of(table).to_vec();
            for index in indexes
                .iter()
                .filter(|index| !self.indexes_of(table).contains(index))
            {
                INDEXES.put(batch, &(table, index.number), &index.clone().unbuilt());
            }
            commands.push(match main.schema_of(table) {
                Some(_) => Command::PutIndexes { table, indexes },
                None => Command::DropTable { table },
            });
        }
        commands.extend(purges_of_accounts(batch)?);
        commands
            .into_iter()
            .try_for_each(|command| self.apply(batch, command).map(drop))
    }
}

/// Returns the commands that remove the data of all purged accounts.
pub(super) fn purges_of_accounts(batch: &Batch) -> Result<Vec<Command>, Error> {
    let marked = purges::markers(RaftGroup::MAIN).all(batch)?.into_iter();
    let mut commands = Vec::from_iter(marked.map(|user| Command::MarkPurged { user }));
    USERS.visit(batch, &EmptyKey, |account| {
        commands.extend(
            account
                .purged_at
                .map(|_| Command::PurgeUser { user: account.id }),
        );
        ControlFlow::Continue(())
    })?;
    Ok(commands)
}

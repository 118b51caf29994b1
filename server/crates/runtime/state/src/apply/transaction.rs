//! Applies the commit of a schema transaction: its recorded commands in order, and then the release of its lock (I26).
//!
//! The main group decides the outcome. In a split cluster, it passes the follow-up commands and the commands for per-user rows to
//! the user groups in one outbox record. Those commands cannot fail there, because the lock has kept the rows and the unattached
//! uploads of their tables since the transaction applied them to its overlay.

use std::collections::BTreeMap;

use kalam_model::Mutation::{Delete, Update};
use kalam_model::{
    ApplyResult, Command, OutboxRecord, RaftGroup, RecordedCommand, Rejection, SchemaCommit, Scope,
    SeqId, Timestamp, WriteCommand, is_provisional,
};
use kalam_store::Batch;
use kalam_store::schema_lock::RELAYED_COMMIT_COUNTER;
use kalam_store::system_records::{COUNTERS, TABLE_COUNTER};

use super::follow_up::FollowUps;
use super::schema_lock::raise_next_number;
use super::{Applier, ApplyError};

impl Applier {
    pub(super) fn commit_transaction(
        &mut self,
        batch: &mut Batch,
        commit: SchemaCommit,
    ) -> Result<ApplyResult, ApplyError> {
        // A rejection can follow commands that have changed the state in memory (I3).
        let before = self.clone();
        let applied = self.try_transaction(batch, commit);
        if applied.is_err() {
            *self = before;
        }
        applied
    }

    /// Applies a user group's part of a commit.
    pub(super) fn receive_transaction(
        &mut self,
        batch: &mut Batch,
        commit: SchemaCommit,
    ) -> Result<(), ApplyError> {
        let (effects, mut seqs) = (self.effects.position(), SeqTranslation::default());
        self.edit_lock(batch, |lock| lock.tables.clear());
        for recorded in commit.commands {
            let command = self.own_part(recorded, commit.time, &mut seqs);
            match self.apply(batch, command).map_err(ApplyError::Failed)? {
                ApplyResult::Rejected(rejection) => tracing::error!(
                    group = self.group.0,
                    ?rejection,
                    "a user group has rejected a command of a committed schema transaction"
                ),
                applied => seqs.finish_write(&applied),
            }
        }
        self.finish_transaction(batch, effects)
    }

    fn try_transaction(
        &mut self,
        batch: &mut Batch,
        commit: SchemaCommit,
    ) -> Result<ApplyResult, ApplyError> {
        let SchemaCommit {
            lock,
            time,
            commands,
            request,
        } = commit;
        let (mut seqs, mut relayed) = (SeqTranslation::default(), Vec::new());
        let request = unnumbered(Command::Write(WriteCommand {
            request,
            ..WriteCommand::default()
        }));
        let first = self.replay(batch, request, time, &mut seqs, &mut relayed)?;
        if matches!(first, ApplyResult::Replayed { .. }) {
            return Ok(first);
        }
        self.require_lock(lock)?;
        self.edit_lock(batch, |lock| lock.tables.clear());
        let (effects, reserved) = (self.effects.position(), raise_next_number(batch, 1)?);
        for recorded in commands {
            self.replay(batch, recorded, time, &mut seqs, &mut relayed)?;
        }
        raise_next_number(batch, reserved)?;
        self.finish_transaction(batch, effects)?;
        if self.relays_definitions() {
            let has_commands = !relayed.is_empty();
            let commit = SchemaCommit {
                lock,
                time,
                commands: relayed,
                request: None,
            };
            (self.outgoing).push(OutboxRecord::Transaction(Box::new(commit)));
            if has_commands {
                let records = self.outbox.end() + self.outgoing.len() as u64;
                COUNTERS.put(batch, RELAYED_COMMIT_COUNTER, &records);
            }
        }
        Ok(ApplyResult::Done)
    }

    /// Applies the main group's part of a command, and its follow-up commands. Adds those of the user groups to `relayed`.
    fn replay(
        &mut self,
        batch: &mut Batch,
        recorded: RecordedCommand,
        time: Timestamp,
        seqs: &mut SeqTranslation,
        relayed: &mut Vec<RecordedCommand>,
    ) -> Result<ApplyResult, ApplyError> {
        if recorded.command.changes_definitions() {
            COUNTERS.put(batch, TABLE_COUNTER, &recorded.next_number);
        }
        if let Command::Write(write) = &recorded.command {
            self.check_recorded_users(batch, write)?;
        }
        if self.relays_definitions() && self.has_parts_for_user_groups(&recorded.command) {
            relayed.push(recorded.clone());
        }
        let command = self.own_part(recorded, time, seqs);
        let follow_ups = FollowUps::of(batch, &command).map_err(ApplyError::Failed)?;
        let applied = self.run_recorded(batch, command)?;
        seqs.finish_write(&applied);
        for command in follow_ups.after(&applied, &self.catalog) {
            if self.is_relayed(&command) {
                relayed.push(unnumbered(command.clone()));
            }
            self.run_recorded(batch, command)?;
        }
        Ok(applied)
    }

    fn has_parts_for_user_groups(&self, command: &Command) -> bool {
        match command {
            Command::Write(_) | Command::SettleEntries { .. } => {
                !command.belongs_to(RaftGroup::MAIN, self.layout)
            }
            _ => false,
        }
    }

    /// Applies a command inside the savepoint of the whole commit.
    fn run_recorded(
        &mut self,
        batch: &mut Batch,
        command: Command,
    ) -> Result<ApplyResult, ApplyError> {
        if self.layout.is_split() && !command.belongs_to(self.group, self.layout) {
            return Err(Rejection::Stale.into());
        }
        match self.run(batch, command)? {
            ApplyResult::Rejected(rejection) => Err(rejection.into()),
            applied => Ok(applied),
        }
    }

    /// Rejects a write that a purge has overtaken, even if it only deletes rows or belongs to a user group.
    fn check_recorded_users(&self, batch: &Batch, write: &WriteCommand) -> Result<(), ApplyError> {
        for part in write.writes.iter().filter(|_| self.has_purge_markers) {
            if let Scope::User(user) = &part.scope {
                self.check_not_purged(batch, user)?;
            }
        }
        self.check_purge_markers(batch, write)
    }

    /// Removes the data of other groups from a command, and translates its references to the rows of earlier writes.
    fn own_part(
        &self,
        recorded: RecordedCommand,
        time: Timestamp,
        seqs: &mut SeqTranslation,
    ) -> Command {
        let owns = |scope: &Scope| self.layout.group_of(scope) == self.group;
        let (mut command, mut next) = (recorded.command, recorded.first_seq);
        match &mut command {
            Command::Write(write) => {
                write.time = time;
                (write.request).take_if(|one| self.layout.group_of_slot(one.slot) != self.group);
                seqs.unapplied.clear();
                write.writes.retain(|part| {
                    let (first, rows) = (next, part.row_count());
                    next.0 += rows;
                    seqs.unapplied
                        .extend(owns(&part.scope).then_some((first, rows)));
                    owns(&part.scope)
                });
                for mutation in write.writes.iter_mut().flat_map(|part| &mut part.mutations) {
                    if let Update { old_seq, .. } | Delete { old_seq, .. } = mutation {
                        seqs.translate(old_seq);
                    }
                }
            }
            Command::SettleEntries { slices, .. } => {
                slices.retain(|(scope, _)| owns(scope));
                for entry in slices.iter_mut().flat_map(|(_, entries)| entries) {
                    seqs.translate(&mut entry.seq);
                }
            }
            _ => {}
        }
        command
    }

    /// `effects` is the position of the effects at the start of the commit.
    fn finish_transaction(
        &mut self,
        batch: &mut Batch,
        effects: (usize, usize),
    ) -> Result<(), ApplyError> {
        let schemas = &self.schemas;
        self.effects.withhold_outdated_changes(effects, |table| {
            Some(schemas.get(&table)?.current().schema_version)
        });
        self.release_lock(batch)?;
        self.publish_lock();
        Ok(())
    }
}

/// The sequence numbers that the recorded writes have got in this group.
#[derive(Default)]
struct SeqTranslation {
    /// The provisional and the final seq of the first mutation in each slice's write.
    firsts: BTreeMap<SeqId, SeqId>,
    /// The first provisional seq and the number of rows, for each slice of the write that is being applied.
    unapplied: Vec<(SeqId, u64)>,
}

impl SeqTranslation {
    fn finish_write(&mut self, applied: &ApplyResult) {
        if let ApplyResult::Written(outcome) = applied {
            let mut next = outcome.first_seq;
            for (provisional, rows) in self.unapplied.drain(..) {
                self.firsts.insert(provisional, next);
                next.0 += rows;
            }
        }
    }

    fn translate(&self, seq: &mut SeqId) {
        if is_provisional(*seq)
            && let Some((provisional, first)) = self.firsts.range(..=*seq).next_back()
        {
            *seq = SeqId(first.0 + (seq.0 - provisional.0));
        }
    }
}

/// Wraps a command that creates no table, index or row.
const fn unnumbered(command: Command) -> RecordedCommand {
    RecordedCommand {
        command,
        next_number: 0,
        first_seq: SeqId::ZERO,
    }
}

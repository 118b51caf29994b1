//! Writes to the outbox of a Raft group, and applies the records that other groups relay to it (I21).

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_model::topic::{Message, Partition};
use kalam_model::{
    ApplyResult, Command, FileRecordChange, FileTask, OutboxRecord, RaftGroup, Rejection, Relay,
    SeqId,
};
use kalam_store::all_users_jobs::{self, user_group};
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::system_records::{EmptyKey, USERS};
use kalam_store::{Batch, Outbox, raft_groups, topic};

use super::{Applier, ApplyError};
use crate::error::Error;

impl Applier {
    /// Returns the counters of the outbox as of the last command.
    #[must_use]
    pub const fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }

    /// Returns the number of the main group's records that a user group has applied.
    pub(super) fn definitions_received(&self) -> Option<u64> {
        (!self.group.is_main()).then(|| self.outbox.received_from(RaftGroup::MAIN))
    }

    /// Stores the outgoing records of a command that has succeeded.
    pub(super) fn fill_outbox(&mut self, batch: &mut Batch) {
        if !self.outgoing.is_empty() {
            let outbox = Arc::make_mut(&mut self.outbox);
            self.outgoing
                .drain(..)
                .for_each(|record| outbox.push(batch, &record));
            outbox.write(batch);
        }
    }

    /// Returns whether this is the main group of a split cluster.
    pub(super) fn relays_definitions(&self) -> bool {
        self.layout.is_split() && self.group.is_main()
    }

    /// Returns whether the user groups need a follow-up command. Call it before applying the command.
    pub(super) fn is_relayed(&self, command: &Command) -> bool {
        self.relays_definitions()
            && match command {
                Command::PutSchema { table } => !table.has_one_scope(),
                Command::PutIndexes { table, .. } | Command::DropTable { table } => {
                    self.is_per_user(*table)
                }
                _ => true,
            }
    }

    /// Sends a command to the user groups unless it concerns a shared table. Call it before applying the command.
    pub(super) fn relay_follow_up(&mut self, batch: &mut Batch, command: &Command) {
        if self.is_relayed(command) {
            self.outgoing
                .push(OutboxRecord::FollowUp(Box::new(command.clone())));
            self.fill_outbox(batch);
        }
    }

    pub(super) fn relay_buckets(&mut self) {
        if self.layout.is_split() {
            self.outgoing
                .extend(self.cluster_buckets.clone().map(OutboxRecord::Buckets));
        }
    }

    pub(super) fn receive(
        &mut self,
        batch: &mut Batch,
        relay: Relay,
    ) -> Result<ApplyResult, ApplyError> {
        let records = Arc::make_mut(&mut self.outbox)
            .receive(batch, relay)
            .ok_or(Rejection::Stale)?;
        self.outbox.write(batch);
        for record in records {
            self.apply_record(batch, record)
                .map_err(ApplyError::Failed)?;
        }
        Ok(ApplyResult::Done)
    }

    pub(super) fn apply_record(
        &mut self,
        batch: &mut Batch,
        record: OutboxRecord,
    ) -> Result<(), Error> {
        match record {
            OutboxRecord::FollowUp(command) => drop(self.apply(batch, *command)?),
            OutboxRecord::Buckets(ids) => {
                raft_groups::buckets(self.group).put(batch, &EmptyKey, &ids);
                self.cluster_buckets = Some(ids);
            }
            OutboxRecord::JobPosition { job, last_user } => {
                user_group::set_position(batch, self.group, &job, last_user)?
            }
            OutboxRecord::JobFinished { job } => user_group::finish(batch, self.group, &job)?,
            OutboxRecord::JobStep(step) => all_users_jobs::add_relayed_step(batch, &step)?,
            OutboxRecord::Messages(partition, messages) => {
                self.append_messages(batch, partition, messages)?
            }
            OutboxRecord::FileTask(task, seq) => self.queue_file_task(batch, task, seq)?,
            OutboxRecord::SchemaLock(id, command) => {
                self.seq_before_command = self.last_seq;
                self.change_lock(batch, id, &command)?;
            }
            OutboxRecord::Transaction(commit) => self.receive_transaction(batch, *commit)?,
        }
        Ok(())
    }

    /// Appends messages to their topic, unless the topic was dropped or their user was purged after the write.
    fn append_messages(
        &mut self,
        batch: &mut Batch,
        partition: Partition,
        mut messages: Vec<Message>,
    ) -> Result<(), Error> {
        if self.topic_sources.topic(partition.topic).is_none() {
            return Ok(());
        }
        for user in BTreeSet::from_iter(messages.iter().map(|message| message.user.clone())) {
            if USERS
                .get(batch, &user)?
                .is_some_and(|account| account.purged_at.is_some())
            {
                messages.retain(|message| message.user != user);
            }
        }
        self.effects.topics.insert(partition.topic);
        Ok(topic::append_all(batch, partition, messages)?)
    }

    /// Queues a task, unless its storage has been dropped.
    fn queue_file_task(
        &mut self,
        batch: &mut Batch,
        task: FileTask,
        seq: SeqId,
    ) -> Result<(), Error> {
        if let Some(directory) = task.directory()
            && Maintainer::in_cluster(batch, &directory.place.storage)?.is_none()
        {
            return Ok(());
        }
        let maintainer = match self.cluster_buckets {
            Some(_) => Maintainer::Leader,
            None => Maintainer::SingleNode,
        };
        self.effects.has_file_work = true;
        Ok(maintainer.write(batch, &FileRecordChange::PutTask((task, seq)))?)
    }
}

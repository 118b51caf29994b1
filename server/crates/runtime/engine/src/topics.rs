//! The `Engine` methods for topics: DDL, consuming, acknowledging and the status of consumer groups.
//!
//! ```text
//! apply ─ one commit: rows, messages ─> store <─ acknowledgements ─ apply
//!   │                                     │                           ^
//!   └─ wakes ─> consume ─> assignment and leases ─> worker ─── ACK ───┘
//! ```
//!
//! The database is the source of truth for which messages exist and which are acknowledged. Leases are kept in memory
//! only (in the `consumers` module), so every unacknowledged message is redelivered after a restart. There is no thread
//! or timer: a waiting consumer does the work when it is woken. In a cluster, the leader keeps the leases, and the other
//! nodes forward the operations of consumer groups to it.

mod access_control;
mod acknowledge;
mod consume;
mod failed_messages;
mod forward;
mod schedule_reads;
mod sink_consumer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::topic::{GroupName, TopicCommand, TopicDef};
use kalam_model::{ApplyResult, Command, GroupId, MetaCommand, Rejection, TableId, Timestamp};
use kalam_state::{Error, expect_done, unexpected};
use kalam_store::topic::{self, consumer_progress};

pub use acknowledge::ReportOutcome;
pub use consume::ConsumeResult;
pub use kalam_sql::parse::topic::{
    Consume, LIMIT_DEFAULT, LIMIT_MAX, Report, ReportTarget, WAIT_SECONDS_MAX,
};
pub use schedule_reads::MessageBatch;
pub use sink_consumer::{Pacing, SinkConsumer};

pub use kalam_state::consumers::{Delivery, InFlight, LeaseStatistics, Worker};

use crate::engine::Engine;

/// The message count of a topic, and the progress of its consumer groups.
#[derive(Clone, Debug, Default)]
pub struct TopicStatus {
    pub messages: u64,
    pub groups: BTreeMap<GroupName, GroupStatus>,
}

/// The progress of a consumer group, summed over all partitions.
#[derive(Clone, Debug, Default)]
pub struct GroupStatus {
    /// The number of unacknowledged messages.
    pub lag: u64,
    /// The time at which the oldest unacknowledged message was written.
    pub oldest_at: Option<Timestamp>,
    pub missed: u64,
    pub skipped: u64,
    pub failed: u64,
    /// The lowest unacknowledged offset in each partition that the group has joined.
    pub positions: BTreeMap<u16, u64>,
}

impl Engine {
    /// Returns the topic with this name.
    pub fn topic(&self, id: &TableId) -> Result<Arc<TopicDef>, Error> {
        let topic = self.catalog().topics().get(id).cloned();
        topic.ok_or_else(|| not_found(id))
    }

    /// Creates or alters a topic. `def.revision` must be 1 for a new topic, which is assigned its number here.
    /// Otherwise it must be one above the revision that it was derived from. Fails with `Conflict` if another statement
    /// altered the topic first.
    pub async fn put_topic(&self, def: TopicDef) -> Result<(), Error> {
        let namespace = def.id.namespace.clone();
        let topic = Box::new(def);
        match self.meta(MetaCommand::PutTopic { topic }).await? {
            ApplyResult::Topic(_) => Ok(()),
            ApplyResult::Rejected(Rejection::Missing { .. }) => {
                Err(Error::NamespaceNotFound(namespace))
            }
            ApplyResult::Rejected(Rejection::Exists { name }) => Err(Error::Exists {
                kind: "topic",
                name,
            }),
            ApplyResult::Rejected(Rejection::Stale) => Err(Error::Conflict),
            ApplyResult::Rejected(Rejection::Topic(rejection)) => Err(rejection.into()),
            other => Err(unexpected(other)),
        }
    }

    /// Drops the topic with its messages and consumer groups.
    pub async fn drop_topic(&self, def: &TopicDef) -> Result<(), Error> {
        let (id, number) = (def.id.clone(), def.number);
        match self.meta(MetaCommand::DropTopic { id, number }).await? {
            ApplyResult::Rejected(Rejection::Missing { .. }) => Err(not_found(&def.id)),
            other => expect_done(other),
        }
    }

    /// Delays the acknowledgements of this node's workers for a backup, and waits for those in flight.
    pub async fn pause_acks(&self, duration: Duration) {
        let until = tokio::time::Instant::now() + duration;
        self.state.consumers.pause_acks(until).await;
    }

    pub async fn clear_topic(&self, def: &TopicDef) -> Result<(), Error> {
        self.topic_command(def, TopicCommand::Clear).await
    }

    /// Removes the messages that have expired under this definition, without waiting for the retention job.
    pub async fn expire_messages(&self, def: &TopicDef) -> Result<(), Error> {
        let before = topic::expiry::cutoff(&self.snapshot(), def, self.state.expiry_clock.now())?;
        let command = Command::Topic {
            topic: def.number,
            command: TopicCommand::Expire {
                before,
                keeps_failed: def.retention_limit_hours().is_none(),
            },
        };
        while self.propose(GroupId::LOCAL, command.clone()).await? == ApplyResult::Unfinished {}
        Ok(())
    }

    pub async fn drop_group(&self, def: &TopicDef, group: &GroupName) -> Result<(), Error> {
        match self.cluster() {
            Some(cluster) => forward::drop_group(cluster, def, group).await,
            None => self.drop_group_here(def, group).await,
        }
    }

    async fn drop_group_here(&self, def: &TopicDef, group: &GroupName) -> Result<(), Error> {
        let command = TopicCommand::DropGroup {
            group: group.clone(),
        };
        self.topic_command(def, command).await?;
        // A waiting consumer may have re-created the group already. Its messages stay in flight.
        let consumers = self.state.consumers.topic(def.number);
        let mut assignments = consumers.assignments.lock();
        let snapshot = self.snapshot();
        for partition in def.all_partitions() {
            let position = consumer_progress::position(&snapshot, partition, group)?;
            let current = position.map(|position| position.incarnation());
            let key = (group.clone(), partition.index);
            if assignments
                .get(&key)
                .map(|assignment| assignment.incarnation)
                != current
            {
                assignments.remove(&key);
            }
        }
        Ok(())
    }

    /// Returns the status of a topic and of its consumer groups, except those of sinks.
    pub fn topic_status(&self, def: &TopicDef) -> Result<TopicStatus, Error> {
        self.status_of_groups(def, |group| !group.is_sink())
    }

    pub(crate) fn status_of_groups(
        &self,
        def: &TopicDef,
        is_included: impl Fn(&GroupName) -> bool,
    ) -> Result<TopicStatus, Error> {
        let snapshot = self.snapshot();
        let mut status = TopicStatus::default();
        for partition in def.all_partitions() {
            let extent = topic::extent(&snapshot, partition)?;
            status.messages += extent.messages;
            for position in consumer_progress::positions(&snapshot, partition)?
                .into_iter()
                .filter(|position| is_included(&position.group))
            {
                let oldest = topic::headers(&snapshot, partition, position.next, 1)?.pop();
                let group = status.groups.entry(position.group).or_default();
                // A group that joined after a purge does not know which offsets ahead of it are empty, so the lag is
                // capped.
                group.lag += (extent.end - position.next - position.ahead).min(extent.messages);
                let times = [group.oldest_at, oldest.map(|head| head.at)];
                group.oldest_at = times.into_iter().flatten().min();
                group.missed += position.missed;
                group.skipped += position.skipped;
                group.failed += position.failed;
                group.positions.insert(partition.index, position.next);
            }
        }
        Ok(status)
    }

    /// Returns the numbers of leased messages, or `None` if the leader of the cluster does not respond. Blocks.
    pub fn messages_in_flight(&self) -> Result<Option<InFlight>, Error> {
        match self.cluster() {
            Some(cluster) if self.adopt_socket_term().is_none() => {
                Ok(self.in_flight_on_leader(cluster))
            }
            _ => self.state.consumers.in_flight(&self.snapshot()).map(Some),
        }
    }

    /// Returns the statistics of this node's topic leases, without calling the leader.
    pub fn topic_leases(&self) -> Result<LeaseStatistics, Error> {
        self.state.consumers.lease_statistics(&self.snapshot())
    }

    /// Makes all current and future CONSUME statements return without waiting, because a graceful shutdown waits for
    /// running statements.
    pub fn stop_waiting_for_messages(&self) {
        self.state.consumers.stop_waiting();
        self.sockets.local.report_due.notify_one();
    }

    async fn topic_command(&self, def: &TopicDef, command: TopicCommand) -> Result<(), Error> {
        let topic = def.number;
        let command = Command::Topic { topic, command };
        match self.propose(GroupId::LOCAL, command).await? {
            ApplyResult::Rejected(Rejection::Stale) => Err(not_found(&def.id)),
            ApplyResult::Rejected(Rejection::Missing { name }) => Err(Error::NotFound {
                kind: "group",
                name,
            }),
            ApplyResult::Rejected(Rejection::Topic(rejection)) => Err(rejection.into()),
            other => expect_done(other),
        }
    }
}

fn not_found(id: &TableId) -> Error {
    Error::NotFound {
        kind: "topic",
        name: id.to_string(),
    }
}

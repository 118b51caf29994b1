//! Sends each command to the Raft groups that own its data. The methods are those of the main group's replica.
//!
//! A command returns once its outbox records have been applied too. So a write finds the table that was just created, and a
//! consumer finds the messages of an acknowledged write. That wait also keeps writers from outrunning an outbox.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use kalam_engine::cluster::Term;
use kalam_engine::{Error, JobResult};
use kalam_model::{ApplyResult, Command, GroupLayout, PresenceCommand, RaftGroup, Rejection};
use kalam_store::presence_records;

use super::ReplicaState;
use super::propose::may_change_permissions;
use crate::environment::Environment;
use crate::proposal::Commands;
use crate::send_queue::LEADER_WAIT_MAX;

/// How long an applied command waits for its outbox records. They are still delivered afterwards.
const RELAY_WAIT_MAX: Duration = Duration::from_secs(10);

impl<E: Environment> ReplicaState<E> {
    pub(super) async fn route(self: &Arc<Self>, command: Command) -> Result<ApplyResult, Error> {
        let may_be_relayed =
            may_change_permissions(&command) || matches!(command, Command::AllUsers { .. });
        let result = if self.layout().is_split() {
            Box::pin(self.propose_to_owners(command)).await?
        } else {
            self.propose_before_split(command).await?
        };
        if may_be_relayed && self.layout().is_split() {
            Box::pin(self.wait_for_user_groups()).await?;
        }
        Ok(result)
    }

    /// Proposes a command to the main group, and again to its new owners if the split overtakes it. A write is not copied for
    /// that case, because its sender retries a stale write anyway.
    async fn propose_before_split(
        self: &Arc<Self>,
        command: Command,
    ) -> Result<ApplyResult, Error> {
        let ends_presence = matches!(command, Command::Presence(PresenceCommand::End { .. }));
        let copy = (ends_presence || matches!(command, Command::Upload(_)))
            .then(|| Box::new(command.clone()));
        let result = self.propose(command).await?;
        match copy {
            Some(copy)
                if self.layout().is_split()
                    && (ends_presence || result == ApplyResult::Rejected(Rejection::Stale)) =>
            {
                Box::pin(self.propose_to_owners(*copy)).await
            }
            _ => Ok(result),
        }
    }

    async fn propose_to_owners(self: &Arc<Self>, command: Command) -> Result<ApplyResult, Error> {
        let concerned = self.groups_of_closed_sockets(&command)?;
        let mut parts = command.into_parts(self.layout());
        parts.retain(|(group, _)| {
            concerned
                .as_ref()
                .is_none_or(|groups| groups.contains(group))
        });
        let proposals = parts.into_iter().map(|(group, part)| async move {
            let (replica, awaits_relay) = (
                self.current_replica(group).await?,
                has_awaited_records(&part),
            );
            let result = replica.propose(part).await?;
            if awaits_relay && !group.is_main() {
                replica.wait_until_relayed(self, RELAY_WAIT_MAX).await;
            }
            Ok::<_, Error>(result)
        });
        let results = join_all(proposals)
            .await
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?;
        Ok(results
            .into_iter()
            .max_by_key(precedence)
            .unwrap_or(ApplyResult::Done))
    }

    /// Returns the groups that may have presence rows of the sockets, if the command closes single sockets of this node.
    fn groups_of_closed_sockets(
        &self,
        command: &Command,
    ) -> Result<Option<BTreeSet<RaftGroup>>, Error> {
        let Command::Presence(PresenceCommand::End { sockets, .. }) = command else {
            return Ok(None);
        };
        if sockets.iter().any(|range| range.start() != range.end()) {
            return Ok(None);
        }
        // The queues are checked first: a write that has left its queue has its records.
        let busy = BTreeSet::from_iter(
            self.running_replicas()
                .filter(|replica| !replica.send_queue.is_idle())
                .map(|replica| replica.group),
        );
        Ok(Some(
            &busy | &presence_records::groups_with(&self.store.snapshot(), sockets)?,
        ))
    }

    /// Returns a group's replica once it has the definitions that this node's catalog has.
    async fn current_replica(self: &Arc<Self>, group: RaftGroup) -> Result<&Arc<Self>, Error> {
        let replica = self.replica(group).await?;
        let is_current = group.is_main() || self.wait_until_relayed(replica, LEADER_WAIT_MAX).await;
        is_current.then_some(replica).ok_or(Error::NoLeader)
    }

    async fn wait_for_user_groups(self: &Arc<Self>) -> Result<(), Error> {
        let waits = self.layout().user_groups().map(|group| async move {
            let replica = self.replica(group).await.ok()?;
            self.wait_until_relayed(replica, RELAY_WAIT_MAX)
                .await
                .then_some(())
        });
        join_all(waits)
            .await
            .into_iter()
            .collect::<Option<()>>()
            .ok_or(Error::OutcomeUnknown)
    }

    /// Proposes a job's commands, unless `term` is no longer the sum of the groups' terms. Each group gets one entry. The
    /// main group comes last, because its entry may delete the task that the others carry out.
    pub(super) async fn route_job(
        self: &Arc<Self>,
        term: Term,
        job: JobEntries,
    ) -> Result<Vec<JobResult>, Error> {
        let JobEntries {
            layout,
            commands,
            mut entries,
        } = job;
        let terms = &self
            .leading_terms()
            .filter(|terms| sum_of(terms) == term)
            .ok_or(Error::NotLeader)?;
        let propose = |(group, (positions, commands)): (RaftGroup, (Vec<usize>, Commands))| async move {
            let replica = self.current_replica(group).await?;
            let results = replica
                .propose_as_leader(terms[usize::from(group.0)], commands)
                .await?;
            if !group.is_main() {
                replica.wait_until_relayed(self, RELAY_WAIT_MAX).await;
            }
            Ok::<_, Error>(positions.into_iter().zip(results))
        };
        let main_entry = entries.remove_entry(&RaftGroup::MAIN);
        let mut parts = try_join_all(entries.into_iter().map(propose)).await?;
        parts.extend(try_join_all(main_entry.map(propose)).await?);
        // A job must not mistake the rejections that the split has caused for real ones.
        if self.layout() != layout {
            return Err(Error::NotLeader);
        }
        let mut results = vec![(ApplyResult::Done, None); commands];
        for (position, result) in parts.into_iter().flatten() {
            if precedence(&result.0) >= precedence(&results[position].0) {
                results[position] = result;
            }
        }
        Ok(results)
    }
}

/// The encoded commands of a background job.
pub(super) struct JobEntries {
    layout: GroupLayout,
    commands: usize,
    /// Each group's parts, and the position of the command that each part is from.
    entries: BTreeMap<RaftGroup, (Vec<usize>, Commands)>,
}

impl JobEntries {
    pub fn new(layout: GroupLayout, commands: Vec<Command>) -> Self {
        let (count, mut parts) = (
            commands.len(),
            BTreeMap::<RaftGroup, (Vec<usize>, Vec<Vec<u8>>)>::new(),
        );
        for (position, command) in commands.into_iter().enumerate() {
            for (group, part) in command.into_parts(layout) {
                parts
                    .entry(group)
                    .or_default()
                    .extend([(position, part.encode())]);
            }
        }
        let entries = parts
            .into_iter()
            .map(|(group, (positions, parts))| (group, (positions, Commands::join(&parts))));
        Self {
            layout,
            commands: count,
            entries: entries.collect(),
        }
    }
}

/// Returns a number that changes whenever one of the terms does, because terms only increase.
pub(super) fn sum_of(terms: &[Term]) -> Term {
    Term(terms.iter().map(|term| term.0).sum())
}

/// Returns false for a write that has neither topic messages nor a job's step.
fn has_awaited_records(command: &Command) -> bool {
    match command {
        Command::Write(write) | Command::Presence(PresenceCommand::Write { write, .. }) => {
            write.job_step.is_some() || write.writes.iter().any(|write| !write.authors.is_empty())
        }
        _ => true,
    }
}

/// Ranks the results of a command's parts. The highest is the result of the command.
const fn precedence(result: &ApplyResult) -> u8 {
    match result {
        ApplyResult::Rejected(_) => 2,
        ApplyResult::Unfinished => 1,
        _ => 0,
    }
}

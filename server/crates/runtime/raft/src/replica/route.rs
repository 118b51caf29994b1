//! Sends each command to the Raft groups that own its data. The methods are those of the main group's replica.
//!
//! A command returns once its outbox records have been applied too. So a write finds the table that was just created, and a
//! consumer finds the messages of an acknowledged write. That wait also keeps writers from outrunning an outbox.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use kalam_model::{ApplyResult, Command, PresenceCommand, RaftGroup, Rejection, SocketId};
use kalam_state::Error;
use kalam_state::cluster::{JobResult, Term};

use super::ReplicaState;
use super::propose::{RETRY_PAUSE, may_change_permissions};
use crate::environment::{Environment, sleep};
use crate::proposal::Commands;
use crate::send_queue::LEADER_WAIT_MAX;
use crate::transport::messages::GroupRequest;

/// How long an applied command waits for its outbox records. They are still delivered afterwards.
pub(super) const RELAY_WAIT_MAX: Duration = Duration::from_secs(10);

impl<E: Environment> ReplicaState<E> {
    pub(super) async fn route(self: &Arc<Self>, command: Command) -> Result<ApplyResult, Error> {
        self.record_presence_write(&command);
        let may_be_relayed = may_change_permissions(&command)
            || matches!(
                command.without_audit(),
                Command::AllUsers { .. } | Command::SchemaLock { .. }
            );
        let (closed, definitions) = (closed_sockets(&command), self.outbox.get().end());
        let result = if self.layout().is_split() {
            Box::pin(self.propose_to_owners(command)).await?
        } else {
            self.propose_before_split(command).await?
        };
        for socket in closed
            .iter()
            .flatten()
            .filter(|_| result != ApplyResult::Unfinished)
        {
            self.user_groups.presence_scopes.lock().remove(socket);
        }
        if may_be_relayed && self.outbox.get().end() > definitions {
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
        let closed = closed_sockets(&command);
        let mut parts = command.into_parts(self.layout());
        if let Some(sockets) = &closed {
            let written = self.user_groups.presence_scopes.lock();
            let scopes = sockets
                .iter()
                .filter_map(|socket| written.get(socket))
                .flatten();
            let groups = BTreeSet::from_iter(scopes.map(|scope| self.layout().group_of(scope)));
            parts.retain(|(group, _)| groups.contains(group));
        }
        let proposals = parts
            .into_iter()
            .map(|(group, part)| self.propose_to(group, part));
        let results = join_all(proposals)
            .await
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?;
        Ok(results
            .into_iter()
            .max_by_key(precedence)
            .unwrap_or(ApplyResult::Done))
    }

    /// Remembers where a socket has presence rows, so that closing it concerns only those groups.
    fn record_presence_write(&self, command: &Command) {
        if let Command::Presence(PresenceCommand::Write { socket, write }) = command {
            let mut written = self.user_groups.presence_scopes.lock();
            written
                .entry(*socket)
                .or_default()
                .extend(write.writes.iter().map(|write| write.scope.clone()));
        }
    }

    /// Proposes a command through this node's replica of a group, or else through the group's leader.
    async fn propose_to(
        self: &Arc<Self>,
        group: RaftGroup,
        command: Command,
    ) -> Result<ApplyResult, Error> {
        if group.is_main() {
            return self.propose(command).await;
        }
        if matches!(command, Command::Presence(PresenceCommand::End { .. })) && self.is_lost(group)
        {
            self.propose_after_loss(group, command);
            return Ok(ApplyResult::Done);
        }
        self.propose_to_user_group(group, command).await
    }

    /// Deletes presence rows once their group is available again, so that the rows of other groups need not wait.
    fn propose_after_loss(self: &Arc<Self>, group: RaftGroup, command: Command) {
        self.spawn(|main| async move {
            loop {
                main.wait_for_loss(group, false).await;
                match main.propose_to_user_group(group, command.clone()).await {
                    Ok(ApplyResult::Unfinished) | Err(_) => sleep::<E>(RETRY_PAUSE).await,
                    Ok(_) => return,
                }
            }
        });
    }

    async fn propose_to_user_group(
        self: &Arc<Self>,
        group: RaftGroup,
        command: Command,
    ) -> Result<ApplyResult, Error> {
        let definitions = self.outbox.get().end();
        if let Some(replica) = self
            .replica_with(group, definitions, LEADER_WAIT_MAX)
            .await?
        {
            return self.propose_through(&replica, command).await;
        }
        let request = GroupRequest::Propose {
            definitions,
            command: command.encode().into(),
        };
        let result = self
            .run(|main| async move { main.ask_group_leader(group, request).await })
            .await?;
        // The group may have arrived meanwhile. Reads on this node must then see the command.
        self.catch_up_if_serving(group, Duration::ZERO)
            .await
            .map_err(|_| Error::OutcomeUnknown)?;
        Ok(result)
    }

    pub(super) async fn propose_through(
        self: &Arc<Self>,
        replica: &Arc<Self>,
        command: Command,
    ) -> Result<ApplyResult, Error> {
        let awaits_relay = has_awaited_records(&command);
        let result = match replica.propose(command).await {
            Err(Error::ShuttingDown) if replica.is_stopped.get() => Err(Error::NoLeader),
            result => result,
        };
        let result = result.map_err(|error| error.in_user_group(replica.group))?;
        if awaits_relay {
            replica.wait_until_relayed(self, RELAY_WAIT_MAX).await;
        }
        Ok(result)
    }

    /// Waits until the user groups have the main group's records. A lost group gets them before it serves another request.
    async fn wait_for_user_groups(self: &Arc<Self>) -> Result<(), Error> {
        let waits = self.layout().user_groups().map(|group| async move {
            tokio::select! {
                biased;
                () = self.wait_for_loss(group, true) => Ok(()),
                waited = self.wait_for_user_group(group) => waited,
            }
        });
        try_join_all(waits)
            .await
            .map(drop)
            .map_err(|_| Error::OutcomeUnknown)
    }

    async fn wait_for_user_group(self: &Arc<Self>, group: RaftGroup) -> Result<(), Error> {
        let outbox = self.outbox.get();
        let (definitions, confirmed) = (outbox.end(), outbox.confirmed_by(group));
        if self
            .replica_with(group, definitions, RELAY_WAIT_MAX)
            .await?
            .is_some()
            || confirmed >= definitions
        {
            return Ok(());
        }
        self.run(|main| async move {
            main.ask_group_leader(group, GroupRequest::Wait { definitions })
                .await
        })
        .await
    }

    /// Proposes the commands of a job that runs on the main group's leader. The main group comes last, because its entry may
    /// delete the task that the others carry out.
    pub(super) async fn route_job(
        self: &Arc<Self>,
        term: Term,
        commands: Vec<Command>,
    ) -> Result<Vec<JobResult>, Error> {
        let (layout, mut results) = (
            self.layout(),
            vec![(ApplyResult::Done, None); commands.len()],
        );
        let mut parts = BTreeMap::<RaftGroup, (Vec<usize>, Vec<Command>)>::new();
        for (position, command) in commands.into_iter().enumerate() {
            for (group, part) in command.into_parts(layout) {
                parts.entry(group).or_default().extend([(position, part)]);
            }
        }
        let main_part = parts.remove(&RaftGroup::MAIN);
        if !parts.is_empty() {
            self.catch_up(Duration::ZERO).await?;
            (self.confirmed_term() == Some(term))
                .then_some(())
                .ok_or(Error::NotLeader)?;
        }
        let proposals = parts
            .into_iter()
            .map(|(group, (positions, commands))| async move {
                let mut results = Vec::new();
                for command in commands {
                    results.push((self.propose_to(group, command).await?, None));
                }
                Ok::<_, Error>(positions.into_iter().zip(results))
            });
        let mut outcomes = try_join_all(proposals).await?;
        if let Some((positions, commands)) = main_part {
            outcomes.push(
                positions
                    .into_iter()
                    .zip(self.propose_job_in(RaftGroup::MAIN, term, commands).await?),
            );
        }
        // A job must not mistake the rejections that the split has caused for real ones.
        if self.layout() != layout {
            return Err(Error::NotLeader);
        }
        for (position, result) in outcomes.into_iter().flatten() {
            if precedence(&result.0) >= precedence(&results[position].0) {
                results[position] = result;
            }
        }
        Ok(results)
    }

    /// Proposes a job's commands as one entry of a group that this node leads in `term`.
    pub(super) async fn propose_job_in(
        self: &Arc<Self>,
        group: RaftGroup,
        term: Term,
        commands: Vec<Command>,
    ) -> Result<Vec<JobResult>, Error> {
        let commands = Commands::join(&Vec::from_iter(commands.iter().map(Command::encode)));
        self.run(|main| async move {
            if group.is_main() {
                return main.propose_as_leader(term, commands).await;
            }
            let replica = main
                .replica_with(group, main.outbox.get().end(), LEADER_WAIT_MAX)
                .await?
                .ok_or(Error::NotLeader)?;
            let results = replica
                .until_stopped(replica.propose_as_leader(term, commands))
                .await
                .ok_or(Error::NotLeader)??;
            replica.wait_until_relayed(&main, RELAY_WAIT_MAX).await;
            Ok(results)
        })
        .await
    }
}

/// Returns the sockets if the command closes single sockets, which only their own node does.
fn closed_sockets(command: &Command) -> Option<Vec<SocketId>> {
    let Command::Presence(PresenceCommand::End { sockets, .. }) = command else {
        return None;
    };
    sockets
        .iter()
        .map(|range| (range.start() == range.end()).then_some(*range.start()))
        .collect()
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

//! Implements the engine's `Proposer` and `Cluster` traits by delegating to the other modules of `replica`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use kalam_model::{Command, GroupId, GroupLayout, MemberId, RaftGroup};
use kalam_state::cluster::{
    Availability, BoxFuture, CallHandler, Cluster, JobResult, Leader, MarkedSnapshot, OpenTunnel,
    ReplicaStatus, Target, Term, Tunnel, TunnelHandler, UserRows,
};
use kalam_state::{Error, PinSnapshots, Proposer, Proposing};

use super::Replica;
use crate::send_queue::LEADER_WAIT_MAX;
use crate::transport::messages::GroupRequest;

use crate::environment::{Environment, run_in};

impl<E: Environment> Proposer for Replica<E> {
    fn propose(&self, group: GroupId, command: Command) -> Proposing<'_> {
        if command.is_meta() != (group == GroupId::Meta) {
            return Box::pin(std::future::ready(Err(Error::WrongGroup(group))));
        }
        Box::pin(self.0.route(command))
    }

    fn leading_term(&self) -> Option<Term> {
        self.0.confirmed_term()
    }

    /// Every result of the main group comes with a snapshot, because a job's entry ends its commit anyway.
    fn propose_as_leader(
        &self,
        term: Term,
        commands: Vec<Command>,
        _: PinSnapshots,
    ) -> BoxFuture<'_, Result<Vec<JobResult>, Error>> {
        Box::pin(self.0.route_job(term, commands))
    }

    fn cluster(&self) -> Option<&dyn Cluster> {
        Some(self)
    }

    fn sync(&self) -> Result<(), Error> {
        Ok(self.0.store.sync_wal()?)
    }

    fn is_accepting(&self) -> bool {
        !self.0.send_queue.is_closed()
    }

    fn close(&self) {
        self.0.environment.shut_down();
        for replica in self.0.running_replicas() {
            replica.fail_requests();
        }
        // The handlers refer to the engine, which refers to this replica.
        let handlers = std::mem::take(&mut *self.0.handlers.lock());
        let tunnel_handler = self.0.tunnel_handler.lock().take();
        drop((handlers, tunnel_handler));
    }
}

impl<E: Environment> Cluster for Replica<E> {
    fn member(&self) -> MemberId {
        self.0.member
    }

    fn run(&self) -> u64 {
        self.0.send_queue.run()
    }

    fn leader(&self) -> Option<Leader> {
        self.0.leader.get()
    }

    fn leader_age(&self) -> Duration {
        self.0.uptime().saturating_sub(*self.0.leader_since.lock())
    }

    fn availability(&self) -> BTreeMap<RaftGroup, Availability> {
        let availability = self.0.user_groups.availability.get();
        self.0
            .layout()
            .user_groups()
            .zip(availability.iter().copied())
            .collect()
    }

    fn leader_changed(&self, known: Option<Leader>) -> BoxFuture<'_, ()> {
        Box::pin(self.0.leader_changed(known))
    }

    fn catch_up_with(
        &self,
        rows: UserRows,
        age_max: Duration,
    ) -> BoxFuture<'_, Result<Duration, Error>> {
        Box::pin(self.0.catch_up_with(rows, age_max))
    }

    fn catch_up_in(&self, group: RaftGroup) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.0.catch_up(Duration::ZERO).await?;
            if !group.is_main() {
                let replica = self.0.replica(group).await?.ok_or(Error::Lagging)?;
                replica
                    .until_stopped(replica.catch_up(Duration::ZERO))
                    .await
                    .ok_or(Error::Lagging)??;
                self.0
                    .wait_until_relayed(&replica, LEADER_WAIT_MAX)
                    .await
                    .then_some(())
                    .ok_or(Error::Lagging)?;
            }
            Ok(())
        })
    }

    fn pause_relays(&self, duration: Duration) {
        self.0.relays_paused_until.set(self.0.uptime() + duration);
    }

    fn is_caught_up(&self, age_max: Duration) -> bool {
        self.0.confirmed_age(age_max).is_some()
    }

    fn status(&self) -> ReplicaStatus {
        self.0.status()
    }

    fn layout(&self) -> GroupLayout {
        self.0.layout()
    }

    fn leader_of(&self, group: RaftGroup) -> Option<MemberId> {
        self.0.leader_of(group)
    }

    fn leading_terms(&self) -> BTreeMap<RaftGroup, Term> {
        self.0
            .running_replicas()
            .iter()
            .filter_map(|replica| Some((replica.group, replica.confirmed_term()?)))
            .collect()
    }

    fn propose_in(
        &self,
        group: RaftGroup,
        term: Term,
        commands: Vec<Command>,
    ) -> BoxFuture<'_, Result<Vec<JobResult>, Error>> {
        Box::pin(self.0.propose_job_in(group, term, commands))
    }

    fn silence_of(&self, member: MemberId) -> Option<Duration> {
        match self.0.contacts.times(member) {
            Some(times) => Some(self.0.uptime().saturating_sub(times.sent_after?)),
            None => self
                .0
                .status()
                .followers
                .get(&member)?
                .silence_ms
                .map(Duration::from_millis),
        }
    }

    fn proxied_members(&self) -> BTreeSet<MemberId> {
        self.0.peers.links.proxied_members()
    }

    fn user_group_statuses(&self) -> BTreeMap<RaftGroup, ReplicaStatus> {
        self.0
            .user_replicas()
            .iter()
            .map(|replica| (replica.group, replica.status()))
            .collect()
    }

    /// Without a replica the voters are unknown, so the result is a set that has no majority.
    fn voter_sets(&self, group: RaftGroup) -> Vec<BTreeSet<MemberId>> {
        let known = self
            .0
            .running_replica(group)
            .map(|replica| replica.voter_sets())
            .filter(|sets| !sets.is_empty());
        known.unwrap_or_else(|| vec![BTreeSet::new()])
    }

    fn call_encoded(
        &self,
        target: Target,
        name: &'static str,
        request: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, Error>> {
        Box::pin(self.0.run(move |state| async move {
            state
                .call(target, name, request.into())
                .await
                .map(Vec::from)
        }))
    }

    fn serve_encoded(&self, name: &'static str, handler: CallHandler) {
        self.0.handlers.lock().insert(name, handler);
    }

    fn open_tunnel(
        &self,
        group: RaftGroup,
        header: Vec<u8>,
    ) -> BoxFuture<'_, Result<OpenTunnel, Error>> {
        Box::pin(self.0.run(move |state| async move {
            let ((), peer, connection) = state
                .open_exchange(
                    group,
                    GroupRequest::Tunnel {
                        header: header.into(),
                    },
                )
                .await?;
            let stream = connection
                .into_stream()
                .map_err(|error| Error::CallFailed {
                    reason: error.to_string(),
                })?;
            Ok((Box::new(stream) as Box<dyn Tunnel>, peer.member))
        }))
    }

    fn serve_tunnels(&self, handler: TunnelHandler) {
        *self.0.tunnel_handler.lock() = Some(handler);
    }

    fn hand_over_user_groups(&self) -> BoxFuture<'_, ()> {
        let state = Arc::clone(&self.0);
        Box::pin(
            run_in(&*self.0.environment, async move {
                state.hand_over_user_groups().await
            })
            .map(drop),
        )
    }

    fn transfer_leadership(&self, to: Option<MemberId>) -> BoxFuture<'_, Result<Leader, Error>> {
        Box::pin(
            self.0
                .run(move |state| async move { state.transfer_leadership(to).await }),
        )
    }

    fn start_election(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.0.run(|state| async move {
            state
                .raft
                .trigger()
                .elect(true)
                .await
                .map_err(|_| Error::ShuttingDown)
        }))
    }

    fn take_marked_snapshot(&self, group: RaftGroup, token: u64) -> Option<MarkedSnapshot> {
        self.0.running_replica(group)?.marked.take(token)
    }

    fn purge_log(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.0.run(|state| async move {
            for replica in state.running_replicas() {
                replica
                    .until_stopped(replica.purge_log(u64::MAX))
                    .await
                    .transpose()
                    .map_err(|error| Error::StorageUnavailable {
                        reason: error.to_string(),
                    })?;
            }
            Ok(())
        }))
    }
}

//! Implements the engine's `Proposer` and `Cluster` traits by delegating to the other modules of `replica`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kalam_engine::cluster::{
    BoxFuture, CallHandler, Cluster, Leader, MarkedSnapshot, ReplicaStatus, Target, Term, UserRows,
};
use kalam_engine::{Error, JobResult, PinSnapshots, Proposer, Proposing};
use kalam_model::{Command, GroupId, GroupLayout, MemberId, RaftGroup};

use super::Replica;
use super::route::{JobEntries, sum_of};
use crate::environment::Environment;

impl<E: Environment> Proposer for Replica<E> {
    fn propose(&self, group: GroupId, command: Command) -> Proposing<'_> {
        if command.is_meta() != (group == GroupId::Meta) {
            return Box::pin(std::future::ready(Err(Error::WrongGroup(group))));
        }
        Box::pin(self.0.route(command))
    }

    fn leading_term(&self) -> Option<Term> {
        self.0.leading_terms().as_deref().map(sum_of)
    }

    /// Every result comes with a snapshot, because a job's entry ends its commit anyway.
    fn propose_as_leader(
        &self,
        term: Term,
        commands: Vec<Command>,
        _: PinSnapshots,
    ) -> BoxFuture<'_, Result<Vec<JobResult>, Error>> {
        let job = JobEntries::new(self.0.layout(), commands);
        Box::pin(
            self.0
                .run(move |state| async move { state.route_job(term, job).await }),
        )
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
            replica.leading_term.set(None);
            replica.send_queue.close();
            replica.reads.close();
        }
        // The handlers refer to the engine, which refers to this replica.
        let handlers = std::mem::take(&mut *self.0.handlers.lock());
        drop(handlers);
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

    fn is_caught_up(&self, age_max: Duration) -> bool {
        self.0.confirmed_age(age_max).is_some()
    }

    fn status(&self) -> ReplicaStatus {
        self.0.status()
    }

    fn layout(&self) -> GroupLayout {
        self.0.layout()
    }

    fn user_group_statuses(&self) -> BTreeMap<RaftGroup, ReplicaStatus> {
        self.0
            .running_replicas()
            .skip(1)
            .map(|replica| (replica.group, replica.user_group_status()))
            .collect()
    }

    fn voter_sets(&self) -> Vec<BTreeSet<MemberId>> {
        self.0.voter_sets()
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

    fn transfer_leadership(&self, to: Option<MemberId>) -> BoxFuture<'_, Result<Leader, Error>> {
        Box::pin(self.0.run(move |state| async move {
            let leader = state.transfer_leadership(to).await?;
            state.wait_for_handover(leader.member).await;
            Ok(leader)
        }))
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
            for replica in Vec::from_iter(state.running_replicas()) {
                replica
                    .purge_log(u64::MAX)
                    .await
                    .map_err(|error| Error::StorageUnavailable {
                        reason: error.to_string(),
                    })?;
            }
            Ok(())
        }))
    }
}

//! Implements the engine's `Proposer` and `Cluster` traits by delegating to the other modules of `replica`.

use std::collections::BTreeSet;
use std::time::Duration;

use kalam_engine::cluster::{
    BoxFuture, CallHandler, Cluster, Leader, MarkedSnapshot, ReplicaStatus, Target, Term,
};
use kalam_engine::{Error, JobResult, PinSnapshots, Proposer, Proposing};
use kalam_model::{Command, GroupId, MemberId};

use super::Replica;
use crate::environment::Environment;
use crate::proposal::Commands;

impl<E: Environment> Proposer for Replica<E> {
    fn propose(&self, group: GroupId, command: Command) -> Proposing<'_> {
        if command.is_meta() != (group == GroupId::Meta) {
            return Box::pin(std::future::ready(Err(Error::WrongGroup(group))));
        }
        Box::pin(self.0.propose(command))
    }

    fn leading_term(&self) -> Option<Term> {
        self.0.leading_term.get()
    }

    /// Every result comes with a snapshot, because a job's entry ends its commit anyway.
    fn propose_as_leader(
        &self,
        term: Term,
        commands: Vec<Command>,
        _: PinSnapshots,
    ) -> BoxFuture<'_, Result<Vec<JobResult>, Error>> {
        let commands = Commands::join(&Vec::from_iter(commands.iter().map(Command::encode)));
        Box::pin(
            self.0
                .run(move |state| async move { state.propose_as_leader(term, commands).await }),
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
        self.0.leading_term.set(None);
        self.0.send_queue.close();
        self.0.reads.close();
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

    fn catch_up(&self, age_max: Duration) -> BoxFuture<'_, Result<Duration, Error>> {
        Box::pin(self.0.catch_up(age_max))
    }

    fn is_caught_up(&self, age_max: Duration) -> bool {
        self.0.confirmed_age(age_max).is_some()
    }

    fn status(&self) -> ReplicaStatus {
        self.0.status()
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

    fn take_marked_snapshot(&self, token: u64) -> Option<MarkedSnapshot> {
        self.0.marked.take(token)
    }

    fn purge_log(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.0.run(|state| async move {
            let purged = state.purge_log(u64::MAX).await;
            purged.map_err(|error| Error::StorageUnavailable {
                reason: error.to_string(),
            })
        }))
    }
}

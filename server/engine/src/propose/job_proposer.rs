//! [`JobProposer`], through which a background job's thread proposes commands.

use std::sync::Arc;
use std::time::Duration;

use kalam_model::{ApplyResult, Command};
use kalam_segment::block_on;
use kalam_store::Snapshot;
use parking_lot::Mutex;

use super::{JobResult, PinSnapshots, Proposer};
use crate::cluster::{Cluster, Term, UserRows};
use crate::error::Error;

/// A blocking proposer for one background job. Jobs run only on the leader. A job plans its commands from what it has
/// read, so the commands are valid only in the term in which it began reading.
pub(crate) struct JobProposer {
    proposer: Arc<dyn Proposer>,
    term: Mutex<Option<Term>>,
}

impl JobProposer {
    pub fn new(proposer: Arc<dyn Proposer>) -> Self {
        let term = Mutex::new(proposer.leading_term());
        Self { proposer, term }
    }

    /// Adopts the current term for the commands that follow, and returns it. Returns `None` if this node is not the
    /// leader. Call it before reading the state from which commands are planned, and discard older plans if the term
    /// has changed.
    pub fn adopt_term(&self) -> Option<Term> {
        let term = self.proposer.leading_term();
        *self.term.lock() = term;
        term
    }

    /// Fails unless this node still leads in the adopted term. In a cluster, a majority must confirm that, because a node
    /// that was paused or cut off does not know that it has been deposed. Every Raft group then has the current definitions.
    pub fn confirm_term(&self) -> Result<(), Error> {
        let term = self.term.lock().ok_or(Error::NotLeader)?;
        if let Some(cluster) = self.cluster() {
            block_on(cluster.catch_up_with(UserRows::All, Duration::ZERO))?;
        }
        (self.proposer.leading_term() == Some(term))
            .then_some(())
            .ok_or(Error::NotLeader)
    }

    /// Returns the cluster, or `None` on a single node.
    pub fn cluster(&self) -> Option<&dyn Cluster> {
        self.proposer.cluster()
    }

    /// Proposes a command, and blocks until it is applied.
    pub fn propose_blocking(&self, command: Command) -> Result<ApplyResult, Error> {
        let mut results = self.propose_all(vec![command])?;
        Ok(results.pop().expect("each command has a result"))
    }

    /// Proposes several commands, which may share a commit, and blocks until they are applied.
    pub fn propose_all(&self, commands: Vec<Command>) -> Result<Vec<ApplyResult>, Error> {
        let results = self.propose(commands, PinSnapshots::No)?;
        Ok(results.into_iter().map(|(result, _)| result).collect())
    }

    /// Proposes several commands that change no rows, and blocks. Each result comes with a snapshot of the rows as of
    /// its command.
    pub fn propose_pinned(
        &self,
        commands: Vec<Command>,
    ) -> Result<Vec<(ApplyResult, Snapshot)>, Error> {
        let results = self.propose(commands, PinSnapshots::Yes)?.into_iter();
        let pinned =
            results.map(|(result, snapshot)| (result, snapshot.expect("snapshots were requested")));
        Ok(pinned.collect())
    }

    /// Fsyncs all commits so far, regardless of the durability setting.
    pub fn sync(&self) -> Result<(), Error> {
        self.proposer.sync()
    }

    fn propose(&self, commands: Vec<Command>, pin: PinSnapshots) -> Result<Vec<JobResult>, Error> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let term = self.term.lock().ok_or(Error::NotLeader)?;
        block_on(self.proposer.propose_as_leader(term, commands, pin))
    }
}

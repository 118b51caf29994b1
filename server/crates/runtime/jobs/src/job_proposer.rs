//! [`JobProposer`], through which a background job's thread proposes commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kalam_model::{ApplyResult, Command, GroupLayout, RaftGroup};
use kalam_segment::block_on;
use kalam_state::cluster::{Cluster, JobResult, Term, UserRows};
use kalam_state::{Error, PinSnapshots, Proposer};
use kalam_store::Snapshot;
use parking_lot::Mutex;

/// A blocking proposer for one background job. Jobs run only on the leaders of Raft groups. A job plans its commands from what it has
/// read, so the commands are valid only in the term in which it began reading.
pub(crate) struct JobProposer {
    proposer: Arc<dyn Proposer>,
    terms: Mutex<Terms>,
}

/// The groups that a node leads, with their terms. A single node leads the main group.
pub(crate) type Terms = BTreeMap<RaftGroup, Term>;

impl JobProposer {
    pub(crate) fn new(proposer: Arc<dyn Proposer>) -> Self {
        let terms = Mutex::new(leading_terms(&*proposer));
        Self { proposer, terms }
    }

    /// Adopts the current terms for the commands that follow, and returns them. Call it before reading the state from which
    /// commands are planned, and discard a group's older plans if its term has changed.
    pub(crate) fn adopt_terms(&self) -> Terms {
        let terms = leading_terms(&*self.proposer);
        self.terms.lock().clone_from(&terms);
        terms
    }

    /// Returns whether this node led the group when it adopted the terms.
    pub(crate) fn leads(&self, group: RaftGroup) -> bool {
        self.terms.lock().contains_key(&group)
    }

    /// Fails unless this node still leads the group in the adopted term. In a cluster, a majority must confirm that, because a
    /// node that was paused or cut off does not know that it has been deposed. For the main group, a cluster snapshot then has
    /// the current rows and definitions of every group.
    pub(crate) fn confirm_term(&self, group: RaftGroup) -> Result<(), Error> {
        let term = self.term_of(group)?;
        match self.cluster() {
            Some(cluster) if group.is_main() => drop(block_on(
                cluster.catch_up_with(UserRows::All, Duration::ZERO),
            )?),
            Some(cluster) => block_on(cluster.catch_up_in(group))?,
            None => {}
        }
        (leading_terms(&*self.proposer).get(&group) == Some(&term))
            .then_some(())
            .ok_or(Error::NotLeader)
    }

    pub(crate) fn layout(&self) -> GroupLayout {
        self.cluster().map(Cluster::layout).unwrap_or_default()
    }

    pub(crate) fn lost_groups(&self) -> BTreeSet<RaftGroup> {
        self.cluster().map(Cluster::lost_groups).unwrap_or_default()
    }

    /// Proposes a command to one group that this node leads, and blocks until it is applied.
    pub(crate) fn propose_in(
        &self,
        group: RaftGroup,
        command: Command,
    ) -> Result<ApplyResult, Error> {
        let Some(cluster) = self.cluster() else {
            return self.propose_blocking(command);
        };
        let mut results = block_on(cluster.propose_in(group, self.term_of(group)?, vec![command]))?;
        Ok(results.pop().expect("each command has a result").0)
    }

    /// Returns the cluster, or `None` on a single node.
    pub(crate) fn cluster(&self) -> Option<&dyn Cluster> {
        self.proposer.cluster()
    }

    /// Proposes a command, and blocks until it is applied.
    pub(crate) fn propose_blocking(&self, command: Command) -> Result<ApplyResult, Error> {
        let mut results = self.propose_all(vec![command])?;
        Ok(results.pop().expect("each command has a result"))
    }

    /// Proposes several commands, which may share a commit, and blocks until they are applied.
    pub(crate) fn propose_all(&self, commands: Vec<Command>) -> Result<Vec<ApplyResult>, Error> {
        let results = self.propose(commands, PinSnapshots::No)?;
        Ok(results.into_iter().map(|(result, _)| result).collect())
    }

    /// Proposes several commands that change no rows, and blocks. Each result comes with a snapshot of the rows as of
    /// its command.
    pub(crate) fn propose_pinned(
        &self,
        commands: Vec<Command>,
    ) -> Result<Vec<(ApplyResult, Snapshot)>, Error> {
        let results = self.propose(commands, PinSnapshots::Yes)?.into_iter();
        // A split can hand the rows to a group that this node does not lead.
        results
            .map(|(result, snapshot)| Ok((result, snapshot.ok_or(Error::NotLeader)?)))
            .collect()
    }

    /// Fsyncs all commits so far, regardless of the durability setting.
    pub(crate) fn sync(&self) -> Result<(), Error> {
        self.proposer.sync()
    }

    fn term_of(&self, group: RaftGroup) -> Result<Term, Error> {
        self.terms
            .lock()
            .get(&group)
            .copied()
            .ok_or(Error::NotLeader)
    }

    /// Proposes as the leader of the user group that owns all the commands' data, or else as the main group's leader.
    fn propose(&self, commands: Vec<Command>, pin: PinSnapshots) -> Result<Vec<JobResult>, Error> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let layout = self.layout();
        let owns_all = |group: &RaftGroup| {
            commands.iter().all(|command| {
                command.belongs_to(*group, layout) && !command.belongs_to(RaftGroup::MAIN, layout)
            })
        };
        let owner = self.terms.lock().keys().copied().find(owns_all);
        block_on(match self.cluster().zip(owner) {
            Some((cluster, group)) => cluster.propose_in(group, self.term_of(group)?, commands),
            None => self
                .proposer
                .propose_as_leader(self.term_of(RaftGroup::MAIN)?, commands, pin),
        })
    }
}

fn leading_terms(proposer: &dyn Proposer) -> Terms {
    match proposer.cluster() {
        Some(cluster) => cluster.leading_terms(),
        None => Terms::from_iter(proposer.leading_term().map(|term| (RaftGroup::MAIN, term))),
    }
}

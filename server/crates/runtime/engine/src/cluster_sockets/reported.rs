//! The leader's record of the sockets of all members, including its own. The record lasts for one term.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::MemberId;
use kalam_state::Error;
use kalam_state::cluster::{Cluster, Leader};
use kalam_state::consumers::{ConsumerRegistry, Worker};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::SocketReport;

/// The id of a topic worker, which is unique across the members of a cluster and their restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WorkerId {
    pub(crate) member: MemberId,
    pub(crate) run: u64,
    pub(crate) number: u64,
}

/// The reported sockets. It is empty unless this node leads.
#[derive(Default)]
pub(crate) struct ReportedSockets(Mutex<Option<TermState>>);

struct TermState {
    leader: Leader,
    started_at: Instant,
    /// The latest report of each member, and the time at which it arrived.
    reports: BTreeMap<MemberId, (Instant, SocketReport)>,
    /// The stand-ins that hold the workers' leases.
    workers: BTreeMap<WorkerId, Arc<Worker>>,
}

impl ReportedSockets {
    /// Forgets all workers and assignments if this node's term as leader has begun or ended. Returns this node as the
    /// leader, or `None` if it does not lead.
    pub(crate) fn adopt_term(
        &self,
        cluster: &dyn Cluster,
        consumers: &ConsumerRegistry,
    ) -> Option<Leader> {
        let mut state = self.0.lock();
        let leader = cluster
            .leader()
            .filter(|leader| leader.member == cluster.member());
        if state.as_ref().map(|state| state.leader) != leader {
            consumers.forget_assignments();
            *state = leader.map(|leader| TermState {
                leader,
                started_at: Instant::now(),
                reports: BTreeMap::new(),
                workers: BTreeMap::new(),
            });
        }
        leader
    }

    /// Returns the stand-in for a worker, which the first call creates.
    pub(crate) fn worker(
        &self,
        id: WorkerId,
        consumers: &ConsumerRegistry,
    ) -> Result<Arc<Worker>, Error> {
        let mut state = self.0.lock();
        let workers = &mut state.as_mut().ok_or(Error::NotLeader)?.workers;
        let new = || Arc::new(consumers.new_worker());
        Ok(Arc::clone(workers.entry(id).or_insert_with(new)))
    }

    /// Returns whether a CONSUME from this run of a member must stop waiting, because the member is shutting down or
    /// the worker is gone.
    pub(crate) fn must_stop_waiting(
        &self,
        member: MemberId,
        run: u64,
        worker: Option<WorkerId>,
    ) -> bool {
        self.0.lock().as_ref().is_none_or(|state| {
            let report = state.reports.get(&member);
            report.is_some_and(|(_, report)| report.run == run && report.is_stopping)
                || worker.is_some_and(|id| !state.workers.contains_key(&id))
        })
    }

    /// Records a member's report, and releases the messages of its closed workers.
    pub(crate) fn record(
        &self,
        member: MemberId,
        report: SocketReport,
        consumers: &ConsumerRegistry,
    ) {
        let is_closed = |id: &WorkerId| {
            let is_open = id.run == report.run && report.open_workers.contains(&id.number);
            id.member == member
                && (id.run, id.number) <= (report.run, report.last_worker)
                && !is_open
        };
        self.remove_workers(is_closed, consumers);
        let is_stopping = report.is_stopping;
        if let Some(state) = self.0.lock().as_mut() {
            state.reports.insert(member, (Instant::now(), report));
        }
        if is_stopping {
            consumers.wake_all();
        }
    }

    /// Removes workers. A worker's messages are released when its last CONSUME has stopped waiting.
    pub(crate) fn remove_workers(
        &self,
        is_gone: impl Fn(&WorkerId) -> bool,
        consumers: &ConsumerRegistry,
    ) {
        let removed = self.0.lock().as_mut().map_or_else(Vec::new, |state| {
            Vec::from_iter(state.workers.extract_if(.., |id, _| is_gone(id)))
        });
        if !removed.is_empty() {
            consumers.wake_all();
        }
    }

    /// Returns the time since a member's last report, or since the term began if the member has not reported.
    pub(crate) fn silence(&self, member: MemberId) -> Duration {
        self.0.lock().as_ref().map_or(Duration::ZERO, |state| {
            let report = state.reports.get(&member);
            report.map_or(state.started_at, |(at, _)| *at).elapsed()
        })
    }
}

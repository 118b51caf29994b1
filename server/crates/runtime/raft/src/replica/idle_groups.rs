//! Lets a user group do without timers and heartbeats, by using the pings between the nodes. The methods are those of a user
//! group's replica.
//!
//! While the leader's pings name the group, its followers neither start nor support an election. Raft's safety does not depend
//! on that.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::LogIdOptionExt as _;

use super::ReplicaState;
use super::serving::Serving;
use crate::environment::Environment;
use crate::transport::messages::ReplicaReport;
use crate::types::NodeId;

/// The age at which a replica requests a new read index, because the pings have not confirmed that it is up to date.
const REFRESH_AGE: Duration = Duration::from_secs(1);

/// The age of its read index at which a replica stops serving, so that only its own users are affected.
const SERVING_AGE_MAX: Duration = Duration::from_secs(10);

/// The number of pings within which a group normally elects a leader.
const ELECTION_ROUNDS: u32 = 15;

/// The state of a replica at the previous ping.
#[derive(Default)]
pub(super) struct PreviousRound {
    applied: Option<u64>,
    is_idle: bool,
    /// Whether no election could succeed, because of an outage.
    had_outage: bool,
    rounds_without_leader: u32,
}

impl PreviousRound {
    /// Returns whether the group's elections keep failing. A node's overdue replicas start their elections in turn, because too many
    /// concurrent elections delay each other's votes beyond the time limit.
    pub const fn is_overdue(&self) -> bool {
        self.rounds_without_leader > ELECTION_ROUNDS
    }
}

impl<E: Environment> ReplicaState<E> {
    /// Acts on the other nodes' last pings, and returns this replica's part of the next one.
    pub(super) fn review_pings(
        self: &Arc<Self>,
        main: &Self,
        previous: &mut PreviousRound,
        has_turn: bool,
    ) -> ReplicaReport {
        let (has_leader, is_leader) = (self.has_active_leader(), self.is_leader());
        let report = ReplicaReport {
            group: self.group,
            id: self.id,
            term: self.leader.get().map(|leader| leader.term),
            is_leading: is_leader && has_leader,
            last_index: self.log.last_index(),
            applied: self.applied.get().map(|applied| applied.index),
        };
        let is_idle = has_leader || (previous.is_overdue() && !has_turn && !is_leader);
        if is_idle != previous.is_idle {
            self.raft.runtime_config().elect(!is_idle);
        }
        if is_leader && report.applied == previous.applied && self.has_disagreeing_follower(&report)
        {
            self.spawn(|replica| async move { drop(replica.raft.trigger().heartbeat().await) });
        }
        let has_outage = main.is_lost(self.group) || main.user_groups.is_cut_off.get();
        *previous = PreviousRound {
            applied: report.applied,
            is_idle,
            had_outage: has_outage,
            rounds_without_leader: match has_leader || (previous.had_outage && !has_outage) {
                true => 0,
                false => previous.rounds_without_leader.saturating_add(1),
            },
        };
        // A node that is cut off from the main group too keeps its replicas, for reads that accept stale rows.
        let is_outdated = || {
            self.refresh_read_index(self.time_confirmed_by_pings(), REFRESH_AGE) > SERVING_AGE_MAX
                && main.confirmed_age(SERVING_AGE_MAX / 2).is_some()
        };
        if self.serving.get() == Serving::Yes && (is_outdated() || main.is_lost(self.group)) {
            tracing::warn!(
                group = self.group.0,
                "this node has lost contact with the majority of a group"
            );
            self.set_serving(Serving::No);
        }
        report
    }

    /// Returns whether the pings show that the known leader of a user group still leads.
    pub(super) fn has_active_leader(&self) -> bool {
        match self.leader.get().filter(|_| !self.group.is_main()) {
            Some(leader) if leader.member == self.member => {
                *self.handed_over.lock() != Some(leader.term) && self.hears_majority()
            }
            Some(leader) => {
                self.contacts
                    .leader(self.group, self.uptime(), self.options.leader_lease())
                    == Some(leader)
            }
            None => false,
        }
    }

    /// Returns whether this replica exchanges pings with a majority of the voters.
    pub(super) fn hears_majority(&self) -> bool {
        let echoed = self.time_of_majority(|_| true);
        echoed.is_some_and(|time| self.uptime() < time + self.options.leader_lease() * 3)
    }

    /// Returns the time since the last ping that named another replica.
    pub(super) fn ping_silence(&self, id: NodeId) -> Option<Duration> {
        self.contacts
            .report(self.group, id)
            .map(|(_, times)| self.uptime().saturating_sub(times.received_at))
    }

    pub(super) fn recent_report(&self, id: NodeId) -> Option<ReplicaReport> {
        let (report, times) = self.contacts.report(self.group, id)?;
        (self.uptime() <= times.received_at + self.options.leader_lease()).then_some(report)
    }

    /// Returns whether a replica has restarted, has missed a commit or knows a newer leader.
    fn has_disagreeing_follower(&self, own: &ReplicaReport) -> bool {
        self.read_metrics(|metrics| {
            let mut reports = metrics
                .membership_config
                .nodes()
                .filter_map(|(id, _)| self.recent_report(*id));
            reports.any(|other| {
                other.term > own.term
                    || (own.is_leading && (other.term, other.applied) != (own.term, own.applied))
            })
        })
    }

    /// Returns a time at which a majority had no entry beyond those that this replica has applied. No further entry was
    /// committed by then, so the time is as good as that of a read index.
    fn time_confirmed_by_pings(&self) -> Option<Duration> {
        // Without unapplied entries, the membership is the one that must commit the next entry.
        let applied = self
            .read_metrics(|metrics| metrics.last_applied.index())
            .filter(|applied| self.log.last_index() == Some(*applied))?;
        self.time_of_majority(|report| report.last_index <= Some(applied))
    }

    /// Returns the latest time after which a majority of every set of voters has sent a matching report. This replica counts.
    fn time_of_majority(&self, matches: impl Fn(&ReplicaReport) -> bool) -> Option<Duration> {
        let time_of = |id: &NodeId| match self.contacts.report(self.group, *id) {
            _ if *id == self.id => Some(self.uptime()),
            Some((report, times)) if matches(&report) => times.sent_after,
            _ => None,
        };
        let median = |voters: &BTreeSet<NodeId>| {
            let mut times = Vec::from_iter(voters.iter().map(time_of));
            times.sort_unstable();
            *times.get(voters.len().checked_sub(1)? / 2)?
        };
        self.read_metrics(|metrics| {
            metrics
                .membership_config
                .get_joint_config()
                .iter()
                .map(median)
                .min()?
        })
    }
}

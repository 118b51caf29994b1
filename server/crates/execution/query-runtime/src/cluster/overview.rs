//! Combines the members' records and the nodes' reports into one description of the cluster. It needs no majority, so
//! it also describes a cluster that is down.

mod fault_tolerance;

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use kalam_engine::Engine;
use kalam_engine::cluster::{Cluster, RaftRole, ReplicaStatus};
use kalam_model::member::FAULT_TOLERANT_VOTERS;
use kalam_model::{
    GroupLayout, Member, MemberId, MemberState, Placement, RaftGroup, Timestamp, clock,
};
use kalam_store::cluster_records::{CLUSTER, MEMBERS};
use kalam_store::raft_groups;
use kalam_store::system_records::EmptyKey;

use super::ask;
use super::node_ids::own_id;
use super::node_report::{DescribeNode, NodeReport};
use crate::context::server_facts::ServerFacts;
use crate::error::Error;

/// The `cluster_id` of a single node.
const STANDALONE: &str = "standalone";

/// The silence after which the leader counts a node as disconnected. It is twice the longest heartbeat interval.
const SILENCE_MAX_MS: u64 = 2_000;

/// The number of log entries that a node may lack and still count as active.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// The largest difference between two clocks that causes no warning.
const CLOCK_SKEW_MAX_MS: i64 = 1_000;

/// The nodes of a cluster as one node sees them. A single node is a cluster of one.
#[derive(Clone, Debug)]
pub struct ClusterOverview {
    pub cluster_id: String,
    pub is_cluster_mode: bool,
    /// The node that was asked.
    pub own_id: MemberId,
    /// The leader, if there is one and a majority of the voters is reachable.
    pub leader: Option<MemberId>,
    /// The highest term that any node reports.
    pub term: Option<u64>,
    pub leader_last_log_index: Option<u64>,
    /// The nodes in the order of their ids.
    pub nodes: Vec<NodeOverview>,
    /// The records of all members, including those that have left.
    pub members: Vec<Member>,
    /// The placement of each user group, as the node that was asked knows it.
    pub placements: Vec<Placement>,
}

/// One node of a [`ClusterOverview`].
#[derive(Clone, Debug)]
pub struct NodeOverview {
    pub id: MemberId,
    pub role: RaftRole,
    pub status: NodeStatus,
    pub rpc_address: Option<String>,
    pub api_address: String,
    pub zone: Option<String>,
    pub is_voter: bool,
    /// Whether the node has left, but is still in the Raft membership.
    pub is_leaving: bool,
    /// The number of entries by which the node is behind the leader.
    pub lag: Option<u64>,
    /// The least by which the node's clock is ahead of that of the node that was asked.
    pub clock_offset_ms: Option<i64>,
    /// The node's own report, or `None` if it did not respond.
    pub report: Option<NodeReport>,
}

/// The availability of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeStatus {
    Active,
    Offline,
    /// The node has an id, but is not in the Raft membership yet.
    Joining,
    CatchingUp,
    /// Either the leader or the node that was asked can reach the node, but not both.
    Unknown,
}

impl NodeStatus {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Offline => "offline",
            Self::Joining => "joining",
            Self::CatchingUp => "catching_up",
            Self::Unknown => "unknown",
        }
    }
}

/// The report and the clock offset of each node that responded.
type Reports = BTreeMap<MemberId, (NodeReport, i64)>;

/// Returns the id of this node's cluster.
pub(crate) fn cluster_id(engine: &Engine) -> Result<String, Error> {
    let record = CLUSTER.get(&engine.snapshot(), &EmptyKey)?;
    let record = record.filter(|_| engine.cluster().is_some());
    Ok(record.map_or_else(|| STANDALONE.to_owned(), |record| record.id.to_string()))
}

impl ClusterOverview {
    /// Asks every node for its report.
    pub async fn gather(engine: &Engine, facts: &ServerFacts) -> Result<Self, Error> {
        let (own_id, cluster_id) = (own_id(engine), cluster_id(engine)?);
        let Some(cluster) = engine.cluster() else {
            return Ok(Self::of_single_node(engine, facts));
        };
        let mut others = cluster.replicas();
        others.remove(&own_id);
        let responses = join_all(others.into_iter().map(|id| report_of(cluster, id))).await;
        let mut reports: Reports = responses.into_iter().flatten().collect();
        reports.insert(own_id, (NodeReport::new(engine, facts), 0));
        let members = MEMBERS.all(&engine.snapshot())?;
        let placements = raft_groups::placements(&engine.snapshot())?;
        Ok(Self::combine(
            cluster_id, own_id, members, placements, &reports,
        ))
    }

    /// Returns `healthy`, `degraded` if a member, a link, a disk or a user group needs attention, or `unhealthy` if there is no leader.
    #[must_use]
    pub fn health(&self) -> &'static str {
        let is_fine = |node: &NodeOverview| {
            matches!(node.status, NodeStatus::Active | NodeStatus::Joining) && !node.is_leaving
        };
        match self.leader {
            None => "unhealthy",
            Some(_) if self.is_disk_full() || self.groups_without_majority().next().is_some() => {
                "degraded"
            }
            Some(_) if self.nodes.iter().all(is_fine) && self.broken_links().is_empty() => {
                "healthy"
            }
            Some(_) => "degraded",
        }
    }

    /// Returns whether a group has a leader, or enough running replicas to elect one at any step of a move.
    #[must_use]
    pub fn has_majority(&self, placement: &Placement) -> bool {
        let is_running = |id: &&MemberId| {
            self.nodes
                .iter()
                .any(|node| node.id == **id && node.replica_in(placement.group).is_some())
        };
        let is_majority = |voters: &BTreeSet<MemberId>| {
            voters.iter().filter(is_running).count() > voters.len() / 2
        };
        self.leader_of(placement).is_some()
            || (is_majority(&placement.voters) && is_majority(&placement.target))
    }

    fn groups_without_majority(&self) -> impl Iterator<Item = RaftGroup> {
        let lost = self
            .placements
            .iter()
            .filter(|placement| !self.has_majority(placement));
        lost.map(|placement| placement.group)
    }

    /// Returns the pairs of nodes that reach each other only through other nodes, each with the lower id first.
    fn broken_links(&self) -> BTreeSet<(MemberId, MemberId)> {
        let mut links = BTreeSet::new();
        for node in &self.nodes {
            let others = node
                .report
                .iter()
                .flat_map(|report| &report.proxied_members);
            links.extend(others.map(|&other| (node.id.min(other), node.id.max(other))));
        }
        links
    }

    fn is_disk_full(&self) -> bool {
        self.nodes
            .iter()
            .filter_map(|node| node.report.as_ref())
            .any(|report| report.is_disk_full)
    }

    /// Returns the layout that the placements belong to.
    #[must_use]
    pub fn layout(&self) -> GroupLayout {
        GroupLayout::split_into(self.placements.len() as u16).unwrap_or_default()
    }

    /// Returns the node that reports leading a group, if a majority of its voters has responded.
    #[must_use]
    pub fn leader_of(&self, placement: &Placement) -> Option<MemberId> {
        let replicas = || {
            self.nodes
                .iter()
                .filter_map(|node| Some((node.id, node.replica_in(placement.group)?)))
        };
        let (leader, status) = replicas()
            .filter(|(_, status)| status.role == RaftRole::Leader)
            .max_by_key(|(_, status)| status.term)?;
        (replicas()
            .filter(|(id, _)| status.voters.contains(id))
            .count()
            > status.voters.len() / 2)
            .then_some(leader)
    }

    /// Returns the number of Raft groups that a node leads.
    #[must_use]
    pub fn groups_led_by(&self, node: &NodeOverview) -> usize {
        let led = self
            .placements
            .iter()
            .filter(|placement| self.leader_of(placement) == Some(node.id));
        usize::from(self.leader == Some(node.id)) + led.count()
    }

    /// Returns the problems that the nodes' statuses do not show.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let leaving = self
            .nodes
            .iter()
            .filter(|node| node.is_leaving && node.is_voter);
        let mut warnings = Vec::from_iter(leaving.map(|node| {
            format!(
                "node {} has left, but remains a voter until it is replaced",
                node.id
            )
        }));
        let unavailable = self
            .placements
            .iter()
            .filter(|placement| self.leader.is_some() && self.leader_of(placement).is_none());
        warnings.extend(unavailable.map(|placement| {
            format!(
                "group {} has no leader, so the rows of its users are unavailable",
                placement.group.0
            )
        }));
        warnings.extend(self.broken_links().into_iter().map(|(first, second)| {
            format!("nodes {first} and {second} reach each other only through other nodes")
        }));
        warnings.extend(self.zone_warnings());
        warnings.extend(self.replica_warnings());
        if self.is_disk_full() {
            warnings.push("writes are rejected, because a disk is full".to_owned());
        }
        let clocks = self.nodes.iter();
        let clocks = clocks.filter_map(|node| Some((node.clock_offset_ms?, node.id)));
        if let Some(((low, behind), (high, ahead))) = clocks.clone().min().zip(clocks.max())
            && high - low > CLOCK_SKEW_MAX_MS
        {
            warnings.push(format!(
                "the clock of node {ahead} is {} ms ahead of the clock of node {behind}",
                high - low
            ));
        }
        warnings
    }

    fn of_single_node(engine: &Engine, facts: &ServerFacts) -> Self {
        let id = own_id(engine);
        Self {
            cluster_id: STANDALONE.to_owned(),
            is_cluster_mode: false,
            own_id: id,
            leader: Some(id),
            term: None,
            leader_last_log_index: None,
            members: Vec::new(),
            placements: Vec::new(),
            nodes: vec![NodeOverview {
                id,
                role: RaftRole::Leader,
                status: NodeStatus::Active,
                rpc_address: None,
                api_address: facts.url.clone(),
                zone: None,
                is_voter: true,
                is_leaving: false,
                lag: Some(0),
                clock_offset_ms: Some(0),
                report: Some(NodeReport::new(engine, facts)),
            }],
        }
    }

    fn combine(
        cluster_id: String,
        own_id: MemberId,
        members: Vec<Member>,
        placements: Vec<Placement>,
        reports: &Reports,
    ) -> Self {
        // The membership and the leader come from the leader if it responded, and else from the most advanced node.
        let statuses = reports
            .values()
            .filter_map(|(report, _)| report.replica.as_ref());
        let newest = statuses
            .max_by_key(|status| {
                (
                    status.term,
                    status.role == RaftRole::Leader,
                    status.leader.is_some(),
                    status.applied,
                )
            })
            .expect("this node's own report has a Raft state");
        let reachable = newest.voters.iter();
        let reachable = reachable.filter(|id| reports.contains_key(*id) || is_heard(newest, **id));
        let has_majority = reachable.count() > newest.voters.len() / 2;
        let mut overview = Self {
            cluster_id,
            is_cluster_mode: true,
            own_id,
            leader: newest.leader.filter(|_| has_majority),
            term: Some(newest.term.0),
            leader_last_log_index: newest
                .last_log_index
                .filter(|_| has_majority && newest.role == RaftRole::Leader),
            nodes: Vec::new(),
            members: members.clone(),
            placements,
        };
        let joined = BTreeSet::from_iter(
            members
                .iter()
                .filter(|member| member.is_joined())
                .map(|member| member.id),
        );
        let nodes = members.into_iter();
        overview.nodes = nodes
            .filter_map(|member| overview.describe(member, &joined, newest, reports))
            .collect();
        overview
    }

    /// Returns whether a user group without this node has too few voters. Until it has them, the node does not protect against
    /// the loss of another.
    fn is_needed_by_user_group(&self, node: MemberId, joined: &BTreeSet<MemberId>) -> bool {
        self.placements.iter().any(|placement| {
            !placement.voters.contains(&node)
                && placement.voters.intersection(joined).count() < FAULT_TOLERANT_VOTERS
        })
    }

    /// Returns whether a replica that a node should have is missing, is far behind, or is no voter yet.
    fn lags_in_user_group(&self, node: MemberId, report: &NodeReport, reports: &Reports) -> bool {
        self.placements
            .iter()
            .filter(|placement| placement.target.contains(&node))
            .any(|placement| {
                let applied =
                    |report: &NodeReport| report.user_groups.get(&placement.group)?.applied;
                let newest = reports
                    .values()
                    .filter_map(|(other, _)| applied(other))
                    .max();
                !placement.voters.contains(&node)
                    || applied(report).map(|index| index + LAG_ENTRIES_MAX) < newest
            })
    }

    /// Returns the description of a member, or `None` if it has been removed.
    fn describe(
        &self,
        member: Member,
        joined: &BTreeSet<MemberId>,
        newest: &ReplicaStatus,
        reports: &Reports,
    ) -> Option<NodeOverview> {
        let (id, has_left) = (member.id, member.state == MemberState::Left);
        let is_voter = newest.voters.contains(&id);
        let is_replica = is_voter || newest.learners.contains(&id);
        if has_left && !is_replica {
            return None;
        }
        let (report, clock_offset_ms) = reports.get(&id).cloned().unzip();
        let replica = report.as_ref().and_then(|report| report.replica.as_ref());
        let position = match replica {
            Some(replica) => Some(replica.applied.unwrap_or_default()),
            None => newest
                .followers
                .get(&id)
                .and_then(|progress| progress.matched),
        };
        let lag = self.leader_last_log_index.zip(position);
        let lag = lag.map(|(last, position)| last.saturating_sub(position));
        let is_leader = self.leader == Some(id);
        let is_cut_off =
            self.leader_last_log_index.is_some() && !is_leader && !is_heard(newest, id);
        let status = match replica {
            _ if !is_replica => NodeStatus::Joining,
            None if !is_leader && !is_heard(newest, id) => NodeStatus::Offline,
            Some(_) if is_cut_off => NodeStatus::Unknown,
            _ if !is_leader && lag > Some(LAG_ENTRIES_MAX) => NodeStatus::CatchingUp,
            None => NodeStatus::Unknown,
            Some(_)
                if report
                    .as_ref()
                    .is_some_and(|report| self.lags_in_user_group(id, report, reports)) =>
            {
                NodeStatus::CatchingUp
            }
            Some(_) => NodeStatus::Active,
        };
        let role = match replica.map(|replica| replica.role) {
            _ if is_leader => RaftRole::Leader,
            _ if !is_voter => RaftRole::Learner,
            // A leader without a majority has to win another election.
            Some(RaftRole::Leader | RaftRole::Candidate) => RaftRole::Candidate,
            _ => RaftRole::Follower,
        };
        let is_pending =
            newest.pending_voters.contains(&id) || self.is_needed_by_user_group(id, joined);
        Some(NodeOverview {
            id,
            role,
            status,
            rpc_address: Some(member.address),
            api_address: member.api_address,
            zone: Some(member.settings.zone).filter(|zone| !zone.is_empty()),
            is_voter: is_voter && (has_left || !is_pending),
            is_leaving: has_left,
            lag,
            clock_offset_ms,
            report,
        })
    }
}

impl NodeOverview {
    /// Returns the Raft state that the node has reported.
    #[must_use]
    pub fn replica(&self) -> Option<&ReplicaStatus> {
        self.report.as_ref()?.replica.as_ref()
    }

    /// Returns the Raft state that the node has reported for a user group.
    #[must_use]
    pub fn replica_in(&self, group: RaftGroup) -> Option<&ReplicaStatus> {
        self.report.as_ref()?.user_groups.get(&group)
    }
}

/// Returns whether `status` is that of a leader that has recently heard from the node.
fn is_heard(status: &ReplicaStatus, node: MemberId) -> bool {
    let progress = status.followers.get(&node);
    progress
        .and_then(|progress| progress.silence_ms)
        .is_some_and(|ms| ms <= SILENCE_MAX_MS)
}

async fn report_of(cluster: &dyn Cluster, node: MemberId) -> Option<(MemberId, (NodeReport, i64))> {
    let sent = clock::system_time();
    let report = ask(cluster, node, &DescribeNode {}).await?;
    let offset_ms = clock_offset_ms(sent, report.now, clock::system_time());
    Some((node, (report, offset_ms)))
}

/// Returns the distance of a remote time from the local interval in which it was read, so that a slow response does not
/// look like a wrong clock.
fn clock_offset_ms(sent: Timestamp, remote: Timestamp, received: Timestamp) -> i64 {
    (remote.0 - remote.max(sent).min(received).0) / 1_000
}

#[cfg(test)]
mod tests;

//! The report in which a node describes itself to the other nodes.

use std::collections::{BTreeMap, BTreeSet};

use kalam_engine::cluster::{Call, ReplicaStatus};
use kalam_engine::{Engine, outdated_tables};
use kalam_model::{MemberId, RaftGroup, TableId, Timestamp, clock};
use serde::{Deserialize, Serialize};

use crate::context::server_facts::ServerFacts;

/// A request for a [`NodeReport`].
#[derive(Serialize, Deserialize)]
pub(crate) struct DescribeNode {}

impl Call for DescribeNode {
    const NAME: &'static str = "describe_node";

    type Response = NodeReport;
}

/// The state of one node's process.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeReport {
    /// The Raft state in the main group, or `None` on a single node.
    pub replica: Option<ReplicaStatus>,
    pub user_groups: BTreeMap<RaftGroup, ReplicaStatus>,
    /// The time on the node's system clock.
    pub now: Timestamp,
    pub hostname: Option<String>,
    pub version: String,
    pub uptime_seconds: u64,
    pub machine_memory_bytes: Option<u64>,
    pub process_memory_bytes: Option<u64>,
    pub cpu_percent: Option<f64>,
    /// Whether the node rejects writes, because its disk or that of another voter is full.
    pub is_disk_full: bool,
    /// For each user group that is behind on this node, the tables whose definition changes it has not applied.
    pub outdated_tables: BTreeMap<RaftGroup, Vec<TableId>>,
    /// The members that the node reaches only through other nodes.
    pub proxied_members: BTreeSet<MemberId>,
}

impl NodeReport {
    pub fn new(engine: &Engine, facts: &ServerFacts) -> Self {
        let now = Timestamp::now();
        let mut samples = facts
            .metrics
            .map(|_, sample| (sample.memory_bytes, sample.cpu_percent));
        let (process_memory_bytes, cpu_percent) = samples.pop().unwrap_or_default();
        let user_groups = engine
            .cluster()
            .map(|cluster| cluster.user_group_statuses())
            .unwrap_or_default();
        let snapshot = engine.store().snapshot();
        let outdated = user_groups.keys().filter_map(|&group| {
            let tables = outdated_tables(&snapshot, group).ok()?;
            (!tables.is_empty()).then_some((group, tables))
        });
        let outdated_tables = outdated.collect();
        Self {
            replica: engine.cluster().map(|cluster| cluster.status()),
            user_groups,
            now: clock::system_time(),
            hostname: facts.hostname.clone(),
            version: facts.version.clone(),
            uptime_seconds: now.unix_ms().saturating_sub(facts.started_at.unix_ms()) / 1_000,
            machine_memory_bytes: facts.machine_memory_bytes,
            process_memory_bytes,
            cpu_percent,
            is_disk_full: engine.is_disk_full(),
            outdated_tables,
            proxied_members: engine
                .cluster()
                .map(|cluster| cluster.proxied_members())
                .unwrap_or_default(),
        }
    }
}

//! Warns if a cluster tolerates fewer failures than `cluster.zone` and `cluster.replicas` suggest.

use std::collections::{BTreeMap, BTreeSet};

use kalam_model::MemberId;
use kalam_model::member::{FAULT_TOLERANT_VOTERS, requested_replicas};

use super::{ClusterOverview, NodeStatus};

impl ClusterOverview {
    /// Names each zone without which a Raft group has no majority, unless all nodes are in one zone.
    pub(super) fn zone_warnings(&self) -> Vec<String> {
        let mut zones = BTreeMap::<Option<&str>, BTreeSet<MemberId>>::new();
        for node in &self.nodes {
            if node.status != NodeStatus::Joining {
                zones
                    .entry(node.zone.as_deref())
                    .or_default()
                    .insert(node.id);
            }
        }
        if zones.len() < 2 {
            return Vec::new();
        }
        let main_voters = self.nodes.iter().filter(|node| node.is_voter);
        let main_voters = BTreeSet::from_iter(main_voters.map(|node| node.id));
        let mut warnings = Vec::new();
        for (zone, nodes) in zones {
            let needs_zone =
                |voters: &BTreeSet<MemberId>| voters.difference(&nodes).count() <= voters.len() / 2;
            let groups = self
                .placements
                .iter()
                .filter(|placement| needs_zone(&placement.voters));
            let stopped = match groups.count() {
                _ if needs_zone(&main_voters) => "the cluster".to_owned(),
                0 => continue,
                count => format!("{count} user group(s)"),
            };
            let lost = match zone {
                Some(zone) => format!("zone `{zone}`"),
                None => "the nodes without a zone".to_owned(),
            };
            warnings.push(format!("the loss of {lost} would stop {stopped}"));
        }
        warnings
    }

    /// Warns if five replicas are requested, but a group has fewer or the request depends on particular nodes.
    pub(super) fn replica_warnings(&self) -> Vec<String> {
        let (requested, mut warnings) = (requested_replicas(&self.members), Vec::new());
        let small = self
            .placements
            .iter()
            .filter(|placement| placement.voters.len() < requested)
            .count();
        if small > 0 && requested > FAULT_TOLERANT_VOTERS {
            warnings.push(format!(
                "{small} user group(s) have fewer than {requested} replicas"
            ));
        }
        if self
            .members
            .iter()
            .any(|member| member.is_joined() && member.settings.replicas < requested)
        {
            warnings.push(format!(
                "only some nodes have `cluster.replicas = {requested}`, so removing them would reduce the replicas"
            ));
        }
        warnings
    }
}

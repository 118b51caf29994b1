//! Finds the nodes that have been silent for so long that other nodes take over their votes and their user groups.
//!
//! Only the main group's leader knows them, and a new leader starts counting again. A dead node stays a member, so it can return.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kalam_model::MemberId;

use super::ReplicaState;
use crate::environment::{Environment, sleep};

/// The interval of the checks. Silence is counted in checks, so that a pause of this node does not count.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl<E: Environment> ReplicaState<E> {
    /// Runs on the main group's leader, until it is dropped at the end of the term.
    pub(super) async fn detect_dead_nodes(&self) {
        let Some(silence_max) = self.options.replace_after else {
            return;
        };
        self.dead_nodes.lock().clear();
        let mut silences = BTreeMap::<MemberId, Duration>::new();
        loop {
            sleep::<E>(CHECK_INTERVAL).await;
            let mut status = self.status();
            status
                .followers
                .retain(|_, progress| !self.is_responsive(progress));
            let silent = BTreeSet::from_iter(status.followers.into_keys());
            silences.retain(|node, _| silent.contains(node));
            // An outage does not count. Otherwise, the first nodes to return would get the groups of all others.
            if status.voters.difference(&silent).count() > status.voters.len() / 2 {
                for node in silent {
                    *silences.entry(node).or_default() += CHECK_INTERVAL;
                }
            }
            let dead = silences
                .iter()
                .filter(|(_, silence)| **silence > silence_max);
            let dead = BTreeSet::from_iter(dead.map(|(node, _)| *node));
            let mut known = self.dead_nodes.lock();
            for node in dead.difference(&known) {
                tracing::warn!(
                    node = node.0,
                    "a node counts as dead, so other nodes replace it where they can"
                );
            }
            *known = dead;
        }
    }
}

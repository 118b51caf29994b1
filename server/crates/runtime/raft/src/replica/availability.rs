//! Finds out from the pings which user groups have lost replicas, and whether this node is fit to lead any.

use std::sync::Arc;
use std::time::Duration;

use kalam_model::member::FAULT_TOLERANT_VOTERS;
use kalam_model::{MemberId, RaftGroup};
use kalam_state::cluster::Availability;

use super::ReplicaState;
use crate::environment::{Environment, sleep};

/// How long a group lacks a majority before nothing waits for it. A request that began earlier then has time to finish.
const LOST_AFTER: Duration = Duration::from_secs(2);

/// The age of its main group's read index at which a node hands over its user groups. It exceeds the time to find a proxy.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);

const HANDOVER_INTERVAL: Duration = Duration::from_millis(500);

/// The methods of the main group's replica.
impl<E: Environment> ReplicaState<E> {
    /// Publishes the availability of each user group. Call it once per ping. The time without a majority is counted in those rounds, so
    /// that a pause or an isolation of this node does not count.
    pub(super) fn review_availability(&self, rounds_without_majority: &mut Vec<u32>) {
        self.refresh_read_index(None, CUT_OFF_AFTER / 2);
        self.user_groups
            .is_cut_off
            .set(self.confirmed_age(CUT_OFF_AFTER).is_none());

        let mut running = self
            .contacts
            .current_replicas(self.uptime(), self.options.leader_lease());
        running.insert(
            self.member,
            self.user_groups.replicas.read().keys().copied().collect(),
        );
        let is_isolated = self.joint_voters().iter().any(|voters| {
            voters
                .iter()
                .filter(|voter| running.contains_key(voter))
                .count()
                <= voters.len() / 2
        });
        let placements = self.shared.placements.get();
        rounds_without_majority.resize(placements.len(), 0);
        let availability =
            placements
                .iter()
                .zip(rounds_without_majority)
                .map(|(placement, rounds)| {
                    let is_running = |voter: &&MemberId| {
                        running
                            .get(voter)
                            .is_some_and(|groups| groups.binary_search(&placement.group).is_ok())
                    };
                    let count = placement.voters.iter().filter(is_running).count();
                    let lacks_majority = count <= placement.voters.len() / 2
                        && !is_isolated
                        && !self.has_working_leader(placement.group);
                    *rounds = if lacks_majority {
                        rounds.saturating_add(1)
                    } else {
                        0
                    };
                    if self.options.heartbeat() * *rounds >= LOST_AFTER {
                        Availability::Lost
                    } else if count < placement.voters.len().max(FAULT_TOLERANT_VOTERS) {
                        Availability::UnderReplicated
                    } else {
                        Availability::Replicated
                    }
                });
        let (availability, previous) = (
            Arc::<[_]>::from_iter(availability),
            self.user_groups.availability.get(),
        );
        for (placement, (now, before)) in placements
            .iter()
            .zip(availability.iter().zip(previous.iter()))
        {
            match (*now == Availability::Lost, *before == Availability::Lost) {
                (true, false) => {
                    tracing::error!(group = placement.group.0, "a group has lost its majority")
                }
                (false, true) => {
                    tracing::info!(group = placement.group.0, "a group has a majority again")
                }
                _ => {}
            }
        }
        self.user_groups.availability.set(availability);
    }

    /// Returns whether a node leads a group, and hears from its majority.
    fn has_working_leader(&self, group: RaftGroup) -> bool {
        let other = self
            .contacts
            .leader(group, self.uptime(), self.options.leader_lease());
        other.is_some()
            || self
                .user_groups
                .replicas
                .read()
                .get(&group)
                .is_some_and(|replica| replica.has_active_leader())
    }

    pub(super) fn is_lost(&self, group: RaftGroup) -> bool {
        is_lost(&self.user_groups.availability.get(), group)
    }

    /// Waits until [`is_lost`](Self::is_lost) returns `expected`.
    pub(super) async fn wait_for_loss(&self, group: RaftGroup, expected: bool) {
        self.user_groups
            .availability
            .wait_until(|availability| is_lost(availability, group) == expected)
            .await;
    }

    /// Hands over a user group whenever this node is cut off from the main group, because its leader must relay between the two (I21).
    /// Runs until it is dropped at the end of the term.
    pub(super) async fn hand_over_while_cut_off(&self, replica: &Self) {
        loop {
            self.user_groups
                .is_cut_off
                .wait_until(|is_cut_off| *is_cut_off)
                .await;
            let mut others = replica.other_peers().into_iter();
            if others.any(|peer| {
                replica.recent_report(peer.id).is_some()
                    && !self.contacts.declines_leadership(peer.member)
            }) {
                // A transfer that fails is repeated.
                let _ = replica.transfer_leadership(None).await;
            }
            sleep::<E>(HANDOVER_INTERVAL).await;
        }
    }
}

fn is_lost(availability: &[Availability], group: RaftGroup) -> bool {
    usize::from(group.0)
        .checked_sub(1)
        .and_then(|index| availability.get(index))
        == Some(&Availability::Lost)
}

//! Moves user groups between nodes. The main group's leader records the planned placements, and each user group's leader changes
//! its membership to match (I22).
//!
//! A move adds a learner, waits for its snapshot and for the files, changes the voters, and records that. The old replica then
//! deletes itself, and is removed from the membership last.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kalam_model::{MemberCommand, MemberId, Placement, PlacementChange};
use kalam_store::cluster_records::MEMBERS;
use openraft::{BasicNode, ChangeMembers};

use super::ReplicaState;
use super::change_membership::{CHECK_INTERVAL, FILES_CHECK_INTERVAL, STEP_WAIT_MAX};
use super::placement_plan::{Nodes, next_changes};
use crate::environment::InjectedBug;
use crate::environment::{Environment, sleep, timeout};
use crate::types::{NodeId, member_id, replica_id};

/// How often the placements are compared with the members, unless a move finishes earlier.
const PLAN_INTERVAL: Duration = Duration::from_secs(1);

/// The next action of a user group's leader.
#[derive(PartialEq)]
enum MoveStep {
    AddLearner(NodeId),
    SetVoters(BTreeSet<NodeId>),
    FinishMove {
        revision: u32,
    },
    RemoveLearner(NodeId),
    HandOver(MemberId),
    /// Another node must catch up or stop its replica first.
    Wait,
}

impl<E: Environment> ReplicaState<E> {
    /// Runs on the main group's leader, until it is dropped at the end of the term.
    pub(super) async fn place_user_groups(self: &Arc<Self>) {
        loop {
            let placements = self
                .shared
                .placements
                .wait_until(|placements| !placements.is_empty())
                .await;
            if let (Ok(members), [main_voters]) = (
                MEMBERS.all(&self.store.snapshot()),
                &self.joint_voters()[..],
            ) {
                let dead = self.dead_nodes.lock().clone();
                let nodes = Nodes::new(&members, main_voters.clone(), self.ready_nodes(), dead);
                // A change that fails is planned again.
                join_all(
                    next_changes(&placements, &nodes)
                        .into_iter()
                        .map(|command| self.propose_member_command(command)),
                )
                .await;
            }
            timeout::<E, _>(
                PLAN_INTERVAL,
                self.shared
                    .placements
                    .wait_until(|other| *other != placements),
            )
            .await;
        }
    }

    /// Runs on a user group's leader, until it is dropped at the end of the term.
    pub(super) async fn follow_placement(self: &Arc<Self>, main: &Arc<Self>) {
        loop {
            let placements = self.shared.placements.get();
            let step = self.next_move_step();
            let voters = match &step {
                Some(MoveStep::SetVoters(voters)) if self.joint_voters().len() == 1 => {
                    Some(voters.iter().copied().map(member_id).collect())
                }
                _ => None,
            };
            if let Err(reason) = self.prepare_voters(main, voters).await {
                tracing::debug!(group = self.group.0, reason, "a move waits for files");
                sleep::<E>(FILES_CHECK_INTERVAL).await;
                continue;
            }
            match step {
                None => drop(
                    self.shared
                        .placements
                        .wait_until(|other| *other != placements)
                        .await,
                ),
                Some(MoveStep::Wait) => sleep::<E>(CHECK_INTERVAL).await,
                Some(step) => {
                    if let Some(Err(error)) =
                        timeout::<E, _>(STEP_WAIT_MAX, self.take_move_step(main, step)).await
                    {
                        tracing::debug!(group = self.group.0, %error, "a step of a move failed and will be retried");
                        sleep::<E>(CHECK_INTERVAL).await;
                    }
                }
            }
        }
    }

    fn next_move_step(&self) -> Option<MoveStep> {
        let placements = self.shared.placements.get();
        let placement = placements
            .iter()
            .find(|placement| placement.group == self.group && placement.revision > 0)?;
        let (membership, is_committed) = self.read_metrics(|metrics| {
            (
                Arc::clone(&metrics.membership_config),
                metrics.membership_config.log_id() == metrics.committed_membership_config.log_id(),
            )
        });
        let voters = match &membership.get_joint_config()[..] {
            _ if !is_committed => return Some(MoveStep::Wait),
            [voters] => voters,
            joint => return joint.last().cloned().map(MoveStep::SetVoters),
        };
        if placement.is_moving() && self.environment.injects(InjectedBug::MoveFinishedEarly) {
            return Some(MoveStep::FinishMove {
                revision: placement.revision,
            });
        }
        let placed = BTreeSet::from_iter(
            placement
                .replicas
                .iter()
                .map(|(member, generation)| replica_id(*member, *generation)),
        );
        if let Some(old) = membership
            .membership()
            .non_write_voter_ids()
            .find(|id| !placed.contains(id))
        {
            return Some(if self.recent_report(old).is_some() {
                MoveStep::Wait
            } else {
                MoveStep::RemoveLearner(old)
            });
        }
        let target = BTreeSet::from_iter(
            placed
                .into_iter()
                .filter(|id| placement.target.contains(&member_id(*id))),
        );
        if let Some(new) = target.iter().find(|id| membership.get_node(id).is_none()) {
            return Some(MoveStep::AddLearner(*new));
        }
        self.step_with_all_replicas(placement, voters, target)
    }

    /// Plans the rest of a move, once every target node is a voter or a learner.
    fn step_with_all_replicas(
        &self,
        placement: &Placement,
        voters: &BTreeSet<NodeId>,
        target: BTreeSet<NodeId>,
    ) -> Option<MoveStep> {
        let mut ready = &self.ready_nodes() & &placement.target;
        ready.retain(|member| !self.contacts.declines_leadership(*member));
        let is_ready = |id: &NodeId| ready.contains(&member_id(*id));
        let mut successors = Vec::from_iter(voters.iter().copied().filter(is_ready).map(member_id));
        successors.sort_by_key(|member| self.clocks.is_wrong(*member));
        // A leader that is not a voter must hand over to finish the move, whatever the clocks.
        successors.retain(|member| !self.clocks.is_wrong(*member) || !voters.contains(&self.id));
        let preferred = placement
            .preferred_leader
            .filter(|leader| successors.contains(leader));
        let is_leaving = !target.contains(&self.id);
        let successor = preferred.or(successors.first().copied().filter(|_| is_leaving));
        if let Some(successor) = successor.filter(|successor| *successor != self.member) {
            return Some(MoveStep::HandOver(successor));
        }
        if *voters != target {
            let is_safe = target.difference(voters).all(is_ready) && ready.len() > target.len() / 2;
            return Some(if is_safe {
                MoveStep::SetVoters(target)
            } else {
                MoveStep::Wait
            });
        }
        if placement.is_moving() && !is_leaving {
            return Some(MoveStep::FinishMove {
                revision: placement.revision,
            });
        }
        (placement.preferred_leader != Some(self.member)).then_some(MoveStep::Wait)
    }

    async fn take_move_step(self: &Arc<Self>, main: &Arc<Self>, step: MoveStep) -> io::Result<()> {
        // A deposed leader, or one with an old placement, could make a voter of a replica that is being deleted.
        main.catch_up(Duration::ZERO)
            .await
            .map_err(io::Error::other)?;
        self.read_index()
            .await
            .ok_or_else(|| io::Error::other("no majority has confirmed the leader"))?;
        if self.next_move_step().as_ref() != Some(&step) {
            return Ok(());
        }
        let change = match step {
            MoveStep::AddLearner(id) => {
                let peer = main.peer(member_id(id)).ok_or(io::ErrorKind::NotFound)?;
                ChangeMembers::AddNodes([(id, BasicNode::new(peer.address))].into())
            }
            MoveStep::SetVoters(voters) => ChangeMembers::ReplaceAllVoters(voters),
            MoveStep::RemoveLearner(id) => ChangeMembers::RemoveNodes([id].into()),
            MoveStep::FinishMove { revision } => {
                main.propose_member_command(MemberCommand::Place {
                    group: self.group,
                    revision,
                    change: PlacementChange::FinishMove,
                })
                .await?;
                let nodes = Vec::from_iter(self.status().voters.iter().map(|id| id.0));
                tracing::info!(group = self.group.0, ?nodes, "moved a group");
                return Ok(());
            }
            MoveStep::HandOver(to) => {
                return self
                    .transfer_leadership(Some(to))
                    .await
                    .map(drop)
                    .map_err(io::Error::other);
            }
            MoveStep::Wait => return Ok(()),
        };
        self.raft
            .change_membership(change, true)
            .await
            .map(drop)
            .map_err(io::Error::other)
    }
}

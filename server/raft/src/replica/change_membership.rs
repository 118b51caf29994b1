//! The leader's loop that changes the Raft membership, one step of `membership_plan` at a time.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kalam_engine::cluster::FollowerProgress;
use kalam_model::{Command, MemberId, MetaCommand};
use kalam_store::cluster_records::{CLUSTER, MEMBERS};
use kalam_store::system_records::EmptyKey;
use openraft::{BasicNode, ChangeMembers};

use super::ReplicaState;
use super::membership_plan::{ClusterView, Step};
use crate::environment::{Environment, sleep, timeout};
use crate::types::{member_id, node_id};

/// How often the leader compares the membership with the members' records.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How often the leader checks whether the planned voters have the segment files.
const FILES_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which an unfinished step is planned again.
const STEP_WAIT_MAX: Duration = Duration::from_secs(5);

/// The number of entries that a node may lack and still count as caught up.
const LAG_ENTRIES_MAX: u64 = 256;

impl<E: Environment> ReplicaState<E> {
    /// Runs until it is dropped at the end of the term.
    pub(super) async fn reconcile_membership(self: &Arc<Self>) {
        let mut last_obstacle = None;
        loop {
            let obstacle = self.prepare_voters(self.planned_voters()).await.err();
            if let Some(reason) = &obstacle {
                if obstacle != last_obstacle {
                    tracing::info!(
                        reason,
                        "the voters change once a majority of them has every file"
                    );
                }
                last_obstacle = obstacle;
                sleep::<E>(FILES_CHECK_INTERVAL).await;
                continue;
            }
            last_obstacle = None;
            match timeout::<E, _>(STEP_WAIT_MAX, self.take_membership_step()).await {
                Some(Ok(true)) => continue,
                Some(Ok(false)) | None => {}
                Some(Err(error)) => {
                    tracing::debug!(%error, "a membership change failed and will be retried")
                }
            }
            sleep::<E>(CHECK_INTERVAL).await;
        }
    }

    /// Returns the new voters if the next step starts a change of the voters.
    fn planned_voters(&self) -> Option<BTreeSet<MemberId>> {
        let view = self.cluster_view().ok()?;
        match view.next_step()? {
            Step::SetVoters(voters) if view.voters.len() == 1 => Some(voters),
            _ => None,
        }
    }

    /// Takes the next step. Returns false if there is none.
    async fn take_membership_step(self: &Arc<Self>) -> io::Result<bool> {
        let Some(step) = self.cluster_view()?.next_step() else {
            return Ok(false);
        };
        let change = match &step {
            Step::AddLearner { id, address } => {
                ChangeMembers::AddNodes([(node_id(*id), BasicNode::new(address))].into())
            }
            // The plan has changed since the voters were prepared.
            Step::SetVoters(voters) if !self.voter_sets().contains(voters) => return Ok(false),
            Step::SetVoters(voters) => {
                ChangeMembers::ReplaceAllVoters(voters.iter().copied().map(node_id).collect())
            }
            Step::RemoveLearner(id) => ChangeMembers::RemoveNodes([node_id(*id)].into()),
            Step::Propose(command) => {
                let command = Command::Meta(MetaCommand::Member(command.clone()));
                return self
                    .propose(command)
                    .await
                    .map(|_| true)
                    .map_err(io::Error::other);
            }
        };
        self.raft
            .change_membership(change, true)
            .await
            .map_err(io::Error::other)?;
        match step {
            Step::AddLearner { id, address } => {
                tracing::info!(node = id.0, address, "added a node as a learner");
            }
            Step::SetVoters(voters) => {
                let nodes = Vec::from_iter(voters.iter().map(|id| id.0));
                tracing::info!(?nodes, "changed the voters");
            }
            Step::RemoveLearner(id) => tracing::info!(node = id.0, "removed a node"),
            Step::Propose(_) => {}
        }
        Ok(true)
    }

    fn cluster_view(&self) -> io::Result<ClusterView> {
        let (snapshot, status) = (self.store.snapshot(), self.status());
        let cluster = CLUSTER
            .get(&snapshot, &EmptyKey)
            .map_err(io::Error::other)?;
        let needed = status
            .committed
            .unwrap_or_default()
            .saturating_sub(LAG_ENTRIES_MAX);
        let followers = status.followers.iter();
        let ready = followers.filter(|(_, progress)| {
            self.is_responsive(progress) && progress.matched >= Some(needed)
        });
        let voters =
            self.read_metrics(|metrics| metrics.membership_config.get_joint_config().clone());
        Ok(ClusterView {
            cluster: cluster.ok_or_else(|| io::Error::other("the cluster has no record"))?,
            members: MEMBERS.all(&snapshot).map_err(io::Error::other)?,
            leader: self.member,
            voters: voters
                .into_iter()
                .map(|set| BTreeSet::from_iter(set.into_iter().map(member_id)))
                .collect(),
            ready: ready.map(|(id, _)| *id).chain([self.member]).collect(),
            learners: status.learners,
        })
    }

    pub(super) fn is_responsive(&self, progress: &FollowerProgress) -> bool {
        progress
            .silence_ms
            .is_some_and(|ms| Duration::from_millis(ms) <= self.options.leader_lease())
    }
}

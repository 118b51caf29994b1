//! The leader's loop that changes the Raft membership, one step of `membership_plan` at a time.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::{ApplyResult, Command, MemberCommand, MemberId, MetaCommand};
use kalam_state::cluster::FollowerProgress;
use kalam_store::cluster_records::{CLUSTER, MEMBERS};
use kalam_store::system_records::EmptyKey;
use openraft::{BasicNode, ChangeMembers};

use super::ReplicaState;
use super::membership_plan::{ClusterView, Step};
use crate::environment::{Environment, sleep, timeout};
use crate::types::{member_id, node_id};

/// How often the leader compares the membership with the members' records.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How often the leader checks whether the planned voters have the segment files.
pub(super) const FILES_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which an unfinished step is planned again.
pub(super) const STEP_WAIT_MAX: Duration = Duration::from_secs(5);

/// The number of entries that a node may lack and still count as caught up.
const LAG_ENTRIES_MAX: u64 = 256;

impl<E: Environment> ReplicaState<E> {
    /// Runs until it is dropped at the end of the term.
    pub(super) async fn reconcile_membership(self: &Arc<Self>) {
        let mut last_obstacle = None;
        loop {
            let obstacle = self.prepare_voters(self, self.planned_voters()).await.err();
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
        match self.next_step(&view)? {
            Step::SetVoters(voters) if view.voters.len() == 1 => Some(voters),
            _ => None,
        }
    }

    /// Plans the main group's next step.
    fn next_step(&self, view: &ClusterView) -> Option<Step> {
        match view.next_step()? {
            Step::Propose(MemberCommand::FinishForming)
                if self.options.initial_layout.is_split() && !self.layout().is_split() =>
            {
                let user_groups = self.options.initial_layout.user_groups().len() as u16;
                Some(Step::Propose(MemberCommand::Split { user_groups }))
            }
            step => Some(step),
        }
    }

    /// Takes the next step. Returns false if there is none.
    async fn take_membership_step(self: &Arc<Self>) -> io::Result<bool> {
        match self.next_step(&self.cluster_view()?) {
            // The plan has changed since the voters were prepared.
            Some(Step::SetVoters(voters)) if !self.voter_sets().contains(&voters) => Ok(false),
            Some(step) => self.take_step(step).await.map(|()| true),
            None => Ok(false),
        }
    }

    async fn take_step(self: &Arc<Self>, step: Step) -> io::Result<()> {
        let change = match &step {
            Step::AddLearner { id, address } => {
                ChangeMembers::AddNodes([(node_id(*id), BasicNode::new(address))].into())
            }

            Step::SetVoters(voters) => {
                ChangeMembers::ReplaceAllVoters(voters.iter().copied().map(node_id).collect())
            }
            Step::RemoveLearner(id) => ChangeMembers::RemoveNodes([node_id(*id)].into()),
            Step::Propose(command) => return self.propose_member_command(command.clone()).await,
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
        Ok(())
    }

    pub(super) async fn propose_member_command(
        self: &Arc<Self>,
        command: MemberCommand,
    ) -> io::Result<()> {
        match self
            .propose(Command::Meta(MetaCommand::Member(command)))
            .await
            .map_err(io::Error::other)?
        {
            ApplyResult::Rejected(rejection) => Err(io::Error::other(format!("{rejection:?}"))),
            _ => Ok(()),
        }
    }

    fn cluster_view(&self) -> io::Result<ClusterView> {
        let (snapshot, status) = (self.store.snapshot(), self.status());
        let cluster = CLUSTER
            .get(&snapshot, &EmptyKey)
            .map_err(io::Error::other)?;
        let mut storing = self.contacts.with_user_data(self.uptime());
        storing.extend(
            self.shared
                .placements
                .get()
                .iter()
                .flat_map(|placement| placement.replicas.keys()),
        );
        storing.extend(self.has_user_data().then_some(self.member));
        Ok(ClusterView {
            cluster: cluster.ok_or_else(|| io::Error::other("the cluster has no record"))?,
            members: MEMBERS.all(&snapshot).map_err(io::Error::other)?,
            leader: self.member,
            voters: self.joint_voters(),
            ready: self.ready_nodes(),
            dead: self.dead_nodes.lock().clone(),
            storing,
            learners: status.learners,
        })
    }

    /// Returns this leader, and the nodes that respond to it and have caught up.
    pub(super) fn ready_nodes(&self) -> BTreeSet<MemberId> {
        let status = self.status();
        let needed = status
            .committed
            .unwrap_or_default()
            .saturating_sub(LAG_ENTRIES_MAX);
        let ready = status.followers.iter().filter(|(_, progress)| {
            self.is_responsive(progress) && progress.matched >= Some(needed)
        });
        ready.map(|(id, _)| *id).chain([self.member]).collect()
    }

    /// Returns one set of voters, or the old and the new set during a change.
    pub(super) fn joint_voters(&self) -> Vec<BTreeSet<MemberId>> {
        self.read_metrics(|metrics| {
            let sets = metrics.membership_config.get_joint_config().iter();
            sets.map(|set| set.iter().copied().map(member_id).collect())
                .collect()
        })
    }

    pub(super) fn is_responsive(&self, progress: &FollowerProgress) -> bool {
        progress
            .silence_ms
            .is_some_and(|ms| Duration::from_millis(ms) <= self.options.leader_lease())
    }
}

//! Keeps a user group on the same nodes as the main group, with the same voters and the same leader.
//!
//! Background jobs work on whole tables, so they need one node that leads every group.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::ReplicaState;
use super::change_membership::{CHECK_INTERVAL, STEP_WAIT_MAX};
use super::membership_plan::Step;
use crate::environment::{Environment, timeout};
use crate::types::member_id;

impl<E: Environment> ReplicaState<E> {
    /// Runs on the user group's leader, until it is dropped at the end of the term.
    pub(super) async fn follow_main_group(self: &Arc<Self>, main: &Self) {
        loop {
            let leader = main.leader.get();
            let following = async {
                while self.take_step_towards(main).await? {}
                match leader.filter(|leader| leader.member != self.member) {
                    Some(leader) => self
                        .transfer_leadership(Some(leader.member))
                        .await
                        .map(drop)
                        .map_err(io::Error::other),
                    None => Ok(()),
                }
            };
            if let Some(Err(error)) = timeout::<E, _>(STEP_WAIT_MAX, following).await {
                tracing::debug!(group = self.group.0, %error, "following the main group failed and will be retried");
            }
            timeout::<E, _>(CHECK_INTERVAL, main.leader_changed(leader)).await;
        }
    }

    /// Returns false if there is no step to take.
    async fn take_step_towards(self: &Arc<Self>, main: &Self) -> io::Result<bool> {
        if self.plan_towards(main)?.is_none() {
            return Ok(false);
        }
        // An outdated membership of the main group could bring back a node that has been shut down.
        main.catch_up(Duration::ZERO)
            .await
            .map_err(io::Error::other)?;
        match self.plan_towards(main)? {
            Some(step) => self.take_step(step).await.map(|()| true),
            None => Ok(false),
        }
    }

    fn plan_towards(&self, main: &Self) -> io::Result<Option<Step>> {
        let membership =
            |replica: &Self| replica.read_metrics(|metrics| Arc::clone(&metrics.membership_config));
        let wanted = membership(main);
        if wanted.get_joint_config().len() != 1
            || wanted.membership() == membership(self).membership()
        {
            return Ok(None);
        }
        let voters = wanted.voter_ids().map(member_id).collect();
        let learners = wanted.membership().learner_ids().map(member_id).collect();
        Ok(self.cluster_view()?.next_step_towards(&voters, &learners))
    }
}

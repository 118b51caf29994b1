//! This node's replicas of the user groups, and the reads that catch up with them. The methods are those of the main group's replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{try_join, try_join_all};
use kalam_model::{GroupLayout, RaftGroup, Scope, SocketId};
use kalam_state::Error;
use kalam_state::cluster::{Availability, Leader, Term, UserRows};
use parking_lot::{Mutex, RwLock};

use super::ReplicaState;
use super::serving::Serving;
use crate::environment::Environment;
use crate::send_queue::LEADER_WAIT_MAX;
use crate::watched::Watched;

/// The running replicas of user groups.
pub(super) struct UserGroups<E: Environment> {
    pub replicas: RwLock<BTreeMap<RaftGroup, Arc<ReplicaState<E>>>>,
    /// Whether the replicas whose data was on the disk have been started.
    pub has_started: Watched<bool>,
    /// Whether this node is shutting down.
    pub is_stopping: Watched<bool>,
    /// Whether this node has had no recent contact with the main group's leader.
    pub is_cut_off: Watched<bool>,
    /// The state of each group, in the order of the groups.
    pub availability: Watched<Arc<[Availability]>>,
    /// The reason why a replica has failed.
    pub failure: Watched<Option<String>>,
    /// The scopes in which each socket of this node has written presence rows.
    pub presence_scopes: Mutex<BTreeMap<SocketId, BTreeSet<Scope>>>,
}

impl<E: Environment> Default for UserGroups<E> {
    fn default() -> Self {
        Self {
            replicas: RwLock::default(),
            has_started: Watched::default(),
            is_stopping: Watched::default(),
            is_cut_off: Watched::default(),
            availability: Watched::default(),
            failure: Watched::default(),
            presence_scopes: Mutex::default(),
        }
    }
}

impl<E: Environment> ReplicaState<E> {
    pub(super) fn layout(&self) -> GroupLayout {
        self.shared.layout.get()
    }

    pub(super) fn user_replicas(&self) -> Vec<Arc<Self>> {
        self.user_groups.replicas.read().values().cloned().collect()
    }

    /// Returns this replica, and then those of user groups.
    pub(super) fn running_replicas(self: &Arc<Self>) -> Vec<Arc<Self>> {
        std::iter::once(Arc::clone(self))
            .chain(self.user_replicas())
            .collect()
    }

    pub fn running_replica(self: &Arc<Self>, group: RaftGroup) -> Option<Arc<Self>> {
        if group.is_main() {
            return Some(Arc::clone(self));
        }
        self.user_groups.replicas.read().get(&group).cloned()
    }

    /// Works like [`running_replica`](Self::running_replica), but waits for the start of the replicas after a split or a restart.
    pub(super) async fn replica(
        self: &Arc<Self>,
        group: RaftGroup,
    ) -> Result<Option<Arc<Self>>, Error> {
        if !group.is_main() && !self.user_groups.has_started.get() {
            self.run(|main| async move {
                Ok(main
                    .user_groups
                    .has_started
                    .wait_until(|has_started| *has_started)
                    .await)
            })
            .await?;
        }
        Ok(self.running_replica(group))
    }

    /// Returns a user group's replica once it has applied this many records of the main group, or `None` if it does not serve.
    pub(super) async fn replica_with(
        self: &Arc<Self>,
        group: RaftGroup,
        definitions: u64,
        wait_max: Duration,
    ) -> Result<Option<Arc<Self>>, Error> {
        let Some(replica) = self
            .replica(group)
            .await?
            .filter(|replica| replica.serving.get() == Serving::Yes)
        else {
            return Ok(None);
        };
        match replica
            .while_serving(replica.wait_until_received(RaftGroup::MAIN, definitions, wait_max))
            .await
        {
            Some(true) => Ok(Some(replica)),
            Some(false) => Err(Error::NoGroupLeader { group: group.0 }),
            None => Ok(None),
        }
    }

    /// Returns the term in which this replica leads, once it has applied the entries of all earlier terms.
    pub(super) fn confirmed_term(&self) -> Option<Term> {
        let is_usable = self.group.is_main() || self.serving.get() == Serving::Yes;
        self.leading_term.get().filter(|&term| {
            is_usable
                && self.leader.get()
                    == Some(Leader {
                        member: self.member,
                        term,
                    })
        })
    }

    /// Returns the user groups that own the rows.
    fn groups_of(&self, rows: UserRows) -> Vec<RaftGroup> {
        let layout = self.layout();
        match rows {
            UserRows::InSlot(slot) if layout.is_split() => vec![layout.group_of_slot(slot)],
            UserRows::All => layout.user_groups().collect(),
            _ => Vec::new(),
        }
    }

    pub async fn catch_up_with(
        self: &Arc<Self>,
        rows: UserRows,
        age_max: Duration,
    ) -> Result<Duration, Error> {
        if self.groups_of(rows).is_empty() {
            let age = self.catch_up(age_max).await?;
            // Catching up may have applied the split.
            if self.groups_of(rows).is_empty() {
                return Ok(age);
            }
        }
        let groups = self.groups_of(rows);
        let user_groups = try_join_all(
            groups
                .iter()
                .map(|group| self.catch_up_if_serving(*group, age_max)),
        );
        let (age, ages) = try_join(self.catch_up(age_max), user_groups).await?;
        for replica in groups
            .into_iter()
            .filter(|_| age_max.is_zero())
            .filter_map(|group| self.running_replica(group))
        {
            let settling = async {
                self.wait_until_relayed(&replica, LEADER_WAIT_MAX).await
                    && (rows != UserRows::All
                        || replica.wait_until_relayed(self, LEADER_WAIT_MAX).await)
            };
            if replica.while_serving(settling).await == Some(false) {
                return Err(Error::Lagging);
            }
        }
        Ok(ages.into_iter().fold(age, Duration::max))
    }

    /// Catches up with a user group, unless this node reads it from another node.
    pub(super) async fn catch_up_if_serving(
        self: &Arc<Self>,
        group: RaftGroup,
        age_max: Duration,
    ) -> Result<Duration, Error> {
        match self.replica(group).await? {
            Some(replica) => replica
                .while_serving(replica.catch_up(age_max))
                .await
                .unwrap_or(Ok(Duration::ZERO))
                .map_err(|error| error.in_user_group(group)),
            None => Ok(Duration::ZERO),
        }
    }

    /// Waits until one of this node's replicas has stopped, or has failed to start.
    pub async fn failure_of_any_group(&self) -> crate::Error {
        tokio::select! {
            biased;
            error = self.failure() => error,
            reason = self.user_groups.failure.wait_until(Option::is_some) => {
                if self.store.is_out_of_space() {
                    return crate::Error::DiskFull;
                }
                crate::Error::stopped(reason.unwrap_or_default())
            }
        }
    }
}

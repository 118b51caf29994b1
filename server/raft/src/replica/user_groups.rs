//! Starts this node's replicas of the user groups once the cluster is split, and combines the states of all its replicas.
//! The methods are those of the main group's replica, unless they take it as an argument.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{select_all, try_join, try_join_all};
use kalam_engine::cluster::{Leader, Term, UserRows};
use kalam_engine::{Applier, Error};
use kalam_model::{GroupLayout, MemberId, RaftGroup};
use kalam_store::Snapshot;

use super::{ReplicaSetup, ReplicaState};
use crate::environment::{Environment, timeout};
use crate::send_queue::LEADER_WAIT_MAX;
use crate::watched::Watched;

/// How long an operation waits for the user groups to follow the main group's new leader. It is below the time that a
/// member waits for the confirmation of a socket report.
const HANDOVER_WAIT_MAX: Duration = Duration::from_millis(1_500);

/// The replicas of the user groups.
pub(super) struct UserGroups<E: Environment> {
    /// In the order of their numbers.
    replicas: OnceLock<Vec<Arc<ReplicaState<E>>>>,
    /// The outcome of starting them.
    started: Watched<Option<Result<(), String>>>,
}

impl<E: Environment> Default for UserGroups<E> {
    fn default() -> Self {
        Self {
            replicas: OnceLock::new(),
            started: Watched::default(),
        }
    }
}

impl<E: Environment> ReplicaState<E> {
    pub(super) fn layout(&self) -> GroupLayout {
        self.shared.layout.get()
    }

    /// Waits for the split, and then starts the replicas.
    pub(super) async fn start_user_groups(
        self: Arc<Self>,
        setup: ReplicaSetup<E>,
        load_applier: impl Fn(&Snapshot, RaftGroup) -> Result<Applier, Error> + Sync,
    ) {
        let layout = self
            .shared
            .layout
            .wait_until(|layout| layout.is_split())
            .await;
        let starting = async {
            let mut replicas = Vec::new();
            for group in layout.user_groups() {
                let applier = load_applier(&self.store.snapshot(), group)?;
                let replica = Self::start(&setup, applier, Some(&self)).await?;
                replica.spawn(|replica| replica.lead_user_group(Arc::clone(&self)));
                replicas.push(replica);
            }
            self.user_groups.replicas.get_or_init(|| replicas);
            Ok::<_, crate::Error>(())
        };
        self.user_groups
            .started
            .set(Some(starting.await.map_err(|error| error.to_string())));
        self.live.leadership_changed();
    }

    /// Performs the duties of a user group's leader in every term in which this node leads.
    async fn lead_user_group(self: Arc<Self>, main: Arc<Self>) {
        loop {
            let term = self.leading_term.wait_until(Option::is_some).await;
            tokio::select! {
                biased;
                _ = self.leading_term.wait_until(|other| *other != term) => {}
                () = self.relay_to(&main) => {}
                () = main.relay_to(&self) => {}
                () = self.follow_main_group(&main) => {}
            }
        }
    }

    /// Returns this replica, and those of the user groups if they have started.
    pub(super) fn running_replicas(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(
            self.user_groups
                .replicas
                .get()
                .into_iter()
                .flatten()
                .map(Arc::as_ref),
        )
    }

    pub fn running_replica(self: &Arc<Self>, group: RaftGroup) -> Option<&Arc<Self>> {
        match usize::from(group.0).checked_sub(1) {
            Some(index) => self.user_groups.replicas.get()?.get(index),
            None => Some(self),
        }
    }

    /// Returns the replica of a group in the current layout, once it has started.
    pub(super) async fn replica(self: &Arc<Self>, group: RaftGroup) -> Result<&Arc<Self>, Error> {
        if self.running_replica(group).is_none() {
            self.run(|main| async move {
                Ok(main.user_groups.started.wait_until(Option::is_some).await)
            })
            .await?;
        }
        self.running_replica(group).ok_or(Error::ShuttingDown)
    }

    /// Returns the term of each group if this node leads all of them.
    pub(super) fn leading_terms(&self) -> Option<Vec<Term>> {
        let confirmed = |replica: &Self| {
            replica.leading_term.get().filter(|&term| {
                replica.leader.get()
                    == Some(Leader {
                        member: self.member,
                        term,
                    })
            })
        };
        let terms: Vec<Term> = self
            .running_replicas()
            .map(confirmed)
            .collect::<Option<_>>()?;
        (terms.len() == self.layout().groups().len()).then_some(terms)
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
        let mut replicas = Vec::new();
        for group in self.groups_of(rows) {
            replicas.push(self.replica(group).await?);
        }
        let user_groups = try_join_all(replicas.iter().map(|replica| replica.catch_up(age_max)));
        let (age, ages) = try_join(self.catch_up(age_max), user_groups).await?;
        if age_max.is_zero() {
            for replica in replicas {
                let is_settled = self.wait_until_relayed(replica, LEADER_WAIT_MAX).await
                    && (rows != UserRows::All
                        || replica.wait_until_relayed(self, LEADER_WAIT_MAX).await);
                is_settled.then_some(()).ok_or(Error::Lagging)?;
            }
        }
        Ok(ages.into_iter().fold(age, Duration::max))
    }

    /// Waits briefly until the user groups are led by `member`, so that this node can stop without causing elections.
    pub(super) async fn wait_for_handover(&self, member: MemberId) {
        let handed_over = async {
            for replica in Vec::from_iter(self.running_replicas().skip(1)) {
                replica
                    .leader
                    .wait_until(|leader| leader.is_some_and(|leader| leader.member == member))
                    .await;
            }
        };
        timeout::<E, _>(HANDOVER_WAIT_MAX, handed_over).await;
    }

    /// Waits briefly until this node leads every group.
    pub(super) async fn wait_until_leading_all(&self) {
        let leading = async {
            for replica in Vec::from_iter(self.running_replicas().skip(1)) {
                replica.leading_term.wait_until(Option::is_some).await;
            }
        };
        timeout::<E, _>(HANDOVER_WAIT_MAX, leading).await;
    }

    /// Waits until one of this node's replicas has stopped, or has failed to start.
    pub async fn failure_of_any_group(&self) -> crate::Error {
        let started = tokio::select! {
            biased;
            error = self.failure() => return error,
            started = self.user_groups.started.wait_until(Option::is_some) => started,
        };
        if let Some(Err(reason)) = started {
            return crate::Error::stopped(reason);
        }
        let failures = Vec::from_iter(
            self.running_replicas()
                .map(|replica| Box::pin(replica.failure())),
        );
        select_all(failures).await.0
    }
}

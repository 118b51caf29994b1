//! Starts, stops, deletes and erases this node's replicas of user groups, as their placements say (I22).

use std::sync::Arc;
use std::time::Duration;

use futures::future::{try_join, try_join_all};
use kalam_model::{Generation, Placement, RaftGroup};
use kalam_state::Applier;
use kalam_state::cluster::{Cluster, EraseGroups, Target};
use kalam_store::Snapshot;
use tokio::sync::oneshot;

use super::ReplicaState;
use super::propose::RETRY_PAUSE;
use super::serving::Serving;
use super::{Replica, ReplicaSetup};
use crate::environment::{Environment, sleep, timeout};
use crate::error::Error;
use crate::records;

/// How long a replica that has left its group waits for the results of its last commands.
const DRAIN_WAIT_MAX: Duration = Duration::from_secs(2);

/// The pause before each attempt to erase. Groups that leave meanwhile share one compaction.
const ERASURE_DELAY: Duration = Duration::from_secs(1);

/// A function that loads the state machine of a user group.
pub(super) trait LoadApplier:
    Fn(&Snapshot, RaftGroup) -> Result<Applier, kalam_state::Error> + Sync
{
}

impl<F: Fn(&Snapshot, RaftGroup) -> Result<Applier, kalam_state::Error> + Sync> LoadApplier for F {}

impl<E: Environment> ReplicaState<E> {
    /// Runs on the main group's replica for as long as the node runs.
    pub(super) async fn run_user_groups(
        self: Arc<Self>,
        setup: ReplicaSetup<E>,
        load_applier: impl LoadApplier,
    ) {
        let layout = self
            .shared
            .layout
            .wait_until(|layout| layout.is_split())
            .await;
        let running = async {
            self.shared.load_unerased(&self.store)?;
            for group in layout.user_groups() {
                self.start_if_placed(group, &setup, &load_applier).await?;
            }
            self.user_groups.has_started.set(true);
            self.spawn(Self::exchange_pings);
            let groups = layout
                .user_groups()
                .map(|group| self.keep_replica_placed(group, &setup, &load_applier));
            try_join(try_join_all(groups), self.erase_deleted_replicas()).await
        };
        if let Err(error) = running.await {
            self.user_groups.failure.set(Some(error.to_string()));
        }
    }

    /// Returns whether this node's disk may have data of a user group.
    pub(super) fn has_user_data(&self) -> bool {
        !self.user_groups.replicas.read().is_empty() || !self.shared.unerased.get().is_empty()
    }

    fn placed_generation(&self, placements: &[Placement], group: RaftGroup) -> Option<Generation> {
        placements
            .iter()
            .find(|placement| placement.group == group)?
            .replicas
            .get(&self.member)
            .copied()
    }

    fn stored_generation(&self, group: RaftGroup) -> Result<Option<Generation>, Error> {
        let snapshot = self.store.latest_snapshot();
        Ok(records::stored_generation(&snapshot, group)?)
    }

    async fn keep_replica_placed(
        self: &Arc<Self>,
        group: RaftGroup,
        setup: &ReplicaSetup<E>,
        load_applier: &impl LoadApplier,
    ) -> Result<(), Error> {
        loop {
            let stored = self.stored_generation(group)?;
            let placements = self
                .shared
                .placements
                .wait_until(|placements| self.placed_generation(placements, group) != stored)
                .await;
            let was_running = match self.running_replica(group) {
                Some(replica) => replica.stop().await.map(|()| true)?,
                None => false,
            };
            let next = self.placed_generation(&placements, group);
            // Only a recovery makes a voter of a generation that has not run yet.
            let is_only_voter = placements.iter().any(|placement| {
                placement.group == group && placement.voters == [self.member].into()
            });
            if let Some(generation) = next.filter(|_| is_only_voter) {
                self.recover_replica(group, generation, load_applier)
                    .await?;
            } else {
                if was_running {
                    tracing::info!(
                        group = group.0,
                        "deleting the replica of a group that has left this node"
                    );
                }
                let main = Arc::clone(self);
                self.run_on_apply_thread(async move {
                    Ok(main
                        .shared
                        .delete_replica(&*main.environment, &main.store, group, next)
                        .await?)
                })
                .await?;
            }
            self.user_groups.replicas.write().remove(&group);
            self.start_if_placed(group, setup, load_applier).await?;
        }
    }

    pub(super) async fn run_on_apply_thread<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let (reply, outcome) = oneshot::channel();
        self.environment
            .spawn_worker("kalam-apply", async move { drop(reply.send(work.await)) })?;
        outcome.await.map_err(Error::stopped)?
    }

    /// Starts the stored replica of a group, unless the placement has no replica of that generation on this node.
    async fn start_if_placed(
        self: &Arc<Self>,
        group: RaftGroup,
        setup: &ReplicaSetup<E>,
        load_applier: &impl LoadApplier,
    ) -> Result<(), Error> {
        let (stored, placed) = (
            self.stored_generation(group)?,
            self.placed_generation(&self.shared.placements.get(), group),
        );
        let Some(generation) = stored.filter(|_| stored == placed) else {
            self.store.set_remote(self.layout(), group, true);
            self.live.ask_group_to_reconnect(
                self.layout(),
                group,
                "the user's rows are now on other nodes",
            );
            return Ok(());
        };
        let replica = Self::start(
            setup,
            load_applier(&self.store.snapshot(), group)?,
            generation,
            Some(self),
        )
        .await?;
        replica.set_serving(if replica.applied.get().is_some() {
            Serving::Yes
        } else {
            Serving::No
        });
        replica.spawn(Self::serve_when_current);
        replica.spawn(|replica| replica.lead_user_group(Arc::clone(self)));
        let main = Arc::clone(self);
        replica.spawn(|replica| async move {
            let reason = replica.failure().await.to_string();
            main.user_groups.failure.set(Some(reason));
        });
        self.user_groups.replicas.write().insert(group, replica);
        Ok(())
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
                () = self.follow_placement(&main) => {}
                () = main.hand_over_while_cut_off(&self) => {}
            }
        }
    }

    /// Stops a user group's replica, after which it writes nothing. Its leader keeps it as a learner until then.
    async fn stop(&self) -> Result<(), Error> {
        self.set_serving(Serving::Never);
        let draining = async {
            sleep::<E>(RETRY_PAUSE).await;
            while !self.send_queue.is_idle() {
                sleep::<E>(RETRY_PAUSE).await;
            }
        };
        timeout::<E, _>(DRAIN_WAIT_MAX, draining).await;
        self.is_stopped.set(true);
        self.leader.set(None);
        self.fail_requests();
        let _ = self.raft.shutdown().await;
        Ok(self.log.flush().await?)
    }

    /// Fails the commands and reads that wait for this replica, and all later ones.
    pub(super) fn fail_requests(&self) {
        self.leading_term.set(None);
        self.send_queue.close();
        self.reads.close();
    }

    async fn erase_deleted_replicas(self: &Arc<Self>) -> Result<(), Error> {
        let cluster: &dyn Cluster = &Replica(Arc::clone(self));
        loop {
            self.shared
                .unerased
                .wait_until(|unerased| !unerased.is_empty())
                .await;
            sleep::<E>(ERASURE_DELAY).await;
            let unerased = self.shared.unerased.get();
            let request = EraseGroups {
                groups: unerased.keys().copied().collect(),
                deleted_at: unerased.values().copied().fold(0, u64::max),
            };
            match cluster.call(Target::Member(self.member), &request).await {
                Ok(Ok(())) => {
                    self.shared
                        .mark_erased(&*self.environment, &self.store, &unerased)
                        .await?
                }
                outcome => tracing::debug!(?outcome, "erasing deleted replicas will be retried"),
            }
        }
    }
}

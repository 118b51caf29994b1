//! Makes this node's replica the only voter of a user group that has lost its majority for good. The methods are those of the main
//! group's replica.
//!
//! The replica gets a new generation, so no old replica can reach it. That generation is stored last, so an interrupted recovery
//! starts over.

use std::sync::Arc;

use kalam_model::{Command, Generation, MetaCommand, RaftGroup};
use kalam_state::{recover_group, stale_indexes};
use kalam_store::raft_records::{self, RaftKey};

use super::ReplicaState;
use super::propose::RETRY_PAUSE;
use super::replica_lifecycle::LoadApplier;
use crate::environment::{Environment, sleep};
use crate::error::Error;
use crate::records::{self, AppliedState, MembershipRecord, Position};
use crate::state_machine::apply_log;
use crate::types::replica_id;

impl<E: Environment> ReplicaState<E> {
    /// Converts a stopped replica.
    pub(super) async fn recover_replica(
        self: &Arc<Self>,
        group: RaftGroup,
        generation: Generation,
        load_applier: &impl LoadApplier,
    ) -> Result<(), Error> {
        // The old replica's last commit may still be in progress, and another group may have frozen the store.
        let (turn, log) = (self.shared.turn.lock().await, self.log.open_other(group)?);
        let applier = load_applier(&self.store.snapshot(), group)?;
        drop(turn);
        let last = apply_log(
            &self.environment,
            &self.store,
            log,
            applier,
            Arc::clone(&self.live),
            &self.shared,
        )
        .await?;

        for (table, index) in stale_indexes(&self.store.latest_snapshot(), group)? {
            while self
                .propose(Command::Meta(MetaCommand::RefillIndex { table, index }))
                .await
                .is_err()
            {
                sleep::<E>(RETRY_PAUSE).await;
            }
        }

        let id = replica_id(self.member, generation);
        let first = Position {
            term: last.term + 1,
            leader: id,
            index: last.index + 1,
        };
        let membership = MembershipRecord {
            voters: vec![[id].into()],
            addresses: [(id, self.options.address.clone())].into(),
        };
        let main = Arc::clone(self);
        self.run_on_apply_thread(async move {
            let (_turn, mut batch) = (main.shared.turn.lock().await, main.store.batch());
            recover_group(
                &main.store.snapshot(),
                &mut batch,
                group,
                main.environment.now(),
            )?;
            raft_records::delete_replica(&mut batch, group)?;
            AppliedState::write_initial(&mut batch, group, first, membership);
            RaftKey::Generation
                .of(group)
                .put(&mut batch, records::encode(&Some(generation)));
            Ok(main.environment.commit_synced(batch).await?)
        })
        .await?;
        self.live.snapshot_installed(self.layout(), group);
        tracing::warn!(
            group = group.0,
            last_index = last.index,
            "recovered a group from this node's replica"
        );

        // The deleted log contains users' rows.
        let store = self.store.clone();
        let compact = move || {
            raft_records::compact_entries(&store, group, first.index);
            Ok(())
        };
        Ok(self.environment.run_blocking(compact).await?)
    }
}

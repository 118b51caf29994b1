//! Makes this node's replica the only voter of a user group that has lost its majority for good. The methods are those of the main
//! group's replica.
//!
//! The replica gets a new generation, so no old replica can reach it. That generation is stored last, so an interrupted recovery
//! starts over.

use std::sync::Arc;
use std::time::Duration;

use kalam_model::{ApplyResult, Command, Generation, RaftGroup};
use kalam_state::{Applier, outdated_tables, recover_group, recovery_warnings, unexpected};
use kalam_store::raft_records::{self, RaftKey};

use super::ReplicaState;
use super::replica_lifecycle::LoadApplier;
use crate::environment::{Environment, sleep};
use crate::error::Error;
use crate::records::{self, AppliedState, MembershipRecord, Position};
use crate::state_machine::apply_log;
use crate::types::replica_id;

/// The pause after a failed attempt. An attempt blocks this node's other groups while it reads rows.
const RECOVERY_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The outcome of one attempt to convert a replica.
enum Conversion {
    Done,
    /// The main group must apply these commands first.
    Requires(Vec<Command>),
    /// A storage is unavailable, for this reason.
    Unreadable(String),
}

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

        let outdated = outdated_tables(&self.store.latest_snapshot(), group)?;
        let first = Position {
            term: last.term + 1,
            leader: replica_id(self.member, generation),
            index: last.index + 1,
        };
        loop {
            let attempt = Arc::clone(self).try_conversion(group, generation, first);
            let obstacle = match self.run_on_apply_thread(attempt).await? {
                Conversion::Done => break,
                Conversion::Requires(commands) => self.propose_in_order(commands).await.err(),
                Conversion::Unreadable(reason) => Some(reason),
            };
            if let Some(reason) = obstacle {
                tracing::warn!(group = group.0, reason, "a recovery will be retried");
                sleep::<E>(RECOVERY_RETRY_PAUSE).await;
            }
        }
        let catalog = Applier::load(&self.store)?.catalog();
        for warning in recovery_warnings(&catalog, &outdated) {
            tracing::warn!(group = group.0, "{warning}");
        }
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

    /// Commits the recovered state, whose log starts at `first`, unless something prevents that. Blocks.
    async fn try_conversion(
        self: Arc<Self>,
        group: RaftGroup,
        generation: Generation,
        first: Position,
    ) -> Result<Conversion, Error> {
        let (_turn, mut batch) = (self.shared.turn.lock().await, self.store.batch());
        let now = self.environment.now();
        match recover_group(&self.store.snapshot(), &mut batch, group, now) {
            Ok(required) if required.is_empty() => {}
            Ok(required) => return Ok(Conversion::Requires(required)),
            Err(error) if error.file_error().is_some() => {
                return Ok(Conversion::Unreadable(error.for_administrators()));
            }
            Err(error) => return Err(error.into()),
        }
        let membership = MembershipRecord {
            voters: vec![[first.leader].into()],
            addresses: [(first.leader, self.options.address.clone())].into(),
        };
        raft_records::delete_replica(&mut batch, group)?;
        AppliedState::write_initial(&mut batch, group, first, membership);
        RaftKey::Generation
            .of(group)
            .put(&mut batch, records::encode(&Some(generation)));
        self.environment.commit_synced(batch).await?;
        Ok(Conversion::Done)
    }

    /// Proposes commands until one fails, and then returns the reason.
    async fn propose_in_order(self: &Arc<Self>, commands: Vec<Command>) -> Result<(), String> {
        for command in commands {
            let result = self.propose(command).await;
            if let rejected @ ApplyResult::Rejected(_) =
                result.map_err(|error| error.to_string())?
            {
                return Err(unexpected(rejected).to_string());
            }
        }
        Ok(())
    }
}

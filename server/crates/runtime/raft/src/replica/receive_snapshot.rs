//! Receives a snapshot from the leader, stages it and has openraft install it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kalam_model::RaftGroup;
use kalam_store::{Store, raft_records};
use openraft::Snapshot;

use super::ReplicaState;
use crate::environment::{Environment, timeout};
use crate::records::{AppliedState, VoteRecord};
use crate::state_machine::{Hold, SnapshotData, StagedSnapshot};
use crate::transport::messages::{Response, SnapshotHeader};
use crate::transport::{Connection, SNAPSHOT_PART_WAIT_MAX};

/// How long an installation waits for all committed entries to be applied.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(1);

impl<E: Environment> ReplicaState<E> {
    pub(super) async fn receive_snapshot(
        &self,
        mut connection: Connection<E::Stream>,
    ) -> io::Result<()> {
        let _receiving = self.transfers.receiving.lock().await;
        let installed = self.stage_and_install(&mut connection).await;
        if let Ok(vote) = &installed {
            let _ = connection.send(&Response::Ok(*vote)).await;
        }
        self.discard_staged().await?;
        installed.map(drop)
    }

    /// Stores the parts of a snapshot. The caller holds `SnapshotTransfers::receiving` until it has discarded them.
    pub(super) async fn stage(
        &self,
        connection: &mut Connection<E::Stream>,
        state: AppliedState,
    ) -> io::Result<StagedSnapshot> {
        let mut staged = self
            .on_disk(|environment, store, group| {
                StagedSnapshot::begin(environment, store, group, state)
            })
            .await?;
        while let Some(part) = connection
            .receive_unless_stalled::<E, Option<Bytes>>(SNAPSHOT_PART_WAIT_MAX)
            .await?
        {
            let add = move |environment: &E, store: &Store, group| {
                staged
                    .add_part(environment, store, group, part.into())
                    .map(|()| staged)
            };
            staged = self.on_disk(add).await?;
        }
        self.shared
            .wait_for_main_group(staged.state.split.unwrap_or_default().received)
            .await;
        Ok(staged)
    }

    /// Deletes the parts, which remain if the transfer broke or the snapshot was ignored.
    pub(super) async fn discard_staged(&self) -> io::Result<()> {
        self.on_disk(|environment, store, group| {
            StagedSnapshot::discard(environment, store, group)?;
            raft_records::compact_snapshot_parts(store, group);
            Ok(())
        })
        .await
    }

    async fn stage_and_install(
        &self,
        connection: &mut Connection<E::Stream>,
    ) -> io::Result<VoteRecord> {
        let header = timeout::<E, _>(SNAPSHOT_PART_WAIT_MAX, connection.receive());
        let SnapshotHeader { vote, state } = header.await.ok_or(io::ErrorKind::TimedOut)??;
        let staged = self.stage(connection, state).await?;
        tokio::select! {
            biased;
            // Releasing the hold needs the staging area.
            _ = self.hold.wait_until(Hold::is_waiting) => return Err(io::Error::other("an entry is held")),
            waited = self.wait_for_pending_applies() => waited?,
        }
        let (before, last) = (self.applied.get(), staged.state.last);
        let snapshot = Snapshot {
            meta: staged.state.snapshot_meta()?,
            snapshot: SnapshotData::Staged(staged),
        };
        let response = self
            .raft
            .install_full_snapshot(vote.into(), snapshot)
            .await
            .map_err(io::Error::other)?;
        if before < last && self.applied.get() >= last {
            self.transfers.installed.fetch_add(1, Ordering::Relaxed);
            tracing::info!(
                group = self.group.0,
                index = last.map(|last| last.index),
                "installed a snapshot"
            );
        }
        Ok(response.vote.into())
    }

    /// Installing purges the log, which panics if an apply is still pending.
    /// Upstream: <https://github.com/databendlabs/openraft/issues/2116>
    async fn wait_for_pending_applies(&self) -> io::Result<()> {
        let wait = self.raft.wait(Some(APPLY_WAIT_MAX));
        let applied = wait.metrics(
            |metrics| metrics.last_applied >= metrics.local_committed,
            "apply",
        );
        if applied.await.is_err() {
            // A leader can commit entries as it steps down, as in the simulation's `deposed_leader` test. openraft does not apply
            // them until the new leader confirms them, which it never does if it has purged them. This request waits only for
            // the applies that are queued.
            self.raft.get_snapshot().await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&E, &Store, RaftGroup) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (environment, store, group) = (
            Arc::clone(&self.environment),
            self.store.clone(),
            self.group,
        );
        self.environment
            .run_blocking(move || work(&environment, &store, group))
            .await
    }
}

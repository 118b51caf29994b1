//! Installs a snapshot, which replaces the keys of one Raft group on this node.
//!
//! A received snapshot is first staged in the `raft` column family. A synced marker then commits the node to the
//! installation, so a start that finds the marker repeats it.

use std::io;

use kalam_model::{Generation, GroupLayout, RaftGroup};
use kalam_store::cold_tier::file_records;
use kalam_store::raft_records::{self, RaftKey};
use kalam_store::{Store, raft_groups, replicated_keys};
use serde::{Deserialize, Serialize};
use tokio::sync::MutexGuard;

use super::SnapshotData;
use super::apply::Worker;
use crate::environment::Environment;
use crate::error::invalid_data;
use crate::records::{self, AppliedState};

/// A snapshot whose parts are stored in this node's database. It is also the value of the marker.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StagedSnapshot {
    pub state: AppliedState,
    parts: u64,
}

impl StagedSnapshot {
    /// Starts staging a snapshot, and discards the parts of an earlier one. Blocks.
    pub fn begin(
        environment: &impl Environment,
        store: &Store,
        group: RaftGroup,
        state: AppliedState,
    ) -> io::Result<Self> {
        discard_parts(environment, store, group)?;
        Ok(Self { state, parts: 0 })
    }

    /// Verifies and stores the next part. Blocks.
    pub fn add_part(
        &mut self,
        environment: &impl Environment,
        store: &Store,
        group: RaftGroup,
        part: Vec<u8>,
    ) -> io::Result<()> {
        replicated_keys::verify_part(&part).map_err(io::Error::other)?;
        let mut batch = store.batch();
        RaftKey::SnapshotPart(self.parts)
            .of(group)
            .put(&mut batch, part);
        self.parts += 1;
        environment.commit(batch)
    }

    /// Deletes the staged parts, if the snapshot was not installed. Blocks.
    pub fn discard(
        environment: &impl Environment,
        store: &Store,
        group: RaftGroup,
    ) -> io::Result<()> {
        match RaftKey::Installing
            .of(group)
            .get(&store.latest_snapshot())
            .map_err(io::Error::other)?
        {
            Some(_) => Ok(()),
            None => discard_parts(environment, store, group),
        }
    }

    async fn replace_keys(
        &self,
        environment: &impl Environment,
        store: &Store,
        group: RaftGroup,
    ) -> io::Result<()> {
        self.delete_old_keys(environment, store, group)?;
        (0..self.parts).try_for_each(|number| write_part(environment, store, group, number))?;
        self.finish(environment, store, group).await
    }

    fn layout(&self) -> GroupLayout {
        self.state.split.unwrap_or_default().layout
    }

    fn delete_old_keys(
        &self,
        environment: &impl Environment,
        store: &Store,
        group: RaftGroup,
    ) -> io::Result<()> {
        // A node that has missed the split keeps its users' rows and files until their own groups' snapshots replace them.
        queue_file_tasks(environment, store, self.layout(), group)?;
        let mut batch = store.batch();
        replicated_keys::clear(&mut batch, self.layout(), group).map_err(io::Error::other)?;
        environment.commit(batch)
    }

    async fn finish(
        &self,
        environment: &impl Environment,
        store: &Store,
        group: RaftGroup,
    ) -> io::Result<()> {
        queue_file_tasks(environment, store, self.layout(), group)?;
        let mut batch = store.batch();
        self.state.write_position(&mut batch, group);
        self.state.write_membership(&mut batch, group);
        RaftKey::Installing.of(group).delete(&mut batch);
        raft_records::delete_snapshot_parts(&mut batch, group).map_err(io::Error::other)?;
        environment.commit_synced(batch).await
    }
}

/// Has the cold tier check every directory and upload that the group has now.
pub(super) fn queue_file_tasks(
    environment: &impl Environment,
    store: &Store,
    layout: GroupLayout,
    group: RaftGroup,
) -> io::Result<()> {
    file_records::queue_all_tasks(store, &|scope| layout.group_of(scope) == group, |batch| {
        environment.commit(batch)
    })
}

fn write_part(
    environment: &impl Environment,
    store: &Store,
    group: RaftGroup,
    number: u64,
) -> io::Result<()> {
    let mut batch = store.batch();
    let part = RaftKey::SnapshotPart(number)
        .of(group)
        .get(&batch)
        .map_err(io::Error::other)?;
    let part = part.ok_or_else(|| invalid_data("a part of a snapshot is missing"))?;
    replicated_keys::write_part(&mut batch, &part).map_err(io::Error::other)?;
    environment.commit(batch)
}

fn discard_parts(
    environment: &impl Environment,
    store: &Store,
    group: RaftGroup,
) -> io::Result<()> {
    let mut batch = store.batch();
    raft_records::delete_snapshot_parts(&mut batch, group).map_err(io::Error::other)?;
    environment.commit(batch)
}

/// Completes an installation that a crash has interrupted. Call it before anything reads the replicated keys.
pub(crate) async fn finish_interrupted_install(
    environment: &impl Environment,
    store: &Store,
) -> io::Result<()> {
    finish_in_group(environment, store, RaftGroup::MAIN).await?;
    for group in raft_groups::layout(&store.snapshot())
        .map_err(io::Error::other)?
        .user_groups()
    {
        finish_in_group(environment, store, group).await?;
    }
    Ok(())
}

async fn finish_in_group(
    environment: &impl Environment,
    store: &Store,
    group: RaftGroup,
) -> io::Result<()> {
    match records::read::<StagedSnapshot>(&store.snapshot(), RaftKey::Installing.of(group))? {
        Some(staged) => {
            tracing::info!("resuming the interrupted installation of a snapshot");
            staged.replace_keys(environment, store, group).await
        }
        None => discard_parts(environment, store, group),
    }
}

impl<E: Environment> Worker<E> {
    pub async fn install(
        &mut self,
        snapshot: SnapshotData,
        mut turn: MutexGuard<'_, ()>,
    ) -> io::Result<()> {
        let group = self.applier.group();
        let staged = self.stage(snapshot, group)?;
        // A fetched snapshot has overtaken the leader's.
        if staged.state.last < self.state.last {
            return Ok(());
        }
        let mut batch = self.store.batch();
        RaftKey::Installing
            .of(group)
            .put(&mut batch, records::encode(&staged));
        self.environment.commit_synced(batch).await?;
        tracing::info!(
            group = group.0,
            parts = staged.parts,
            "installing a snapshot"
        );
        let (environment, store, layout) = (&*self.environment, &self.store, staged.layout());
        if self.state.last.is_none()
            && records::read::<Option<Generation>>(
                &store.snapshot(),
                RaftKey::Generation.of(group),
            )?
            .is_some()
        {
            // The group is moving here, and has neither keys nor readers yet. The other groups continue between its parts.
            for number in 0..staged.parts {
                write_part(environment, store, group, number)?;
                let lock = MutexGuard::mutex(&turn);
                drop(turn);
                tokio::task::yield_now().await;
                turn = lock.lock().await;
                if self.outputs.is_stopped.get() {
                    return Err(io::Error::other("the replica has stopped"));
                }
            }
            staged.finish(environment, store, group).await?;
        } else {
            store.freeze();
            staged.replace_keys(environment, store, group).await?;
        }
        if group.is_main() && !self.applier.layout().is_split() {
            layout
                .user_groups()
                .for_each(|group| store.set_remote(layout, group, true));
        }
        let effects = self
            .applier
            .reload(&self.store.latest_snapshot())
            .map_err(io::Error::other)?;
        self.outputs.live.state.unfreeze(&self.store, &effects);
        self.outputs.live.committed(effects);
        self.outputs.live.snapshot_installed(layout, group);
        self.state = staged.state;
        self.has_member_changes = true;
        self.publish_position()?;
        if let Some(last) = self.state.proposals.get(&self.outputs.member) {
            self.outputs.send_queue.skip_up_to(*last);
        }
        Ok(())
    }

    fn stage(&self, snapshot: SnapshotData, group: RaftGroup) -> io::Result<StagedSnapshot> {
        let pinned = match snapshot {
            SnapshotData::Staged(staged) => return Ok(staged),
            SnapshotData::Pinned(pinned) => pinned,
        };
        let mut staged = StagedSnapshot::begin(
            &*self.environment,
            &self.store,
            group,
            AppliedState::read(&pinned, group)?,
        )?;
        for part in replicated_keys::Parts::new(pinned, group).map_err(io::Error::other)? {
            staged.add_part(
                &*self.environment,
                &self.store,
                group,
                part.map_err(io::Error::other)?,
            )?;
        }
        Ok(staged)
    }
}

//! Installs a snapshot, which replaces all replicated keys of this node.
//!
//! A received snapshot is first staged in the `raft` column family. A synced marker then commits the node to the
//! installation, so a start that finds the marker repeats it.

use std::io;

use kalam_store::cold_tier::file_records;
use kalam_store::raft_records::{self, RaftKey};
use kalam_store::{Store, cluster_records, replicated_keys};
use serde::{Deserialize, Serialize};

use super::SnapshotData;
use super::apply::Worker;
use crate::environment::Environment;
use crate::error::invalid_data;
use crate::records::{self, AppliedState};

/// A snapshot whose parts are stored in this node's database. It is also the value of the marker.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct StagedSnapshot {
    pub state: AppliedState,
    parts: u64,
}

impl StagedSnapshot {
    /// Starts staging a snapshot, and discards the parts of an earlier one. Blocks.
    pub fn begin(
        environment: &impl Environment,
        store: &Store,
        state: AppliedState,
    ) -> io::Result<Self> {
        discard_parts(environment, store)?;
        Ok(Self { state, parts: 0 })
    }

    /// Verifies and stores the next part. Blocks.
    pub fn add_part(
        &mut self,
        environment: &impl Environment,
        store: &Store,
        part: Vec<u8>,
    ) -> io::Result<()> {
        replicated_keys::verify_part(&part).map_err(io::Error::other)?;
        let mut batch = store.batch();
        RaftKey::SnapshotPart(self.parts).put(&mut batch, part);
        self.parts += 1;
        environment.commit(batch)
    }

    /// Deletes the staged parts, if the snapshot was not installed. Blocks.
    pub fn discard(environment: &impl Environment, store: &Store) -> io::Result<()> {
        match RaftKey::Installing
            .get(&store.latest_snapshot())
            .map_err(io::Error::other)?
        {
            Some(_) => Ok(()),
            None => discard_parts(environment, store),
        }
    }

    async fn replace_keys(&self, environment: &impl Environment, store: &Store) -> io::Result<()> {
        file_records::queue_all_tasks(store, |batch| environment.commit(batch))?;
        let mut batch = store.batch();
        replicated_keys::clear(&mut batch).map_err(io::Error::other)?;
        environment.commit(batch)?;
        for number in 0..self.parts {
            let mut batch = store.batch();
            let part = RaftKey::SnapshotPart(number)
                .get(&batch)
                .map_err(io::Error::other)?;
            let part = part.ok_or_else(|| invalid_data("a part of a snapshot is missing"))?;
            replicated_keys::write_part(&mut batch, &part).map_err(io::Error::other)?;
            environment.commit(batch)?;
        }
        file_records::queue_all_tasks(store, |batch| environment.commit(batch))?;
        let mut batch = store.batch();
        cluster_records::use_format_of_level(&mut batch).map_err(io::Error::other)?;
        self.state.write_position(&mut batch);
        self.state.write_membership(&mut batch);
        RaftKey::Installing.delete(&mut batch);
        raft_records::delete_snapshot_parts(&mut batch).map_err(io::Error::other)?;
        environment.commit_synced(batch).await
    }
}

fn discard_parts(environment: &impl Environment, store: &Store) -> io::Result<()> {
    let mut batch = store.batch();
    raft_records::delete_snapshot_parts(&mut batch).map_err(io::Error::other)?;
    environment.commit(batch)
}

/// Completes an installation that a crash has interrupted. Call it before anything reads the replicated keys.
pub(crate) async fn finish_interrupted_install(
    environment: &impl Environment,
    store: &Store,
) -> io::Result<()> {
    match records::read::<StagedSnapshot>(&store.snapshot(), RaftKey::Installing)? {
        Some(staged) => {
            tracing::info!("resuming the interrupted installation of a snapshot");
            staged.replace_keys(environment, store).await
        }
        None => discard_parts(environment, store),
    }
}

impl<E: Environment> Worker<E> {
    pub async fn install(&mut self, snapshot: SnapshotData) -> io::Result<()> {
        let staged = self.stage(snapshot)?;
        let mut batch = self.store.batch();
        RaftKey::Installing.put(&mut batch, records::encode(&staged));
        self.environment.commit_synced(batch).await?;
        tracing::info!(parts = staged.parts, "installing a snapshot");
        self.store.freeze();
        staged.replace_keys(&*self.environment, &self.store).await?;
        // The catalog is published first, because it must know the schema version of every visible row.
        let effects = self
            .applier
            .reload(&self.store.latest_snapshot())
            .map_err(io::Error::other)?;
        self.outputs.live.committed(effects);
        self.store.unfreeze();
        self.outputs.live.snapshot_installed();
        self.state = staged.state;
        self.outputs.applied.set(self.state.last);
        if let Some(last) = self.state.proposals.get(&self.outputs.member) {
            self.outputs.send_queue.skip_up_to(*last);
        }
        Ok(())
    }

    fn stage(&self, snapshot: SnapshotData) -> io::Result<StagedSnapshot> {
        let pinned = match snapshot {
            SnapshotData::Staged(staged) => return Ok(staged),
            SnapshotData::Pinned(pinned) => pinned,
        };
        let mut staged = StagedSnapshot::begin(
            &*self.environment,
            &self.store,
            AppliedState::read(&pinned)?,
        )?;
        for part in replicated_keys::Parts::new(pinned) {
            staged.add_part(
                &*self.environment,
                &self.store,
                part.map_err(io::Error::other)?,
            )?;
        }
        Ok(staged)
    }
}

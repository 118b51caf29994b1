//! Deletes this node's replica of a user group, and tracks the deleted replicas whose data may still be in files.

use std::collections::BTreeMap;
use std::io;

use kalam_model::{Generation, RaftGroup};
use kalam_store::raft_records::{self, RaftKey};
use kalam_store::{Store, replicated_keys};

use super::SharedState;
use super::install::queue_file_tasks;
use crate::environment::Environment;
use crate::records;

impl SharedState {
    /// Atomically deletes the keys and the log of a stopped replica, and records the generation of the next one, if any.
    pub async fn delete_replica(
        &self,
        environment: &impl Environment,
        store: &Store,
        group: RaftGroup,
        next: Option<Generation>,
    ) -> io::Result<()> {
        let (_turn, layout) = (self.turn.lock().await, self.layout.get());
        // The cold tier must not see the tasks before the records of the files are gone.
        store.freeze();
        queue_file_tasks(environment, store, layout, group)?;
        let mut batch = store.batch();
        replicated_keys::clear(&mut batch, layout, group).map_err(io::Error::other)?;
        raft_records::delete_replica(&mut batch, group).map_err(io::Error::other)?;
        let had_data = !batch.is_empty();
        if had_data {
            RaftKey::Unerased.of(group).put(&mut batch, Vec::new());
        }
        RaftKey::Generation
            .of(group)
            .put(&mut batch, records::encode(&next));
        environment.commit_synced(batch).await?;
        store.unfreeze();
        self.unerased
            .update(|unerased| unerased.extend(had_data.then(|| (group, store.sequence()))));
        Ok(())
    }

    /// Finds the erasures that a restart has interrupted.
    pub fn load_unerased(&self, store: &Store) -> io::Result<()> {
        for group in self.layout.get().user_groups() {
            if RaftKey::Unerased
                .of(group)
                .get(&store.snapshot())
                .map_err(io::Error::other)?
                .is_some()
            {
                self.unerased
                    .update(|unerased| unerased.insert(group, store.sequence()));
            }
        }
        Ok(())
    }

    /// Records that replicas are erased, unless their groups have come and gone again meanwhile.
    pub async fn mark_erased(
        &self,
        environment: &impl Environment,
        store: &Store,
        erased: &BTreeMap<RaftGroup, u64>,
    ) -> io::Result<()> {
        let (_turn, mut batch) = (self.turn.lock().await, store.batch());
        self.unerased.update(|unerased| {
            for (group, _) in unerased.extract_if(.., |group, deleted_at| {
                erased.get(group) == Some(deleted_at)
            }) {
                RaftKey::Unerased.of(group).delete(&mut batch);
            }
        });
        environment.commit(batch)
    }
}

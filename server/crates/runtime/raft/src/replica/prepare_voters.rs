//! Keeps every segment and every uploaded file on a majority of the voters while the voters change. The files are not in
//! the log, so Raft's joint consensus does not cover them.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_model::MemberId;
use kalam_state::cluster::{Cluster, PrepareVoters, Target};
use kalam_store::Snapshot;
use kalam_store::system_records::DIRECTORIES;
use kalam_store::uploads::{self, Selection};

use super::{Replica, ReplicaState};
use crate::environment::Environment;

impl<E: Environment> ReplicaState<E> {
    pub(super) fn voter_sets(&self) -> Vec<BTreeSet<MemberId>> {
        // Read first, because it is cleared once the membership contains it.
        let next = self.next_voters.lock().clone();
        self.joint_voters().into_iter().chain(next).collect()
    }

    /// Announces the planned voters to flushes, and checks that their majority has the files of earlier flushes. The
    /// error says why the change must wait.
    pub(super) async fn prepare_voters(
        &self,
        main: &Arc<Self>,
        planned: Option<BTreeSet<MemberId>>,
    ) -> Result<(), String> {
        self.next_voters.lock().clone_from(&planned);
        let Some(voters) = planned else {
            return Ok(());
        };
        if !has_files(&self.store.snapshot()).map_err(|error| error.to_string())? {
            return Ok(());
        }
        let (replica, request) = (
            Replica(Arc::clone(main)),
            PrepareVoters {
                group: self.group,
                voters,
            },
        );
        let cluster: &dyn Cluster = &replica;
        let response = cluster.call(Target::Member(self.member), &request).await;
        response.map_err(|error| error.to_string())?
    }
}

fn has_files(snapshot: &Snapshot) -> Result<bool, kalam_store::Error> {
    // Every segment and every pending segment has a directory.
    Ok(!DIRECTORIES.page(snapshot, None, 1)?.is_empty()
        || uploads::next_page(snapshot, Selection::All, &mut Vec::new())?.is_some())
}

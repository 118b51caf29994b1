//! Finishes the purge of accounts on this node: deletes their request records, then removes their deleted data from the
//! database's files. The job in `system.jobs` completes once the cold tier thread has also deleted their files.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use kalam_model::{Command, FileTask, RaftGroup, Scope, Slot, Timestamp, UserId};
use kalam_state::{Catalog, Error};
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::system_records::{EmptyKey, FILE_TASKS, REPLACED};
use kalam_store::{
    Slice, Snapshot, Store, Sync, erased_users, idempotent_requests, purges, raft_groups,
};
use serde_json::json;

use crate::registry::{Job, JobKind, JobStatus, Jobs};

/// How long an erasure waits for the purge of the user's owned rows. After that, their other data is erased separately.
const OWNED_ROWS_WAIT: Duration = Duration::from_secs(60);

/// The pause after an erasure, as a multiple of its duration. It bounds the work that users cause by deleting their accounts.
const PAUSE_PER_ERASURE: u32 = 4;

/// Purged accounts whose data may still be in files.
#[derive(Default)]
pub(super) struct Erasure {
    pub users: BTreeSet<UserId>,
    /// RocksDB's sequence number after the last of their deletes. `None` until their request records are deleted.
    deleted_at: Option<u64>,
    /// Whether the accounts must be searched for further purges.
    pub may_be_incomplete: bool,
    /// The users whose data a commit has purged. They are checked without such a search.
    pub candidates: BTreeSet<UserId>,
    pub not_before: Option<Instant>,
    /// The users who may still own rows, each with the time at which their other data is due, unless it has been queued.
    owners: BTreeMap<UserId, Option<Instant>>,
    /// The last known values of [`purges::PARTIAL_ERASURES`].
    partial_erasures: BTreeMap<UserId, u64>,
    /// The users who have data in one of the `lost` groups. They wait separately, so that they delay no other user.
    postponed: BTreeSet<UserId>,
    lost: BTreeSet<RaftGroup>,
    /// The unfinished job, and its users.
    job: Option<(Job, BTreeSet<UserId>)>,
}

/// The node whose files are erased.
#[derive(Clone, Copy)]
pub(super) struct ErasedNode<'a> {
    pub store: &'a Store,
    pub catalog: &'a Catalog,
    pub jobs: &'a Jobs,
    pub is_member: bool,
    pub lost: &'a BTreeSet<RaftGroup>,
}

impl Erasure {
    pub fn add(&mut self, user: UserId) {
        self.users.insert(user);
        self.deleted_at = None;
    }

    /// Returns whether work is left to a later call of [`run`](Self::run).
    pub fn is_waiting(&self) -> bool {
        let has_users = !self.users.is_empty() || !self.postponed.is_empty();
        self.may_be_incomplete || !self.candidates.is_empty() || has_users || self.job.is_some()
    }

    /// Erases the queued accounts, and those that any node has purged since. While a snapshot from before the purge keeps
    /// their data readable, the work is left to a later call.
    pub fn run(
        &mut self,
        node: ErasedNode<'_>,
        purged_until: Timestamp,
        propose: impl Fn(&Command) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let store = node.store;
        if self.not_before.is_none_or(|time| time <= Instant::now()) {
            self.queue_users(node)?;
            self.postpone_users_of_lost_groups(node)?;
            // A user group deletes the rows only when the purge reaches it.
            if !self.users.is_empty()
                && !has_dropped_segments(node)?
                && raft_groups::are_up_to_date(&store.snapshot(), node.lost)?
                && let Some(deleted_at) = self.delete_requests(store, propose)?
                && !store.has_snapshot_before(deleted_at)?
            {
                self.erase(node, purged_until)?;
            }
        }
        if let Some((job, users)) = &self.job
            && !has_files_to_delete(&store.snapshot(), users)?
        {
            job.finish(JobStatus::Completed, None);
            self.job = None;
        }
        Ok(())
    }

    fn queue_users(&mut self, node: ErasedNode<'_>) -> Result<(), Error> {
        let (snapshot, now) = (node.store.snapshot(), Instant::now());
        for user in self.search(node, &snapshot)? {
            if purges::PENDING.get(&snapshot, &user)?.is_some() {
                let due = self.owners.entry(user.clone());
                let due = due.or_insert(Some(now + OWNED_ROWS_WAIT));
                if let Some(count) = purges::PARTIAL_ERASURES.get(&snapshot, &user)?
                    && self.partial_erasures.insert(user, count) != Some(count)
                {
                    *due = Some(now);
                }
            } else if self.owners.remove(&user).is_some()
                || !(self.users.contains(&user) || erased_users::is_erased(&snapshot, &user)?)
            {
                self.add(user);
            }
        }
        self.partial_erasures
            .retain(|user, _| self.owners.contains_key(user));
        self.may_be_incomplete = false;
        self.candidates.clear();
        let due = self
            .owners
            .iter_mut()
            .filter_map(|(user, due)| due.take_if(|due| *due <= now).map(|_| user.clone()));
        for user in Vec::from_iter(due) {
            self.add(user);
        }
        Ok(())
    }

    /// Returns the purged accounts that may need an erasure.
    fn search(&self, node: ErasedNode<'_>, snapshot: &Snapshot) -> Result<Vec<UserId>, Error> {
        let markers = purges::markers(RaftGroup::MAIN);
        if self.may_be_incomplete && node.is_member {
            return Ok(erased_users::unerased(snapshot)?);
        } else if self.may_be_incomplete {
            return Ok(markers.all(snapshot)?);
        }
        let mut purged = Vec::new();
        for user in &self.candidates {
            let is_purged = if node.is_member {
                erased_users::is_unerased(snapshot, user)?
            } else {
                markers.get(snapshot, user)?.is_some()
            };
            purged.extend(is_purged.then(|| user.clone()));
        }
        Ok(purged)
    }

    fn postpone_users_of_lost_groups(&mut self, node: ErasedNode<'_>) -> Result<(), Error> {
        if self.lost != *node.lost {
            self.lost.clone_from(node.lost);
            for user in std::mem::take(&mut self.postponed) {
                self.add(user);
            }
        }
        if node.lost.is_empty() || self.users.is_empty() || self.deleted_at.is_some() {
            return Ok(());
        }
        let snapshot = node.store.snapshot();
        let layout = raft_groups::layout(&snapshot)?;
        let is_lost = |slot: Slot| node.lost.contains(&layout.group_of_slot(slot));
        let has_lost_requests = |users: &BTreeSet<UserId>| {
            idempotent_requests::slots_of_users(&snapshot, users)
                .map(|slots| slots.into_iter().any(is_lost))
        };
        let residents = (self.users).extract_if(.., |user| is_lost(Slot::of_user(user)));
        self.postponed.extend(residents);
        // A service's requests are stored with the rows that they have written.
        if !self.users.is_empty() && has_lost_requests(&self.users)? {
            for user in self.users.clone() {
                if has_lost_requests(&BTreeSet::from([user.clone()]))? {
                    self.users.remove(&user);
                    self.postponed.insert(user);
                }
            }
        }
        Ok(())
    }

    /// Returns RocksDB's sequence number after the last delete, or `None` while a follower waits for its leader.
    fn delete_requests(
        &mut self,
        store: &Store,
        propose: impl Fn(&Command) -> Result<bool, Error>,
    ) -> Result<Option<u64>, Error> {
        if self.deleted_at.is_none() {
            // The search runs here, so that the writer scans only the slots that have such records.
            let slots = idempotent_requests::slots_of_users(&store.snapshot(), &self.users)?;
            let mut are_deleted = true;
            for slot in slots {
                let users = self.users.clone();
                are_deleted &= propose(&Command::PurgeRequestsOfUsers { slot, users })?;
            }
            for user in purges::PENDING.all(&store.snapshot())? {
                self.owners
                    .extend(self.users.contains(&user).then_some((user, None)));
            }
            self.deleted_at = are_deleted.then(|| store.sequence());
        }
        Ok(self.deleted_at)
    }

    fn erase(&mut self, node: ErasedNode<'_>, purged_until: Timestamp) -> Result<(), Error> {
        let (store, started) = (node.store, Instant::now());
        let existing = node.catalog.tables().flat_map(|table| {
            let indexes = table.indexes.iter().map(|index| index.number.0);
            indexes.chain([table.def.number.0])
        });
        let mut slots = store.slots_of_dropped_tables(&existing.collect())?;
        let shared = node.catalog.purged_tables().into_iter();
        slots.extend(shared.map(|table| Slice::new(table, &Scope::Shared).slot()));
        store.erase_deleted(&self.users, &slots, purged_until)?;
        let (mut batch, mut erased) = (store.batch(), BTreeSet::new());
        for user in self
            .users
            .iter()
            .filter(|user| !self.owners.contains_key(user))
        {
            if node.is_member
                || purges::markers(RaftGroup::MAIN)
                    .get(&batch, user)?
                    .is_some()
            {
                erased_users::mark_erased(&mut batch, user);
                erased.insert(user.clone());
            }
        }
        batch.commit(Sync::Yes)?;
        (self.users, self.deleted_at) = (BTreeSet::new(), None);
        self.not_before = Some(Instant::now() + started.elapsed() * PAUSE_PER_ERASURE);
        if erased.is_empty() {
            return Ok(());
        }
        let (job, mut users) = match self.job.take() {
            Some(unfinished) => unfinished,
            None => (
                node.jobs.add(JobKind::UserErasure, json!({}))?,
                BTreeSet::new(),
            ),
        };
        users.append(&mut erased);
        job.run_for_users(&Vec::from_iter(users.iter().cloned()));
        self.job = Some((job, users));
        Ok(())
    }
}

/// Returns whether a dropped SHARED table still has segment records, whose summaries contain values.
fn has_dropped_segments(node: ErasedNode<'_>) -> Result<bool, Error> {
    let maintainer = if node.is_member {
        Maintainer::Leader
    } else {
        Maintainer::SingleNode
    };
    Ok(maintainer.has_dropped_shared_segments(&node.store.snapshot())?)
}

/// Returns whether the cold tier thread may still have to delete files of these users. A replaced file without a time is due.
fn has_files_to_delete(snapshot: &Snapshot, users: &BTreeSet<UserId>) -> Result<bool, Error> {
    let oldest = REPLACED.page(snapshot, None, 1)?.pop();
    let mut is_found = oldest.is_some_and(|file| file.at == Timestamp::default());
    FILE_TASKS.visit(snapshot, &EmptyKey, |(task, _)| {
        is_found |= match (&task, task.directory().map(|directory| &directory.scope)) {
            (FileTask::PurgedUser(user), _) | (_, Some(Scope::User(user))) => users.contains(user),
            (task, _) => matches!(task, FileTask::AbandonedUpload(_)),
        };
        ControlFlow::Continue(())
    })?;
    Ok(is_found)
}

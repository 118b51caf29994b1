//! Finishes the purge of accounts: deletes their request records, then removes their deleted data from the database's
//! files.

use std::collections::BTreeSet;

use kalam_model::{Command, Slot, Timestamp, UserId};
use kalam_state::Error;
use kalam_store::{Store, Sync, erased_users, idempotent_requests, raft_groups};

/// Purged accounts whose data may still be in files.
#[derive(Default)]
pub(super) struct Erasure {
    pub users: BTreeSet<UserId>,
    /// RocksDB's sequence number after the last of their deletes. `None` until their request records are deleted.
    deleted_at: Option<u64>,
    /// Whether a cluster member must search the accounts for further purges.
    pub may_be_incomplete: bool,
}

impl Erasure {
    pub fn add(&mut self, user: UserId) {
        self.users.insert(user);
        self.deleted_at = None;
    }

    /// Erases every purged account that this cluster member has not erased yet, whichever node purged it.
    pub fn run_as_member(
        &mut self,
        store: &Store,
        purged_until: Timestamp,
        propose: impl Fn(&Command) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        if self.may_be_incomplete {
            for user in erased_users::unerased(&store.snapshot())? {
                if !self.users.contains(&user) {
                    self.add(user);
                }
            }
            self.may_be_incomplete = false;
        }
        // A user group deletes the rows only when the purge reaches it.
        if !self.users.is_empty() && !raft_groups::are_up_to_date(&store.snapshot())? {
            return Ok(());
        }
        let users = self.users.clone();
        self.run(store, purged_until, propose)?;
        let mut batch = store.batch();
        for user in users.difference(&self.users) {
            erased_users::mark_erased(&mut batch, user);
        }
        Ok(batch.commit(Sync::Yes)?)
    }

    /// Erases the queued accounts. While a snapshot from before the purge keeps their data readable, the work is left
    /// to a later call.
    pub fn run(
        &mut self,
        store: &Store,
        purged_until: Timestamp,
        propose: impl Fn(&Command) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        if self.users.is_empty() {
            return Ok(());
        }
        let deleted_at = match self.deleted_at {
            Some(sequence) => sequence,
            None => {
                // The search runs here, so that the writer scans only the slots that have such records.
                let slots = idempotent_requests::slots_of_users(&store.snapshot(), &self.users)?;
                let mut are_deleted = true;
                for slot in slots {
                    let users = self.users.clone();
                    are_deleted &= propose(&Command::PurgeRequestsOfUsers { slot, users })?;
                }
                // A follower waits until its leader has deleted the records.
                if !are_deleted {
                    return Ok(());
                }
                *self.deleted_at.insert(store.sequence())
            }
        };
        if store.has_snapshot_before(deleted_at)? {
            return Ok(());
        }

        store.erase_deleted(
            &self.users.iter().map(Slot::of_user).collect(),
            purged_until,
        )?;
        *self = Self::default();
        Ok(())
    }
}

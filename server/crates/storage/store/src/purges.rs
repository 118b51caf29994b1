//! The replicated records of purged accounts. [`erased_users`](crate::erased_users) has each node's own progress.

use kalam_model::{RaftGroup, UserId};

use crate::system_records::{Space, USERS};
use crate::write_batch::Batch;

/// The purged users who may still own rows of shared tables.
pub const PENDING: Space<UserId, UserId> = Space::new(151, "pending purge");

/// How often the nodes were asked to erase their files while a user's purge was blocked.
pub const PARTIAL_ERASURES: Space<UserId, u64> = Space::new(171, "partial erasures");

/// The value in [`PARTIAL_ERASURES`] of a purge during which a table has gained an owner column. The purge may have missed
/// that table, so it stays pending when it finishes.
pub const MUST_REPEAT: u64 = 0;

/// Returns the purged users whose writes a group rejects. The main group has all of them, and a user group has its own.
#[must_use]
pub const fn markers(group: RaftGroup) -> Space<UserId, UserId> {
    Space::new(150, "purge marker").in_group(group)
}

/// Makes the next erasure remove the earlier versions of an account's record.
pub fn mark_account_stale(batch: &mut Batch, user: &UserId) {
    batch.mark_stale(&USERS.key(user));
}

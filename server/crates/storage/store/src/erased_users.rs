//! A node's record of the purged accounts whose data it has erased from its database files.
//!
//! For accounts without a purge marker, a single node records a time instead. That would miss accounts in a cluster, where
//! a purge carries the time of the leader's clock and can arrive much later in a snapshot.

use std::ops::ControlFlow;

use kalam_model::UserId;

use crate::db::Reader;
use crate::error::Error;
use crate::system_records::{EmptyKey, Space, USERS};
use crate::write_batch::Batch;

pub(crate) const ERASED_USERS: Space<UserId, ()> = Space::new(67, "erased user");

/// Returns the purged accounts that this node has not erased yet.
pub fn unerased(reader: &impl Reader) -> Result<Vec<UserId>, Error> {
    let (mut purged, mut unerased) = (Vec::new(), Vec::new());
    USERS.visit(reader, &EmptyKey, |user| {
        purged.extend(user.purged_at.map(|_| user.id));
        ControlFlow::Continue(())
    })?;
    for user in purged {
        if !is_erased(reader, &user)? {
            unerased.push(user);
        }
    }
    Ok(unerased)
}

/// Returns whether [`unerased`] lists the account.
pub fn is_unerased(reader: &impl Reader, user: &UserId) -> Result<bool, Error> {
    let account = USERS.get(reader, user)?;
    Ok(account.is_some_and(|account| account.purged_at.is_some()) && !is_erased(reader, user)?)
}

pub fn is_erased(reader: &impl Reader, user: &UserId) -> Result<bool, Error> {
    Ok(ERASED_USERS.get(reader, user)?.is_some())
}

pub fn mark_erased(batch: &mut Batch, user: &UserId) {
    ERASED_USERS.put(batch, user, &());
}

/// Makes this node erase a user again, because more of their data has been deleted.
pub fn mark_unerased(batch: &mut Batch, user: &UserId) {
    ERASED_USERS.delete(batch, user);
}

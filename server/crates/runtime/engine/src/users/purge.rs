//! Purges an account without the grace period. Its owned rows and its files follow in the background.

use kalam_model::{ApplyResult, MetaCommand, Rejection, Timestamp, UserId};
use kalam_state::{Error, expect_done};

use super::{ROOT, Users};

impl Users {
    /// Drops the account if it is active, and purges it. Idempotent.
    pub async fn purge(&self, id: &UserId, now: Timestamp) -> Result<(), Error> {
        if id.as_str() == ROOT {
            return Err(Error::RootRequired);
        }
        match self
            .meta(MetaCommand::DropAndPurgeUser {
                id: id.clone(),
                at: now,
            })
            .await?
        {
            ApplyResult::Rejected(Rejection::Stale) => Ok(()),
            ApplyResult::Rejected(Rejection::Missing { .. }) => {
                Err(Error::UserNotFound(id.clone()))
            }
            other => expect_done(other),
        }
    }
}

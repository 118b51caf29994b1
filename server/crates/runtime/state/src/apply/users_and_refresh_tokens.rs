//! Applies the meta group's commands for user accounts and refresh token families.

use kalam_model::{
    ApplyResult, Authentication, ProviderLink, RefreshFamily, Rejection, Timestamp, UserId,
    UserRecord,
};
use kalam_store::{Batch, system_records};

use super::api_key::purge_keys_of;
use super::ddl::missing;
use super::{Applier, ApplyError};

/// Stores last-seen times. Permissions do not change, so no cache or connection needs to be notified.
pub(super) fn put_last_seen(
    batch: &mut Batch,
    users: &[(UserId, Timestamp)],
) -> Result<ApplyResult, ApplyError> {
    for (id, at) in users {
        if let Some(stored) = system_records::USERS.get(batch, id)? {
            let user = UserRecord {
                last_seen: stored.last_seen.max(Some(*at)),
                ..stored
            };
            system_records::USERS.put(batch, id, &user);
        }
    }
    Ok(ApplyResult::Done)
}

/// Updates the index from OIDC subjects to accounts. Call it before `user` is stored. If the subject is taken, the
/// rejection names the account that has it.
fn index_subject(
    batch: &mut Batch,
    stored: Option<&UserRecord>,
    user: &UserRecord,
) -> Result<(), ApplyError> {
    let key_of = |user: &UserRecord| user.authentication.link().map(ProviderLink::key);
    let before = stored.and_then(key_of);
    let after = key_of(user);
    if before == after {
        return Ok(());
    }
    if let Some(key) = before {
        system_records::SUBJECTS.delete(batch, &key);
    }
    if let Some(key) = after {
        if let Some(other) = system_records::SUBJECTS.get(batch, &key)? {
            let name = other.to_string();
            return Err(Rejection::Exists { name }.into());
        }
        system_records::SUBJECTS.put(batch, &key, &user.id);
    }
    Ok(())
}

/// Works like [`index_subject`], for verified addresses.
fn index_email(
    batch: &mut Batch,
    stored: Option<&UserRecord>,
    user: &UserRecord,
) -> Result<(), ApplyError> {
    let before = stored.and_then(UserRecord::verified_email);
    if before == user.verified_email() {
        return Ok(());
    }
    if let Some(email) = before {
        system_records::EMAILS.delete(batch, email);
    }
    if let Some(email) = user.verified_email() {
        if let Some(other) = system_records::EMAILS.get(batch, email)? {
            let name = other.to_string();
            return Err(Rejection::Exists { name }.into());
        }
        system_records::EMAILS.put(batch, email, &user.id);
    }
    Ok(())
}

impl Applier {
    /// Creates an account. The name of a deleted account cannot be reused.
    pub(super) fn create_user(
        &mut self,
        batch: &mut Batch,
        user: &UserRecord,
    ) -> Result<ApplyResult, ApplyError> {
        if system_records::USERS.get(batch, &user.id)?.is_some() {
            return Err(Rejection::Exists {
                name: user.id.to_string(),
            }
            .into());
        }
        self.store_user(batch, user)
    }

    pub(super) fn put_user(
        &mut self,
        batch: &mut Batch,
        user: &UserRecord,
    ) -> Result<ApplyResult, ApplyError> {
        let stored = system_records::USERS
            .get(batch, &user.id)?
            .ok_or_else(|| missing(&user.id))?;
        if user.revision != stored.revision.wrapping_add(1) {
            return Err(Rejection::Stale.into());
        }
        if user.role != stored.role {
            system_records::ROLE_CHANGES.put(batch, &user.id, &self.last_seq);
        }
        let user = UserRecord {
            // The last-seen time may have been written since the caller read the account.
            last_seen: stored.last_seen,
            ..user.clone()
        };
        self.store_user(batch, &user)
    }

    /// Purges a deleted account. Its rows are removed by the data group command that follows.
    pub(super) fn purge_user(
        &mut self,
        batch: &mut Batch,
        id: &UserId,
        revision: u32,
        at: Timestamp,
    ) -> Result<ApplyResult, ApplyError> {
        let stored = system_records::USERS
            .get(batch, id)?
            .ok_or_else(|| missing(id))?;
        if stored.revision != revision || stored.deleted_at.is_none() {
            return Err(Rejection::Stale.into());
        }
        system_records::QUERIES.delete_under(batch, id)?;
        purge_keys_of(batch, id)?;
        let purged = UserRecord {
            email: None,
            is_email_verified: false,
            authentication: Authentication::Internal,
            revision: revision.wrapping_add(1),
            updated_at: at,
            purged_at: Some(at),
            ..stored
        };
        self.store_user(batch, &purged)
    }

    fn store_user(
        &mut self,
        batch: &mut Batch,
        user: &UserRecord,
    ) -> Result<ApplyResult, ApplyError> {
        let stored = system_records::USERS.get(batch, &user.id)?;
        index_subject(batch, stored.as_ref(), user)?;
        index_email(batch, stored.as_ref(), user)?;
        if stored.is_some_and(|stored| stored.has_personal_data()) && !user.has_personal_data() {
            kalam_store::purges::mark_account_stale(batch, &user.id);
        }
        system_records::USERS.put(batch, &user.id, user);
        self.effects.users.insert(user.id.clone());
        Ok(ApplyResult::Done)
    }

    /// Advances a refresh token family to its next generation. If the token was already used or the account has
    /// changed, the family is revoked. That rejection is returned as `Ok`, so that the revocation is not rolled back.
    pub(super) fn rotate(
        &mut self,
        batch: &mut Batch,
        id: &str,
        from: u32,
        expires_at: Timestamp,
        retry_key: Option<String>,
        accepts_newer: bool,
    ) -> Result<ApplyResult, ApplyError> {
        let family = system_records::REFRESH_FAMILIES
            .get(batch, id)?
            .filter(|family| !family.revoked)
            .ok_or_else(|| missing(&id))?;
        let unchanged = system_records::USERS
            .get(batch, &family.user)?
            .is_some_and(|user| user.deleted_at.is_none() && user.version == family.user_version);
        let is_retry =
            retry_key.is_some() && retry_key == family.retry_key && from < family.generation;
        if is_retry && from.saturating_add(1) < family.generation {
            // The client has abandoned this attempt, which a paused node may deliver long afterwards.
            return Ok(ApplyResult::Rejected(Rejection::Stale));
        }
        let is_unused = from == family.generation || (accepts_newer && from > family.generation);
        if !(is_unused || is_retry) || !unchanged {
            self.effects.users.insert(family.user.clone());
            system_records::REFRESH_FAMILIES.put(
                batch,
                id,
                &RefreshFamily {
                    revoked: true,
                    ..family
                },
            );
            return Ok(ApplyResult::Rejected(Rejection::RefreshReused));
        }
        system_records::REFRESH_FAMILIES.put(
            batch,
            id,
            &RefreshFamily {
                generation: from.wrapping_add(1),
                expires_at,
                retry_key,
                ..family
            },
        );
        Ok(ApplyResult::Done)
    }

    pub(super) fn revoke(
        &mut self,
        batch: &mut Batch,
        id: &str,
    ) -> Result<ApplyResult, ApplyError> {
        if let Some(family) = system_records::REFRESH_FAMILIES.get(batch, id)? {
            // Closes the connections that this session opened.
            self.effects.users.insert(family.user.clone());
            let revoked = RefreshFamily {
                revoked: true,
                ..family
            };
            system_records::REFRESH_FAMILIES.put(batch, id, &revoked);
        }
        Ok(ApplyResult::Done)
    }
}

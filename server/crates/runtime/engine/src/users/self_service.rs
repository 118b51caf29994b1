//! Accounts that their users create and change: guests, verified addresses and new passwords.
//!
//! The crate `serving` checks the links and sign-ins that allow these changes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_model::{Authentication, Timestamp, UserId, UserRecord};
use kalam_state::Error;
use kalam_store::system_records::{self, EmptyKey};

use super::{LoginState, Users, new_record, password};

/// The credentials that a user sets.
pub struct CredentialChange {
    /// An address in lower case, to which the user has proven access.
    pub email: Option<String>,
    pub password: Option<String>,
    pub from: IpAddr,
}

/// Returns a version 4 UUID.
pub fn random_account_name() -> Result<UserId, Error> {
    let mut random = [0_u8; 16];
    getrandom::fill(&mut random).map_err(|_| Error::Random)?;
    let uuid = uuid::Builder::from_random_bytes(random).into_uuid();
    Ok(UserId::new(uuid.to_string()).expect("a UUID is a valid user name"))
}

impl Users {
    /// Returns the account that has verified this lower-case address, even if it is deleted.
    pub fn find_by_email(&self, email: &str) -> Result<Option<Arc<UserRecord>>, Error> {
        let Some(id) = system_records::EMAILS.get(&self.store.snapshot(), email)? else {
            return Ok(None);
        };
        // The account may have changed between the two reads.
        Ok(self
            .get(&id)?
            .filter(|user| user.verified_email() == Some(email)))
    }

    /// Works like [`verify_password`](Self::verify_password), for a lower-case address.
    pub async fn verify_email_password(
        &self,
        email: &str,
        password: &str,
        from: IpAddr,
        now: Timestamp,
    ) -> Result<Arc<UserRecord>, Error> {
        let user = self
            .find_by_email(email)?
            .filter(|user| user.deleted_at.is_none());
        self.verify_login(&self.lockout_name(email), user, password, from, now)
            .await
    }

    /// Creates an account, which is a guest if it has no password. A taken address fails with `SubjectTaken`.
    pub async fn register(
        &self,
        id: UserId,
        change: CredentialChange,
    ) -> Result<Arc<UserRecord>, Error> {
        let authentication = self.new_password(&id, &change).await?;
        let record = UserRecord {
            is_email_verified: change.email.is_some(),
            email: change.email,
            is_self_registered: true,
            ..new_record(
                id,
                authentication.unwrap_or(Authentication::Guest),
                Timestamp::now(),
            )
        };
        self.insert(record)
            .await
            .inspect(|user| self.reset_lockout(user))
    }

    /// Changes the credentials and revokes all tokens. Fails with `InvalidCredentials` if the version or the address is no
    /// longer that of `seen`, and with `SubjectTaken` if the new address is taken.
    pub async fn change_credentials(
        &self,
        seen: &UserRecord,
        change: CredentialChange,
    ) -> Result<Arc<UserRecord>, Error> {
        let authentication = self.new_password(&seen.id, &change).await?;
        let changing = self.update(&seen.id, |user| {
            require_unchanged(user, seen)?;
            if let Some(authentication) = &authentication {
                user.authentication = authentication.clone();
            }
            if let Some(email) = &change.email {
                (user.email, user.is_email_verified) = (Some(email.clone()), true);
            }
            user.version += 1;
            user.updated_at = Timestamp::now();
            Ok(())
        });
        changing.await.inspect(|user| self.reset_lockout(user))
    }

    /// Sets only the address of a change whose password is acceptable. Tokens stay valid, so the change can still be withdrawn.
    pub async fn stage_email(
        &self,
        seen: &UserRecord,
        change: &CredentialChange,
    ) -> Result<Arc<UserRecord>, Error> {
        if let Some(password) = &change.password {
            password::check(&seen.id, password)?;
        }
        self.update(&seen.id, |user| {
            require_unchanged(user, seen)?;
            (user.email, user.is_email_verified) = (change.email.clone(), true);
            Ok(())
        })
        .await
    }

    /// Undoes [`stage_email`](Self::stage_email).
    pub async fn withdraw_email(
        &self,
        staged: &UserRecord,
        former: &UserRecord,
    ) -> Result<(), Error> {
        let withdrawing = self.update(&staged.id, |user| {
            require_unchanged(user, staged)?;
            (user.email, user.is_email_verified) = (former.email.clone(), former.is_email_verified);
            Ok(())
        });
        withdrawing.await.map(drop)
    }

    /// Returns the guests that have no session left and were not used for `idle_ms`. Blocks.
    pub fn idle_guests(&self, idle_ms: u64) -> Result<BTreeSet<UserId>, Error> {
        let (snapshot, now) = (self.store.snapshot(), self.state.expiry_clock.now());
        let mut guests = BTreeSet::new();
        system_records::USERS.visit(&snapshot, &EmptyKey, |user| {
            if user.is_guest()
                && user.deleted_at.is_none()
                && self
                    .last_seen(&user)
                    .unwrap_or(user.created_at)
                    .plus_ms(idle_ms)
                    < now
            {
                guests.insert(user.id);
            }
            ControlFlow::Continue(())
        })?;
        // A crash can lose a last-seen time, but not a refresh.
        system_records::REFRESH_FAMILIES.visit(&snapshot, &EmptyKey, |family| {
            if guests.is_empty() {
                return ControlFlow::Break(());
            }
            if !family.revoked && family.expires_at >= now {
                guests.remove(&family.user);
            }
            ControlFlow::Continue(())
        })?;
        Ok(guests)
    }

    /// Returns the failed logins with the account's name and with its verified address.
    #[must_use]
    pub fn account_login_state(&self, user: &UserRecord, now: Timestamp) -> LoginState {
        let mut state = self.login_state(&user.id, now);
        if let Some(email) = user.verified_email() {
            let other = self.login_state(&self.lockout_name(email), now);
            state.failed_attempts = state.failed_attempts.saturating_add(other.failed_attempts);
            state.locked_until = state.locked_until.max(other.locked_until);
        }
        state
    }

    pub(super) fn reset_lockout(&self, user: &UserRecord) {
        self.lockout.reset(&user.id);
        if let Some(email) = user.verified_email() {
            self.lockout.reset(&self.lockout_name(email));
        }
    }

    /// Returns the name under which an address is locked out. The hash has a secret key, so no account has that name.
    fn lockout_name(&self, email: &str) -> UserId {
        UserId::new(hex::encode(self.passwords.digest("", email)))
            .expect("64 digits are a valid user name")
    }

    async fn new_password(
        &self,
        id: &UserId,
        change: &CredentialChange,
    ) -> Result<Option<Authentication>, Error> {
        let Some(password) = change.password.clone() else {
            return Ok(None);
        };
        password::check(id, &password)?;
        let hash = self
            .passwords
            .hash_for(change.from.into(), password)
            .await?;
        Ok(Some(Authentication::Password { hash }))
    }
}

fn require_unchanged(user: &UserRecord, seen: &UserRecord) -> Result<(), Error> {
    if (user.version, user.verified_email()) == (seen.version, seen.verified_email()) {
        Ok(())
    } else {
        Err(Error::InvalidCredentials)
    }
}

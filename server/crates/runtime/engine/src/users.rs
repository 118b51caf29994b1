//! User accounts and authentication by password, API key, OIDC identity or refresh token.
//!
//! Account records are read from the database on demand and cached, so memory use does not grow with the number of
//! users. Access tokens and their signatures are handled by the server crate.

mod api_key;
mod client_network;
mod hash_queue;
mod lockout;
mod oidc;
mod password;
mod purge;
mod refresh_tokens;
mod self_service;

use std::net::IpAddr;
use std::sync::Arc;

use kalam_link_core::cell::parse_uuid;
use kalam_model::Value;
use kalam_model::user_column;
use kalam_model::{
    ApplyResult, Authentication, Caller, Command, GroupId, Impersonation, MetaCommand,
    PrivilegeChange, Rejection, Role, Timestamp, UserId, UserRecord,
};
use kalam_sql::statement::AlterUser;
use kalam_state::{Error, NodeState, Proposer, expect_done, unexpected};
use kalam_store::{Store, system_records};

pub use api_key::{NewApiKey, is_api_key};
pub use client_network::ClientNetwork;
pub use lockout::LoginState;
pub use self_service::{CredentialChange, random_account_name};

use crate::audit_scope;
use lockout::Lockout;
use password::Passwords;

/// The account that is created on the first start.
pub const ROOT: &str = "root";

/// The number of attempts to update an account that is being changed concurrently.
const CHANGE_TRIES_MAX: u32 = 8;

/// The number of last-seen times per command. Each costs the writer thread a read that may go to the disk, and
/// other writes can commit only between two commands.
const LAST_SEEN_PER_COMMAND: usize = 100;

/// The sign-in method of a new account. Its `Debug` output hides the password.
#[derive(Clone)]
pub enum Credential {
    Password(String),
    /// A bcrypt hash from another system.
    PasswordHash(String),
    /// The identity at an external provider, as JSON.
    OAuth(Option<String>),
    Internal,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Password(_) => "Password(…)",
            Self::PasswordHash(_) => "PasswordHash(…)",
            Self::OAuth(_) => "OAuth(…)",
            Self::Internal => "Internal",
        })
    }
}

/// An account to be created.
#[derive(Clone, Debug)]
pub struct NewUser {
    pub id: UserId,
    pub role: Role,
    pub email: Option<String>,
    pub credential: Credential,
}

/// The settings of a new account that only an administrator chooses.
#[derive(Clone, Copy, Debug, Default)]
pub struct AccountOptions {
    pub impersonation: Option<Impersonation>,
    pub is_email_verified: bool,
}

/// The service that manages and authenticates user accounts.
pub struct Users {
    store: Store,
    proposer: Arc<dyn Proposer>,
    state: Arc<NodeState>,
    passwords: Passwords,
    lockout: Lockout,
}

impl Users {
    pub(crate) fn new(
        store: Store,
        proposer: Arc<dyn Proposer>,
        state: Arc<NodeState>,
        concurrent_hashes: usize,
    ) -> Result<Self, Error> {
        Ok(Self {
            store,
            proposer,
            state,
            passwords: Passwords::new(concurrent_hashes)?,
            lockout: Lockout::new(),
        })
    }

    /// Returns the account, even if it is deleted. Recently used accounts are served from the cache.
    pub fn get(&self, id: &UserId) -> Result<Option<Arc<UserRecord>>, Error> {
        self.state.users.get_or_load(id, || {
            Ok(system_records::USERS.get(&self.store.snapshot(), id)?)
        })
    }

    /// Removes the account from the cache.
    pub fn evict(&self, id: &UserId) {
        self.state.users.invalidate(id);
    }

    /// Returns the account, unless it does not exist or is deleted.
    pub fn active(&self, id: &UserId) -> Result<Option<Arc<UserRecord>>, Error> {
        Ok(self.get(id)?.filter(|user| user.deleted_at.is_none()))
    }

    /// Returns whether the caller is a service without GRANT IMPERSONATION. The grant is read from the account, so that a
    /// change also applies to open connections.
    pub fn is_isolated(&self, caller: &Caller) -> Result<bool, Error> {
        Ok(caller.role == Role::Service
            && self.get(&caller.user)?.is_some_and(|own| own.is_isolated))
    }

    /// Returns whether the caller may run statements as `account`, which includes reading its rows.
    pub fn may_impersonate(&self, caller: &Caller, account: &UserRecord) -> Result<bool, Error> {
        Ok(caller.may_impersonate(account)
            && (account.id == caller.user || !self.is_isolated(caller)?))
    }

    /// Fails for an isolated service. Consumer groups have no owner, so it could take the messages of other workers.
    pub fn check_group_access(&self, caller: &Caller) -> Result<(), Error> {
        if self.is_isolated(caller)? {
            return Err(Error::NeedsImpersonationGrant("use a consumer group"));
        }
        Ok(())
    }

    /// Returns up to `limit` accounts after `after`, ordered by name and including deleted ones.
    pub fn page(&self, after: Option<&UserId>, limit: usize) -> Result<Vec<UserRecord>, Error> {
        Ok(system_records::USERS.page(&self.store.snapshot(), after, limit)?)
    }

    /// Creates `root` if it does not exist, or gives it a password if it has no credential. If no password is given,
    /// generates one and returns it. It cannot be retrieved later.
    pub async fn first_start(
        &self,
        password: Option<String>,
        now: Timestamp,
    ) -> Result<Option<String>, Error> {
        if self.can_root_sign_in()? {
            return Ok(None);
        }
        let generated = if password.is_none() {
            Some(password::generate()?)
        } else {
            None
        };
        let password = password.or_else(|| generated.clone()).unwrap_or_default();
        if self.get(&root())?.is_some() {
            self.alter(&root(), AlterUser::Password(password), now)
                .await?;
            return Ok(generated);
        }
        let credential = Credential::Password(password);
        self.create(
            NewUser {
                id: root(),
                role: Role::System,
                email: None,
                credential,
            },
            now,
        )
        .await?;
        Ok(generated)
    }

    /// Returns false before the first start, and in a database that was recovered from its segments or restored without credentials.
    pub fn can_root_sign_in(&self) -> Result<bool, Error> {
        let account = self.get(&root())?;
        Ok(account.is_some_and(|account| account.authentication != Authentication::Internal))
    }

    /// Creates an account. Fails if the name is taken, even by a deleted account.
    pub async fn create(&self, user: NewUser, now: Timestamp) -> Result<Arc<UserRecord>, Error> {
        self.create_with(user, AccountOptions::default(), now).await
    }

    /// Works like [`create`](Self::create), with the optional clauses of CREATE USER.
    pub async fn create_with(
        &self,
        user: NewUser,
        options: AccountOptions,
        now: Timestamp,
    ) -> Result<Arc<UserRecord>, Error> {
        let AccountOptions {
            impersonation,
            is_email_verified,
        } = options;
        if impersonation.is_some() {
            require_service(user.role)?;
        }
        if let Some(existing) = self.get(&user.id)? {
            return Err(name_taken_error(&existing));
        }
        let authentication = match user.credential {
            Credential::Password(password) => Authentication::Password {
                hash: self.hash_password(&user.id, password).await?,
            },
            Credential::PasswordHash(hash) => {
                password::check_imported(&hash)?;
                Authentication::Password { hash }
            }
            Credential::OAuth(identity) => oidc::authentication(identity)?,
            Credential::Internal => Authentication::Internal,
        };
        let mut record = UserRecord {
            email: user.email.map(|email| {
                if is_email_verified {
                    email.to_lowercase()
                } else {
                    email
                }
            }),
            is_email_verified,
            ..new_record(user.id, authentication, now)
        };
        record.assign_role(user.role);
        record.impersonation = impersonation.or(record.impersonation);
        self.insert(record).await
    }

    async fn insert(&self, record: UserRecord) -> Result<Arc<UserRecord>, Error> {
        // A cast to UUID accepts several spellings, so such a name could pass for the existing account.
        let canonical = parse_uuid(record.id.as_str())
            .and_then(|uuid| user_column::user_of(&Value::Uuid(uuid)));
        if let Some(canonical) = canonical.filter(|canonical| *canonical != record.id)
            && let Some(existing) = self.get(&canonical)?
        {
            return Err(name_taken_error(&existing));
        }
        match self
            .meta(MetaCommand::CreateUser {
                user: record.clone(),
            })
            .await?
        {
            ApplyResult::Rejected(Rejection::Exists { name }) if name != record.id.as_str() => {
                Err(Error::SubjectTaken { user: name })
            }
            ApplyResult::Rejected(Rejection::Exists { name }) => {
                Err(Error::Exists { kind: "user", name })
            }
            other => expect_done(other).map(|()| Arc::new(record)),
        }
    }

    pub async fn alter(
        &self,
        id: &UserId,
        change: AlterUser,
        now: Timestamp,
    ) -> Result<Arc<UserRecord>, Error> {
        if self.active(id)?.is_none() {
            return Err(Error::UserNotFound(id.clone()));
        }
        match change {
            AlterUser::Password(password) => {
                let hash = self.hash_password(id, password).await?;
                let record = self
                    .update(id, |user| {
                        require_active(user)?;
                        user.authentication = Authentication::Password { hash: hash.clone() };
                        user.version += 1;
                        user.updated_at = now;
                        Ok(())
                    })
                    .await?;
                self.reset_lockout(&record);
                Ok(record)
            }
            AlterUser::OAuth(identity) => self.link(id, identity, now).await,
            AlterUser::Role(role) => {
                self.update(id, |user| {
                    require_active(user)?;
                    if user.id.as_str() == ROOT && role != Role::System {
                        return Err(Error::RootRequired);
                    }
                    if user.role != role {
                        user.version += 1;
                        user.assign_role(role);
                    } else if role != Role::Service {
                        // This confirms the role of a recovered account.
                        user.impersonation = None;
                    }
                    user.updated_at = now;
                    Ok(())
                })
                .await
            }
            AlterUser::Impersonation(setting) => {
                self.set_for_service(id, now, |user| user.impersonation = Some(setting))
                    .await
            }
            AlterUser::ImpersonationGrant(change) => {
                let is_isolated = change == PrivilegeChange::Revoke;
                self.set_for_service(id, now, |user| user.is_isolated = is_isolated)
                    .await
            }
            AlterUser::Email(email) => {
                self.set(id, now, |user| {
                    user.is_email_verified &= user.email.as_ref() == Some(&email);
                    user.email = Some(email.clone());
                })
                .await
            }
            AlterUser::Quota(quota) => self.set(id, now, |user| user.quota = quota).await,
            AlterUser::TableType(name) => {
                self.set(id, now, |user| user.default_table_type.clone_from(&name))
                    .await
            }
            AlterUser::UserRows(rows) => {
                self.set(id, now, |user| {
                    user.uses_own_rows = rows == Some(kalam_model::UserRowsSetting::Own);
                    user.uses_all_rows = rows == Some(kalam_model::UserRowsSetting::All);
                })
                .await
            }
            AlterUser::Storage(storage) => {
                self.set(id, now, |user| user.storage_id = Some(storage.clone()))
                    .await
            }
        }
    }

    /// Makes a change that leaves the account's tokens valid.
    async fn set(
        &self,
        id: &UserId,
        now: Timestamp,
        change: impl Fn(&mut UserRecord),
    ) -> Result<Arc<UserRecord>, Error> {
        self.update(id, |user| {
            require_active(user)?;
            change(user);
            user.updated_at = now;
            Ok(())
        })
        .await
    }

    /// Works like [`set`](Self::set), for a setting that only service accounts have.
    async fn set_for_service(
        &self,
        id: &UserId,
        now: Timestamp,
        change: impl Fn(&mut UserRecord),
    ) -> Result<Arc<UserRecord>, Error> {
        self.update(id, |user| {
            require_active(user)?;
            require_service(user.role)?;
            change(user);
            user.updated_at = now;
            Ok(())
        })
        .await
    }

    /// Soft-deletes an account, which blocks sign-in and revokes its tokens. Its name stays taken permanently, and its
    /// rows remain until the retention job purges them.
    pub async fn drop(&self, id: &UserId, now: Timestamp) -> Result<(), Error> {
        self.update(id, |user| {
            require_active(user)?;
            if user.id.as_str() == ROOT {
                return Err(Error::RootRequired);
            }
            user.version += 1;
            user.deleted_at = Some(now);
            user.updated_at = now;
            Ok(())
        })
        .await
        .map(drop)
    }

    /// Undoes [`drop`](Self::drop), unless the account has been purged. The old password is valid again, but old tokens
    /// are not.
    pub async fn restore(&self, id: &UserId, now: Timestamp) -> Result<Arc<UserRecord>, Error> {
        self.update(id, |user| {
            if user.purged_at.is_some() {
                return Err(Error::UserPurged(user.id.clone()));
            }
            if user.deleted_at.take().is_none() {
                return Err(Error::UserNotDeleted(user.id.clone()));
            }
            user.version += 1;
            user.updated_at = now;
            Ok(())
        })
        .await
    }

    /// Authenticates a password from the IP address `from`. An unknown name also takes the time of one password hash.
    /// Repeated failures temporarily lock the address out of the name, whether or not the account exists.
    pub async fn verify_password(
        &self,
        id: &UserId,
        password: &str,
        from: IpAddr,
        now: Timestamp,
    ) -> Result<Arc<UserRecord>, Error> {
        self.verify_login(id, self.active(id)?, password, from, now)
            .await
    }

    /// Checks the password of `user`, and counts a failure against the name `id`.
    async fn verify_login(
        &self,
        id: &UserId,
        user: Option<Arc<UserRecord>>,
        password: &str,
        from: IpAddr,
        now: Timestamp,
    ) -> Result<Arc<UserRecord>, Error> {
        let from = ClientNetwork::from(from);
        self.lockout.check(id, from, now)?;
        if password::is_too_long(password) {
            // No account can have such a password, so this is not a guess. It costs no work and must not cause a
            // lockout.
            return Err(Error::InvalidCredentials);
        }
        let hash = user.as_ref().and_then(|user| match &user.authentication {
            Authentication::Password { hash } => Some(hash.clone()),
            Authentication::OAuth { .. } | Authentication::Internal | Authentication::Guest => None,
        });

        let matches = self.passwords.verify(id, hash, password, from).await?;
        // Check again, so that guesses that were in flight when the lockout began reveal nothing.
        self.lockout.check(id, from, now)?;
        match (user, matches) {
            (Some(user), true) => {
                self.lockout.succeed(id, from);
                self.record_activity(&user.id, now);
                if user.authentication.is_imported()
                    && let Err(error) = Box::pin(self.replace_hash(&user, password, from)).await
                {
                    tracing::warn!(%error, "an imported password hash stays until the next sign-in");
                }
                Ok(user)
            }
            _ => {
                self.lockout.fail(id, from, now);
                Err(Error::InvalidCredentials)
            }
        }
    }

    /// Replaces an imported hash with an Argon2id hash of the same password, which leaves the account's tokens valid.
    async fn replace_hash(
        &self,
        account: &UserRecord,
        password: &str,
        from: ClientNetwork,
    ) -> Result<(), Error> {
        let hash = self.passwords.hash_for(from, password.to_owned()).await?;
        let replacing = self.update(&account.id, |user| {
            if user.authentication == account.authentication {
                user.authentication = Authentication::Password { hash: hash.clone() };
            }
            Ok(())
        });
        replacing.await.map(drop)
    }

    /// Records that the account was used.
    pub fn record_activity(&self, id: &UserId, now: Timestamp) {
        self.state.last_seen.record(id, now);
    }

    /// Returns when the account was last used, to the minute.
    #[must_use]
    pub fn last_seen(&self, user: &UserRecord) -> Option<Timestamp> {
        self.state.last_seen.last(&user.id).max(user.last_seen)
    }

    pub(crate) async fn store_last_seen(&self) -> Result<(), Error> {
        let seen = self.state.last_seen.unwritten();
        for users in seen.chunks(LAST_SEEN_PER_COMMAND) {
            let users = users.to_vec();
            expect_done(self.meta(MetaCommand::PutLastSeen { users }).await?)?;
        }
        self.state.last_seen.mark_written(seen);
        Ok(())
    }

    /// Returns the failed logins for this name, and when its last lockout expires.
    #[must_use]
    pub fn login_state(&self, id: &UserId, now: Timestamp) -> LoginState {
        self.lockout.state(id, now)
    }

    /// Validates a new password and returns its Argon2id hash as a PHC string.
    pub(crate) async fn hash_password(
        &self,
        id: &UserId,
        password: String,
    ) -> Result<String, Error> {
        password::check(id, &password)?;
        self.passwords.hash(password).await
    }

    /// Reads, modifies and writes an account. Retries if it was changed concurrently.
    async fn update(
        &self,
        id: &UserId,
        change: impl Fn(&mut UserRecord) -> Result<(), Error>,
    ) -> Result<Arc<UserRecord>, Error> {
        for _ in 0..CHANGE_TRIES_MAX {
            let stored = self
                .get(id)?
                .ok_or_else(|| Error::UserNotFound(id.clone()))?;
            let mut user = UserRecord::clone(&stored);
            change(&mut user)?;
            // Revoking the tokens closes the subscriptions whose policy filters have the old address.
            if user.verified_email() != stored.verified_email()
                && self
                    .state
                    .catalog()
                    .tables()
                    .any(|table| table.def.has_email_policy())
            {
                user.version = stored.version + 1;
            }
            oidc::revoke_older_tokens(&stored, &mut user);
            user.revision += 1;
            match self
                .meta(MetaCommand::PutUser { user: user.clone() })
                .await?
            {
                ApplyResult::Done => return Ok(Arc::new(user)),
                ApplyResult::Rejected(Rejection::Stale) => {}
                ApplyResult::Rejected(Rejection::Exists { name }) => {
                    return Err(Error::SubjectTaken { user: name });
                }
                ApplyResult::Rejected(Rejection::Missing { .. }) => {
                    return Err(Error::UserNotFound(id.clone()));
                }
                other => return Err(unexpected(other)),
            }
        }
        Err(Error::Conflict)
    }

    async fn meta(&self, command: MetaCommand) -> Result<ApplyResult, Error> {
        audit_scope::propose(&*self.proposer, GroupId::Meta, Command::Meta(command)).await
    }
}

fn new_record(id: UserId, authentication: Authentication, now: Timestamp) -> UserRecord {
    UserRecord {
        id,
        role: Role::User,
        email: None,
        authentication,
        storage_id: None,
        version: 1,
        revision: 1,
        created_at: now,
        updated_at: now,
        deleted_at: None,
        purged_at: None,
        last_seen: None,
        impersonation: None,
        is_isolated: false,
        quota: None,
        is_email_verified: false,
        is_self_registered: false,
        default_table_type: None,
        uses_own_rows: false,
        uses_all_rows: false,
    }
}

fn name_taken_error(existing: &UserRecord) -> Error {
    if existing.deleted_at.is_some() && existing.purged_at.is_none() {
        Error::UserDeleted(existing.id.clone())
    } else {
        Error::Exists {
            kind: "user",
            name: existing.id.to_string(),
        }
    }
}

/// Returns `BYTES` random bytes in hexadecimal.
fn random_hex<const BYTES: usize>() -> Result<String, Error> {
    let mut random = [0_u8; BYTES];
    getrandom::fill(&mut random).map_err(|_| Error::Random)?;
    Ok(hex::encode(random))
}

fn root() -> UserId {
    UserId::new(ROOT).expect("`root` is a valid user name")
}

fn require_service(role: Role) -> Result<(), Error> {
    if role == Role::Service {
        Ok(())
    } else {
        Err(Error::ImpersonationNeedsService(role))
    }
}

fn require_active(user: &UserRecord) -> Result<(), Error> {
    if user.deleted_at.is_some() {
        Err(Error::UserNotFound(user.id.clone()))
    } else {
        Ok(())
    }
}

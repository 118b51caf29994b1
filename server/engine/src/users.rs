//! Accounts: who exists, who may sign in, and the refresh tokens of those who have.
//!
//! Records are read from the database when they are asked for and cached; nothing here grows with the number of users.
//! Access tokens and their signatures belong to the server.

mod api_key;
mod client_network;
mod hash_queue;
mod lockout;
mod oidc;
mod password;
mod refresh_tokens;

use std::net::IpAddr;
use std::sync::Arc;

use kalam_model::{
    Applied, Authentication, Command, GroupId, Impersonation, MetaCommand, Rejection, Role,
    Timestamp, UserId, UserRecord,
};
use kalam_store::{Store, meta};

pub use api_key::NewApiKey;
pub use lockout::LoginState;

use crate::error::Error;
use crate::node_state::Published;
use crate::propose::{LocalProposer, Proposer, done, unexpected};
use client_network::Network;
use lockout::Lockout;
use password::Passwords;

/// The account that the first start makes.
pub const ROOT: &str = "root";

/// Tries of a change to an account when others change it at the same time.
const CHANGE_TRIES_MAX: u32 = 8;

/// Accounts that one command writes: others write between two commands.
const SEEN_AT_ONCE: usize = 1_000;

/// How a new account signs in. Its `Debug` form shows no password.
#[derive(Clone)]
pub enum Credential {
    Password(String),
    /// Identity of an external provider, as JSON.
    OAuth(Option<String>),
    Internal,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Password(_) => "Password(…)",
            Self::OAuth(_) => "OAuth(…)",
            Self::Internal => "Internal",
        })
    }
}

/// An account to be made.
#[derive(Clone, Debug)]
pub struct NewUser {
    pub id: UserId,
    pub role: Role,
    pub email: Option<String>,
    pub credential: Credential,
}

/// What ALTER USER changes. Its `Debug` form shows no password.
#[derive(Clone)]
pub enum UserChange {
    Password(String),
    /// Identity at an OIDC provider, as JSON.
    OAuth(String),
    Role(Role),
    Email(Option<String>),
    Storage(String),
    Impersonation(Impersonation),
}

impl std::fmt::Debug for UserChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Password(_) => f.write_str("Password(…)"),
            Self::OAuth(_) => f.write_str("OAuth(…)"),
            Self::Role(role) => write!(f, "Role({role})"),
            Self::Storage(id) => write!(f, "Storage({id})"),
            Self::Impersonation(setting) => write!(f, "Impersonation({setting:?})"),
            Self::Email(_) => f.write_str("Email(…)"),
        }
    }
}

/// The accounts of the server.
pub struct Users {
    store: Store,
    proposer: Arc<LocalProposer>,
    published: Arc<Published>,
    passwords: Passwords,
    lockout: Lockout,
}

impl Users {
    pub(crate) fn new(
        store: Store,
        proposer: Arc<LocalProposer>,
        published: Arc<Published>,
    ) -> Result<Self, Error> {
        Ok(Self {
            store,
            proposer,
            published,
            passwords: Passwords::new()?,
            lockout: Lockout::new(),
        })
    }

    /// The account, deleted ones included. From memory if it was asked for lately.
    pub fn get(&self, id: &UserId) -> Result<Option<Arc<UserRecord>>, Error> {
        self.published
            .users
            .get_or_load(id, || Ok(meta::USERS.get(&self.store.snapshot(), id)?))
    }

    /// The account, unless it does not exist or is deleted.
    pub fn active(&self, id: &UserId) -> Result<Option<Arc<UserRecord>>, Error> {
        Ok(self.get(id)?.filter(|user| user.deleted_at.is_none()))
    }

    /// Up to `limit` accounts after `after`, in order of name, deleted ones included.
    pub fn page(&self, after: Option<&UserId>, limit: usize) -> Result<Vec<UserRecord>, Error> {
        Ok(meta::USERS.page(&self.store.snapshot(), after, limit)?)
    }

    /// Makes `root` if it is not there. Without a password it draws one and returns it, this once.
    pub async fn first_start(
        &self,
        password: Option<String>,
        now: Timestamp,
    ) -> Result<Option<String>, Error> {
        if self.has_root()? {
            return Ok(None);
        }
        let drawn = if password.is_none() {
            Some(password::draw()?)
        } else {
            None
        };
        let credential =
            Credential::Password(password.or_else(|| drawn.clone()).unwrap_or_default());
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
        Ok(drawn)
    }

    /// False before the first start, and in a database that was recovered from its segments.
    pub fn has_root(&self) -> Result<bool, Error> {
        Ok(self.get(&root())?.is_some())
    }

    /// Fails if the name is taken, also by a deleted account.
    pub async fn create(&self, user: NewUser, now: Timestamp) -> Result<Arc<UserRecord>, Error> {
        self.create_with(user, None, now).await
    }

    /// Like [`create`](Self::create), with the impersonation clause of a service account if the statement has one.
    pub async fn create_with(
        &self,
        user: NewUser,
        impersonation: Option<Impersonation>,
        now: Timestamp,
    ) -> Result<Arc<UserRecord>, Error> {
        if impersonation.is_some() {
            require_service(user.role)?;
        }
        if let Some(existing) = self.get(&user.id)? {
            return Err(taken(&existing));
        }
        let authentication = match user.credential {
            Credential::Password(password) => Authentication::Password {
                hash: self.hash_password(&user.id, password).await?,
            },
            Credential::OAuth(identity) => oidc::authentication(identity)?,
            Credential::Internal => Authentication::Internal,
        };
        let record = UserRecord {
            id: user.id,
            role: user.role,
            email: user.email,
            authentication,
            storage_id: None,
            version: 1,
            revision: 1,
            created_at: now,
            updated_at: now,
            deleted_at: None,
            purged_at: None,
            last_seen: None,
            impersonation: impersonation.or(Impersonation::default_for(user.role)),
        };
        match self
            .meta(MetaCommand::CreateUser {
                user: record.clone(),
            })
            .await?
        {
            Applied::Rejected(Rejection::Exists { name }) if name != record.id.as_str() => {
                Err(Error::SubjectTaken { user: name })
            }
            Applied::Rejected(Rejection::Exists { name }) => {
                Err(Error::Exists { kind: "user", name })
            }
            other => done(other).map(|()| Arc::new(record)),
        }
    }

    pub async fn alter(
        &self,
        id: &UserId,
        change: UserChange,
        now: Timestamp,
    ) -> Result<Arc<UserRecord>, Error> {
        if self.active(id)?.is_none() {
            return Err(Error::UserNotFound(id.clone()));
        }
        match change {
            UserChange::Password(password) => {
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
                self.lockout.forget(id);
                Ok(record)
            }
            UserChange::OAuth(identity) => self.link(id, identity, now).await,
            UserChange::Role(role) => {
                self.update(id, |user| {
                    require_active(user)?;
                    if user.id.as_str() == ROOT && role != Role::System {
                        return Err(Error::RootRequired);
                    }
                    if user.role != role {
                        user.version += 1;
                        user.role = role;
                        user.impersonation = Impersonation::default_for(role);
                    }
                    user.updated_at = now;
                    Ok(())
                })
                .await
            }
            UserChange::Impersonation(setting) => {
                self.update(id, |user| {
                    require_active(user)?;
                    require_service(user.role)?;
                    user.impersonation = Some(setting);
                    user.updated_at = now;
                    Ok(())
                })
                .await
            }
            UserChange::Email(email) => {
                self.set(id, now, |user| user.email.clone_from(&email))
                    .await
            }
            UserChange::Storage(storage) => {
                self.set(id, now, |user| user.storage_id = Some(storage.clone()))
                    .await
            }
        }
    }

    /// A change after which the account's tokens stay valid.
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

    /// Soft: the account cannot sign in and its tokens end. Its name stays taken for ever, its rows stay until the
    /// retention job purges them.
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

    /// Undoes [`drop`](Self::drop) as long as the rows are there; the old password holds again, old tokens do not.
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

    /// Signs in by password, `from` an address. Takes the time of one password hash also for unknown names. Repeated
    /// failures lock the address out of the name for a while, whether that exists or not.
    pub async fn verify_password(
        &self,
        id: &UserId,
        password: &str,
        from: IpAddr,
        now: Timestamp,
    ) -> Result<Arc<UserRecord>, Error> {
        let from = Network::from(from);
        self.lockout.check(id, from, now)?;
        if password::is_too_long(password) {
            // No guess, since nobody has such a password, and no work: it must not lock anybody out.
            return Err(Error::InvalidCredentials);
        }
        let user = self.active(id)?;
        let hash = user.as_ref().and_then(|user| match &user.authentication {
            Authentication::Password { hash } => Some(hash.clone()),
            Authentication::OAuth { .. } | Authentication::Internal => None,
        });
        let matches = self.passwords.verify(id, hash, password, from).await?;
        // Guesses that were under way when others led to a lock learn nothing.
        self.lockout.check(id, from, now)?;
        match (user, matches) {
            (Some(user), true) => {
                self.lockout.succeed(id, from);
                self.saw(id, now);
                Ok(user)
            }
            _ => {
                self.lockout.fail(id, from, now);
                Err(Error::InvalidCredentials)
            }
        }
    }

    /// The account was used.
    pub fn saw(&self, id: &UserId, now: Timestamp) {
        self.published.seen.note(id, now);
    }

    /// When the account was used last, to the minute.
    #[must_use]
    pub fn last_seen(&self, user: &UserRecord) -> Option<Timestamp> {
        self.published.seen.last(&user.id).max(user.last_seen)
    }

    pub(crate) async fn store_last_seen(&self) -> Result<(), Error> {
        let seen = self.published.seen.unwritten();
        for users in seen.chunks(SEEN_AT_ONCE) {
            let users = users.to_vec();
            done(self.meta(MetaCommand::PutLastSeen { users }).await?)?;
        }
        self.published.seen.written(seen);
        Ok(())
    }

    /// Failed logins with this name, and until when somebody is locked out of it.
    #[must_use]
    pub fn login_state(&self, id: &UserId, now: Timestamp) -> LoginState {
        self.lockout.state(id, now)
    }

    /// Checks a new password and gives its Argon2id hash in PHC form.
    pub async fn hash_password(&self, id: &UserId, password: String) -> Result<String, Error> {
        password::check(id, &password)?;
        self.passwords.hash(password).await
    }

    /// Reads, changes and writes an account; again if somebody else changed it meanwhile.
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
            oidc::end_older_tokens(&stored, &mut user);
            user.revision += 1;
            match self
                .meta(MetaCommand::PutUser { user: user.clone() })
                .await?
            {
                Applied::Done => return Ok(Arc::new(user)),
                Applied::Rejected(Rejection::Stale) => {}
                Applied::Rejected(Rejection::Exists { name }) => {
                    return Err(Error::SubjectTaken { user: name });
                }
                Applied::Rejected(Rejection::Missing { .. }) => {
                    return Err(Error::UserNotFound(id.clone()));
                }
                other => return Err(unexpected(other)),
            }
        }
        Err(Error::Conflict)
    }

    async fn meta(&self, command: MetaCommand) -> Result<Applied, Error> {
        self.proposer
            .propose(GroupId::Meta, Command::Meta(command))
            .await
    }
}

fn taken(existing: &UserRecord) -> Error {
    if existing.deleted_at.is_some() && existing.purged_at.is_none() {
        Error::UserDeleted(existing.id.clone())
    } else {
        Error::Exists {
            kind: "user",
            name: existing.id.to_string(),
        }
    }
}

/// So many random bytes, hexadecimal.
fn draw_hex<const BYTES: usize>() -> Result<String, Error> {
    let mut random = [0_u8; BYTES];
    getrandom::fill(&mut random).map_err(|_| Error::Random)?;
    Ok(hex(&random))
}

fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let halves = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    halves
        .map(|half| char::from(DIGITS[usize::from(half)]))
        .collect()
}

fn root() -> UserId {
    UserId::new(ROOT).expect("`root` is a sound name")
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

//! User accounts and their authentication methods.

use kalam_link_core::{Role, UserId};
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// The stored record of a user account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRecord {
    pub id: UserId,
    pub role: Role,
    pub email: Option<String>,
    pub authentication: Authentication,
    pub storage_id: Option<String>,
    /// Increases when the password or role changes, or the account is deleted or restored. Tokens issued for an older
    /// version are revoked.
    pub version: u32,
    /// Increases with every change, so that concurrent changes cannot overwrite each other.
    pub revision: u32,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    /// The time of the soft delete. A deleted account cannot sign in, and its name stays taken.
    pub deleted_at: Option<Timestamp>,
    /// The time at which the deleted account's rows were purged. A purged account cannot be restored.
    pub purged_at: Option<Timestamp>,
    /// The time of the last activity, updated only periodically. Records from the first release do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<Timestamp>,
    /// Set for service accounts, and for a recovered account until its role is confirmed.
    /// Those of storage formats 1 to 4 lack it, which means [`Impersonation::Allowed`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impersonation: Option<Impersonation>,
    /// Whether this is a service account without GRANT IMPERSONATION. It reaches no other account's private rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_isolated: bool,
    /// The account's own storage quota. Without it, the server's default applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<Quota>,
    /// Whether the user has followed a link that was mailed to `email`. Such an address is unique and in lower case.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_email_verified: bool,
    /// Whether the user created the account, by mail or as a guest.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_self_registered: bool,
    /// The initial value of `kalam.table_type` on the account's PostgreSQL connections: `user` or `shared`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_table_type: Option<String>,
    /// Whether `kalam.user_rows` is `own`, with which an administrator writes per-user tables as any user does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_own_rows: bool,
    /// Whether `kalam.user_rows` is `all`. It excludes `uses_own_rows`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_all_rows: bool,
}

/// A value of `kalam.user_rows`, which says whose rows of a per-user table an administrator's write means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserRowsSetting {
    Own,
    All,
}

impl UserRowsSetting {
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Own, Self::All]
            .into_iter()
            .find(|one| one.as_str() == name)
    }

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::All => "all",
        }
    }
}

impl UserRecord {
    #[must_use]
    pub const fn user_rows(&self) -> Option<UserRowsSetting> {
        match (self.uses_own_rows, self.uses_all_rows) {
            (true, _) => Some(UserRowsSetting::Own),
            (false, true) => Some(UserRowsSetting::All),
            (false, false) => None,
        }
    }

    #[must_use]
    pub fn verified_email(&self) -> Option<&str> {
        self.email.as_deref().filter(|_| self.is_email_verified)
    }

    /// Returns whether the record has an address, a password hash or an external identity, which a purge must erase.
    #[must_use]
    pub const fn has_personal_data(&self) -> bool {
        use Authentication::{Guest, Internal};
        self.email.is_some() || !matches!(self.authentication, Guest | Internal)
    }

    #[must_use]
    pub fn is_guest(&self) -> bool {
        self.authentication == Authentication::Guest && self.role == Role::User
    }

    /// Sets the role, with its default settings for impersonation. A service that can sign in may be a tenant, so only an
    /// internal one starts with the grant.
    pub fn assign_role(&mut self, role: Role) {
        let is_service = role == Role::Service;
        self.role = role;
        self.impersonation = is_service.then_some(Impersonation::Denied);
        self.is_isolated = is_service && self.authentication != Authentication::Internal;
    }

    /// Returns whether services must not impersonate this account.
    #[must_use]
    pub fn denies_impersonation(&self) -> bool {
        self.impersonation == Some(Impersonation::Denied)
    }
}

/// The setting that controls whether other services may impersonate a service account. Administrators always may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Impersonation {
    Allowed,
    Denied,
}

/// The limit on the total size of an account's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Quota {
    Bytes(u64),
    Unlimited,
}

/// The authentication method of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Authentication {
    /// An Argon2id hash in PHC string form, or an imported bcrypt hash.
    Password { hash: String },
    OAuth {
        /// The identity at an external provider, as the JSON text from the statement.
        identity: Option<String>,
        /// Present if `identity` names an issuer. Without it, the account cannot sign in through any provider.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        link: Option<ProviderLink>,
    },
    /// The account cannot sign in and is only used through EXECUTE AS.
    Internal,
    /// The account has only the session with which it was created.
    Guest,
}

impl Authentication {
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Password { .. } => "password",
            Self::OAuth { .. } => "oauth",
            Self::Internal => "internal",
            Self::Guest => "guest",
        }
    }

    /// Returns whether this is a password with a bcrypt hash from another system, which the next sign-in replaces.
    #[must_use]
    pub fn is_imported(&self) -> bool {
        matches!(self, Self::Password { hash } if is_bcrypt(hash))
    }

    #[must_use]
    pub const fn link(&self) -> Option<&ProviderLink> {
        match self {
            Self::OAuth { link, .. } => link.as_ref(),
            Self::Password { .. } | Self::Internal | Self::Guest => None,
        }
    }
}

/// The identity of an account at an OIDC provider. No two accounts have the same issuer and subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderLink {
    pub issuer: String,
    pub subject: String,
    /// The time at which the account's version last increased. Tokens that the provider issued earlier are rejected.
    pub changed_at: Option<Timestamp>,
}

impl ProviderLink {
    /// The maximum length of an issuer or a subject. OpenID Connect sets this limit for subjects.
    pub const TEXT_BYTES_MAX: usize = 255;

    /// Returns the key under which the account is looked up.
    #[must_use]
    pub fn key(&self) -> (String, String) {
        (self.issuer.clone(), self.subject.clone())
    }
}

#[must_use]
pub fn is_bcrypt(hash: &str) -> bool {
    hash.starts_with("$2")
}

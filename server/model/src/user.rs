//! Accounts and what is kept about their sessions and privileged actions.

use kalam_link_core::{Role, UserId};
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// An account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRecord {
    pub id: UserId,
    pub role: Role,
    pub email: Option<String>,
    pub authentication: Authentication,
    pub storage_id: Option<String>,
    /// Rises when the password, role or existence changes: tokens of older versions are void.
    pub version: u32,
    /// Rises with every change, so that no change overwrites another.
    pub revision: u32,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    /// Soft delete: the account cannot sign in and its name stays taken.
    pub deleted_at: Option<Timestamp>,
    /// When the rows of the deleted account were removed: it cannot be restored.
    pub purged_at: Option<Timestamp>,
    /// Written from time to time only. Records of the first release do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<Timestamp>,
    /// Set for service accounts only. A service account without it was created before the setting existed, and any
    /// service may impersonate it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impersonation: Option<Impersonation>,
}

impl UserRecord {
    /// Whether this is a service account that other services must not impersonate.
    #[must_use]
    pub fn denies_impersonation(&self) -> bool {
        self.impersonation == Some(Impersonation::Denied)
    }
}

/// Whether other services may impersonate a service account. Administrators always may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Impersonation {
    Allowed,
    Denied,
}

impl Impersonation {
    /// The setting that an account gets together with `role`, unless a clause chooses another.
    #[must_use]
    pub fn default_for(role: Role) -> Option<Self> {
        (role == Role::Service).then_some(Self::Denied)
    }
}

/// How an account proves who it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Authentication {
    /// Argon2id hash in PHC string form.
    Password { hash: String },
    OAuth {
        /// Identity at an external provider, as the JSON that was given.
        identity: Option<String>,
        /// There if that names an issuer. Without it no provider signs the account in.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        link: Option<ProviderLink>,
    },
    /// Cannot sign in; used by EXECUTE AS only.
    Internal,
}

impl Authentication {
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Password { .. } => "password",
            Self::OAuth { .. } => "oauth",
            Self::Internal => "internal",
        }
    }

    #[must_use]
    pub const fn link(&self) -> Option<&ProviderLink> {
        match self {
            Self::OAuth { link, .. } => link.as_ref(),
            Self::Password { .. } | Self::Internal => None,
        }
    }
}

/// Who an account is at an OIDC provider. No two accounts have the same issuer and subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderLink {
    pub issuer: String,
    pub subject: String,
    /// When the version of the account rose last: tokens that the provider issued before are void.
    pub changed_at: Option<Timestamp>,
}

impl ProviderLink {
    /// The limit of an issuer and of a subject: the one that OpenID Connect sets for subjects.
    pub const TEXT_BYTES_MAX: usize = 255;

    /// What the account is found by.
    #[must_use]
    pub fn key(&self) -> (String, String) {
        (self.issuer.clone(), self.subject.clone())
    }
}

/// The refresh tokens that descend from one login. Only the newest is valid; use of an older one revokes them all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefreshFamily {
    /// Random, 128 bits, hexadecimal.
    pub id: String,
    pub user: UserId,
    /// The account's version at login: a changed password, role or existence ends the family.
    pub user_version: u32,
    /// Counts refreshes: the token of this generation is the valid one.
    pub generation: u32,
    pub expires_at: Timestamp,
    pub revoked: bool,
}

/// One line of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    pub at: Timestamp,
    pub actor: UserId,
    pub as_user: Option<UserId>,
    /// `EXECUTE_AS`, `CREATE_USER`, …
    pub action: String,
    /// Name of what was touched; never a literal of a statement.
    pub target: String,
    pub result: String,
    pub details: Option<String>,
    pub request_id: Option<String>,
    /// The client's address. Records of the first release do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

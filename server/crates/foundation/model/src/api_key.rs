//! API keys: long-lived secrets with which an application authenticates as an account.

use kalam_link_core::UserId;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;
use crate::user::UserRecord;

/// The stored record of an API key. It holds a hash of the key, never the key itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiKey {
    /// The public part of the key: 64 random bits in hexadecimal.
    pub id: String,
    pub name: String,
    pub user: UserId,
    /// The account's version when the key was created. Changing the account's password or role, or deleting the
    /// account, raises the version and so revokes the key.
    pub user_version: u32,
    /// SHA-256 of the whole key, hexadecimal.
    pub hash: String,
    pub created_at: Timestamp,
    pub created_by: UserId,
    pub expires_at: Option<Timestamp>,
}

/// The state of an API key. Only an active key authenticates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiKeyStatus {
    Active,
    Expired,
    /// The key's account was changed or deleted. Users see this status as `ended`.
    Revoked,
}

impl ApiKey {
    /// The prefix of every API key. No token starts with it.
    pub const PREFIX: &str = "kalam_";

    /// The maximum number of keys on a server. It is small enough that a lookup by name or account can scan all keys.
    pub const COUNT_MAX: usize = 1_000;

    /// Returns the key's status at `now`. `account` is the record of the key's user, if there is one.
    #[must_use]
    pub fn status(&self, account: Option<&UserRecord>, now: Timestamp) -> ApiKeyStatus {
        if account.is_none_or(|account| account.version != self.user_version) {
            ApiKeyStatus::Revoked
        } else if self.expires_at.is_some_and(|end| end <= now) {
            ApiKeyStatus::Expired
        } else {
            ApiKeyStatus::Active
        }
    }
}

impl ApiKeyStatus {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Expired => "expired",
            Self::Revoked => "ended",
        }
    }
}

//! API keys: secrets by which programs sign in as an account.

use kalam_link_core::UserId;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;
use crate::user::UserRecord;

/// What is kept of a key. The key itself is not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiKey {
    /// Random, 64 bits, hexadecimal: the part of the key that is no secret.
    pub id: String,
    pub name: String,
    pub user: UserId,
    /// The account's version when the key was made: a changed password, role or existence ends the key.
    pub user_version: u32,
    /// SHA-256 of the whole key, hexadecimal.
    pub hash: String,
    pub created_at: Timestamp,
    pub created_by: UserId,
    pub expires_at: Option<Timestamp>,
}

/// Whether a key signs anybody in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiKeyStatus {
    Active,
    Expired,
    /// Its account has changed or is gone.
    Ended,
}

impl ApiKey {
    /// How every key begins, and no token.
    pub const PREFIX: &str = "kalam_";

    /// Keys of a server. So few that whoever looks for a name or an account reads them all.
    pub const COUNT_MAX: usize = 1_000;

    /// `account` is the record of its user.
    #[must_use]
    pub fn status(&self, account: Option<&UserRecord>, now: Timestamp) -> ApiKeyStatus {
        if account.is_none_or(|account| account.version != self.user_version) {
            ApiKeyStatus::Ended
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
            Self::Ended => "ended",
        }
    }
}

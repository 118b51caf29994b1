//! Refresh token families, which detect the reuse of a rotated token.

use kalam_link_core::UserId;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// The refresh tokens that descend from one login. Only the newest is valid, and reusing an older one revokes them all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefreshFamily {
    /// 128 random bits in hexadecimal.
    pub id: String,
    pub user: UserId,
    /// The account's version at login. Changing the account's password or role, or deleting the account, revokes the
    /// family.
    pub user_version: u32,
    /// The number of rotations so far. Only the token of this generation is valid.
    pub generation: u32,
    pub expires_at: Timestamp,
    pub revoked: bool,
    /// The key that the client sent with the last rotation. It distinguishes a retry from the reuse of a stolen token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_key: Option<String>,
}

//! The settings that an engine is opened with.

pub(crate) const CACHED_ACCOUNTS_MIN: usize = 16_384;

/// The configuration of an engine.
#[derive(Clone, Debug)]
pub struct EngineOptions {
    pub durability: Durability,
    /// The node number that is embedded in snowflake ids. It must be below 1,024.
    pub node: u16,
    /// How long the responses of idempotent requests (requests with an id) are kept.
    pub request_retention_hours: u32,
    pub audit_retention_days: u32,
    /// How long a dropped user can be restored. After that, the user's rows are purged.
    pub user_retention_days: u32,
    /// How long a segment file or an uploaded file is kept after it is replaced or deleted.
    pub keep_replaced_hours: u32,
    /// The storage quota of each user and each isolated service that has no quota of its own.
    pub user_quota_bytes: Option<u64>,
    /// The quota that replaces it for an account that signed up by mail.
    pub sign_up_quota_bytes: Option<u64>,
    pub guest_quota_bytes: Option<u64>,
    /// The maximum size of an uploaded file.
    pub upload_bytes_max: u64,
    /// The number of passwords that are hashed concurrently.
    pub concurrent_hashes: usize,
    /// The number of accounts that are kept in memory. Others are read on demand.
    pub cached_accounts: usize,
}

impl Default for EngineOptions {
    fn default() -> Self {
        Self {
            durability: Durability::Sync,
            node: 0,
            request_retention_hours: 24,
            audit_retention_days: 90,
            user_retention_days: 30,
            keep_replaced_hours: 72,
            user_quota_bytes: None,
            sign_up_quota_bytes: None,
            guest_quota_bytes: None,
            upload_bytes_max: 25 << 20,
            concurrent_hashes: 2,
            cached_accounts: CACHED_ACCOUNTS_MIN,
        }
    }
}

/// The point at which a write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After it is fsynced.
    Sync,
    /// After it is handed to the operating system. An fsync follows within the window. A power failure can lose the
    /// writes of that window, but a process crash loses none.
    Relaxed { window_ms: u32 },
}

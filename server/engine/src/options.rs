//! The settings that an engine is opened with.

/// How an engine runs.
#[derive(Clone, Debug)]
pub struct EngineOptions {
    pub durability: Durability,
    /// Number of this server inside ids, below 1,024.
    pub node: u16,
    /// How long the answers of requests with an id are kept.
    pub request_retention_hours: u32,
    pub audit_retention_days: u32,
    /// How long a dropped user can be restored; then the rows go.
    pub user_retention_days: u32,
    /// How long the file of a segment stays after another has replaced it.
    pub keep_replaced_hours: u32,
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
        }
    }
}

/// When a write is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After its fsync.
    Sync,
    /// After the operating system has it; fsync follows within the window. A power cut may lose that much, the death of
    /// the process nothing.
    Relaxed { window_ms: u32 },
}

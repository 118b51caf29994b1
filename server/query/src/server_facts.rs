//! What the server tells the executor about itself.

use kalam_model::Timestamp;

/// What `system.settings` and `system.stats` say about this server.
#[derive(Clone, Debug, Default)]
pub struct ServerFacts {
    pub version: String,
    pub started_at: Timestamp,
    pub settings: Vec<SettingRow>,
}

/// One row of `system.settings`. Secrets never stand here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingRow {
    pub name: String,
    pub value: String,
    pub description: String,
    pub category: String,
    /// `default`, `file`, `environment`, `flag`.
    pub origin: String,
}

//! The entries of the audit log.

use kalam_link_core::UserId;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// An entry in the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    pub at: Timestamp,
    pub actor: UserId,
    pub as_user: Option<UserId>,
    /// The action, such as `EXECUTE_AS` or `CREATE_USER`.
    pub action: String,
    /// The name of the affected object. It never contains a literal from a statement.
    pub target: String,
    pub result: String,
    pub details: Option<String>,
    pub request_id: Option<String>,
    /// The client's IP address. Records from the first release do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

impl AuditRecord {
    /// The result in a record that is stored before the outcome of its action is known.
    pub const BEGUN: &str = "begun";
}

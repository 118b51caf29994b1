//! The replicated records of the schema lock (I26).

use kalam_model::{RaftGroup, SchemaLock};

use crate::system_records::{EmptyKey, Space};

/// The entry in [`COUNTERS`](crate::system_records::COUNTERS) that each heartbeat of the lock's holder increments.
pub const HEARTBEAT_COUNTER: &str = "schema_lock_heartbeat";

/// The entry in [`COUNTERS`](crate::system_records::COUNTERS) for the number of the main group's outbox records that a user group
/// must have applied to have the last commit of a schema transaction.
pub const RELAYED_COMMIT_COUNTER: &str = "relayed_schema_commit";

/// Returns a group's record of the lock, which exists while the lock is held.
#[must_use]
pub const fn record(group: RaftGroup) -> Space<EmptyKey, SchemaLock> {
    Space::new(193, "schema lock").in_group(group)
}

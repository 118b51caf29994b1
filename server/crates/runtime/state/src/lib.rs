//! The state of a node: the state machine that applies commands, the in-memory views that each commit updates, and the
//! traits through which commands are proposed. `kalam-engine` and `kalam-raft` put the commands in order.
//!
//! Start reading at [`Applier`]. The modules are layers, listed from top to bottom. A module may use only the modules
//! below it, and a test checks the code against this table.
//!
//! | Module | Purpose |
//! |---|---|
//! | `propose` | The `Proposer` trait, which orders commands, and the drafts of large writes that both implementations build. |
//! | `node_state` | The in-memory state that components share: current catalog, caches, topic leases, disk reserve and wake-up signals. |
//! | `policies` | Row-level security: evaluates a table's policies for one caller. |
//! | `apply` | The deterministic state machine, which turns commands into storage writes. |
//! | `usage_cache` | The storage usage of users with a quota. |
//! | `catalog` | Immutable snapshots of all namespace, table, view and topic definitions. |
//! | `clock_jumps` | Decides when the server's clock and the expiry of data follow a jump of the system clock. |
//! | `concurrency` | Per-key semaphores, blocking work, and tasks that restart after a panic. |
//! | `cluster` | The `Cluster` trait: linearizable reads, the leader, and calls to other nodes. |
//! | `fresh_ids` | The values of `SNOWFLAKE_ID()` and the other functions that generate ids. |
//! | `failpoint` | Random pauses with which the stress test widens races. |
//! | `statement_totals` | The totals per statement. |
//! | `statement_log` | The log of failed and slow operations. |
//! | `injected_bugs` | Bugs that tests inject to prove that they would detect them. |
//! | `options` | The settings that an engine is opened with. |
//! | `error` | The error type of this crate, `kalam-live`, `kalam-jobs` and `kalam-engine`. |

mod apply;
mod catalog;
pub mod clock_jumps;
pub mod cluster;
pub mod concurrency;
mod error;
pub mod failpoint;
mod fresh_ids;
mod injected_bugs;
mod node_state;
mod options;
mod policies;
mod propose;
pub mod statement_log;
pub mod statement_totals;
pub mod usage_cache;

pub use apply::{
    Applier, ApplyFailure, BulkInsert, ConstraintChecks, Draft, Effects, Overlay, SliceName,
    first_stale_read, membership_changes, merge_groups, outdated_tables, partition_of,
    reconcile_schemas, recover_group, recovery_warnings,
};
pub use catalog::{Catalog, ForeignKeyLink, ForeignKeys, Table, TopicCatalog};
pub use error::Error;
pub use fresh_ids::FreshIds;
pub use injected_bugs::{InjectedBug, InjectedBugs};
pub use node_state::{
    Activities, Activity, LAST_SEEN_RESOLUTION_MS, NodeState, SLICES_MAX, consumers, disk_reserve,
};
pub use options::{Durability, EngineOptions};
pub use policies::{Permissions, PolicyCache, as_type};
pub use propose::{
    APPLY_STACK_BYTES, DraftTimes, Drafter, PinSnapshots, Proposer, Proposing, expect_done,
    unexpected,
};

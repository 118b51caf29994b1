//! The core of the server: it orders and applies commands, and owns the catalog, user accounts, live queries, topics
//! and background jobs. It does not plan queries or handle HTTP.
//!
//! Start reading at [`Engine`]. The modules are layers, listed from top to bottom. A module may use only the modules
//! below it, and a test checks the code against this table.
//!
//! | Module | Purpose |
//! |---|---|
//! | `disk_monitor` | Watches the free disk space, and frees space at the reserve. |
//! | `socket_monitor` | In a cluster, releases the topic leases and deletes the presence rows of closed connections. |
//! | `presence` | Rows that are deleted when the WebSocket connection that inserted them closes. |
//! | `connectors` | The definitions and the status of sinks and sources. |
//! | `topics` | Topic operations on an `Engine`: create, drop, consume and acknowledge. |
//! | `leader_calls` | Calls that the leader of a cluster serves from its in-memory state. |
//! | `engine` | `Engine`: startup, shutdown, writes and DDL. It owns the components below. |
//! | `users` | User accounts, passwords, API keys and refresh tokens. |
//! | `job` | Background jobs: flush, compaction, index builds and retention. |
//! | `propose` | The `Proposer` trait, which orders commands, and its single-node implementation with group commit. |
//! | `cluster_sockets` | The in-memory state of the connections that hold topic leases or presence rows in a cluster. |
//! | `live` | Live queries over WebSocket connections. |
//! | `node_state` | The in-memory state that each commit updates: current catalog, caches and wake-up signals. |
//! | `consumers` | The in-memory state of topic consumers: message assignment and leases. |
//! | `policies` | Row-level security: evaluates a table's policies for one caller. |
//! | `apply` | The deterministic state machine, which turns commands into storage writes. |
//! | `usage_cache` | The storage usage of users with a quota. |
//! | `disk_reserve` | Rejects new data when a disk has only its reserve left. |
//! | `resume_safety` | Startup checks that keep clients from resuming after changes that were lost. |
//! | `recovered_format` | Completes the format version of a database that was rebuilt from segments. |
//! | `catalog` | Immutable snapshots of all namespace, table, view and topic definitions. |
//! | `supervised_task` | Restarts an async background task after a panic. |
//! | `cluster` | The `Cluster` trait: linearizable reads, the leader, and calls to other nodes. |
//! | `clock_jumps` | Decides when the server's clock and the expiry of data follow a jump of the system clock. |
//! | `concurrency` | Limits concurrent work per key, and moves blocking work off the async threads. |
//! | `injected_bugs` | Bugs that tests inject to prove that they would detect them. |
//! | `options` | The settings that an engine is opened with. |
//! | `error` | The error type of this crate. |

mod apply;
mod catalog;
pub mod clock_jumps;
pub mod cluster;
mod cluster_sockets;
mod concurrency;
pub mod connectors;
mod consumers;
mod disk_monitor;
mod disk_reserve;
mod engine;
mod error;
mod injected_bugs;
mod job;
mod leader_calls;
pub mod live;
mod node_state;
mod options;
mod policies;
mod presence;
mod propose;
mod recovered_format;
mod resume_safety;
mod socket_monitor;
mod supervised_task;
pub mod topics;
mod usage_cache;
pub mod users;

pub use apply::{
    Applier, ApplyFailure, ConstraintChecks, Draft, Effects, Overlay, first_stale_read,
};
pub use catalog::{Catalog, ForeignKeyLink, ForeignKeys, Table, TopicCatalog};
pub use disk_monitor::DiskMonitor;
pub use engine::{
    COMMAND_BYTES_MAX, Engine, KeyGuard, NewUpload, RejectedWrites, UploadGuard, UploadWriter,
};
pub use error::Error;
pub use injected_bugs::{InjectedBug, InjectedBugs};
pub use job::{
    ColdTier, Job, JobInfo, JobKind, JobRequest, JobStatus, JobSummary, Jobs, NodeProgress,
    table_job_parameters,
};
pub use node_state::LAST_SEEN_RESOLUTION_MS;
pub use options::{Durability, EngineOptions};
pub use policies::{Permissions, PolicyCache};
pub use presence::Presence;
pub use propose::audit_scope::audited;
pub use propose::{
    DraftTimes, Drafter, JobResult, LocalProposer, PinSnapshots, Proposer, Proposing,
};
pub use recovered_format::raise_recovered_format;
pub use socket_monitor::SocketMonitor;
pub use supervised_task::supervise;
pub use users::{Credential, NewUser, UserChange, Users};

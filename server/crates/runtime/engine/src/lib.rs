//! A running database: starts the components of `kalam-state`, `kalam-live` and `kalam-jobs`, and offers writes, DDL,
//! accounts and topics to the crates above. It re-exports what those crates need from the components. It does not plan
//! queries or handle HTTP.
//!
//! Start reading at [`Engine`]. The modules are layers, listed from top to bottom. A module may use only the modules
//! below it, and a test checks the code against this table.
//!
//! | Module | Purpose |
//! |---|---|
//! | `disk_monitor` | Watches the free disk space, and frees space at the reserve. |
//! | `socket_monitor` | In a cluster, releases the topic leases and deletes the presence rows of closed connections. |
//! | `presence` | Rows that are deleted when the WebSocket connection that inserted them closes. |
//! | `connectors` | The definitions and the status of sinks, sources and schedules. |
//! | `topics` | Topic operations on an `Engine`: create, drop, consume and acknowledge. |
//! | `leader_calls` | Calls that the leader of a cluster serves from its in-memory state. |
//! | `table_rewrite` | Replaces all rows of a table atomically, through a staging table. |
//! | `staged_index` | Builds an index inside a schema transaction. |
//! | `staging` | Scans all slices in chunks, and proposes a schema transaction's staged data. |
//! | `id_generator` | The ids that a statement generates, which a replay repeats. |
//! | `read_view` | A storage snapshot together with the catalog. |
//! | `engine` | `Engine`: startup, shutdown, writes, DDL and schema transactions. It owns the components below. |
//! | `users` | User accounts, passwords, API keys and refresh tokens. |
//! | `audit_scope` | Commits an audit record together with the audited change. |
//! | `local_proposer` | The `Proposer` of a single node, with group commit. |
//! | `cluster_sockets` | The in-memory state of the connections that hold topic leases or presence rows in a cluster. |
//! | `integrity` | Compares the rows of a slice with its segments, keys, indexes and uploads, for CHECK DATABASE. |

mod audit_scope;
mod cluster_sockets;
pub mod connectors;
mod disk_monitor;
mod engine;
mod id_generator;
pub mod integrity;
mod leader_calls;
mod local_proposer;
mod presence;
mod read_view;
mod socket_monitor;
mod staged_index;
mod staging;
mod table_rewrite;
pub mod topics;
pub mod users;

pub use kalam_jobs::{
    Job, JobInfo, JobKind, JobRequest, JobStatus, JobSummary, Jobs, NodeProgress,
    table_job_parameters,
};
pub use kalam_live as live;
pub use kalam_model::LockHolder;
pub use kalam_state::concurrency::{run_blocking, supervise};
pub use kalam_state::{
    Applier, Catalog, ConstraintChecks, Durability, EngineOptions, Error, ForeignKeyLink,
    ForeignKeys, InjectedBug, LAST_SEEN_RESOLUTION_MS, Overlay, Permissions, PolicyCache, Table,
    cluster, first_stale_read, outdated_tables, recovery_warnings, statement_log, statement_totals,
};

pub use audit_scope::audited;
pub use disk_monitor::DiskMonitor;
pub use engine::{
    COMMAND_BYTES_MAX, Engine, KeyGuard, NewUpload, PrivateState, RejectedWrites, SchemaSavepoint,
    SchemaTransaction, UploadGuard, UploadWriter,
};
pub use id_generator::{DrawnIds, IdGenerator};
pub use local_proposer::Preview;
pub use presence::Presence;
pub use read_view::ReadView;
pub use socket_monitor::SocketMonitor;
pub use staging::{RowChunk, RowChunks};
pub use table_rewrite::TableRewrite;
pub use users::{AccountOptions, Credential, NewUser, Users};

//! Executes SQL: takes the text and parameters of a request, checks the caller's permissions and returns encoded
//! results.
//!
//! Reads and writes by primary key go straight to the engine, and so do simple queries that read few rows. DataFusion
//! plans every other query, with the semantics that `kalam-dialect` gives it.
//!
//! The modules are layers, listed from top to bottom. A module may import only the modules below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `executor` | Runs the statements of a request. |
//! | `session` | Keeps a transaction open between requests, within time and memory limits. |
//! | `statements` | Executes DDL, INSERT, UPDATE, DELETE, transactions and administrative statements. |
//! | `derived` | Executes the live queries that are re-executed after a change, such as joins and aggregates. |
//! | `read` | Executes SELECT and EXPLAIN: by primary key, directly, or through the planner. |
//! | `prepared` | Caches parsed statements and the forms compiled from them. |
//! | `write_set` | Collects the pending writes of a statement or transaction. |
//! | `request` | Holds the environment of a statement, the idempotency key and the audit record. |
//! | `planner` | Plans and runs queries with DataFusion. |
//! | `names` | Resolves table and view names with the permissions of the caller. |
//! | `system` | Builds the tables of `system` and `information_schema`. |
//! | `user_restore` | Restores one user's rows from a backup. |
//! | `exports` | Writes, expires and serves the files of EXPORT USER DATA. |
//! | `cluster` | Asks the other nodes of a cluster for their state. |
//! | `context` | Holds shared state: the read view, running queries and facts about the server. |
//! | `resources` | Divides the memory, threads and temporary disk space of queries between users. |
//! | `output` | Encodes results as JSON or Arrow. |
//! | `limits` | Defines the limits on time, memory and result size. |
//! | `error` | Defines the error type and translates DataFusion's errors. |

// Proving that a statement's future is `Send` descends through every layer, down to the requests to a bucket.
#![recursion_limit = "256"]

mod cluster;
mod context;
mod derived;
mod error;
mod executor;
mod exports;
mod limits;
mod names;
mod output;
mod planner;
mod prepared;
mod read;
mod request;
mod resources;
mod session;
mod statements;
mod system;
mod user_restore;
mod write_set;

pub use cluster::node_report::NodeReport;
pub use cluster::overview::{ClusterOverview, NodeOverview, NodeStatus};
pub use context::server_facts::{LogLine, MetricsSample, RingBuffer, ServerFacts, SettingRow};
pub use context::transaction_counters::TransactionUsage;
pub use error::Error;
pub use executor::describe::VisibleSchema;
pub use executor::file_access::{FileRequest, MultipartStatement, UploadTarget};
pub use executor::{Executor, Outcome, RowStream};
pub use exports::{Download, ExportOptions, Exports};
pub use kalam_sql::RoundedParams;
pub use kalam_sql::parse::transaction::IsolationLevel;
pub use limits::Limits;
pub use output::json_encoding::ndjson_rows;
pub use output::result::{EncodedColumns, EncodedRows};
pub use output::unsent_responses::ResponseReservation;
pub use request::rounded_parameters::{rounded_params, write_out_rounded};
pub use request::statement_env::{Freshness, RequestMeta, WsOrigin};
pub use resources::ResourceUsage;
pub use resources::fair_budget::RequestReservation;
pub use resources::request_memory::RequestMemory;
pub use resources::spill_directory::clear_spill_directory;
pub use session::{Autocommit, Session, TransactionStatus};
pub use statements::read_barrier::DIAGNOSTIC_WAIT_MAX;

//! Executes SQL: takes the text and parameters of a request, checks the caller's permissions and returns encoded
//! results.
//!
//! Reads and writes by primary key go straight to the engine, and so do simple queries that read few rows.
//! `kalam-planner` runs every other query.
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

// Proving that a statement's future is `Send` descends through every layer, down to the requests to a bucket.
#![recursion_limit = "256"]

mod derived;
mod executor;
mod prepared;
mod read;
mod request;
mod session;
mod statements;
mod write_set;

pub use executor::describe::VisibleSchema;
pub use executor::file_access::{FileRequest, MultipartStatement, UploadTarget};
pub use executor::{Executor, Outcome, RowStream};
pub use kalam_backup::{Download, ExportOptions, Exports};
pub use kalam_planner::cluster::node_report::NodeReport;
pub use kalam_planner::cluster::overview::{ClusterOverview, NodeOverview, NodeStatus};
pub use kalam_planner::context::server_facts::{
    LogLine, MetricsSample, RingBuffer, ServerFacts, SettingRow,
};
pub use kalam_planner::output::json_encoding::ndjson_rows;
pub use kalam_planner::output::result::{EncodedColumns, EncodedRows, StatementResult};
pub use kalam_planner::output::unsent_responses::ResponseReservation;
pub use kalam_planner::resources::ResourceUsage;
pub use kalam_planner::resources::fair_budget::RequestReservation;
pub use kalam_planner::resources::request_memory::RequestMemory;
pub use kalam_planner::resources::spill_directory::clear_spill_directory;
pub use kalam_planner::{Error, Limits};
pub use kalam_sql::RoundedParams;
pub use kalam_sql::parse::transaction::IsolationLevel;
pub use request::input_rows::{InputRows, InputSize};
pub use request::rounded_parameters::{rounded_params, write_out_rounded};
pub use request::statement_env::{Freshness, RequestMeta, WsOrigin};
pub use request::transaction_counters::TransactionUsage;
pub use request::write_batch::{BatchOutcome, NumberedWrite, WriteBatch, WriteStatus, Writer};
pub use session::{Autocommit, Session, TransactionStatus};
pub use statements::read_barrier::DIAGNOSTIC_WAIT_MAX;

//! Executes SQL: takes the text and parameters of a request, checks the caller's permissions and returns encoded
//! results.
//!
//! `kalam-query` runs the queries, including those that other statements contain.
//!
//! The modules are layers, listed from top to bottom. A module may import only the modules below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `executor` | Runs the statements of a request. |
//! | `session` | Keeps a transaction open between requests, within time and memory limits. |
//! | `statements` | Executes DDL, INSERT, UPDATE, DELETE, transactions and administrative statements. |

// Proving that a statement's future is `Send` descends through every layer, down to the requests to a bucket.
#![recursion_limit = "256"]

mod executor;
mod session;
mod statements;

pub use executor::bulk_load::Load;
pub use executor::describe::VisibleSchema;
pub use executor::file_access::{FileRequest, MultipartStatement, UploadTarget};
pub use executor::run_parameter_batch::{ParameterBatch, RowOutcomes};
pub use executor::{Executor, Outcome, RowStream};
pub use kalam_backup::{Download, ExportOptions, Exports};
pub use kalam_query::request::input_rows::{InputRows, InputSize};
pub use kalam_query::request::request_settings::RequestSettings;
pub use kalam_query::request::rounded_parameters::{rounded_params, write_out_rounded};
pub use kalam_query::request::routine_context::{CatalogQueries, WritingCalls};
pub use kalam_query::request::row_locks::LockWait;
pub use kalam_query::request::script_handle::ScriptHandle;
pub use kalam_query::request::statement_env::{ExecutorState, Freshness, RequestMeta, WsOrigin};
pub use kalam_query::request::transaction_counters::TransactionUsage;
pub use kalam_query::request::write_batch::{
    BatchOutcome, NumberedWrite, WriteBatch, WriteStatus, Writer,
};
pub use kalam_query_runtime::cluster::node_report::NodeReport;
pub use kalam_query_runtime::cluster::overview::{ClusterOverview, NodeOverview, NodeStatus};
pub use kalam_query_runtime::context::server_facts::{
    LogLine, MailStats, MetricsSample, RingBuffer, ServerFacts, SettingRow,
};
pub use kalam_query_runtime::output::json_encoding::ndjson_rows;
pub use kalam_query_runtime::output::result::{EncodedColumns, EncodedRows, StatementResult};
pub use kalam_query_runtime::output::row_writer::DataRowEncoder;
pub use kalam_query_runtime::output::unsent_responses::ResponseReservation;
pub use kalam_query_runtime::resources::ResourceUsage;
pub use kalam_query_runtime::resources::fair_budget::RequestReservation;
pub use kalam_query_runtime::resources::request_memory::RequestMemory;
pub use kalam_query_runtime::resources::spill_directory::clear_spill_directory;
pub use kalam_query_runtime::{Error, Limits};
pub use kalam_routines::conditions::name_of as condition_name;
pub use kalam_sql::RoundedParams;
pub use kalam_sql::parse::backup::restore_time;
pub use kalam_sql::parse::transaction::IsolationLevel;
pub use session::{Autocommit, Session, TransactionStatus};
pub use statements::agent::grant::{DescribedGrant, GrantRequest};
pub use statements::read_barrier::DIAGNOSTIC_WAIT_MAX;

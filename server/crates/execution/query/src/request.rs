//! The state of one request: the environment of its statements, its input rows, its idempotency key and its audit record.

pub mod arrow_input;
pub mod forwarded_call;
pub mod idempotency;
pub mod impersonation_audit;
pub mod input_rows;
pub mod long_polls;
pub mod replay_list;
pub mod request_settings;
pub mod rounded_parameters;
pub mod routine_context;
pub mod row_locks;
pub mod script_handle;
pub mod serial_budget;
pub mod statement_env;
pub mod transaction_counters;
pub mod write_batch;

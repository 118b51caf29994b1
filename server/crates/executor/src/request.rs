//! The state of one request: the environment of its statements, its input rows, its idempotency key and its audit record.

pub(crate) mod arrow_input;
pub(crate) mod forwarded_call;
pub(crate) mod idempotency;
pub(crate) mod impersonation_audit;
pub(crate) mod input_rows;
pub(crate) mod journal;
pub(crate) mod long_polls;
pub(crate) mod rounded_parameters;
pub(crate) mod statement_env;
pub(crate) mod transaction_counters;
pub(crate) mod write_batch;

//! State that the planner, the system tables and the statements all share.

pub(crate) mod id_generator;
pub(crate) mod read_view;
pub(crate) mod result_cache;
pub(crate) mod running_queries;
pub(crate) mod server_facts;
pub(crate) mod statement_context;
pub(crate) mod transaction_counters;

//! State that the planner, the system tables and the statements all share.

pub mod result_cache;
pub mod running_queries;
pub mod server_facts;
pub mod statement_context;

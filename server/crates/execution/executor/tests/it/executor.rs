//! Tests of statement execution: DDL, writes, transactions, permissions and limits.

mod all_users_jobs;
mod check_database;
mod cold_lookups;
mod concurrent_writes;
mod covering_indexes;
mod ddl;
mod extended_functions;
mod idempotency;
mod indexes;
mod key_lists;
mod limits;
mod literals_and_params;
pub mod live_queries;
mod long_runs;
mod nested_reads;
mod outdated_definitions;
mod pagination;
mod pending_not_null;
mod permissions;
mod policies;
mod read_validation;
mod result_cache;
mod row_cache;
mod saved_queries;
mod stream_tables;
mod transactions;

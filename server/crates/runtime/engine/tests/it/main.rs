//! Integration tests of the engine on RocksDB: determinism, crash recovery, durability, DDL, accounts and live queries.

#![allow(clippy::unwrap_used, clippy::print_stdout)] // helpers of tests are tests

mod all_users_jobs;
mod api_keys_and_oidc;
mod appends;
mod apply_randomized;
mod bulk_inserts;
mod cold_tier;
mod commit_failure;
mod crash_recovery;
mod ddl;
mod definition_changes;
mod deterministic_replay;
mod drafts;
mod live_simulation;
mod log_generator;
mod members;
mod presence;
mod previews;
mod private_engine;
mod replicas;
mod support;
mod users;
mod writes;

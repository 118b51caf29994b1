//! End-to-end tests of the server, through its public interfaces.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod agents;
mod all_users;
mod auth;
mod backup;
mod cluster;
mod cold_tier;
mod connectors;
mod constraints;
mod crash_recovery;
mod deletion_markers;
#[cfg(target_os = "linux")]
mod disk_space;
mod doc_examples;
mod erasure;
mod failed_statements;
mod files;
mod harness;
mod hints;
mod http;
mod index_build_crash;
#[cfg(target_os = "linux")]
mod large_migration;
mod large_writes;
mod malformed_input;
mod many_users;
mod monitoring;
#[cfg(target_os = "linux")]
mod nesting;
mod owner_columns;
mod postgres;
mod postgres_comparison;
mod postgres_policies;
mod postgres_routines;
mod public_alias;
mod quotas;
mod retention;
mod routines;
mod schema_change_warnings;
#[cfg(target_os = "linux")]
mod schema_transaction_model;
mod serial_and_rename;
mod space_reclamation;
mod sql_coverage;
mod sql_logic;
mod startup_and_config;
mod stream_expiry;
#[cfg(target_os = "linux")]
mod stress;
mod table_rewrites;
mod text_generator;
mod topics;
mod transactions;
mod uncompiled_queries;
mod user_data;
mod user_isolation;
#[cfg(target_os = "linux")]
mod wrong_clocks;
mod ws;

/// Returns the directory of the server's `Cargo.toml`. It is read at run time, so that a test binary compiled in
/// another clone of the repository does not read that clone's files.
fn package_dir() -> std::path::PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR").unwrap().into()
}

//! End-to-end tests of `kalam` against a real server, in scripts and in a terminal.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod codegen;
mod doc_examples;
mod doctor;
mod dump;
mod failover;
mod file;
mod import_constraints;
mod import_export;
mod import_export_harness;
mod import_inputs;
mod import_resume;
mod install;
mod messages;
mod migrate;
mod parquet_types;
mod project;
mod pseudo_terminal;
mod psql_habits;
mod repl;
// The runbooks are written for Linux.
#[cfg(target_os = "linux")]
mod runbooks;
mod scripts;
mod test_server;
mod tls;
mod transactions;

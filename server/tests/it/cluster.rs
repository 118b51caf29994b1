//! Tests of clusters, with real processes unless a test says otherwise.

mod replication;
mod rust_client;
mod schema_changes;
mod sessions;
mod statements;
mod system_tables;
mod topics;

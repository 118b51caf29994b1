//! Tests of clusters, with real processes unless a test says otherwise.

mod faults;
mod forwarding;
mod faults;
mod operations;
mod presence;
mod reads;
mod replication;
mod schema_changes;
mod sessions;
mod statements;
mod system_tables;
mod topics;
mod operations;

//! Tests of clusters, with real processes unless a test says otherwise.

mod faults;
mod forwarding;
mod operations;
mod presence;
mod replication;
mod schema_changes;
mod topics;
mod operations;

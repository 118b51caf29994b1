//! Tests of clusters, with real processes unless a test says otherwise.

mod audit;
mod availability;
pub(crate) mod cold_tier;
mod faults;
mod forwarding;
mod lost_group;
mod operations;
mod presence;
mod reads;
mod remote_groups;
mod replication;
mod rust_client;
mod schema_changes;
mod search;
mod sessions;
mod statements;
mod system_tables;
mod topics;

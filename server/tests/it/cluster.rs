//! Tests of clusters, with real processes unless a test says otherwise.

mod operations;
mod presence;
mod replication;
mod topics;
mod operations;

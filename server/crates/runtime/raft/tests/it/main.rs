//! Integration tests of replication: a deterministic simulation of a whole cluster.

#![allow(clippy::unwrap_used, clippy::print_stdout)] // helpers of tests are tests

mod simulation;

//! The executor and the planner over a database in memory.

#![allow(clippy::unwrap_used)] // helpers of tests are tests

mod error_messages;
mod executor;
mod planner;
mod random_queries;
mod support;

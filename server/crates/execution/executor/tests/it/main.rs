//! Integration tests of the executor and the planner, using an in-process database.

#![recursion_limit = "256"]
#![allow(clippy::unwrap_used)] // test helpers may unwrap, as tests do

mod error_messages;
mod executor;
mod histories;
mod offline;
mod planner;
mod random_queries;
mod routine_fuzz;
mod search;
mod support;

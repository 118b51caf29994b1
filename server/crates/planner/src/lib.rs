//! Plans and runs queries with DataFusion, with the semantics that `kalam-dialect` gives it.
//!
//! This crate also has the parts that queries share with the other statements in `kalam-executor`: name resolution,
//! system tables, result encoding, limits and the error type.
//!
//! The modules are layers, listed from top to bottom. A module may import only the modules below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `planner` | Plans and runs queries with DataFusion. |
//! | `names` | Resolves table and view names with the permissions of the caller. |
//! | `system` | Builds the tables of `system` and `information_schema`. |
//! | `cluster` | Asks the other nodes of a cluster for their state. |
//! | `context` | Holds shared state: the result cache, running queries and facts about the server. |
//! | `resources` | Divides the memory, threads and temporary disk space of queries between users. |
//! | `output` | Encodes results as JSON or Arrow. |
//! | `limits` | Defines the limits on time, memory and result size. |
//! | `error` | Defines the error type and translates DataFusion's errors. |

// Proving that a query's future is `Send` descends through every layer, down to the requests to a bucket.
#![recursion_limit = "256"]

pub mod cluster;
pub mod context;
pub mod error;
mod limits;
pub mod names;
pub mod output;
mod planner;
pub mod resources;
pub mod system;

pub use error::Error;
pub use limits::{CACHED_SQL_BYTES_MAX, Limits, ResultBudget};
pub use planner::{ExplainMode, OutputMemory, Planner, QualifiedColumn, QueryStream};

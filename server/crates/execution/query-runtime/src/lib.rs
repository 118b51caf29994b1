//! The parts that all statements share: errors, limits, resources, result encoding, system tables and the lookup of names.
//!
//! The crate does not depend on DataFusion. It calls `kalam-planner` through the trait [`Planner`].
//!
//! The modules are layers, listed from top to bottom. A module may import only the modules below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `runner` | Runs queries on the query threads, within their limits. |
//! | `names` | Resolves table and view names with the permissions of the caller. |
//! | `system` | Builds the tables of `system` and `information_schema`. |
//! | `cluster` | Asks the other nodes of a cluster for their state. |
//! | `context` | Holds shared state: the result cache, running queries and facts about the server. |
//! | `resources` | Divides the memory, threads and temporary disk space of queries between users. |
//! | `output` | Encodes results as JSON or Arrow. |
//! | `limits` | Defines the limits on time, memory and result size. |
//! | `error` | Defines the error type. |

// Proving that a query's future is `Send` descends through every layer, down to the requests to a bucket.
#![recursion_limit = "256"]

pub mod cluster;
pub mod context;
pub mod error;
mod limits;
pub mod names;
pub mod output;
pub mod resources;
mod runner;
pub mod system;

pub use error::Error;
pub use limits::{CACHED_SQL_BYTES_MAX, Limits, ResultBudget};
pub use resources::memory_shares::OutputMemory;
pub use runner::planner::{
    Description, ExplainMode, PlanTarget, PlannedQuery, Planner, QualifiedColumn,
};
pub use runner::{BatchStream, PlanningTask, QueryRunner, QueryStream};

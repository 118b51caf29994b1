//! Runs one query, and holds the state that queries share with the other statements in `kalam-executor`.
//!
//! Reads by primary key go straight to the engine, and so do simple queries that read few rows. `kalam-planner` runs every
//! other query.
//!
//! The modules are layers, listed from top to bottom. A module may import only the modules below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `derived` | Executes the live queries that are re-executed after a change, such as joins and aggregates. |
//! | `read` | Executes SELECT and EXPLAIN: by primary key, directly, or through the planner. |
//! | `prepared` | Caches parsed statements and the forms compiled from them. |
//! | `write_set` | Collects the pending writes of a statement or transaction. |
//! | `request` | Holds the environment of a statement, the idempotency key and the audit record. |

// Proving that a query's future is `Send` descends through every layer, down to the requests to a bucket.
#![recursion_limit = "256"]

pub mod derived;
pub mod prepared;
pub mod read;
pub mod request;
pub mod write_set;

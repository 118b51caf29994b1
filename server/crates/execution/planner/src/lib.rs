//! Plans queries with DataFusion, with the semantics that `kalam-planner-rules` gives it. `kalam-query-runtime` runs the plans.

// Proving that a query's future is `Send` descends through every layer, down to the requests to a bucket.
#![recursion_limit = "256"]

mod datafusion_messages;
mod datafusion_session;
mod filter_pushdown;
mod from_datafusion;
mod name_scope;
mod parallelize_scans;
mod parameters;
mod plan_cache;
mod planner;
mod resources;
mod row_tables;
mod statement_functions;
mod table_provider;
mod table_scan;
mod tie_breaking;

pub use planner::DataFusionPlanner;

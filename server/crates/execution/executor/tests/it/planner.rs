//! Tests of queries that DataFusion plans and runs.

mod cancellation;
mod data_types;
mod joins;
mod large_statements;
mod limits;
mod plan_cache;
mod random_expressions;
mod read_ahead;
mod select;
mod subqueries;
mod system_tables;

//! Parses SQL into typed statements, and evaluates simple expressions and queries without a planner.
//!
//! Parsing uses sqlparser with this crate's dialect. Statements that sqlparser does not know are parsed by hand from
//! its tokens. The crate never accesses storage, and receives the current time and all randomness as arguments.

mod admin;
pub mod api_key;
mod array_params;
mod coerce;
mod column_restrictions;
mod ddl;
pub mod decimals;
mod defaults;
mod dialect;
mod dml;
pub mod error;
mod eval;
mod expr;
mod functions;
pub mod index;
mod json;
mod limit_clause;
mod options;
mod params;
mod parse;
pub mod plain;
mod point_filter;
pub mod policy;
mod predicate;
mod query_allowlist;
mod rounded_params;
pub mod saved_query;
pub mod statement;
pub mod storage;
mod subscribe;
#[cfg(test)]
mod testing;
mod token_reader;
mod tokenize;
pub mod topic;
mod types;
mod vector;

pub use array_params::{ExpandedSql, expand_array_params};
pub use coerce::{check_json, coerce};
pub use ddl::{COLUMNS_MAX, check_options};
pub use defaults::compile_default;
pub use dialect::{NESTING_MAX, balanced, call};
pub use error::Error;
pub use eval::TEXT_BYTES_MAX;
pub use eval::cast::timestamp_in_text;
pub use eval::scan_budget::ScanBudget;
pub use expr::literal::{DecimalRecovery, recover_decimal};
pub use expr::{ColumnScope, EvalContext, Expr, IdSource, RowValues, compile};
pub use functions::upper;
pub use json::{JsonKey, is_json_container, json_concat, json_text, json_value};
pub use limit_clause::Limit;
pub use params::{bind_param, decimal_param, highest_parameter, number_param, untyped_param};
pub use parse::{
    CODE_BYTES_MAX, Parsed, STATEMENTS_MAX, canonical, canonical_query, parse, parse_expr,
    parse_query, parse_with,
};
pub use point_filter::{PointFilter, primary_key_lookup};
pub use predicate::Predicate;
pub use query_allowlist::RELATIONS_MAX;
pub use rounded_params::RoundedParams;
pub use sqlparser::ast;
pub use subscribe::bind::{LiveQuery, OrderTerm, SelectedColumn};
pub use subscribe::{ColumnName, OrderName, SelectedName, Subscription, parse_subscription};
pub use token_reader::fold;
pub use tokenize::{EXPRESSION_DEPTH_MAX, PARAMETERS_MAX, SET_OPERATIONS_MAX};
pub use types::cast_type;
pub use vector::{VectorMetric, parse_vector};

//! Parses SQL into typed statements, and evaluates simple expressions without a planner.
//!
//! Parsing uses sqlparser with this crate's dialect. Statements that sqlparser does not know are parsed by hand from
//! its tokens. The crate never accesses storage, and receives the current time and all randomness as arguments.

mod array_params;
pub mod changed_constructs;
mod check_constraint;
mod column_defaults;
pub mod column_names;
mod column_restrictions;
pub mod cte_scopes;
pub mod enum_names;
mod eval;
mod expr;
pub mod expr_tree;
pub mod from_items;
pub mod functions;
pub mod generated_query;
mod index_mapping;
mod limit_clause;
mod namespace_alias;
mod params;
pub mod parse;
mod parser_dialect;
pub mod policy_renames;
mod predicate;
mod primary_key_filter;
mod query_allowlist;
pub mod query_shape;
mod redact;
mod rounded_params;
pub mod row_comparison;
mod scalar_functions;
pub mod set_function;
pub mod sql_text;
pub mod statement;
mod subscribe;
#[cfg(test)]
mod testing;
pub mod text_search_call;
pub mod time_literals;
mod token_reader;
mod tokenize;
mod type_names;
mod vector_distance;
pub mod walk;
pub mod zone_dependence;

pub use array_params::{ExpandedSql, code_pieces, expand_array_params};
pub use check_constraint::{CheckCondition, identifier as column_identifier};
pub use column_defaults::{compile_default, compile_generated, default_calls, generation_text};
pub use decimal_arithmetic::unconstrained_decimal;
pub use error::{Error, local_time_hint};
pub use expr::conversion::compile_conversion;
pub use expr::inputs::{InputType, compile_with_inputs, row_to_json};
pub use expr::literal::{DecimalRecovery, recover_decimal};
pub use expr::session_zone::assign_in_zone;
pub use expr::{ColumnScope, EvalContext, Expr, IdSource, RowValues, compile};
pub use kalam_functions::library::time_zones::Zone;

pub use index_mapping::{
    ConflictTarget, declared_index, map_index, predicate_conditions, record_versions,
};
pub use kalam_functions::array_literal::parse_array_literal;
pub use kalam_functions::cast::timestamp_in_text;
pub use kalam_functions::coerce::assignment_cast::{
    coerce_literal, coerce_written, rounds_literals, with_text_form,
};
pub use kalam_functions::coerce::time::{
    reject_offset, time_with_microseconds, with_microseconds, with_seconds, without_offset,
    without_time,
};
pub use kalam_functions::coerce::{check_json, coerce};
pub use kalam_functions::json_operators::{
    JsonKey, is_json_container, json_concat, json_text, json_value, replace_unpaired_surrogates,
};
pub use kalam_functions::scan_budget::ScanBudget;
pub use kalam_functions::{
    PARAMETERS_MAX, TEXT_BYTES_MAX, arithmetic, array, array_operation, bytea, decimal_arithmetic,
    error, float_range, routine_results,
};
pub use limit_clause::Limit;
pub use namespace_alias::{PUBLIC_SCHEMA, PublicSchema};
pub use params::{
    ParameterType, bind_param, decimal_param, highest_parameter, number_param, parameter_index,
    typed_param, untyped_param,
};
pub use parse::check_round_trip;
pub use parse::ddl::{COLUMNS_MAX, TYPE_CHANGE_HINT, check_options};
pub use parse::{
    CODE_BYTES_MAX, Parsed, STATEMENTS_MAX, canonical, canonical_query, parse, parse_expr,
    parse_query, parse_with,
};
pub use parser_dialect::{NESTING_MAX, balanced, call};
pub use predicate::Predicate;
pub use primary_key_filter::{PointFilter, conjuncts, primary_key_lookup};
pub use query_allowlist::RELATIONS_MAX;
pub use redact::{QuotedNames, redact_literals};
pub use rounded_params::RoundedParams;
pub use scalar_functions::{random_bytes, upper};
pub use sqlparser::ast;
pub use subscribe::compile::{LiveQuery, OrderTerm, SelectedColumn};
pub use subscribe::live_select::{LiveSelect, check_deterministic};
pub use subscribe::projection::Projection;
pub use subscribe::{ColumnName, OrderName, SelectedName, Subscription};
pub use token_reader::fold;
pub use tokenize::{EXPRESSION_DEPTH_MAX, SET_OPERATIONS_MAX};
pub use type_names::{
    cast_type, column_type, defined_type, element_type, is_unconstrained_decimal, is_unsized_vector,
};
pub use vector_distance::{metric_of_function, metric_of_operator, parse_vector};

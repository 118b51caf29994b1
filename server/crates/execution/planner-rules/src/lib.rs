//! KalamDB's SQL dialect on top of DataFusion: syntax rewrites, plan rewrites, optimizer rules and functions.
//!
//! This crate does not know about the catalog, callers or permissions. `kalam-planner` installs its parts in a
//! DataFusion session and calls its passes in order.
//!
//! The modules are layers, listed from top to bottom. A module may import only the modules below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `optimizer_rules` | Lists the optimizer rules and settings that are in use, with their workarounds. |
//! | `semantics` | Gives syntax, types, operators and functions PostgreSQL's meaning. |
//! | `workarounds` | Avoids wrong results and errors that DataFusion bugs would cause. |
//! | `limits` | Bounds the memory and CPU time of a query, and makes it cancellable. |
//! | `common` | Holds helpers for types, literals, identifiers, functions and plans. |
//! | `error` | Defines the error type. |

mod common;
mod error;
mod limits;
mod optimizer_rules;
mod semantics;
mod workarounds;

pub use common::identifiers::unqualified_name;
pub use common::physical_rule::physical_rule;
pub use common::plan_inspection::{contains_expr, is_comparison};
pub use common::scalar_values::{decimal_scalar, scalar_of};
pub use error::Error;
pub use limits::batch_bytes::limit_batch_bytes;
pub use limits::nested_aliases::rename_nested_aliases;
pub use limits::nested_conditions::hide_nested_conditions;
pub use limits::nested_operands::check_operands;
pub use limits::nested_results::hide_nested_results;
pub use limits::plan_size::{bound_plan, check_nodes, check_plan};
pub use limits::reduce_batch_rows::reduced_batch_rows;
pub use limits::sort_orders::limit_sort_orders;
pub use limits::syntax_size::check_syntax;
pub use limits::yield_after_batch::yield_after_batch;
pub use limits::{BATCH_ROWS, cancellation, memory, spilling};
pub use optimizer_rules::{optimizer_rules, physical_optimizer_rules, restrict_optimizer};
pub use semantics::cast_types::CastTypePlanner;
pub use semantics::checked_arithmetic::CheckedArithmetic;
pub use semantics::enum_order::order_enums;
pub use semantics::function_names::function_names;
pub use semantics::functions::vector_distance::VectorDistance;
pub use semantics::functions::{aggregate_functions, expr_planners, scalar_functions};
pub use semantics::short_circuit::{
    FilteredArguments, hide_nested_cases, short_circuit, short_circuit_plan,
};
pub use semantics::subquery_order::inherit_subquery_order;
pub use semantics::syntax::enum_casts::{enum_cast, rewrite_enum_casts};
pub use semantics::tsvector::overload_for_tsvector;

pub use semantics::syntax::function_calls::is_rewritten_scalar;
pub use semantics::syntax::generated_names::with_implied_names;
pub use semantics::syntax::ignored_clauses::{FunctionKind, check_clauses};
pub use semantics::syntax::operators::rewrite_operators;
pub use semantics::syntax::outer_columns::OUTER_PREFIX;
pub use semantics::syntax::repeated_names::{restore_repeated_aliases, with_distinct_casts};
pub use semantics::syntax::{RelationLookup, SeqColumn, parameter_count, rewrite_names};
pub use semantics::table_functions::table_function;
pub use semantics::type_resolution::json_values::sorts_json;
pub use semantics::type_resolution::resolve_types;
pub use semantics::type_resolution::view_literals::{mark_view_expr, mark_view_plan};
pub use semantics::untyped_casts::without_untyped_cast;
pub use semantics::uuid_embedding_literals::{CHOICE_FUNCTIONS, normalize_literals};
pub use workarounds::align_recursive_cte_metadata::align_recursive_cte_metadata;
pub use workarounds::cast_recursive_terms::{
    has_recursion, is_recursive_type_error, unwrap_recursive_terms, wrap_recursive_terms,
};
pub use workarounds::defer_join_keys::extract_deferred_keys;
pub use workarounds::except_intersect_all::number_duplicates;
pub use workarounds::failed_limits::evaluate_limits;
pub use workarounds::functional_dependencies::DependencyPlanner;
pub use workarounds::lateral_unnest::flatten_lateral_unnests;
pub use workarounds::project_recursive_terms::project_recursive_terms;
pub use workarounds::remove_repeated_sort_keys::remove_repeated_sort_keys;
pub use workarounds::sort_above_windows::keep_sorts_above_windows;
pub use workarounds::subqueries::null_aware_predicates::NullAwareSubqueries;

//! The SQL functions: DataFusion's built-in ones, our kernels for some of them, and those shared with row expressions.
//!
//! Functions that depend on the caller or the clock, such as `NOW()`, are defined in `kalam-planner`.

pub(crate) mod aggregates;
pub(crate) mod array_call;
mod array_operators;
mod arrays;
mod checked_sum;
pub(crate) mod date_time;
pub(crate) mod decimal_arithmetic;
pub(crate) mod decimal_to_float;
pub(crate) mod generate_series;
mod json_operators;
pub(crate) mod list_conversions;

pub(crate) mod round_to_even;
pub(crate) mod scalar_function;
pub(crate) mod shared;
pub(crate) mod strings;
mod time_zones;
mod to_char;
pub(crate) mod vector_distance;
pub(crate) mod vectors;
pub(crate) mod window_offsets;

use std::sync::Arc;

use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::planner::ExprPlanner;
use datafusion::logical_expr::{AggregateUDF, ScalarUDF};

use crate::limits::function_result_size;
use crate::limits::nested_types::BoundedConstructors;
use crate::workarounds::strip_coalesce_metadata::without_metadata;
use json_operators::JsonOperators;
use scalar_function::Kernel as _;

/// DataFusion functions that are not offered. They refer to files, or a shared function takes their place.
const EXCLUDED: [&str; 4] = [
    "input_file_name",
    "file_row_index",
    "octet_length",
    "version",
];

/// Returns the scalar functions that are the same for every statement, with their size limits applied.
pub fn scalar_functions() -> Vec<Arc<ScalarUDF>> {
    let own = [
        decimal_to_float::Float8.function(),
        decimal_to_float::ListArgument.function(),
        generate_series::SeriesValues.function(),
        list_conversions::JoinJson::Array.function(),
        list_conversions::JoinJson::CompactArray.function(),
        list_conversions::JoinJson::Object.function(),
        list_conversions::JoinDelimited.function(),
        list_conversions::JsonSortKey.function(),
        list_conversions::MostFrequent.function(),
        list_conversions::SplitJson::Json.function(),
        list_conversions::SplitJson::Text.function(),
        time_zones::AtTimeZone.function(),
        to_char::ToChar.function().with_aliases(["date_format"]),
        vectors::VectorArgument.function(),
    ];
    let mut built_in = SessionStateDefaults::default_scalar_functions();
    built_in.retain(|function| {
        !EXCLUDED.contains(&function.name()) && own.iter().all(|own| own.name() != function.name())
    });
    let mut functions: Vec<_> = built_in
        .into_iter()
        .map(arrays::corrected)
        .map(without_metadata)
        .map(function_result_size::with_size_limit)
        .chain(own.map(Arc::new))
        .collect();
    for function in kalam_sql::functions::all() {
        if functions
            .iter()
            .all(|known| known.name() != function.name())
        {
            let aliases = function.names().skip(1);
            let registered = shared::scalar_function(function);
            functions.push(Arc::new(registered.with_aliases(aliases)));
        }
    }
    functions
}

/// Returns the aggregate functions.
pub fn aggregate_functions() -> Vec<Arc<AggregateUDF>> {
    SessionStateDefaults::default_aggregate_functions()
        .into_iter()
        .map(checked_sum::checked)
        .map(aggregates::corrected)
        .collect()
}

/// Returns DataFusion's expression planners, with ours for implicit casts and for the array, JSON, interval, vector and decimal operators.
pub fn expr_planners() -> Vec<Arc<dyn ExprPlanner>> {
    let mut planners = SessionStateDefaults::default_expr_planners();
    planners.insert(0, Arc::new(super::implicit_casts::ImplicitCasts));
    planners.push(Arc::new(super::scope_operators::ScopeOperators));
    planners.insert(0, Arc::new(array_operators::ArrayOperators));
    planners.insert(0, Arc::new(BoundedConstructors));
    planners.push(Arc::new(super::overloads::Overloads));
    planners.push(Arc::new(JsonOperators));
    planners.push(Arc::new(shared::SharedOperators));
    planners.push(Arc::new(vectors::CosineOperator));
    planners.push(Arc::new(decimal_arithmetic::LargeScalePlanner));
    planners.insert(0, Arc::new(super::declared_arrays::DeclaredArrays));
    planners
}

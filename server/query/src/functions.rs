//! Functions: DataFusion's, those of KalamDB, and bounds on what a single call may produce.

pub(crate) mod decimals;
pub(crate) mod floats;
pub(crate) mod growth;
mod ids;
pub(crate) mod ignore_nulls;
mod json;
pub(crate) mod kernel;
mod search;
pub(crate) mod series;
mod session;
mod statement;
mod sum;
pub(crate) mod text;
mod time_zones;
pub(crate) mod times;
mod to_char;
pub(crate) mod vectors;
pub(crate) mod windows;

use std::sync::Arc;

use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::planner::ExprPlanner;
use datafusion::logical_expr::{AggregateUDF, ScalarUDF};

use json::JsonOperators;
use kernel::Kernel as _;
pub(crate) use statement::StatementFunctions;

/// Functions of DataFusion that tell about the server or read from files.
const LEFT_OUT: [&str; 3] = ["version", "input_file_name", "file_row_index"];

/// The functions that are the same in every statement.
pub(crate) fn all() -> Vec<Arc<ScalarUDF>> {
    let own = [
        floats::Float8.function(),
        floats::ListArgument.function(),
        series::SeriesValues.function(),
        text::SimilarToEscape.function(),
        time_zones::AtTimeZone.function(),
        to_char::ToChar.function().with_aliases(["date_format"]),
        vectors::VectorArgument.function(),
    ];
    let mut theirs = SessionStateDefaults::default_scalar_functions();
    theirs.retain(|function| {
        !LEFT_OUT.contains(&function.name()) && own.iter().all(|own| own.name() != function.name())
    });
    theirs
        .into_iter()
        .map(growth::bounded)
        .chain(own.map(Arc::new))
        .collect()
}

/// The aggregate functions.
pub(crate) fn aggregates() -> Vec<Arc<AggregateUDF>> {
    SessionStateDefaults::default_aggregate_functions()
        .into_iter()
        .map(sum::checked)
        .collect()
}

/// Returns the planners of operators and literals.
pub(crate) fn expr_planners() -> Vec<Arc<dyn ExprPlanner>> {
    let mut planners = SessionStateDefaults::default_expr_planners();
    planners.push(Arc::new(JsonOperators));
    planners.push(Arc::new(vectors::CosineOperator));
    planners.push(Arc::new(decimals::LongFractions));
    planners
}

//! Bounds the size of the types of structs and maps.
//!
//! With `SELECT (a, a) AS a FROM (…)`, the type of the column doubles at each level, and DataFusion traverses it while it
//! builds the first plan.

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::Result;
use datafusion::functions::core::planner::CoreFunctionPlanner;
use datafusion::functions_nested::planner::NestedFunctionPlanner;
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult};

use super::bounded_call;
use crate::error::Error;

/// The maximum number of fields in one type, at all levels together.
const FIELDS_MAX: usize = 2_048;

/// Fails if the result type of a function has too many fields.
pub(super) fn check_type(data_type: &ArrowType) -> Result<()> {
    kalam_sql::Error::check_count(fields(data_type), FIELDS_MAX, "fields in a nested value")
        .map_err(|error| Error::from(error).external())
}

fn fields(data_type: &ArrowType) -> usize {
    match data_type {
        ArrowType::Struct(all) => all.iter().map(|one| 1 + fields(one.data_type())).sum(),
        ArrowType::List(item)
        | ArrowType::LargeList(item)
        | ArrowType::FixedSizeList(item, _)
        | ArrowType::Map(item, _) => 1 + fields(item.data_type()),
        _ => 0,
    }
}

/// The expression planner that applies the limit to `(a, b)` and `make_map`. It must precede DataFusion's planners.
#[derive(Debug)]
pub(crate) struct BoundedConstructors;

impl ExprPlanner for BoundedConstructors {
    fn plan_struct_literal(
        &self,
        args: Vec<Expr>,
        is_named: bool,
    ) -> Result<PlannerResult<Vec<Expr>>> {
        let planned = CoreFunctionPlanner::default().plan_struct_literal(args, is_named);
        planned.map(bounded)
    }

    fn plan_make_map(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        NestedFunctionPlanner.plan_make_map(args).map(bounded)
    }
}

fn bounded(planned: PlannerResult<Vec<Expr>>) -> PlannerResult<Vec<Expr>> {
    match planned {
        PlannerResult::Planned(call) => PlannerResult::Planned(bounded_call(call).data),
        original @ PlannerResult::Original(_) => original,
    }
}

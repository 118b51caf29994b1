//! Finds the error of a LIMIT or OFFSET that the optimizer could not evaluate.
//!
//! DataFusion 56 leaves such an expression in the plan, and then rejects `SELECT id FROM t LIMIT 1 / 0` as unsupported.

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::Schema;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::LogicalPlan;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::physical_expr::create_physical_expr;

/// Evaluates each LIMIT and OFFSET that needs no rows, and returns the first error.
pub fn evaluate_limits(plan: &LogicalPlan, props: &ExecutionProps) -> Result<()> {
    let options = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &options)?;
    let context = PhysicalPlanningContext::default();
    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::Limit(limit) = node {
            for expr in limit.skip.iter().chain(&limit.fetch) {
                if let Ok(count) = create_physical_expr(expr, &DFSchema::empty(), props, &context) {
                    count.evaluate(&row)?;
                }
            }
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(())
}

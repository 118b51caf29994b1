//! Batches of few rows for plans with large constants or very many columns.
//!
//! DataFusion repeats a constant for each row of a batch: `repeat('x', 60000000)` beside 8,192 rows would need 500 GB,
//! which ends the process and not just the query.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;

use super::VALUES_BYTES_MAX;

/// What a row takes in each column at least, roughly.
const CELL_BYTES: usize = 8;

/// Rows of a batch for which the constants of any node of the plan can be repeated; `None` if `usual` is not too many.
pub fn narrower_batch(plan: &Arc<dyn ExecutionPlan>, usual: usize) -> Result<Option<usize>> {
    let mut widest = 1;
    plan.apply(|node| {
        let (mut sum, mut largest) = (0, 0);
        node.apply_expressions(&mut |expr| {
            expr.apply(|part| {
                if let Some(literal) = part.downcast_ref::<Literal>() {
                    let bytes = literal.value().size();
                    sum += bytes;
                    largest = largest.max(bytes);
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })?;
        // A filter, also that of a table, compares with its constants one after the other and keeps none.
        let is_filter = node.is::<FilterExec>() || node.children().is_empty();
        let constants = if is_filter { largest } else { sum };
        widest = widest.max(constants + node.schema().fields().len() * CELL_BYTES);
        Ok(TreeNodeRecursion::Continue)
    })?;
    let rows = (VALUES_BYTES_MAX / widest).max(1);
    Ok((rows < usual).then_some(rows))
}

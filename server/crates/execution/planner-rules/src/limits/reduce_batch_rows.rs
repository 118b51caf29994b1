//! Reduces the batch size of plans that have large constants or very many columns.
//!
//! DataFusion repeats a constant for each row of a batch. `repeat('x', 60000000)` in a batch of 8,192 rows would need
//! 500 GB, which would abort the whole process.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;

use super::VALUES_BYTES_MAX;

/// The approximate minimum size of a value in a column.
const VALUE_BYTES_MIN: usize = 8;

/// Returns the batch size at which every node of the plan can repeat its constants within the limit. Returns `None` if
/// `usual` is small enough.
pub fn reduced_batch_rows(plan: &Arc<dyn ExecutionPlan>, usual: usize) -> Result<Option<usize>> {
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
        // A filter, including that of a table scan, evaluates its constants one at a time and keeps none of them.
        let is_filter = node.is::<FilterExec>() || node.children().is_empty();
        let constants = if is_filter { largest } else { sum };
        widest = widest.max(constants + node.schema().fields().len() * VALUE_BYTES_MIN);
        Ok(TreeNodeRecursion::Continue)
    })?;
    let rows = (VALUES_BYTES_MAX / widest).max(1);
    Ok((rows < usual).then_some(rows))
}

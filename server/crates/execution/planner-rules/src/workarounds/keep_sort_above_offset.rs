//! Makes the OFFSET of a subquery skip rows in the subquery's own order.
//!
//! DataFusion 55 pushes an outer sort below the OFFSET, and can remove the inner sort:
//! `SELECT id FROM (SELECT id FROM t ORDER BY id DESC OFFSET 1) s ORDER BY id` returns 2 and 3 instead of 1 and 2.
//!
//! Upstream: <https://github.com/apache/datafusion/issues/23534> and <https://github.com/apache/datafusion/pull/24958>

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::physical_optimizer::PhysicalOptimizerRule as _;
use datafusion::physical_optimizer::output_requirements::OutputRequirements;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::analyze::AnalyzeExec;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::union::UnionExec;

use super::barrier::{BarrierExec, Hidden};

type Plan = Arc<dyn ExecutionPlan>;

/// Requires the order of each inner OFFSET as if it were that of a result, and hides it from the operators above.
pub(crate) fn keep_sort_above_offset(plan: Plan, config: &ConfigOptions) -> Result<Plan> {
    let mut has_result_order = passes_on_order(&plan);
    let rewritten = plan.map_children(|input| {
        if std::mem::take(&mut has_result_order) {
            return keep_sort_above_offset(input, config).map(Transformed::yes);
        }
        input.transform_up(|node| {
            if node
                .downcast_ref::<GlobalLimitExec>()
                .is_none_or(|limit| limit.skip() == 0)
            {
                return Ok(Transformed::no(node));
            }
            let ordered = OutputRequirements::new_add_mode().optimize(node, config)?;
            Ok(Transformed::yes(Arc::new(BarrierExec::new(
                ordered,
                Hidden::Everything,
            )?)))
        })
    })?;
    Ok(rewritten.data)
}

/// Returns whether a node returns the rows of its first input in whatever order they have.
fn passes_on_order(node: &Plan) -> bool {
    node.is::<AnalyzeExec>()
        || (node.maintains_input_order().first() == Some(&true)
            && node.required_input_ordering().iter().all(Option::is_none)
            && !node.is::<UnionExec>())
}

//! Stops DataFusion from treating a column of the nullable side of an outer join as constant.
//!
//! A column that is constant before the join is NULL in unmatched rows after it. DataFusion 55 still considers it
//! constant, and skips sorting or grouping by it:
//! `SELECT u.b FROM t LEFT JOIN u ON u.t_id = t.id AND u.b = 20 ORDER BY u.b NULLS FIRST` returns 20 before the NULLs.
//!
//! This rule hides the constants of the nullable side from the join. No upstream issue is known.
//!
//! Grouping sets also replace columns with NULL, and do so one by one. The rule therefore hides all that is known about
//! the values of their input. Otherwise this query is not sorted by `g`:
//! `SELECT g, id FROM (SELECT 1 AS g, id FROM t) s GROUP BY GROUPING SETS (g, id) ORDER BY g, id`.

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{JoinType, Result};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::{ExecutionPlan, replace_children_if_necessary};

use super::barrier::{BarrierExec, Hidden};
use crate::common::plan_inspection::join_type;

/// Wraps each nullable join input that has constants, and the input of grouping sets.
pub(crate) fn hide_outer_join_constants(
    plan: Arc<dyn ExecutionPlan>,
    _: &ConfigOptions,
) -> Result<Arc<dyn ExecutionPlan>> {
    let changed = plan.transform_up(|node| {
        if let Some(aggregate) = node.downcast_ref::<AggregateExec>()
            && aggregate.group_expr().has_grouping_set()
            && *aggregate.mode() == AggregateMode::Partial
        {
            let input: Arc<dyn ExecutionPlan> = Arc::new(BarrierExec::new(
                Arc::clone(aggregate.input()),
                Hidden::Everything,
            )?);
            return replace_children_if_necessary(node, vec![input]).map(Transformed::yes);
        }
        let is_nullable_side = match join_type(&node) {
            Some(JoinType::Left) => [false, true],
            Some(JoinType::Right) => [true, false],
            Some(JoinType::Full) => [true, true],
            _ => return Ok(Transformed::no(node)),
        };
        let sides = node.children().into_iter().zip(is_nullable_side);
        let sides = sides
            .map(
                |(side, is_nullable_side)| -> Result<Arc<dyn ExecutionPlan>> {
                    let known = side.properties().equivalence_properties();
                    if !is_nullable_side || known.constants().is_empty() {
                        return Ok(Arc::clone(side));
                    }
                    Ok(Arc::new(BarrierExec::new(
                        Arc::clone(side),
                        Hidden::Constants,
                    )?))
                },
            )
            .collect::<Result<Vec<_>>>()?;
        replace_children_if_necessary(node, sides).map(Transformed::yes)
    })?;
    Ok(changed.data)
}

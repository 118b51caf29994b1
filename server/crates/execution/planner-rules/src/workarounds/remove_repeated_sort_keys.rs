//! Removes the sort keys of DISTINCT ON that repeat an earlier one, and so cannot affect the order.
//!
//! DataFusion 56 fails with an internal error for `SELECT DISTINCT ON (a, a) id FROM t ORDER BY a, a DESC, id`.
//!
//! No upstream issue is known.

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Distinct, LogicalPlan, SortExpr};

pub fn remove_repeated_sort_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.transform_up_with_subqueries(|mut node| {
        let LogicalPlan::Distinct(Distinct::On(on)) = &mut node else {
            return Ok(Transformed::no(node));
        };
        if let Some(keys) = &mut on.sort_expr {
            let is_first = |(index, key): &(usize, &SortExpr)| {
                keys[..*index].iter().all(|other| other.expr != key.expr)
            };
            // The leading keys are the expressions of ON, and must stay aligned with them.
            let kept = Vec::from_iter(keys.iter().enumerate().filter(is_first));
            let leading = kept.iter().filter(|(index, _)| *index < on.on_expr.len());
            on.on_expr = Vec::from_iter(leading.map(|(_, key)| key.expr.clone()));
            *keys = Vec::from_iter(kept.into_iter().map(|(_, key)| key.clone()));
        }
        Ok(Transformed::yes(node))
    });
    Ok(plan?.data)
}

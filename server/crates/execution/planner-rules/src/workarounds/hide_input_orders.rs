//! Hides the order and the unique keys of three kinds of input from DataFusion 56, which would misplace or skip a sort.
//!
//! - A projection moves the unique key of an aggregate to its own first columns, whatever they are. This query is
//!   therefore not sorted by `id`: `SELECT * FROM (SELECT count(*) AS n, id FROM t GROUP BY id ORDER BY n LIMIT 9) s ORDER BY n, id`.
//! - A hash join claims the order of its right input followed by that of its left input, even if right rows are tied.
//! - A sort that is moved into the branches of a union loses keys there, and the plan is then rejected:
//!   `SELECT id AS x, id AS y FROM t UNION ALL SELECT b AS x, b AS y FROM u ORDER BY x, y`.
//!
//! Upstream: <https://github.com/apache/datafusion/pull/27597>, <https://github.com/apache/datafusion/pull/25053> and
//! <https://github.com/apache/datafusion/pull/27347>

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{Constraints, Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::output_requirements::OutputRequirementExec;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{
    ChildStats, ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan,
    PlanProperties, ReplaceChildrenOptions, StatisticsArgs, replace_children_if_necessary,
};

type Plan = Arc<dyn ExecutionPlan>;

/// Wraps unions, final aggregates and the ordered left inputs of hash joins. It must run after the inputs of joins are chosen.
pub(crate) fn hide_input_orders(plan: Plan, _: &ConfigOptions) -> Result<Plan> {
    let orders = count_orders(&plan);
    let hidden = plan.transform_up(|node| {
        if orders > 0 && node.is::<UnionExec>() {
            return Ok(Transformed::yes(HideOrderExec::around(node)));
        }
        // The other bugs need one operator that creates an order, and another that relies on it.
        if orders < 2 {
            return Ok(Transformed::no(node));
        }
        if let Some(aggregate) = node.downcast_ref::<AggregateExec>()
            && *aggregate.mode() != AggregateMode::Partial
        {
            return Ok(Transformed::yes(HideOrderExec::around(node)));
        }
        if let Some(join) = node.downcast_ref::<HashJoinExec>()
            && count_orders(join.left()) > 0
        {
            let left = HideOrderExec::around(Arc::clone(join.left()));
            let inputs = vec![left, Arc::clone(join.right())];
            return replace_children_if_necessary(node, inputs).map(Transformed::yes);
        }
        Ok(Transformed::no(node))
    })?;
    Ok(hidden.data)
}

/// Returns the number of sorts, ordered sources and operators whose input will be sorted.
fn count_orders(plan: &Plan) -> usize {
    let inputs = plan.children();
    let has_order = plan.is::<SortExec>()
        || (inputs.is_empty() && plan.properties().output_ordering().is_some())
        || (!plan.is::<OutputRequirementExec>()
            && plan.required_input_ordering().iter().any(Option::is_some));
    usize::from(has_order) + inputs.into_iter().map(count_orders).sum::<usize>()
}

/// An operator that passes its input through, and reports neither its order nor its unique keys.
#[derive(Debug)]
struct HideOrderExec {
    input: Plan,
    properties: Arc<PlanProperties>,
}

impl HideOrderExec {
    fn around(input: Plan) -> Plan {
        let mut known = input.properties().equivalence_properties().clone();
        known.clear_orderings();
        known.set_constraints(Constraints::default());
        let properties = PlanProperties::clone(input.properties()).with_eq_properties(known);
        let properties = Arc::new(properties);
        Arc::new(Self { input, properties })
    }
}

impl DisplayAs for HideOrderExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for HideOrderExec {
    fn name(&self) -> &str {
        "HideOrderExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false]
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn replace_children(
        self: Arc<Self>,
        mut children: Vec<Plan>,
        options: ReplaceChildrenOptions,
    ) -> Result<Plan> {
        let input = children.swap_remove(0);
        if matches!(options.children_properties, ChildrenPropertiesMode::Keep) {
            let properties = Arc::clone(&self.properties);
            return Ok(Arc::new(Self { input, properties }));
        }
        Ok(Self::around(input))
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(Self::around(children.swap_remove(0)))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        self.input.execute(partition, context)
    }

    fn child_stats_requests(&self, partition: Option<usize>) -> Vec<ChildStats> {
        vec![ChildStats::At(partition)]
    }

    fn statistics_from_inputs(
        &self,
        inputs: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        Ok(Arc::clone(&inputs[0]))
    }
}

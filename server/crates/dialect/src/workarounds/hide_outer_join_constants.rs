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

use crate::common::plan_inspection::join_type;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{JoinType, Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::execution_plan::CardinalityEffect;
use datafusion::physical_plan::filter_pushdown::{FilterDescription, FilterPushdownPhase};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{
    ChildStats, ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan,
    PlanProperties, ReplaceChildrenOptions, StatisticsArgs, replace_children_if_necessary,
};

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
            let input: Arc<dyn ExecutionPlan> = Arc::new(OptionalExec::new(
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
                    Ok(Arc::new(OptionalExec::new(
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

/// The properties of an input that added NULLs invalidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hidden {
    Constants,
    /// The constants, the equal columns and the order.
    Everything,
}

/// An operator that passes its input through, and reports all of its properties except the hidden ones.
#[derive(Clone, Debug)]
struct OptionalExec {
    input: Arc<dyn ExecutionPlan>,
    hidden: Hidden,
    properties: Arc<PlanProperties>,
}

impl OptionalExec {
    fn new(input: Arc<dyn ExecutionPlan>, hidden: Hidden) -> Result<Self> {
        let nothing = EquivalenceProperties::new(input.schema());
        let known = match hidden {
            Hidden::Constants => input.properties().equivalence_properties(),
            Hidden::Everything => &nothing,
        };
        let orderings = known.oeq_class().iter().cloned();
        let mut equivalence = EquivalenceProperties::new_with_orderings(input.schema(), orderings);
        for equal in known.eq_group().iter() {
            // An expression that equals a literal is constant, so only equalities between columns are kept.
            let mut columns = equal.iter().filter(|expr| expr.is::<Column>());
            let Some(first) = columns.next() else {
                continue;
            };
            for column in columns {
                equivalence.add_equal_conditions(Arc::clone(first), Arc::clone(column))?;
            }
        }
        let properties = PlanProperties::clone(input.properties()).with_eq_properties(equivalence);
        Ok(Self {
            input,
            hidden,
            properties: Arc::new(properties),
        })
    }
}

impl DisplayAs for OptionalExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for OptionalExec {
    fn name(&self) -> &str {
        "OptionalExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![self.hidden == Hidden::Constants]
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false]
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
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
        mut children: Vec<Arc<dyn ExecutionPlan>>,
        options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let input = children.swap_remove(0);
        Ok(Arc::new(match options.children_properties {
            ChildrenPropertiesMode::Keep => Self {
                input,
                hidden: self.hidden,
                properties: Arc::clone(&self.properties),
            },
            ChildrenPropertiesMode::Recompute => Self::new(input, self.hidden)?,
        }))
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        self.replace_children(
            children,
            ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute),
        )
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

    fn supports_limit_pushdown(&self) -> bool {
        true
    }

    fn cardinality_effect(&self) -> CardinalityEffect {
        CardinalityEffect::Equal
    }

    fn try_swapping_with_projection(
        &self,
        projection: &ProjectionExec,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        Ok(match self.input.try_swapping_with_projection(projection)? {
            Some(input) => Some(Arc::new(Self::new(input, self.hidden)?)),
            None => None,
        })
    }

    fn gather_filters_for_pushdown(
        &self,
        _: FilterPushdownPhase,
        filters: Vec<Arc<dyn PhysicalExpr>>,
        _: &ConfigOptions,
    ) -> Result<FilterDescription> {
        FilterDescription::from_children(filters, &self.children())
    }
}

//! Corrects DataFusion's functional dependencies, its record of the columns that are unique or that determine others.
//!
//! With `g` as `SELECT a FROM t GROUP BY a`, DataFusion 56 takes `a` for unique in
//! `SELECT a, u.id AS x FROM g JOIN u ON t_id = a GROUP BY a, u.id ORDER BY a, x DESC`.
//!
//! It therefore does not sort by `x`. It also drops a DISTINCT or a grouping column of such rows. A rebuilt node
//! has the wrong dependencies again, so they are corrected before each use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{
    DFSchema, DFSchemaRef, Dependency, FunctionalDependence, FunctionalDependencies, NullEquality,
    Result,
};
use datafusion::logical_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{Aggregate, LogicalPlan, Unnest};
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use kalam_sql::ast::{Query, TableFactor};

use super::cast_recursive_terms::cast_term;
use crate::limits::join_size::JoinSize;

/// The input position of an output column that is not a copy of an input column.
const COMPUTED: usize = usize::MAX;

/// Corrects each item of FROM, from whose dependencies the SQL planner extends GROUP BY and chooses window frames. It
/// also applies the limit on the size of joins, and casts recursive terms. Each query needs its own instance.
#[derive(Debug)]
pub struct DependencyPlanner {
    /// Whether the next call is for the relation that this planner has passed back to DataFusion.
    is_delegating: AtomicBool,
    joins: JoinSize,
}

impl DependencyPlanner {
    pub fn new(query: &Query) -> Self {
        Self {
            is_delegating: AtomicBool::new(false),
            joins: JoinSize::of(query),
        }
    }
}

impl RelationPlanner for DependencyPlanner {
    fn plan_relation(
        &self,
        relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        if self.is_delegating.fetch_not(Ordering::Relaxed) {
            return Ok(RelationPlanning::Original(Box::new(relation)));
        }
        let plan = context.plan(relation)?;
        let plan = correct_output(cast_term(plan, context)?)?.data;
        self.joins.add(&plan)?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(
            plan, None,
        ))))
    }
}

/// Runs an optimizer rule that reads dependencies.
pub(crate) fn with_correct_dependencies(
    rule: &impl OptimizerRule,
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let corrected = match (rule.apply_order(), &plan) {
        // The rule receives the whole plan.
        (None, _) => plan.transform_up_with_subqueries(node_corrector())?,
        (_, LogicalPlan::Sort(_) | LogicalPlan::Distinct(_)) => correct_output(plan)?,
        _ => Transformed::no(plan),
    };
    corrected.transform_data(|plan| rule.rewrite(plan, config))
}

/// Corrects only the nodes from which the output of `plan` has its dependencies.
fn correct_output(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let descend = |node: LogicalPlan| {
        let next = match dependencies(&node).is_empty() {
            true => TreeNodeRecursion::Jump,
            false => TreeNodeRecursion::Continue,
        };
        Ok(Transformed::new(node, false, next))
    };
    plan.transform_down_up(descend, node_corrector())
}

/// Returns a function that corrects the nodes of one plan, from the leaves upwards.
fn node_corrector() -> impl FnMut(LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let mut has_corrected = false;
    move |mut node| {
        let correct = match &node {
            _ if dependencies(&node).is_empty() => return Ok(Transformed::no(node)),
            LogicalPlan::Unnest(unnest) => after_unnest(unnest),
            LogicalPlan::Aggregate(aggregate) => after_aggregate(aggregate)?,
            _ if has_corrected => dependencies(&node.clone().recompute_schema()?).clone(),
            _ => return Ok(Transformed::no(node)),
        };
        if correct != *dependencies(&node)
            && let Some(schema) = own_schema(&mut node)
        {
            *schema = Arc::new(DFSchema::clone(schema).with_functional_dependencies(correct)?);
            has_corrected = true;
            return Ok(Transformed::yes(node));
        }
        Ok(Transformed::no(node))
    }
}

/// No column is unique after `unnest`, and none determines the elements.
fn after_unnest(unnest: &Unnest) -> FunctionalDependencies {
    let positions = Vec::from_iter(unnest.dependency_indices.iter().map(|at| {
        let is_unnested = unnest.struct_type_columns.contains(at)
            || unnest.list_type_columns.iter().any(|(list, _)| list == at);
        if is_unnested { COMPUTED } else { *at }
    }));
    dependencies(&unnest.input)
        .clone()
        .with_dependency(Dependency::Multi)
        .project_functional_dependencies(&positions, positions.len())
}

/// Columns are unique after GROUP BY only if they determine all grouping columns.
fn after_aggregate(aggregate: &Aggregate) -> Result<FunctionalDependencies> {
    let (input, fields) = (&aggregate.input, aggregate.schema.fields());
    let groups = grouping_set_to_exprlist(&aggregate.group_expr)?;
    let positions = Vec::from_iter(groups.iter().map(|group| {
        group
            .try_as_col()
            .and_then(|column| input.schema().maybe_index_of_column(column))
            .unwrap_or(COMPUTED)
    }));
    let all = Vec::from_iter(0..fields.len());
    let mut result = dependencies(input)
        .project_functional_dependencies(&positions, fields.len())
        .to_vec();
    for one in &mut result {
        if (0..groups.len()).all(|at| one.target_indices.contains(&at)) {
            one.target_indices.clone_from(&all);
            one.mode = Dependency::Single;
        }
    }
    let is_key = |one: &FunctionalDependence| {
        one.mode == Dependency::Single && one.is_valid_across_nulls(&aggregate.schema)
    };
    if !result.iter().any(is_key) {
        let is_nullable = fields[..groups.len()]
            .iter()
            .any(|field| field.is_nullable());
        let key = FunctionalDependence::new((0..groups.len()).collect(), all, is_nullable);
        // All NULLs form one group.
        result.push(
            key.with_mode(Dependency::Single)
                .with_null_equality(NullEquality::NullEqualsNull),
        );
    }
    Ok(FunctionalDependencies::new(result))
}

fn dependencies(plan: &LogicalPlan) -> &FunctionalDependencies {
    plan.schema().functional_dependencies()
}

/// Returns the schema of a node that derives dependencies from its inputs. A node such as a filter shares its input's schema.
fn own_schema(node: &mut LogicalPlan) -> Option<&mut DFSchemaRef> {
    Some(match node {
        LogicalPlan::Aggregate(node) => &mut node.schema,
        LogicalPlan::Join(node) => &mut node.schema,
        LogicalPlan::Projection(node) => &mut node.schema,
        LogicalPlan::SubqueryAlias(node) => &mut node.schema,
        LogicalPlan::Unnest(node) => &mut node.schema,
        LogicalPlan::Window(node) => &mut node.schema,
        _ => return None,
    })
}

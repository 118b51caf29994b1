//! The optimizer rules and settings that are in use. Optimizations are opt-in, so an upgrade of DataFusion turns nothing on.
//!
//! Each optimization can return wrong rows. One is listed only if queries need it to run, or for the stated gain. Before you
//! add one, measure its gain, and make sure that the random queries have the shapes that it rewrites.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::common_subexpr_eliminate::CommonSubexprEliminate;
use datafusion::optimizer::decorrelate_lateral_join::DecorrelateLateralJoin;
use datafusion::optimizer::decorrelate_predicate_subquery::DecorrelatePredicateSubquery;
use datafusion::optimizer::eliminate_cross_join::EliminateCrossJoin;
use datafusion::optimizer::eliminate_duplicated_expr::EliminateDuplicatedExpr;
use datafusion::optimizer::eliminate_filter::EliminateFilter;
use datafusion::optimizer::eliminate_limit::EliminateLimit;
use datafusion::optimizer::eliminate_outer_join::EliminateOuterJoin;
use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;
use datafusion::optimizer::optimize_projections::OptimizeProjections;
use datafusion::optimizer::optimize_unions::OptimizeUnions;
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::push_down_limit::PushDownLimit;
use datafusion::optimizer::replace_distinct_aggregate::ReplaceDistinctWithAggregate;
use datafusion::optimizer::rewrite_set_comparison::RewriteSetComparison;
use datafusion::optimizer::scalar_subquery_to_join::ScalarSubqueryToJoin;
use datafusion::optimizer::simplify_expressions::SimplifyExpressions;
use datafusion::optimizer::single_distinct_to_groupby::SingleDistinctToGroupBy;
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use datafusion::physical_expr::expressions::CaseExpr;
use datafusion::physical_optimizer::combine_partial_final_agg::CombinePartialFinalAggregate;
use datafusion::physical_optimizer::ensure_coop::EnsureCooperative;
use datafusion::physical_optimizer::ensure_requirements::EnsureRequirements;
use datafusion::physical_optimizer::join_selection::JoinSelection;
use datafusion::physical_optimizer::limit_pushdown::LimitPushdown;
use datafusion::physical_optimizer::output_requirements::OutputRequirements;
use datafusion::physical_optimizer::projection_pushdown::ProjectionPushdown;
use datafusion::physical_optimizer::pushdown_sort::PushdownSort;
use datafusion::physical_optimizer::sanity_checker::input_requirements_hold;
use datafusion::physical_optimizer::update_aggr_exprs::OptimizeAggregateOrder;
use datafusion::physical_optimizer::{PhysicalOptimizerContext, PhysicalOptimizerRule};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::NestedLoopJoinExec;

use crate::common::physical_rule::physical_rule;
use crate::limits::cancellation;
use crate::limits::deep_expressions::allows_physical_merging;
use crate::limits::join_size::reorder_joins;
use crate::limits::plan_size::bound_plan;
use crate::workarounds::defer_join_keys::extract_plain_keys;
use crate::workarounds::functional_dependencies::with_correct_dependencies;
use crate::workarounds::hide_input_orders::hide_input_orders;
use crate::workarounds::keep_filter_above_aggregate::push_down;
use crate::workarounds::keep_regex_backslashes::simplify;
use crate::workarounds::subqueries::exists_and_in_as_values::join_predicate_subqueries;
use crate::workarounds::subqueries::lateral_joins::decorrelate;
use crate::workarounds::subqueries::non_equi_scalar_to_join::join_scalar_subqueries;

type Rule = Arc<dyn OptimizerRule + Send + Sync>;
type PhysicalRule = Arc<dyn PhysicalOptimizerRule + Send + Sync>;

/// The settings of `datafusion.optimizer` that stay on.
///
/// Three others are known to be harmful. `top_down_join_key_reordering` and `enable_topk_aggregation` confuse columns that have
/// the same name. With `enable_join_dynamic_filter_pushdown`, the partitions of a join can wait for each other forever.
const SETTINGS: [&str; 9] = [
    // Without it, a scalar subquery with several rows is no error.
    "enable_physical_uncorrelated_scalar_subquery",
    // The limits on memory and the index joins are built on hash joins.
    "prefer_hash_join",
    // Keeps the smaller input in memory if DataFusion knows the sizes, as for VALUES.
    "join_reordering",
    // Lets a scan return its rows in the order of `_seq`.
    "enable_sort_pushdown",
    // These use both cores of a query.
    "enable_round_robin_repartition",
    "repartition_aggregations",
    "repartition_joins",
    "repartition_sorts",
    "repartition_windows",
];

/// Turns off each optimizer setting that is not listed.
pub fn restrict_optimizer(options: &mut ConfigOptions) {
    for entry in options.entries() {
        if let Some(name) = entry.key.strip_prefix("datafusion.optimizer.")
            && entry.value.as_deref() == Some("true")
            && !SETTINGS.contains(&name)
        {
            options
                .set(&entry.key, "false")
                .expect("a setting that is true can be false");
        }
    }
}

/// Returns the logical rules in DataFusion's order. Queries need the rules without a comment to run.
pub fn optimizer_rules() -> Vec<Rule> {
    let rules: Vec<Rule> = vec![
        Arc::new(RewriteSetComparison::new()),
        // Flattens a chain of unions, which would otherwise be as deep as it is long.
        Arc::new(OptimizeUnions::new()),
        wrapped(SimplifyExpressions::new(), simplify),
        wrapped(
            ReplaceDistinctWithAggregate::new(),
            with_correct_dependencies,
        ),
        wrapped(
            DecorrelatePredicateSubquery::new(),
            join_predicate_subqueries,
        ),
        wrapped(ScalarSubqueryToJoin::new(), join_scalar_subqueries),
        wrapped(DecorrelateLateralJoin::new(), decorrelate),
        // Turns conditions into the keys of a hash join.
        wrapped(ExtractEquijoinPredicate::new(), extract_plain_keys),
        wrapped(EliminateDuplicatedExpr::new(), with_correct_dependencies),
        // `WHERE false` reads no rows.
        Arc::new(EliminateFilter::new()),
        // Orders the tables so that no join returns all pairs of rows.
        wrapped(EliminateCrossJoin::new(), reorder_joins),
        Arc::new(EliminateLimit::new()),
        // Lets a condition on the nullable side of an outer join use an index.
        Arc::new(EliminateOuterJoin::new()),
        // These two let scans stop early and use indexes.
        Arc::new(PushDownLimit::new()),
        wrapped(PushDownFilter::new(), push_down),
        // Lets `count(DISTINCT …)` use both cores, and spill.
        Arc::new(SingleDistinctToGroupBy::new()),
        // Evaluates a repeated call once, as in `sum(f(a)), avg(f(a))`. The gain has not been measured.
        Arc::new(CommonSubexprEliminate::new()),
        wrapped(OptimizeProjections::new(), with_correct_dependencies),
    ];
    let bounded = |rule: Rule| Arc::new(Bounded(rule)) as Rule;
    rules.into_iter().map(bounded).collect()
}

/// Returns the physical rules in DataFusion's order. Queries need the rules without a comment to run.
pub fn physical_optimizer_rules() -> Vec<PhysicalRule> {
    let rules: Vec<PhysicalRule> = vec![
        Arc::new(OutputRequirements::new_add_mode()),
        Arc::new(JoinSelection::new()),
        physical_rule("hide_input_orders", hide_input_orders),
        Arc::new(EnsureRequirements::new()),
        // An aggregate on one thread then needs half of the memory.
        Arc::new(CombinePartialFinalAggregate::new()),
        // An aggregate with ORDER BY does not sort rows that are sorted already. The gain has not been measured.
        Arc::new(OptimizeAggregateOrder::new()),
        // Joins and filters copy only the columns that are used. The gain has not been measured.
        physical_rule("ProjectionPushdown", push_down_projections),
        Arc::new(OutputRequirements::new_remove_mode()),
        // Sorts keep only the rows within their limit, and scans stop early.
        Arc::new(LimitPushdown::new()),
        // The previous two rules have removed operators that blocked it.
        physical_rule("ProjectionPushdown", push_down_projections),
        // `ORDER BY _seq DESC` reads a table backwards.
        Arc::new(PushdownSort::new()),
        Arc::new(EnsureCooperative::new()),
    ];
    let bounded = |rule: PhysicalRule| Arc::new(Bounded(rule)) as PhysicalRule;
    rules.into_iter().map(bounded).collect()
}

/// A function that runs instead of a rule. It receives the original rule, so that it can call it.
type Rewrite<R> = fn(&R, LogicalPlan, &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>>;

/// Returns a rule with the name and the traversal order of `inner`, which calls `rewrite`.
fn wrapped<R: OptimizerRule + Send + Sync + 'static>(inner: R, rewrite: Rewrite<R>) -> Rule {
    Arc::new(WrappedRule { inner, rewrite })
}

/// A DataFusion rule together with the workaround that runs in its place.
#[derive(Debug)]
struct WrappedRule<R> {
    inner: R,
    rewrite: Rewrite<R>,
}

impl<R: OptimizerRule> OptimizerRule for WrappedRule<R> {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.inner.apply_order()
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        (self.rewrite)(&self.inner, plan, config)
    }
}

/// A rule that does not start after its query was cancelled. The result of a logical rule is bounded too.
#[derive(Debug)]
struct Bounded<R>(R);

impl OptimizerRule for Bounded<Rule> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        cancellation::check()?;
        let rewritten = self.0.rewrite(plan, config)?;
        if rewritten.transformed {
            return rewritten.map_data(bound_plan);
        }
        Ok(rewritten)
    }
}

/// Runs the projection pushdown, unless it would harm the plan.
///
/// The rule runs after the rows have been partitioned, and DataFusion 56 lets it drop the column that describes a partitioning.
/// An example is the cast of an INT join key to BIGINT. A later join on that key then has an input with an unknown
/// partitioning, and the plan is rejected.
fn push_down_projections(
    plan: Arc<dyn ExecutionPlan>,
    config: &ConfigOptions,
) -> Result<Arc<dyn ExecutionPlan>> {
    if !allows_physical_merging(&plan) || plan.exists(joins_on_case)? {
        return Ok(plan);
    }
    let pushed = ProjectionPushdown::new().optimize(Arc::clone(&plan), config)?;
    if Arc::ptr_eq(&pushed, &plan) || input_requirements_hold(&pushed) {
        return Ok(pushed);
    }
    Ok(plan)
}

/// Returns whether the node is a nested loop join with CASE in its condition. The projection pushdown of DataFusion 56
/// evaluates its branches for all rows, so `ON CASE WHEN t.id > u.id + 1 THEN 1 / (t.id - 1) END > 0` fails.
///
/// Upstream: <https://github.com/apache/datafusion/pull/26634>
fn joins_on_case(node: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    let join = node.downcast_ref::<NestedLoopJoinExec>();
    let Some(filter) = join.and_then(NestedLoopJoinExec::filter) else {
        return Ok(false);
    };
    filter.expression().exists(|part| Ok(part.is::<CaseExpr>()))
}

impl PhysicalOptimizerRule for Bounded<PhysicalRule> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }

    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        config: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        cancellation::check()?;
        self.0.optimize(plan, config)
    }

    fn optimize_with_context(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        context: &dyn PhysicalOptimizerContext,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        cancellation::check()?;
        self.0.optimize_with_context(plan, context)
    }
}

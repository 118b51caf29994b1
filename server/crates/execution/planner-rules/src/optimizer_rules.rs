//! The lists of logical and physical optimizer rules: DataFusion's defaults, with our workarounds installed.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::decorrelate_lateral_join::DecorrelateLateralJoin;
use datafusion::optimizer::decorrelate_predicate_subquery::DecorrelatePredicateSubquery;
use datafusion::optimizer::eliminate_cross_join::EliminateCrossJoin;
use datafusion::optimizer::eliminate_duplicated_expr::EliminateDuplicatedExpr;
use datafusion::optimizer::eliminate_join::EliminateJoin;
use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;
use datafusion::optimizer::optimize_projections::OptimizeProjections;
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::replace_distinct_aggregate::ReplaceDistinctWithAggregate;
use datafusion::optimizer::scalar_subquery_to_join::ScalarSubqueryToJoin;
use datafusion::optimizer::simplify_expressions::SimplifyExpressions;
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_optimizer::{PhysicalOptimizerContext, PhysicalOptimizerRule};
use datafusion::physical_plan::ExecutionPlan;

use crate::limits::cancellation;
use crate::limits::deep_expressions::allows_physical_merging;
use crate::limits::filter_growth::allows_physical_pushdown;
use crate::limits::join_size::reorder_joins;
use crate::limits::plan_size::bound_plan;
use crate::workarounds::defer_join_keys::extract_plain_keys;
use crate::workarounds::functional_dependencies::with_correct_dependencies;
use crate::workarounds::subqueries::{
    exists_and_in_as_values, lateral_joins, non_equi_scalar_to_join,
};
use crate::workarounds::{keep_filter_above_aggregate, keep_regex_backslashes};

type Rule = Arc<dyn OptimizerRule + Send + Sync>;
type PhysicalRule = Arc<dyn PhysicalOptimizerRule + Send + Sync>;

/// Returns DataFusion's logical optimizer rules in their default order, some of them wrapped in workarounds.
pub fn optimizer_rules() -> Vec<Rule> {
    let mut rules = Optimizer::new().rules;
    wrap_rule(
        &mut rules,
        SimplifyExpressions::new(),
        keep_regex_backslashes::simplify,
    );
    wrap_rule(
        &mut rules,
        PushDownFilter::new(),
        keep_filter_above_aggregate::push_down,
    );
    wrap_rule(
        &mut rules,
        DecorrelatePredicateSubquery::new(),
        exists_and_in_as_values::join_predicate_subqueries,
    );
    wrap_rule(
        &mut rules,
        ScalarSubqueryToJoin::new(),
        non_equi_scalar_to_join::join_scalar_subqueries,
    );
    wrap_rule(
        &mut rules,
        ReplaceDistinctWithAggregate::new(),
        with_correct_dependencies,
    );
    wrap_rule(
        &mut rules,
        DecorrelateLateralJoin::new(),
        lateral_joins::decorrelate,
    );
    wrap_rule(
        &mut rules,
        ExtractEquijoinPredicate::new(),
        extract_plain_keys,
    );
    wrap_rule(&mut rules, EliminateCrossJoin::new(), reorder_joins);
    wrap_rule(&mut rules, EliminateJoin::new(), with_correct_dependencies);
    wrap_rule(
        &mut rules,
        EliminateDuplicatedExpr::new(),
        with_correct_dependencies,
    );
    wrap_rule(
        &mut rules,
        OptimizeProjections::new(),
        with_correct_dependencies,
    );
    Vec::from_iter(
        rules
            .into_iter()
            .map(|rule| Arc::new(Bounded(rule)) as Rule),
    )
}

/// A function that runs instead of a rule. It receives the original rule, so that it can call it.
type Rewrite<R> = fn(&R, LogicalPlan, &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>>;

/// Replaces the rule that has the name of `inner` with one that calls `rewrite`.
fn wrap_rule<R: OptimizerRule + Send + Sync + 'static>(
    rules: &mut [Rule],
    inner: R,
    rewrite: Rewrite<R>,
) {
    let rule = rules.iter_mut().find(|rule| rule.name() == inner.name());
    *rule.expect("the wrapped rule is one of DataFusion's default rules") =
        Arc::new(WrappedRule { inner, rewrite });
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

/// Returns DataFusion's physical optimizer rules.
pub fn physical_optimizer_rules() -> Vec<PhysicalRule> {
    let rules = PhysicalOptimizer::new().rules;
    let bounded = |rule: PhysicalRule| Arc::new(Bounded(rule)) as PhysicalRule;
    rules.into_iter().map(bounded).collect()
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

impl Bounded<PhysicalRule> {
    fn may_run(&self, plan: &Arc<dyn ExecutionPlan>) -> Result<bool> {
        cancellation::check()?;
        let name = self.0.name();
        if name.starts_with("FilterPushdown") {
            return Ok(allows_physical_merging(plan) && allows_physical_pushdown(plan)?);
        }
        Ok(name != "ProjectionPushdown" || allows_physical_merging(plan))
    }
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
        if !self.may_run(&plan)? {
            return Ok(plan);
        }
        self.0.optimize(plan, config)
    }

    fn optimize_with_context(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        context: &dyn PhysicalOptimizerContext,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        if !self.may_run(&plan)? {
            return Ok(plan);
        }
        self.0.optimize_with_context(plan, context)
    }
}

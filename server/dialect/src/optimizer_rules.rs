//! The optimizer's rules for logical plans: DataFusion's, some of which see to more here.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::decorrelate_predicate_subquery::DecorrelatePredicateSubquery;
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::scalar_subquery_to_join::ScalarSubqueryToJoin;
use datafusion::optimizer::simplify_expressions::SimplifyExpressions;
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;

use crate::limits::cancellation;
use crate::workarounds::hide_outer_join_constants::OptionalSides;
use crate::workarounds::subqueries::{non_equi_scalar_to_join, predicate_value_to_join};
use crate::workarounds::{keep_filter_above_aggregate, keep_nulls_in_simplifier};

type Rule = Arc<dyn OptimizerRule + Send + Sync>;

pub fn optimizer_rules() -> Vec<Rule> {
    let mut rules = Optimizer::new().rules;
    extend(
        &mut rules,
        SimplifyExpressions::new(),
        keep_nulls_in_simplifier::simplify,
    );
    extend(
        &mut rules,
        PushDownFilter::new(),
        keep_filter_above_aggregate::push_down,
    );
    extend(
        &mut rules,
        DecorrelatePredicateSubquery::new(),
        predicate_value_to_join::join_questions,
    );
    extend(
        &mut rules,
        ScalarSubqueryToJoin::new(),
        non_equi_scalar_to_join::join_values,
    );
    rules
}

/// What takes the place of a rule, which it is given.
type Rewrite<R> = fn(&R, LogicalPlan, &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>>;

fn extend<R: OptimizerRule + Send + Sync + 'static>(
    rules: &mut [Rule],
    inner: R,
    rewrite: Rewrite<R>,
) {
    let rule = rules.iter_mut().find(|rule| rule.name() == inner.name());
    *rule.expect("it is one of DataFusion's rules") = Arc::new(Extended { inner, rewrite });
}

#[derive(Debug)]
struct Extended<R> {
    inner: R,
    rewrite: Rewrite<R>,
}

impl<R: OptimizerRule> OptimizerRule for Extended<R> {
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
        cancellation::check()?;
        (self.rewrite)(&self.inner, plan, config)
    }
}

/// DataFusion's rules for physical plans, all of which see the joins like that.
pub fn physical_optimizer_rules() -> Vec<Arc<dyn PhysicalOptimizerRule + Send + Sync>> {
    let mut rules = PhysicalOptimizer::new().rules;
    rules.insert(0, Arc::new(OptionalSides));
    rules
}

//! Adapts a function to DataFusion's trait for physical optimizer rules.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;

type Plan = Arc<dyn ExecutionPlan>;
type Rewrite = fn(Plan, &ConfigOptions) -> Result<Plan>;

/// Returns a rule that runs `rewrite`, which must keep the plan's schema. EXPLAIN VERBOSE shows `name`.
pub fn physical_rule(
    name: &'static str,
    rewrite: Rewrite,
) -> Arc<dyn PhysicalOptimizerRule + Send + Sync> {
    Arc::new(FunctionRule { name, rewrite })
}

#[derive(Debug)]
struct FunctionRule {
    name: &'static str,
    rewrite: Rewrite,
}

impl PhysicalOptimizerRule for FunctionRule {
    fn name(&self) -> &str {
        self.name
    }

    fn schema_check(&self) -> bool {
        true
    }

    fn optimize(&self, plan: Plan, config: &ConfigOptions) -> Result<Plan> {
        (self.rewrite)(plan, config)
    }
}

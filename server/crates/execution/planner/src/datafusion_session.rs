//! Sets up DataFusion's session, and derives a session for each statement.

use std::sync::Arc;

use datafusion::common::Result as PlanResult;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::TreeNode as _;
use datafusion::execution::SessionStateBuilder;
use datafusion::execution::SessionStateDefaults;
use datafusion::execution::context::SessionState;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::MemoryPool;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::physical_optimizer::sanity_checker::check_plan_tree_sanity;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::prelude::SessionConfig;
use kalam_planner_rules::spilling::{SpillRuntimes, can_spill};
use kalam_planner_rules::{
    BATCH_ROWS, CastTypePlanner, CheckedArithmetic, FilteredArguments, NullAwareSubqueries,
    aggregate_functions, expr_planners, limit_batch_bytes, optimizer_rules,
    physical_optimizer_rules, physical_rule, restrict_optimizer, scalar_functions,
    yield_after_batch,
};
use kalam_query_runtime::resources::{QueryResources, RunMode};
use kalam_query_runtime::{Error, PlanningTask};

use super::parallelize_scans::parallelize_scans;
use super::table_provider::ReadContext;
use super::table_scan::index_join_rule::narrow_joins;
use super::table_scan::join_sides::choose_join_sides;
use super::table_scan::nearest_neighbors::use_vector_indexes;
use crate::resources::{Adapter, memory_pool};

/// The number of partitions per query. More partitions would speed up one query at the expense of all others.
const PARTITIONS: usize = 2;

/// The batch size of a query that spills. Merging holds several batches of each file in memory, and rows may be wide.
const SPILLING_BATCH_ROWS: usize = 1_024;

/// The maximum number of spill files that are merged in one pass. The last pass holds a few batches of each file until
/// the client has read the result.
const MERGED_FILES_MAX: usize = 8;

/// Creates the session for one statement.
pub(super) fn statement_session(template: &SessionState, task: &PlanningTask) -> SessionState {
    let (mut state, context) = (template.clone(), &task.context);
    let read_context = ReadContext {
        caller: task.caller.clone(),
        policy_cache: Arc::clone(task.runner.engine.policy_cache()),
        read_view: context.read_view.clone(),
        now: context.now,
    };
    state.config_mut().set_extension(Arc::new(read_context));
    let now =
        chrono::DateTime::from_timestamp_micros(context.transaction_start.0).unwrap_or_default();
    let config = Arc::clone(state.config_options());
    let props = state.execution_props_mut();
    *props = ExecutionProps::new().with_query_execution_start_time(now);
    props.config_options = Some(config);
    state
}

/// Returns the runtime in which a query's operators use its own memory account. This also configures the session for
/// the mode of the run.
pub(super) fn query_runtime(
    state: &mut SessionState,
    resources: &QueryResources,
) -> Result<Arc<RuntimeEnv>, Error> {
    let without_disk = Arc::new(RuntimeEnv {
        memory_pool: memory_pool(&resources.memory),
        ..RuntimeEnv::clone(state.runtime_env())
    });
    if resources.mode != RunMode::Parallel {
        state.config_mut().options_mut().execution.target_partitions = 1;
    }
    let Some(spill) = &resources.spill else {
        return Ok(without_disk);
    };
    let disk = DiskManagerBuilder::default()
        .with_temp_file_factory(Arc::new(Adapter(spill.clone())))
        .with_max_spill_merge_fan_in(MERGED_FILES_MAX);
    let with_disk = Arc::new(RuntimeEnv {
        disk_manager: Arc::new(disk.build().map_err(Error::library)?),
        ..RuntimeEnv::clone(&without_disk)
    });
    // The memory pool leaves room for merging, so sorts need no reservation for it. Concatenating batches could need
    // memory that a sort is denied.
    *state.config_mut() = state
        .config()
        .clone()
        .with_batch_size(SPILLING_BATCH_ROWS)
        .with_sort_spill_reservation_bytes(0)
        .with_sort_in_place_threshold_bytes(0);
    state.config_mut().set_extension(Arc::new(SpillRuntimes {
        with_disk,
        without_disk: Arc::clone(&without_disk),
    }));
    Ok(without_disk)
}

/// Returns the mode in which a second run of `plan` would need less memory.
pub(super) fn restart_mode(
    plan: &Arc<dyn ExecutionPlan>,
    has_spill_directory: bool,
) -> PlanResult<Option<RunMode>> {
    if has_spill_directory && can_spill(plan)? {
        return Ok(Some(RunMode::Spilling));
    }
    let merges_partitions = plan.exists(|operator| {
        let aggregate = operator.downcast_ref::<AggregateExec>();
        Ok(aggregate.is_some_and(|aggregate| *aggregate.mode() == AggregateMode::Partial))
    })?;
    Ok(merges_partitions.then_some(RunMode::Serial))
}

/// Creates the session that each statement clones. `pool` is charged for the memory that cannot be attributed to a query.
pub(super) fn session_template(pool: Arc<dyn MemoryPool>) -> SessionState {
    let mut config = SessionConfig::new()
        .with_target_partitions(PARTITIONS)
        .with_batch_size(BATCH_ROWS)
        .with_information_schema(false)
        .with_create_default_catalog_and_schema(false)
        .with_collect_statistics(false);
    config.options_mut().sql_parser.map_string_types_to_utf8view = false;
    config.options_mut().sql_parser.support_varchar_with_length = true;
    config.options_mut().sql_parser.parse_float_as_decimal = true;
    // `inherit_subquery_order` removes the sorts that have no effect.
    config
        .options_mut()
        .sql_parser
        .enable_subquery_sort_elimination = false;
    // This check compares the logical schema with the physical one. It would fail because the physical planner treats
    // every cast as nullable.
    let execution = &mut config.options_mut().execution;
    execution.skip_physical_aggregate_schema_check = true;
    restrict_optimizer(config.options_mut());
    let runtime = RuntimeEnvBuilder::new()
        .with_memory_pool(pool)
        .with_disk_manager_builder(
            DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled),
        )
        .build_arc()
        .expect("a runtime without a disk has nothing that can fail");
    SessionStateBuilder::new()
        .with_config(config)
        .with_runtime_env(runtime)
        .with_scalar_functions(scalar_functions())
        .with_higher_order_functions(SessionStateDefaults::default_higher_order_functions())
        .with_aggregate_functions(aggregate_functions())
        .with_window_functions(SessionStateDefaults::default_window_functions())
        .with_table_function_list(SessionStateDefaults::default_table_functions())
        .with_expr_planners(expr_planners())
        .with_type_planner(Arc::new(CastTypePlanner))
        .with_analyzer_rule(Arc::new(FilteredArguments))
        .with_analyzer_rule(Arc::new(NullAwareSubqueries))
        .with_analyzer_rule(Arc::new(CheckedArithmetic))
        .with_optimizer_rules(optimizer_rules())
        .with_physical_optimizer_rules(
            [
                vec![
                    physical_rule("index_joins", narrow_joins),
                    physical_rule("nearest_neighbors", use_vector_indexes),
                    physical_rule("join_sides", choose_join_sides),
                ],
                physical_optimizer_rules(),
            ]
            .concat(),
        )
        .with_physical_optimizer_rule(physical_rule("sanity_check", check_requirements))
        .with_physical_optimizer_rule(physical_rule("parallel_scans", parallelize_scans))
        .with_physical_optimizer_rule(physical_rule("yielding", yield_after_batch))
        .with_physical_optimizer_rule(physical_rule("bounded_batches", limit_batch_bytes))
        .build()
}

/// Fails if an operator's input lacks the required order or partitioning. DataFusion checks this only after the last rule,
/// whose wrappers hide the requirements.
fn check_requirements(
    plan: Arc<dyn ExecutionPlan>,
    config: &ConfigOptions,
) -> PlanResult<Arc<dyn ExecutionPlan>> {
    check_plan_tree_sanity(&plan, &config.optimizer)?;
    Ok(plan)
}

//! Turns a syntax tree into a physical plan. Each query is validated twice: its syntax tree against the parser's allow-list, and
//! its plan by [`SQLOptions`].

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock, OnceLock};

use arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::{Column, Result as PlanResult};
use datafusion::execution::context::{SQLOptions, SessionState, TaskContext};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder};
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kalam_model::{Field, ViewDef};
use kalam_planner_rules::{
    aggregate_functions, cancellation, evaluate_limits, keep_sorts_above_windows,
    limit_sort_orders, memory, parameter_count, project_recursive_terms, reduced_batch_rows,
    short_circuit_plan,
};
use kalam_query_runtime::output::json_encoding::fields_of;
use kalam_query_runtime::resources::memory_shares::QueryMemory;
use kalam_query_runtime::{
    Description, Error, ExplainMode, Limits, PlanTarget, PlannedQuery, Planner, PlanningTask,
    QualifiedColumn,
};
use kalam_sql::{ParameterType, text_search_call};

use crate::datafusion_session::{query_runtime, restart_mode, session_template, statement_session};
use crate::from_datafusion::{dialect_error, execution_error, optimizer_error};
use crate::name_scope::NameScope;
use crate::parameters::{self, expected_types};
use crate::plan_cache::PlanCache;
use crate::resources::memory_pool;

/// The planner of a server. DataFusion starts lazily, with the first query that needs it.
pub struct DataFusionPlanner {
    plans: PlanCache,
    template: OnceLock<SessionState>,
}

impl Planner for DataFusionPlanner {
    fn plan(&self, task: &PlanningTask, target: PlanTarget) -> Result<PlannedQuery, Error> {
        let (mut planned, constants) =
            self.within_limits(task, |state| self.plan_in(state, task, target))?;
        planned.batches = Box::pin(planned.batches.inspect(move |_| {
            let _held_by_the_stream = &constants;
        }));
        Ok(planned)
    }

    fn parameter_types(&self, task: &PlanningTask) -> Result<Vec<(String, ParameterType)>, Error> {
        self.inspect(task, |names| {
            expected_types::find(names, &task.query, &task.context)
        })
    }

    fn logical_fields(&self, task: &PlanningTask) -> Result<Vec<Field>, Error> {
        let target = PlanTarget::Rows;
        self.inspect(task, |names| {
            let plan = logical(task, names, target)?;
            Ok(fields_of(plan.schema().inner()))
        })
    }

    fn qualified_columns(&self, task: &PlanningTask) -> Result<Vec<QualifiedColumn>, Error> {
        let qualified = |Column { relation, name, .. }| QualifiedColumn {
            namespace: (relation.as_ref().and_then(|table| table.schema())).map(str::to_owned),
            table: relation.map(|table| table.table().to_owned()),
            name,
        };
        let target = PlanTarget::Rows;
        self.inspect(task, |names| {
            let columns = logical(task, names, target)?.schema().columns();
            Ok(columns.into_iter().map(qualified).collect())
        })
    }

    fn view_fields(&self, task: &PlanningTask, view: &ViewDef) -> Result<Vec<Field>, Error> {
        let schema = self.inspect(task, |names| Ok(names.view_schema(view)))?;
        Ok(schema.map(|schema| fields_of(&schema)).unwrap_or_default())
    }

    fn is_aggregate(&self, function: &str) -> bool {
        static NAMES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
            let mut names = BTreeSet::new();
            for function in aggregate_functions() {
                names.insert(function.name().to_owned());
                names.extend(function.aliases().iter().cloned());
            }
            names
        });
        NAMES.contains(function)
    }

    fn cache_metrics(&self) -> Vec<(&'static str, u64)> {
        self.plans.metrics().into()
    }

    fn prepare_thread(&self, account: &Arc<QueryMemory>) {
        memory::set_thread_pool(&memory_pool(account));
    }
}

impl DataFusionPlanner {
    #[must_use]
    pub fn new(limits: &Limits) -> Arc<Self> {
        Arc::new(Self {
            plans: PlanCache::new(limits.plan_cache_bytes),
            template: OnceLock::new(),
        })
    }

    #[must_use]
    pub fn has_started(&self) -> bool {
        self.template.get().is_some()
    }

    /// Runs `work` in the statement's session, where it can be cancelled. Also returns the memory of the constants that it has
    /// computed.
    fn within_limits<T>(
        &self,
        task: &PlanningTask,
        work: impl FnOnce(SessionState) -> Result<T, Error>,
    ) -> Result<(T, MemoryReservation), Error> {
        let template = (self.template)
            .get_or_init(|| session_template(memory_pool(task.unattributed_memory())));
        let (account, token) = (&task.resources.memory, &task.resources.token);
        let run = || cancellation::scope(token, || work(statement_session(template, task)));
        let (output, constants) =
            memory::with_constants(memory::reservation(&memory_pool(account)), run);
        let bytes_max = account.bytes_max() as u64;
        let constants = constants.map_err(|_| Error::QueryMemory { bytes_max })?;
        Ok((output?, constants))
    }

    /// Calls `read` with a scope that needs only the columns of tables.
    fn inspect<T>(
        &self,
        task: &PlanningTask,
        read: impl FnOnce(&NameScope<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let work = |state| {
            let names = NameScope::new(task, &self.plans, &state);
            names.describe(|| read(&names))
        };
        Ok(self.within_limits(task, work)?.0)
    }

    fn plan_in(
        &self,
        mut state: SessionState,
        task: &PlanningTask,
        target: PlanTarget,
    ) -> Result<PlannedQuery, Error> {
        let runtime = query_runtime(&mut state, &task.resources)?;
        let threads = task.executing_threads();
        let handle = cancellation::CancellationHandle {
            token: task.resources.token.clone(),
            threads: Box::new(move || -> cancellation::PollThread {
                let mut own = threads.clone();
                Box::new(move |context| {
                    own.poll_turn(context)
                        .map(|turn| Box::new(turn) as Box<dyn std::any::Any>)
                })
            }),
            guard: Arc::clone(&task.registration) as _,
        };
        state.config_mut().set_extension(Arc::new(handle));
        let names = NameScope::new(task, &self.plans, &state);
        let plan = logical(task, &names, target)?;
        SQLOptions::new()
            .with_allow_ddl(false)
            .with_allow_dml(false)
            .with_allow_statements(false)
            .verify_plan(&plan)
            .map_err(|error| names.convert_error(error))?;
        task.check_deadline()?;
        let (physical, context) =
            physical(task, &plan, &state).map_err(|error| optimizer_error(error, &state))?;
        let all_users_tables = names.all_users_tables.take();
        let mut description = describe(&plan, &physical);
        if let PlanTarget::Rows = target {
            for (field, hidden) in description.fields.iter_mut().zip(names.hidden_types.take()) {
                field.hidden = hidden;
            }
        }
        drop(names);
        let restart_mode =
            restart_mode(&physical, task.runner.has_spill_directory()).map_err(Error::library)?;
        let started = async move {
            let batches = execute_stream(physical, Arc::new(context.with_runtime(runtime)));
            let batches = batches.map_err(|error| execution_error(error, &state))?;
            Ok::<_, Error>(batches.map_err(move |error| execution_error(error, &state)))
        };
        Ok(PlannedQuery {
            description,
            restart_mode,
            all_users_tables,
            batches: Box::pin(stream::once(started).try_flatten()),
        })
    }
}

fn logical(
    task: &PlanningTask,
    names: &NameScope<'_>,
    target: PlanTarget,
) -> Result<LogicalPlan, Error> {
    let context = &task.context;
    let used = parameter_count(&task.query).map_err(dialect_error)?;
    if used > context.params.len() {
        let index = context.params.len() + 1;
        return Err(kalam_sql::Error::MissingParameter { index }.into());
    }
    let query = text_search_call::bind_queries(&task.query, &context.eval(&task.caller.user))?;
    let plan = if used == 0 {
        names.plan(&query, &context.namespace)?
    } else {
        parameters::plan(names, &query, context)?
    };
    match target {
        PlanTarget::Rows => names.finish(plan),
        PlanTarget::Explanation(ExplainMode { analyze, verbose }) => {
            LogicalPlanBuilder::from(names.finish(plan)?)
                .explain(verbose, analyze)
                .and_then(LogicalPlanBuilder::build)
                .map_err(|error| names.convert_error(error))
        }
    }
}

fn physical(
    task: &PlanningTask,
    plan: &LogicalPlan,
    state: &SessionState,
) -> PlanResult<(Arc<dyn ExecutionPlan>, TaskContext)> {
    let plan = kalam_planner_rules::extract_deferred_keys(state.optimize(plan)?, state)?;
    let plan = keep_sorts_above_windows(limit_sort_orders(plan)?)?;
    let plan = project_recursive_terms(short_circuit_plan(plan, state.execution_props())?)?;
    let planned = |state: &SessionState| {
        let planner = state.query_planner();
        task.handle
            .block_on(planner.create_physical_plan(&plan, state))
    };
    let physical = planned(state)
        .or_else(|error| evaluate_limits(&plan, state.execution_props()).and(Err(error)))?;
    let Some(rows) = reduced_batch_rows(&physical, state.config().batch_size())? else {
        return Ok((physical, TaskContext::from(state)));
    };
    drop(physical);
    let mut state = state.clone();
    *state.config_mut() = state.config().clone().with_batch_size(rows);
    Ok((planned(&state)?, TaskContext::from(&state)))
}

fn describe(logical: &LogicalPlan, physical: &Arc<dyn ExecutionPlan>) -> Description {
    let schema = result_schema(logical, physical);
    Description {
        fields: fields_of(&schema),
        schema,
        sorts_json: kalam_planner_rules::sorts_json(logical),
    }
}

/// Returns the physical plan's schema with the column metadata that only the logical plan has.
fn result_schema(logical: &LogicalPlan, physical: &Arc<dyn ExecutionPlan>) -> SchemaRef {
    let schema = physical.schema();
    let logical = logical.schema();
    let fields = schema.fields().iter().enumerate().map(|(index, field)| {
        let metadata = logical
            .fields()
            .get(index)
            .map_or_else(|| field.metadata().clone(), |f| f.metadata().clone());
        field.as_ref().clone().with_metadata(metadata)
    });
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

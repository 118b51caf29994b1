//! Executes SELECT and EXPLAIN. A query runs as a primary key lookup or a direct read if possible, and through the
//! planner otherwise. All attempts use the same snapshot. Reading a few rows is cheaper than validating a cached result,
//! so only the other queries use the result cache.

mod cached_result;
mod direct_query;
pub mod explain;
pub mod fallback;
mod pending_seqs;
mod point_lookup;
pub mod source_rows;

use std::sync::atomic::Ordering;

use futures::{StreamExt as _, stream};
use kalam_direct_read::PlainQuery;
use kalam_engine::ReadView;
use kalam_model::Field;
use kalam_query_runtime::output::result::{self, StatementResult};
use kalam_query_runtime::output::unsent_responses::GrowingReservation;
use kalam_query_runtime::output::{arrow_conversion, json_encoding};
use kalam_query_runtime::{Error, QueryStream};
use kalam_sql::statement::Statement;
use kalam_sql::{ParameterType, ast, highest_parameter};

use crate::prepared::direct_plan::DirectPlan;
use crate::prepared::statement_cache::Prepared;
use crate::request::statement_env::StatementEnv;
use cached_result::CacheableQuery;
use fallback::Fallback;

/// The largest direct result that is streamed. A stream may wait a long time for its reader, so larger results go
/// through the planner, which accounts for their memory.
const UNCOUNTED_BYTES_MAX: usize = 1 << 20;

/// Runs a SELECT or EXPLAIN and returns its complete result.
#[inline]
pub async fn run(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
) -> Result<StatementResult, Error> {
    let Statement::Select(query) = statement else {
        return Box::pin(async {
            collect(env, explain::run(env, prepared, statement).await?).await
        })
        .await;
    };
    let read_view = env.read_view();
    match point_lookup::select(env, &read_view, prepared, query).await? {
        Some(result) => result::try_reserve_unsent(result, &env.state.unsent),
        None => Box::pin(run_cached(env, &read_view, prepared, query)).await,
    }
}

#[inline]
async fn run_cached(
    env: &StatementEnv<'_>,
    read_view: &ReadView,
    prepared: &Prepared,
    query: &ast::Query,
) -> Result<StatementResult, Error> {
    pending_seqs::check(env, query)?;
    let plan = prepared.direct(&read_view.catalog, &env.namespace, env.time_zone(), query);
    let cacheable = || CacheableQuery::of(env, read_view, prepared, query);
    let was_costly = plan.is_costly.load(Ordering::Relaxed);
    let known = was_costly.then(cacheable).flatten();
    if let Some(known) = &known
        && let Some(result) = known.get(env, read_view)?
    {
        return Ok(result);
    }
    let (result, is_costly) = match plan.result(env, read_view).await? {
        Ok((result, rows_read)) => (
            result::try_reserve_unsent(result, &env.state.unsent)?,
            rows_read >= env.state.limits.result_cache_rows_min,
        ),
        Err(fallback) => {
            let planned = Box::pin(async {
                let rows = plan.fall_back(env, read_view, query, fallback);
                collect(env, rows.await?).await
            });
            (planned.await?, true)
        }
    };
    if is_costly != was_costly {
        plan.is_costly.store(is_costly, Ordering::Relaxed);
    }
    if is_costly && let Some(cacheable) = known.or_else(cacheable) {
        cacheable.insert(env, read_view, &result)?;
    }
    Ok(result)
}

/// Runs a SELECT and returns a stream of batches.
pub async fn batches(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    query: &ast::Query,
) -> Result<QueryStream, Error> {
    let read_view = env.read_view();
    let plan = prepared.direct(&read_view.catalog, &env.namespace, env.time_zone(), query);
    let bytes = |rows: &[Vec<_>]| {
        rows.iter()
            .map(|row| arrow_conversion::row_bytes(row))
            .sum::<usize>()
    };
    let fallback = match plan
        .values(env, &read_view, PlainQuery::has_only_columns)
        .await?
    {
        Ok(rows) if bytes(&rows) <= UNCOUNTED_BYTES_MAX => {
            let (schema, batch) = arrow_conversion::batch_of(plan.fields(), &rows)?;
            let stream = stream::iter((!rows.is_empty()).then_some(Ok(batch))).boxed();
            return Ok(QueryStream {
                fields: plan.fields().to_vec(),
                schema,
                stream,
            });
        }
        Ok(_) => Fallback::TooManyBytes,
        Err(fallback) => fallback,
    };
    (plan.fall_back(env, &read_view, query, fallback)).await
}

/// The amount of planning that describes a query which does not compile.
#[derive(Clone, Copy)]
pub enum Planning {
    /// No expression is evaluated, so the parameters can be arbitrary values of the right types.
    Logical,
    /// The planner also checks that it can run the query.
    Complete,
}

/// Returns the result columns of a query: from its compiled form, or else from the planner.
pub async fn describe(
    env: &StatementEnv<'_>,
    query: &ast::Query,
    planning: Planning,
) -> Result<Vec<Field>, Error> {
    let plan = env
        .time_zone()
        .scope(|| DirectPlan::compile(&env.catalog(), &env.namespace, query));
    // The planner reports a missing parameter.
    if let Some(plain) = plan.query_for(env.caller)
        && highest_parameter(query) <= env.params.len()
        && plain.keeps_types(&env.eval())
    {
        return Ok(plain.fields.clone());
    }
    let (runner, context) = (&env.state.runner, env.context());
    let fields = match planning {
        Planning::Logical => runner.logical_fields(env.caller, query, &context).await,
        Planning::Complete => {
            (runner.describe(env.caller, query, &context).await).map(|planned| planned.fields)
        }
    };
    fields.map_err(|error| plan.with_obstacle(query, error))
}

/// Returns the [types of parameters](PlainQuery::parameter_types) that are known without the planner.
pub fn compiled_parameters(
    env: &StatementEnv<'_>,
    query: &ast::Query,
) -> Vec<(usize, ParameterType)> {
    let plan = DirectPlan::compile(&env.catalog(), &env.namespace, query);
    plan.query_for(env.caller)
        .map(|plain| plain.parameter_types.clone())
        .unwrap_or_default()
}

/// Runs a query to completion and encodes its rows.
pub async fn collect(
    env: &StatementEnv<'_>,
    query_stream: QueryStream,
) -> Result<StatementResult, Error> {
    let QueryStream {
        fields, mut stream, ..
    } = query_stream;
    let memory = env.state.runner.output_memory(env.caller);
    let (mut encoded, mut reservation) = (Vec::new(), GrowingReservation::default());
    let mut row_count = 0_u64;
    while let Some(batch) = stream.next().await {
        let batch = batch?;
        if batch.num_rows() == 0 {
            continue;
        }
        row_count += batch.num_rows() as u64;
        env.result_budget.check(row_count, encoded.len())?;
        json_encoding::json_rows(
            &batch,
            env.meta.settings.bytes,
            env.meta.settings.array_bytes,
            |bytes| {
                env.result_budget.check_bytes(bytes)?;
                reservation.grow_to(&env.state.unsent, &env.caller.user, bytes)
            },
            &mut encoded,
        )?;
        memory.try_resize(encoded.len())?;
    }
    let result = result::encoded_rows(&env.caller.user, fields, encoded, row_count);
    drop(reservation);
    result::try_reserve_unsent(result, &env.state.unsent)
}

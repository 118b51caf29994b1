//! Executes SELECT and EXPLAIN. A query runs as a primary key lookup or a direct read if possible, and through the
//! planner otherwise. All attempts use the same snapshot. A lookup is cheaper than validating a cached result, so
//! only the other two use the result cache.

mod cached_result;
mod direct_query;
mod pending_seqs;
mod point_lookup;
pub(crate) mod source_rows;

use std::sync::Arc;

use arrow::array::{RecordBatch, StringArray};
use futures::{StreamExt as _, stream};
use kalam_engine::ReadView;
use kalam_planner::context::statement_context::StatementContext;
use kalam_planner::output::result::{self, StatementResult};
use kalam_planner::output::{arrow_conversion, json_encoding};
use kalam_planner::{Error, ExplainMode, QueryStream};
use kalam_sql::ast;
use kalam_sql::statement::Statement;

use crate::prepared::statement_cache::Prepared;
use crate::request::statement_env::StatementEnv;
use cached_result::CacheableQuery;

/// The largest direct result that is streamed. A stream may wait a long time for its reader, so larger results go
/// through the planner, which accounts for their memory.
const UNCOUNTED_BYTES_MAX: usize = 1 << 20;

/// Runs a SELECT or EXPLAIN and returns its complete result.
#[inline]
pub(crate) async fn run(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
) -> Result<StatementResult, Error> {
    let Statement::Select(query) = statement else {
        return Box::pin(async { collect(env, explain(env, prepared, statement).await?).await })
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
    let cacheable = CacheableQuery::of(env, read_view, prepared, query);
    if let Some(cacheable) = &cacheable
        && let Some(result) = cacheable.get(env, read_view)?
    {
        return Ok(result);
    }
    let result = run_direct_or_planned(env, read_view, prepared, query).await?;
    if let Some(cacheable) = cacheable {
        cacheable.insert(env, read_view, &result)?;
    }
    Ok(result)
}

#[inline]
async fn run_direct_or_planned(
    env: &StatementEnv<'_>,
    read_view: &ReadView,
    prepared: &Prepared,
    query: &ast::Query,
) -> Result<StatementResult, Error> {
    pending_seqs::check(env, query)?;
    let plan = prepared.direct(&read_view.catalog, &env.namespace, query);
    if let Some(result) = plan.result(env, read_view, query).await? {
        return result::try_reserve_unsent(result, &env.state.unsent);
    }
    Box::pin(async { collect(env, planned(env, read_view.clone(), query).await?).await }).await
}

/// Runs a SELECT and returns a stream of batches.
pub(crate) async fn batches(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    query: &ast::Query,
) -> Result<QueryStream, Error> {
    let read_view = env.read_view();
    let plan = prepared.direct(&read_view.catalog, &env.namespace, query);
    if let Some(rows) = plan.values(env, &read_view, query).await?
        && rows
            .iter()
            .map(|row| arrow_conversion::row_bytes(row))
            .sum::<usize>()
            <= UNCOUNTED_BYTES_MAX
    {
        let (schema, batch) = arrow_conversion::batch_of(plan.fields(), &rows)?;
        let stream = stream::iter((!rows.is_empty()).then_some(Ok(batch))).boxed();
        return Ok(QueryStream {
            fields: plan.fields().to_vec(),
            schema,
            stream,
        });
    }
    planned(env, read_view, query).await
}

async fn planned(
    env: &StatementEnv<'_>,
    read_view: ReadView,
    query: &ast::Query,
) -> Result<QueryStream, Error> {
    env.state
        .planner
        .select(env.caller, query, &context_at(env, read_view))
        .await
}

fn context_at(env: &StatementEnv<'_>, read_view: ReadView) -> StatementContext {
    StatementContext {
        read_view,
        ..env.context()
    }
}

/// Returns the planner's plans. If the query would run as a direct read, an extra last row describes that read.
pub(crate) async fn explain(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
) -> Result<QueryStream, Error> {
    let Statement::Explain {
        analyze,
        verbose,
        query,
    } = statement
    else {
        return Err(Error::internal("expected an EXPLAIN statement"));
    };
    pending_seqs::check(env, query)?;
    let mode = match (analyze, verbose) {
        (true, true) => ExplainMode::AnalyzeVerbose,
        (true, false) => ExplainMode::Analyze,
        (false, true) => ExplainMode::Verbose,
        (false, false) => ExplainMode::Plan,
    };
    let read_view = env.read_view();
    let mut plans = env
        .state
        .planner
        .explain(env.caller, query, mode, &context_at(env, read_view.clone()))
        .await?;
    let plan = prepared.direct(&read_view.catalog, &env.namespace, query);
    // Show the plans even if the direct read fails, for example on an unreadable file.
    if let Ok(Some(rows)) = plan.run(env, &read_view, query).await {
        let cells = ["direct_plan".to_owned(), rows.explanation()]
            .map(|text| Arc::new(StringArray::from(vec![text])) as _);
        let last =
            RecordBatch::try_new(Arc::clone(&plans.schema), cells.into()).map_err(Error::library);
        plans.stream = plans.stream.chain(stream::iter([last])).boxed();
    }
    Ok(plans)
}

/// Runs a query to completion and encodes its rows.
pub(crate) async fn collect(
    env: &StatementEnv<'_>,
    query_stream: QueryStream,
) -> Result<StatementResult, Error> {
    let QueryStream {
        fields, mut stream, ..
    } = query_stream;
    let memory = env.state.planner.output_memory(env.caller);
    let mut encoded = Vec::new();
    let mut row_count = 0_u64;
    while let Some(batch) = stream.next().await {
        let batch = batch?;
        if batch.num_rows() == 0 {
            continue;
        }
        row_count += batch.num_rows() as u64;
        env.result_budget.check(row_count, encoded.len())?;
        json_encoding::json_rows(&batch, env.meta.bytes, &env.result_budget, &mut encoded)?;
        memory.try_resize(encoded.len())?;
    }
    let result = result::encoded_rows(&env.caller.user, fields, encoded, row_count);
    result::try_reserve_unsent(result, &env.state.unsent)
}

//! Executes SELECT and EXPLAIN. A query runs as a primary key lookup or a direct read if possible, and through the
//! planner otherwise. All attempts use the same snapshot.

mod direct_query;
pub(crate) mod point_lookup;

use std::sync::Arc;

use arrow::array::{RecordBatch, StringArray};
use datafusion::execution::memory_pool::MemoryReservation;
use futures::{StreamExt as _, stream};
use kalam_link_core::Value;
use kalam_sql::ast;
use kalam_sql::statement::Statement;

use crate::context::read_view::Moment;
use crate::context::statement_context::StatementContext;
use crate::error::Error;
use crate::output::result::{self, Answer};
use crate::output::{arrow_conversion, json_encoding};
use crate::planner::{ExplainMode, Selection};
use crate::prepared::direct_plan::{DirectPlan, tables_of};
use crate::prepared::statement_cache::Prepared;
use crate::request::statement_env::Call;

/// The largest direct result that is streamed. A stream may wait a long time for its reader, so larger results go
/// through the planner, which accounts for their memory.
const UNCOUNTED_BYTES_MAX: usize = 1 << 20;

/// Runs a SELECT or EXPLAIN and returns its complete result.
pub(crate) async fn answer(
    call: &Call<'_>,
    prepared: &Prepared,
    statement: &Statement,
) -> Result<Answer, Error> {
    let Statement::Select(query) = statement else {
        return Box::pin(async { collect(call, explain(call, prepared, statement).await?).await })
            .await;
    };
    let moment = call.moment();
    match point_lookup::select(call, &moment, prepared, query).await? {
        Some(answer) => result::admitted(answer, &call.inner.unsent),
        None => Box::pin(search(call, moment, prepared, query)).await,
    }
}

async fn search(
    call: &Call<'_>,
    moment: Moment,
    prepared: &Prepared,
    query: &ast::Query,
) -> Result<Answer, Error> {
    if let Some(plan) = prepared.direct(&moment.catalog, &call.namespace, query)
        && let Some(rows) = plan.run(call, &moment).await?
        && let Some(answer) = rows.answer(call)?
    {
        return result::admitted(answer, &call.inner.unsent);
    }
    Box::pin(async { collect(call, planned(call, moment, query).await?).await }).await
}

/// Runs a SELECT and returns a stream of batches.
pub(crate) async fn batches(
    call: &Call<'_>,
    prepared: &Prepared,
    query: &ast::Query,
) -> Result<Selection, Error> {
    let moment = call.moment();
    if let Some(plan) = prepared.direct(&moment.catalog, &call.namespace, query)
        && let Some(rows) = plan.values(call, &moment).await?
        && rows
            .iter()
            .map(|row| arrow_conversion::row_bytes(row))
            .sum::<usize>()
            <= UNCOUNTED_BYTES_MAX
    {
        let (schema, batch) = arrow_conversion::batch_of(plan.fields(), &rows)?;
        let stream = stream::iter((!rows.is_empty()).then_some(Ok(batch))).boxed();
        return Ok(Selection {
            fields: plan.fields().to_vec(),
            schema,
            stream,
        });
    }
    planned(call, moment, query).await
}

/// Runs a query that a write statement generated. Returns the rows and their memory reservation, which must be kept for
/// as long as the rows.
pub(crate) async fn values(
    call: &Call<'_>,
    query: &ast::Query,
) -> Result<(Vec<Vec<Value>>, Option<MemoryReservation>), Error> {
    let moment = call.moment();
    if let Some(plan) =
        DirectPlan::compile(&moment.catalog, &tables_of(&call.namespace, query), query)
        && let Some(rows) = plan.values(call, &moment).await?
    {
        return Ok((rows, None));
    }
    let gathered = call
        .inner
        .planner
        .rows(call.caller, query, &context_at(call, moment))
        .await?;
    Ok((gathered.rows, Some(gathered.memory)))
}

async fn planned(call: &Call<'_>, moment: Moment, query: &ast::Query) -> Result<Selection, Error> {
    call.inner
        .planner
        .select(call.caller, query, &context_at(call, moment))
        .await
}

fn context_at(call: &Call<'_>, moment: Moment) -> StatementContext {
    StatementContext {
        moment,
        ..call.context()
    }
}

/// Returns the planner's plans. If the query would run as a direct read, an extra last row describes that read.
pub(crate) async fn explain(
    call: &Call<'_>,
    prepared: &Prepared,
    statement: &Statement,
) -> Result<Selection, Error> {
    let Statement::Explain {
        analyze,
        verbose,
        query,
    } = statement
    else {
        return Err(Error::internal("expected an EXPLAIN statement"));
    };
    let mode = match (analyze, verbose) {
        (true, true) => ExplainMode::AnalyzeVerbose,
        (true, false) => ExplainMode::Analyze,
        (false, true) => ExplainMode::Verbose,
        (false, false) => ExplainMode::Plan,
    };
    let moment = call.moment();
    let mut plans = call
        .inner
        .planner
        .explain(call.caller, query, mode, &context_at(call, moment.clone()))
        .await?;
    // Show the plans even if the direct read fails, for example on an unreadable file.
    if let Some(plan) = prepared.direct(&moment.catalog, &call.namespace, query)
        && let Ok(Some(rows)) = plan.run(call, &moment).await
    {
        let cells = ["direct_plan".to_owned(), rows.explanation()]
            .map(|text| Arc::new(StringArray::from(vec![text])) as _);
        let last =
            RecordBatch::try_new(Arc::clone(&plans.schema), cells.into()).map_err(Error::foreign);
        plans.stream = plans.stream.chain(stream::iter([last])).boxed();
    }
    Ok(plans)
}

/// Runs a query to completion and encodes its rows.
pub(crate) async fn collect(call: &Call<'_>, selection: Selection) -> Result<Answer, Error> {
    let Selection {
        fields, mut stream, ..
    } = selection;
    let memory = call.inner.planner.reservation()?;
    let mut encoded = Vec::new();
    let mut row_count = 0_u64;
    while let Some(batch) = stream.next().await {
        let batch = batch?;
        if batch.num_rows() == 0 {
            continue;
        }
        row_count += batch.num_rows() as u64;
        call.room.check(row_count, encoded.len())?;
        json_encoding::json_rows(&batch, call.meta.bytes, &call.room, &mut encoded)?;
        let counted = memory.try_resize(encoded.len());
        counted.map_err(|_| call.inner.planner.out_of_memory())?;
    }
    let answer = result::encoded_rows(&call.caller.user, fields, encoded, row_count);
    result::admitted(answer, &call.inner.unsent)
}

//! SELECT and EXPLAIN: by key or directly where that will do, else through the planner, all in one snapshot.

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

/// A stream may wait long for its reader. Larger ones come from the planner, which counts their memory.
const UNCOUNTED_BYTES_MAX: usize = 1 << 20;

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

/// A SELECT as batches.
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

/// The rows of a query that a write has made, and their memory, to be kept as long as they are.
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

/// The planner's plans, and in a last row how the query is answered if that is without them.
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
        return Err(Error::internal("EXPLAIN of another statement"));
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
    // A file that cannot be read is no reason to show no plan.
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

/// Runs a query to its end.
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

//! SELECT and EXPLAIN: by key where that will do, else through the planner.

use futures::StreamExt as _;
use kalam_sql::statement::Statement;

use crate::cache::Prepared;
use crate::call::Call;
use crate::error::Error;
use crate::result::{self, Answer};
use crate::select::{ExplainMode, Selection};
use crate::{encode, point};

pub(crate) async fn answer(
    call: &Call<'_>,
    prepared: &Prepared,
    statement: &Statement,
) -> Result<Answer, Error> {
    if let Statement::Select(query) = statement
        && let Some(answer) = point::select(call, prepared, query).await?
    {
        return result::admitted(answer, &call.inner.unsent);
    }
    Box::pin(async {
        let selection = match statement {
            Statement::Select(query) => {
                call.inner
                    .planner
                    .select(call.caller, query, &call.context())
                    .await?
            }
            _ => explain(call, statement).await?,
        };
        collect(call, selection).await
    })
    .await
}

pub(crate) async fn explain(call: &Call<'_>, statement: &Statement) -> Result<Selection, Error> {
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
    call.inner
        .planner
        .explain(call.caller, query, mode, &call.context())
        .await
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
        encode::json_rows(&batch, &call.room, &mut encoded)?;
        let counted = memory.try_resize(encoded.len());
        counted.map_err(|_| call.inner.planner.out_of_memory())?;
    }
    let answer = result::encoded_rows(&call.caller.user, fields, encoded, row_count);
    result::admitted(answer, &call.inner.unsent)
}

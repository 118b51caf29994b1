//! Runs a direct read on the query threads, where it may take as long as a planned query. This is called a long run.
//!
//! Its result is a stream of batches, like the planner's, but is complete before the first batch is sent.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kalam_direct_read::{BoundQuery, PlainQuery, Rows};
use kalam_engine::{ReadView, Table};
use kalam_link_core::{BytesEncoding, UserId};
use kalam_model::Field;
use kalam_query_runtime::context::statement_context::StatementContext;
use kalam_query_runtime::output::arrow_conversion::{batch_of, row_bytes};
use kalam_query_runtime::{Error, OutputMemory, QueryStream};
use kalam_store::{LISTED_ROWS_MAX, SliceReader};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::Fallback;
use super::block_runner::{BlockRunner, FetchError, explanation};
use super::budget::{Budget, LONG_BATCH_ROWS};
use crate::prepared::direct_plan::DirectPlan;
use crate::request::statement_env::StatementEnv;

/// The size at which a batch of the result is complete.
const BATCH_BYTES: usize = 1 << 20;

/// The number of rows that a long run may read.
#[derive(Clone, Copy)]
pub(crate) enum RowLimit {
    /// As many as the planner would look up through an index.
    Bounded,
    /// For a query that the planner cannot run.
    Unlimited,
}

/// The result of a long run.
pub(crate) struct LongRead {
    pub rows: QueryStream,
    /// A description of how the rows were found, for EXPLAIN.
    pub explanation: String,
}

/// The inputs of a long run, owned so that they can move to a query thread.
struct LongRunTask {
    plain: Arc<PlainQuery>,
    tables: Vec<Arc<Table>>,
    readers: Vec<SliceReader>,
    fields: Vec<Field>,
    user: UserId,
    context: StatementContext,
    rows_max: usize,
    bytes_max: usize,
}

impl DirectPlan {
    pub(in crate::read) async fn run_long(
        &self,
        env: &StatementEnv<'_>,
        read_view: &ReadView,
        limit: RowLimit,
    ) -> Result<LongRead, FetchError> {
        let (plain, context) = (self.compiled()?, env.context_at(read_view.clone()));
        let fields = plain.fields.clone();
        let task = LongRunTask {
            plain: Arc::clone(plain),
            tables: self.tables.clone(),
            readers: env
                .with_deadline(self.readers(env, read_view, plain))
                .await??,
            fields: fields.clone(),
            user: env.caller.user.clone(),
            context: context.clone(),
            rows_max: match limit {
                RowLimit::Bounded => LISTED_ROWS_MAX,
                RowLimit::Unlimited => usize::MAX,
            },
            bytes_max: usize::try_from(env.state.limits.query_memory_bytes).unwrap_or(usize::MAX),
        };
        let (report, mut outcome) = oneshot::channel();
        let mut batches =
            (env.state.runner).run_unplanned(env.caller, &context, |memory, token| {
                Box::pin(stream::once(task.run_and_report(memory, token, report)).try_flatten())
            })?;
        let first = batches.next().await.transpose()?;
        let explanation = outcome.try_recv().map_err(Error::library)??;
        let rows = QueryStream {
            schema: batch_of(&fields, &[])?.0,
            fields,
            stream: stream::iter(first.map(Ok)).chain(batches).boxed(),
        };
        Ok(LongRead { rows, explanation })
    }
}

impl LongRunTask {
    /// Returns the batches of the result, after sending its explanation or the reason why there is none.
    async fn run_and_report(
        self,
        memory: OutputMemory,
        token: CancellationToken,
        report: oneshot::Sender<Result<String, Fallback>>,
    ) -> Result<impl futures::Stream<Item = Result<RecordBatch, Error>>, Error> {
        let (batches, outcome) = match self.run(&memory, &|| token.is_cancelled()).await {
            _ if token.is_cancelled() => return Err(Error::Killed),
            Ok((batches, explanation)) => (batches, Ok(explanation)),
            Err(FetchError::Fallback(fallback)) => (Vec::new(), Err(fallback)),
            Err(FetchError::Failed(error)) => return Err(error),
        };
        // The receiver is gone only if the statement has been cancelled.
        let _ = report.send(outcome);
        Ok(stream::iter(batches).map(move |batch| {
            let _held_by_the_stream = &memory;
            Ok(batch)
        }))
    }

    async fn run(
        &self,
        memory: &OutputMemory,
        is_cancelled: &(dyn Fn() -> bool + Sync),
    ) -> Result<(Vec<RecordBatch>, String), FetchError> {
        let mut query =
            (self.plain).bind_for_long_run(&self.context.eval(&self.user), is_cancelled)?;
        // The batches hold decoded arrays, so the shorter form suits every client.
        query.encode_array_bytes_as(BytesEncoding::Base64);
        let budget = Budget::long(self.rows_max, self.bytes_max, memory);
        let mut runner = BlockRunner::new(&self.tables, &self.plain, &self.readers, budget);
        let batches = match runner.run(&mut query).await {
            Ok(rows) => self.batches(&mut query, rows, &mut runner.budget).await,
            Err(error) => Err(error),
        };
        let batches = batches.map_err(|error| match (error, runner.deferred_error) {
            // An expression has read a value whose computation had failed.
            (FetchError::Fallback(Fallback::Evaluation(error)), Some(cause))
                if error.needs_planner() =>
            {
                Fallback::Evaluation(cause).into()
            }
            (error, _) => error,
        })?;
        let rows_read = runner.budget.rows_read();
        Ok((
            batches,
            explanation("LongRun", &self.tables, &runner.accesses, rows_read),
        ))
    }

    /// Computes the result from the final working rows.
    async fn batches(
        &self,
        query: &mut BoundQuery<'_>,
        rows: Rows,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<RecordBatch>, FetchError> {
        let (mut batches, mut rows) = (Vec::new(), rows.into_iter().peekable());
        while rows.peek().is_some() {
            let (mut values, mut bytes, mut dropped_bytes) = (Vec::new(), 0, 0);
            while values.len() < LONG_BATCH_ROWS
                && bytes < BATCH_BYTES
                && let Some((seq, row)) = rows.next()
            {
                let (mut outputs, mut output_bytes) = (Vec::with_capacity(self.fields.len()), 0);
                for index in 0..self.fields.len() {
                    let value = query.cell(index, seq, &row)?.into_owned();
                    output_bytes += value.heap_bytes();
                    // A row that is larger than a batch is reserved as it grows, and so is its copy in the batch.
                    if output_bytes > BATCH_BYTES {
                        budget.spend(0, 2 * value.heap_bytes())?;
                        dropped_bytes += 2 * value.heap_bytes();
                        budget.checkpoint(query).await?;
                    }
                    outputs.push(value);
                }
                bytes += row_bytes(&outputs);
                dropped_bytes += row.memory_bytes();
                values.push(outputs);
            }
            let (_, batch) = batch_of(&self.fields, &values)?;
            let working_bytes = budget.working_bytes().saturating_sub(dropped_bytes);
            budget.recount(|| working_bytes)?;
            budget.keep(batch.get_array_memory_size())?;
            budget.checkpoint(query).await?;
            batches.push(batch);
        }
        Ok(batches)
    }
}

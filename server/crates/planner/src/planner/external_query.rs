//! Runs a query that DataFusion does not execute, with the threads, memory, timeout and cancellation of a planned query.

use std::task::ready;

use futures::{StreamExt as _, stream};
use kalam_model::Caller;
use tokio_util::sync::{CancellationToken, PollSemaphore};

use super::execution::{self, BatchStream};
use super::{Error, OutputMemory, Planner, RunMode, StatementContext, own_id};

impl Planner {
    /// Polls the stream that `create` returns on the query threads, and lists it in `system.queries`. The stream must yield
    /// regularly, account for its memory, and stop computing when the token is cancelled.
    pub fn run_external(
        &self,
        caller: &Caller,
        context: &StatementContext,
        create: impl FnOnce(OutputMemory, CancellationToken) -> BatchStream,
    ) -> Result<BatchStream, Error> {
        let shared = &self.shared;
        let engine = shared.query_engine()?;
        let registration = shared
            .queries
            .register(own_id(&shared.engine), caller, context);
        let cancel = registration.token.clone().drop_guard();
        let resources =
            (shared.resources).for_query(&caller.user, &registration.token, RunMode::Parallel);
        let memory = OutputMemory {
            reservation: resources.memory.reservation(),
            bytes_max: shared.limits.query_memory_bytes,
        };
        let mut batches = create(memory, resources.token.clone());
        let mut threads = PollSemaphore::new(shared.resources.threads.of(&caller.user).executing);
        let batches = Box::pin(stream::poll_fn(move |task| {
            let _held = (&registration, ready!(threads.poll_acquire(task)));
            batches.poll_next_unpin(task)
        }));
        let limit_ms = shared.limits.statement_timeout_ms;
        let batches = execution::start(
            batches,
            resources,
            &engine.handle(),
            context.deadline,
            limit_ms,
        );
        Ok(Box::pin(batches.inspect(move |_| {
            let _held_by_the_stream = &cancel;
        })))
    }
}

//! Runs a batch of numbered writes in order. Each write commits at most once, however often its batch is sent (I24).

mod merge;
mod records;
mod route;

use std::time::Duration;

use kalam_engine::cluster::UserRows;
use kalam_model::writer_record::WriterKey;
use kalam_model::{Caller, ServerError, UserId};
use kalam_query::request::statement_env::RequestMeta;
use kalam_query::request::write_batch::{BatchOutcome, NumberedWrite, WriteBatch, WriteStatus};
use kalam_query_runtime::Error;
use kalam_sql::statement::{Statement, StatementKind};

use super::Executor;
use crate::statements::routines::Reach;
use crate::statements::users;
use records::Records;

/// The size of the rows after which a batch runs no further write. Each write has its own limit on results.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The properties of a write that do not depend on the catalog.
struct WriteShape {
    /// The user that the write runs as.
    user: UserId,
    is_transaction: bool,
    /// Whether a repeated number may lack an outcome although it succeeded. Running the write again is then harmless.
    may_be_unrecorded: bool,
}

/// One run of a batch.
struct BatchRun<'a> {
    executor: &'a Executor,
    caller: &'a Caller,
    batch: &'a WriteBatch,
    meta: RequestMeta<'a>,
    outcome: BatchOutcome,
    /// The number of writes that the next merge is offered. It shrinks after a short merge, which wastes the rest.
    merge_max: usize,
}

impl Executor {
    /// Runs the writes in order. It stops after a [`WriteStatus::Retry`], and when the results have become large.
    pub async fn execute_writes(
        &self,
        caller: &Caller,
        batch: &WriteBatch,
        meta: RequestMeta<'_>,
    ) -> Result<BatchOutcome, ServerError> {
        if self.may_route(caller)
            && let Some(routed) = Box::pin(self.run_writes_elsewhere(caller, batch, meta)).await
        {
            return routed.map_err(|error| error.to_server_error());
        }
        self.run_writes(caller, batch, meta).await
    }

    async fn run_writes(
        &self,
        caller: &Caller,
        batch: &WriteBatch,
        meta: RequestMeta<'_>,
    ) -> Result<BatchOutcome, ServerError> {
        let mut run = BatchRun {
            executor: self,
            caller,
            batch,
            meta,
            outcome: BatchOutcome::default(),
            merge_max: batch.writes.len(),
        };
        while !run.is_finished() {
            match run.run_next().await {
                Ok(()) => {}
                Err(error @ Error::WriterConflict) => return Err(error.to_server_error()),
                Err(error) => {
                    let status = WriteStatus::Retry(error.to_server_error());
                    run.outcome.outcomes.push(status);
                }
            }
        }
        Ok(run.outcome)
    }
}

impl BatchRun<'_> {
    fn is_finished(&self) -> bool {
        let outcomes = &self.outcome.outcomes;
        let results = outcomes.iter().flat_map(|status| match status {
            WriteStatus::Committed(results) => &results[..],
            WriteStatus::Rejected(_) | WriteStatus::Retry(_) => &[],
        });
        let rows = results.filter_map(|result| result.rows.as_ref());
        outcomes.len() == self.batch.writes.len()
            || matches!(outcomes.last(), Some(WriteStatus::Retry(_)))
            || rows.map(|rows| rows.get().len()).sum::<usize>() > RESPONSE_BYTES_MAX
    }

    /// Adds the outcome of the next write, and those of the writes that share its commit.
    async fn run_next(&mut self) -> Result<(), Error> {
        let batch = self.batch;
        let writes = &batch.writes[self.outcome.outcomes.len()..];
        let (shape, invalid) = self.shape_of(&writes[0]).await?;
        let key = batch.key_of(&writes[..1]);
        let mut status = match &key {
            Some(key) => self.earlier_status(key, &shape).await?,
            None => None,
        };
        if status.is_none() && invalid.is_none() && self.run_merged(writes).await {
            return Ok(());
        }
        if status.is_none() {
            let fresh = match (&writes[0].rejection, invalid) {
                (Some(error), _) => WriteStatus::Rejected(error.clone()),
                (None, Some(error)) => WriteStatus::of_error(error.to_server_error()),
                (None, None) => self.run_alone(&writes[0], key.as_ref()).await,
            };
            status = Some(match &key {
                Some(key) => self.records(key, &shape).settle(fresh).await?,
                None => fresh,
            });
        }
        self.outcome.outcomes.extend(status);
        Ok(())
    }

    /// Returns the outcome that an earlier request has given the write. Names must not be resolved before this, because
    /// another table may have taken the name.
    async fn earlier_status(
        &mut self,
        key: &WriterKey,
        shape: &WriteShape,
    ) -> Result<Option<WriteStatus>, Error> {
        let (state, is_first) = (&self.executor.state, self.outcome.outcomes.is_empty());
        if is_first && key.is_durable {
            let rows = UserRows::of(&shape.user);
            state.engine.catch_up_with(rows, Duration::ZERO).await?;
        }
        let (last, status) = self.records(key, shape).find().await?;
        if is_first {
            self.outcome.last = last;
            if last == 0 && key.is_durable {
                state.new_writers.admit(&self.caller.user)?;
            }
        }
        if status.is_none() && key.writes[0].0 <= last && !shape.may_be_unrecorded {
            return Err(Error::WriterConflict);
        }
        Ok(status)
    }

    fn records<'r>(&'r self, key: &'r WriterKey, shape: &'r WriteShape) -> Records<'r> {
        Records {
            state: &self.executor.state,
            caller: self.caller,
            key,
            shape,
        }
    }

    async fn run_alone(&self, write: &NumberedWrite, writer: Option<&WriterKey>) -> WriteStatus {
        let meta = RequestMeta {
            writer,
            ..self.meta_of(write)
        };
        let running = self
            .executor
            .run_request(None, self.caller, &write.request, meta);
        let outcome = Box::pin(running).await;
        match outcome.error {
            None => WriteStatus::Committed(outcome.results),
            Some(error) => WriteStatus::of_error(error),
        }
    }

    fn meta_of<'w>(&'w self, write: &'w NumberedWrite) -> RequestMeta<'w> {
        RequestMeta {
            rounded: write.rounded.as_deref(),
            ..self.meta
        }
    }

    /// Parses a write. Also returns an error if it is valid SQL that cannot be a write. Running it reports other errors.
    async fn shape_of(&self, write: &NumberedWrite) -> Result<(WriteShape, Option<Error>), Error> {
        let (executor, caller) = (self.executor, self.caller);
        let mut shape = WriteShape {
            user: caller.user.clone(),
            is_transaction: false,
            may_be_unrecorded: write.request.request_id.is_some(),
        };
        let _memory = match executor.admit(caller, &write.request).await {
            Ok(memory) => memory,
            Err(error) if error.code().http_status() == 429 => return Err(error),
            Err(error) => return Ok((shape, Some(error))),
        };
        let Ok((request, _)) = executor.normalize(&write.request) else {
            return Ok((shape, None));
        };
        let Ok((script, env)) = executor.open(caller, &request, self.meta) else {
            return Ok((shape, None));
        };
        let all = Vec::from_iter(script.statements.iter().map(|one| &one.parsed.statement));
        let is_valid;
        let statements = match &all[..] {
            [Statement::Begin(_), inside @ .., Statement::Commit] => {
                shape.is_transaction = true;
                let is_end = |one: &&Statement| matches!(one.kind(), StatementKind::End);
                is_valid = !inside.iter().any(is_end);
                inside
            }
            all => {
                let kind = all.first().map(|one| one.without_execute_as().kind());
                is_valid = all.len() == 1
                    && matches!(
                        kind,
                        Some(StatementKind::Query(_) | StatementKind::Write(_))
                    );
                all
            }
        };
        let writes = statements
            .iter()
            .filter(|one| one.without_execute_as().as_write().is_some());
        let mut users = writes.map(|one| {
            let name = users::impersonated_name(&env, one.properties().execute_as?);
            UserId::new(name.ok()?)
        });
        let first = users.next();
        let has_one_user = users.all(|user| Some(user) == first);
        shape.may_be_unrecorded |= first.is_none()
            || script
                .statements
                .iter()
                .any(|one| Reach::of(&env, one).is_read_only_call());
        shape.user = first.flatten().unwrap_or(shape.user);
        let invalid = (!is_valid || !has_one_user).then(|| Error::Unsupported {
            what: "this SQL in a batch of writes".to_owned(),
            hint: Some("a write is one statement or one BEGIN … COMMIT, for one user".to_owned()),
        });
        Ok((shape, invalid))
    }
}

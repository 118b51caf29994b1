//! Commits consecutive writes of a batch as one command, so that they share an fsync.

use std::sync::Arc;

use futures::FutureExt as _;
use kalam_model::{Caller, ErrorCode, Scope};
use kalam_query::prepared::statement_cache::Script;
use kalam_query::request::idempotency::RequestKey;
use kalam_query::request::long_polls;
use kalam_query::request::statement_env::{FallbackNote, StatementEnv};
use kalam_query::request::write_batch::{NumberedWrite, WriteStatus};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::{self, StatementResult};
use kalam_sql::statement::Statement;

use super::BatchRun;
use crate::statements::commit::{self, CommitUnit};
use crate::statements::dml::{Step, target};
use crate::statements::{read_barrier, users};

/// A parsed write that may share a commit.
struct Candidate<'a> {
    script: Arc<Script>,
    env: StatementEnv<'a>,
    impersonated: Option<Caller>,
}

impl Candidate<'_> {
    fn step(&self) -> Step<'_> {
        let prepared = &self.script.statements[0];
        let env = StatementEnv {
            sql: prepared.parsed.text(self.env.sql),
            caller: self.impersonated.as_ref().unwrap_or(self.env.caller),
            ..self.env.clone()
        };
        Step::new(env, prepared)
    }

    fn scope(&self) -> Option<Scope> {
        let step = self.step();
        Some(target(&step, step.statement.written_table()?).ok()?.1)
    }
}

impl BatchRun<'_> {
    /// Tries to commit the first writes together, and adds their outcomes. Returns false if the first write must run alone.
    pub(super) async fn run_merged(&mut self, writes: &[NumberedWrite]) -> bool {
        let writes = &writes[..writes.len().min(self.merge_max)];
        if writes.len() < 2 {
            return false;
        }
        match Box::pin(self.commit_together(writes)).await {
            Ok(results) if results.is_empty() => false,
            Ok(results) => {
                self.merge_max = 2 * results.len();
                let statuses = results
                    .into_iter()
                    .map(|one| WriteStatus::Committed(vec![one]));
                self.outcome.outcomes.extend(statuses);
                true
            }
            // A full disk still accepts a DELETE on its own. The writer's record keeps it from committing twice.
            Err(error) if error.code() == ErrorCode::DiskFull && self.batch.writer.is_some() => {
                false
            }
            // The commit may have succeeded, so its writes must not run again.
            Err(error) if error.code().http_status() == 503 => {
                let retries = if self.batch.writer.is_some() {
                    1
                } else {
                    writes.len()
                };
                let retry = |_| WriteStatus::Retry(error.to_server_error());
                self.outcome.outcomes.extend((0..retries).map(retry));
                true
            }
            Err(_) => {
                self.merge_max = 2;
                false
            }
        }
    }

    async fn commit_together(
        &self,
        writes: &[NumberedWrite],
    ) -> Result<Vec<StatementResult>, Error> {
        let candidates = self.candidates(writes).await;
        if candidates.len() < 2 {
            return Ok(Vec::new());
        }
        let steps = Vec::from_iter(candidates.iter().map(Candidate::step));
        let (env, writes) = (&steps[0].env, &writes[..steps.len()]);
        read_barrier::before_snapshot(env).await?;
        let key = self.batch.key_of(writes);
        let key = key.map(|writer| RequestKey::of_writer(self.caller, writer));
        let (log, note) = (&self.executor.slow_queries, FallbackNote::default());
        let mut timer = log.start(
            &self.caller.user,
            self.meta.x_request_id,
            &writes[0].request.sql,
            &note,
        );
        timer.begin(&candidates[0].script, 0);
        let running = commit::run(env, CommitUnit::Merged(&steps), key.as_ref(), None);
        let bytes = steps.iter().map(|step| step.env.input_bytes()).sum();
        let committed = long_polls::write(bytes, Box::pin(running)).await;
        let mut results = committed.inspect_err(|error| timer.fail(error.code()))?;
        let ran = candidates.iter().zip(&results);
        timer.succeed_together(
            ran.map(|(one, result)| (&*one.script, one.env.sql, result.row_count)),
        );
        for result in &mut results {
            result::reserve_unsent(result, &env.state.unsent);
        }
        Ok(results)
    }

    /// Returns the first writes that are small, single statements for one scope.
    async fn candidates<'w>(&'w self, writes: &'w [NumberedWrite]) -> Vec<Candidate<'w>> {
        let (mut candidates, mut scope) = (Vec::with_capacity(writes.len()), None);
        for write in writes.iter().take_while(|write| write.rejection.is_none()) {
            let Some(candidate) = self.candidate(write).await else {
                break;
            };
            match candidate.scope() {
                Some(own) if *scope.get_or_insert_with(|| own.clone()) == own => {}
                _ => break,
            }
            candidates.push(candidate);
        }
        candidates
    }

    /// Returns `None` if the write must run alone, which includes reporting its error.
    async fn candidate<'w>(&'w self, write: &'w NumberedWrite) -> Option<Candidate<'w>> {
        let (executor, request) = (self.executor, &write.request);
        let needs_memory = executor.admit(self.caller, request).now_or_never()?.ok()?;
        let (_, expanded) = executor.normalize(request).ok()?;
        if request.request_id.is_some() || needs_memory.is_some() || expanded.is_some() {
            return None;
        }
        let (script, env) = executor
            .open(self.caller, request, self.meta_of(write))
            .ok()?;
        let [prepared] = &script.statements[..] else {
            return None;
        };
        let statement = &prepared.parsed.statement;
        if !matches!(
            statement.without_execute_as(),
            Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_)
        ) {
            return None;
        }
        prepared.check_params(env.params).ok()?;
        let impersonated = users::unwrap_execute_as(&env, statement).await.ok()?.0;
        Some(Candidate {
            script,
            env,
            impersonated,
        })
    }
}

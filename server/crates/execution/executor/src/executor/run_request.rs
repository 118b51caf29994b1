//! Runs the statements of a request in order: each on its own, as a transaction, or in the transaction of a session.

use std::pin::pin;

use kalam_engine::cluster::BoxFuture;
use kalam_link_core::http::SqlRequest;
use kalam_model::Caller;
use kalam_query::prepared::statement_cache::{Prepared, StatementCache};
use kalam_query::request::idempotency::RequestKey;
use kalam_query::request::long_polls;
use kalam_query::request::statement_env::{FallbackNote, RequestMeta, StatementEnv};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::{self, StatementResult};
use kalam_sql::statement::Statement;

use super::slow_query_log::StatementTimer;
use super::{Executor, Outcome};
use crate::session::Session;
use crate::statements::transaction::one_request;
use crate::statements::{agent, all_users, ddl, dispatch, read_barrier, schema_transaction};

impl Executor {
    #[inline]
    pub(super) async fn run_request(
        &self,
        session: Option<&mut Session>,
        caller: &Caller,
        request: &SqlRequest,
        meta: RequestMeta<'_>,
    ) -> Outcome {
        let (cpu, _turn) = match self.cpu_turn(caller).await {
            Ok(turn) => turn,
            Err(error) => return Outcome::failure(&error),
        };
        let memory = match self.admit(caller, request).await {
            Ok(memory) => memory,
            Err(error) => return Outcome::failure(&error),
        };
        let meta = RequestMeta {
            memory: memory.as_ref(),
            ..meta
        };
        let mut outcome = Outcome {
            results: Vec::with_capacity(1),
            error: None,
        };
        let (request, expanded) = match self.normalize(request) {
            Ok(normalized) => normalized,
            Err(error) => return Outcome::failure(&error),
        };
        let (log, note) = (&self.slow_queries, FallbackNote::default());
        let mut timer = log.start(&caller.user, meta.x_request_id, &request.sql, &note);
        let ran = {
            let (outcome, timer) = (&mut outcome, &mut timer);
            let running = pin!(self.run_script(session, caller, &request, meta, outcome, timer));
            cpu.run(running).await
        };
        if let Err(error) = ran {
            timer.fail(error.code());
            let error = error.with_original_param_numbers(expanded.as_ref());
            let failed = (&*request, timer.statements());
            outcome.error = Some(self.report_failure((caller, meta.x_request_id), failed, &error));
        }
        outcome
    }

    #[inline]
    async fn run_script(
        &self,
        mut session: Option<&mut Session>,
        caller: &Caller,
        request: &SqlRequest,
        meta: RequestMeta<'_>,
        outcome: &mut Outcome,
        timer: &mut StatementTimer<'_>,
    ) -> Result<(), Error> {
        let (script, mut env) = self.open(caller, request, meta)?;
        env.fallback_note = timer.fallback_note();
        match session {
            Some(_) => script.check_session_params(env.params)?,
            None => script.check_shared_params(env.params)?,
        }
        let (statements, mut index) = (&script.statements[..], 0);
        if let Some(grant) = &caller.agent {
            timer.begin(&script, 0);
            let running: BoxFuture<'_, _> = Box::pin(agent::run(&env, grant, statements, request));
            let result = long_polls::write(request.sql.len(), running).await?;
            timer.succeed(result.row_count);
            outcome.results.push(result);
            return Ok(());
        }
        // The record of an ordered write cannot be part of a schema transaction.
        env.routines.is_top_level = meta.writer.is_none();
        // Transactions, writes and routines store, hash or read the JSON of their queries.
        if session.is_some() || !is_single_select(statements) {
            env.meta.data_rows = None;
        }
        while let Some(prepared) = statements.get(index) {
            let results = &mut outcome.results;
            let (first_statement, first_result) = (index, results.len());
            timer.begin(&script, index);
            if index > 0 {
                env.restart();
            }
            if prepared.parsed.statement.properties().is_long_poll {
                meta.mark_long_poll();
            }
            env.sql = prepared.parsed.text(&request.sql);
            let part = (statements.len() > 1).then_some(index);
            let key = env.request_key(request, part, env.sql)?;
            let next = match session.as_deref_mut() {
                Some(session) if session.handles(&statements[index..]) => {
                    let ran = self.run_in_session(session, &env, prepared, request).await;
                    ran.map(|result| {
                        results.push(result);
                        index + 1
                    })
                }
                session => {
                    let (session, key) = (session.as_deref(), key.as_ref());
                    let request = (request, &*self.cache);
                    run_unit(&mut env, session, statements, index, request, key, results).await
                }
            };
            index = next.map_err(|error| match error {
                numbered @ Error::Statement { .. } => numbered,
                error if part.is_some() => one_request::numbered(error, index),
                error => error,
            })?;
            let ran = &statements[first_statement..index];
            all_users::notice::add(&env, ran, &mut results[first_result..]);
            let row_counts = results[first_result..].iter().map(|one| one.row_count);
            timer.succeed(row_counts.sum());
            for result in &mut results[first_result..] {
                let rows = result.rows.as_ref().map_or(0, |rows| rows.len());
                env.result_budget.charge(&result.schema, rows);
                result::reserve_unsent(result, &self.state.unsent);
            }
        }
        Ok(())
    }

    async fn run_in_session(
        &self,
        session: &mut Session,
        env: &StatementEnv<'_>,
        prepared: &Prepared,
        request: &SqlRequest,
    ) -> Result<StatementResult, Error> {
        if request.request_id.is_some() {
            return Err(Error::Unsupported {
                what: "`request_id` in a transaction that spans requests".to_owned(),
                hint: Some("send BEGIN … COMMIT in one request".to_owned()),
            });
        }
        let running = dispatch::pin_in_place(move || {
            session.run(env, prepared, &self.cache, &self.open_transactions)
        });
        long_polls::write(env.input_bytes(), running).await
    }
}

fn is_single_select(statements: &[Prepared]) -> bool {
    matches!(statements, [only] if matches!(only.parsed.statement.without_execute_as(), Statement::Select(_)))
}

/// Runs the autocommit statement or the whole transaction that starts at `index`, and returns the index after it.
#[inline]
async fn run_unit(
    env: &mut StatementEnv<'_>,
    session: Option<&Session>,
    statements: &[Prepared],
    index: usize,
    request: (&SqlRequest, &StatementCache),
    key: Option<&RequestKey>,
    results: &mut Vec<StatementResult>,
) -> Result<usize, Error> {
    let prepared = &statements[index];
    if env.state.engine.cluster().is_some() {
        let freshness = Box::pin(read_barrier::pass(env, prepared, env.meta.freshness)).await?;
        env.meta.freshness = freshness;
    }
    match &prepared.parsed.statement {
        Statement::Begin(modes) => {
            let modes = session.map_or(*modes, |session| session.modes(*modes));
            let running = dispatch::pin_in_place(move || {
                one_request::run(env, statements, index, modes, request, results)
            });
            return long_polls::write(request.0.sql.len(), running).await;
        }
        Statement::UseNamespace { name } => {
            // The session's schema transaction may have created the namespace.
            let private = session.and_then(Session::private_state);
            let state = private.as_deref().unwrap_or(env.state);
            let (namespace, result) =
                ddl::namespaces::switch(&schema_transaction::enter(env, state), name)?;
            env.namespace = namespace;
            results.push(result);
        }
        _ => {
            all_users::own_rows::check_query(env, prepared)?;
            results.push(dispatch::run(env, prepared, key).await?);
        }
    }
    Ok(index + 1)
}

//! Runs CALL, DO, and a query or a write that calls stored functions. The submodules interpret bodies and fire triggers.

mod calls;
pub(crate) mod column_defaults;
mod definition_checks;
pub(crate) mod describe;
mod dynamic_sql;
mod evaluate;
mod host;
mod interpreter;
mod reach;
mod row_calls;
pub(crate) mod triggers;

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use kalam_link_core::{Role, quote};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::idempotency::RequestKey;
use kalam_query::request::routine_context::WritingCalls;
use kalam_query::request::statement_env::{Freshness, StatementEnv};
use kalam_query_runtime::error::transaction::TransactionError;
use kalam_query_runtime::names::visibility;
use kalam_query_runtime::output::json_encoding::append_value;
use kalam_query_runtime::output::result::{self, StatementResult};
use kalam_query_runtime::{Error, QueryStream};
use kalam_routines::cache::CompiledCall;
use kalam_routines::frame::Frame;
use kalam_routines::program::Program;
use kalam_routines::values::Rows;
use kalam_sql::parse::call::{Call, CallForm};

use super::dml::{self, PendingResult, Step, WritePart};
use super::transaction::Transaction;
use super::users;
pub(crate) use definition_checks::{
    check_definition, check_new_version, check_split, check_trigger, missing_relation,
};
pub(crate) use host::RunStatement;
use host::{ClientWrite, Host, Writes};
use interpreter::Interpreter;
pub(crate) use reach::Reach;

/// Runs a call in autocommit mode.
pub(crate) async fn run_alone(
    step: Step<'_>,
    call: &Call,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    let env = &step.env;
    let writes = !compile(env, Some(step.prepared), call)
        .await?
        .access
        .writes
        .is_empty();
    if writes
        && call.form == CallForm::Select
        && key.is_none()
        && env.meta.settings.writing_calls == WritingCalls::Idempotent
    {
        return Err(Error::Unsupported {
            what: "a SELECT of a function that writes, without a `request_id`,".to_owned(),
            hint: Some(
                "clients resend a SELECT after a failure: use CALL, or add a `request_id`"
                    .to_owned(),
            ),
        });
    }
    // A call that only reads can run again, so it stores no response.
    let mut result =
        dml::run_one(env, step.prepared, step.statement, key.filter(|_| writes)).await?;
    if !writes {
        result = result::try_reserve_unsent(result, &env.state.unsent)?;
    }
    Ok(result)
}

/// Runs a call in a transaction, whose view the step has.
pub(crate) async fn evaluate(
    step: &Step<'_>,
    call: &Call,
    transaction: &mut Transaction,
) -> Result<PendingResult, Error> {
    let env = &step.env;
    let compiled = compile(env, Some(step.prepared), call).await?;
    // The user could otherwise read the result, and then roll back or make the rest of the statement fail.
    if compiled.access.has_writing_definer
        && env.caller.role == Role::User
        && !(transaction.is_autocommit() && is_single_call(&compiled.program))
    {
        return Err(Error::PolicyViolation {
            failed_policy: None,
            row: None,
            reason: "a SECURITY DEFINER routine that writes must be a whole statement, outside a transaction".to_owned(),
            hint: Some("send CALL in autocommit mode"),
        });
    }
    let mut host = Host::new(Writes::Transaction(transaction));
    host.redacts_errors = compiled.access.has_writing_definer;
    // EXECUTE AS USER has chosen whose rows to use.
    host.reports_missed_rows = env.caller.role.is_admin()
        && env.caller.actor.is_none()
        && (compiled.access.per_user_tables(&env.catalog()).next()).is_some();
    host.may_write = !compiled.access.writes.is_empty();
    host.client_write = (call.form == CallForm::Write).then_some(ClientWrite {
        bytes: env.meta.settings.bytes,
        result: None,
    });
    let rows = run_program(env, &compiled.program, &mut host).await?;
    let mut result = match host.client_write.and_then(|write| write.result) {
        Some(written) => written,
        None => PendingResult::from_result(encode(env, &rows)?),
    };
    result.notices = host.notices;
    Ok(result)
}

/// Evaluates a part of a large write that calls stored functions, on the step's view.
pub(crate) async fn evaluate_part(
    step: &Step<'_>,
    call: &Call,
    part: &mut WritePart,
) -> Result<PendingResult, Error> {
    let env = &step.env;
    let compiled = compile(env, Some(step.prepared), call).await?;
    let mut host = Host::new(Writes::Forbidden);
    (host.may_write, host.part) = (true, Some(part));
    host.client_write = Some(ClientWrite {
        bytes: env.meta.settings.bytes,
        result: None,
    });
    run_program(env, &compiled.program, &mut host).await?;
    let written = host.client_write.and_then(|write| write.result);
    let mut result = written.ok_or(Error::internal("a write returned no result"))?;
    result.notices = host.notices;
    Ok(result)
}

/// Runs a SELECT whose functions only read, for a client that wants its rows in batches.
pub(crate) async fn batches(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    call: &Call,
) -> Result<QueryStream, Error> {
    let env = &StatementEnv {
        read_view: Some(env.read_view()),
        ..env.clone()
    };
    let compiled = compile(env, Some(prepared), call).await?;
    if call.form != CallForm::Select || !compiled.access.writes.is_empty() {
        return Err(Error::NotStreamable);
    }
    let rows = run_program(env, &compiled.program, &mut Host::new(Writes::Forbidden)).await?;
    let (fields, batch) = evaluate::to_batch(rows)?;
    let schema = batch.schema();
    let memory = env.state.runner.output_memory(env.caller);
    memory.try_grow(batch.get_array_memory_size())?;
    // The stream owns the reservation, because it may wait a long time for its reader.
    let stream = stream::iter((batch.num_rows() > 0).then_some(Ok(batch)))
        .inspect(move |_| memory.shrink(0));
    Ok(QueryStream {
        fields,
        schema,
        stream: stream.boxed(),
    })
}

/// Runs a DO block that contains DDL. `run` records each of its statements in the block's schema transaction.
pub(crate) async fn run_with_ddl(
    env: &StatementEnv<'_>,
    body: &str,
    run: RunStatement,
) -> Result<StatementResult, Error> {
    users::require_admin(env, "run a DO block")?;
    let program = kalam_routines::compile::do_block(&env.catalog(), &env.namespace, body)?;
    let mut host = Host::new(Writes::Autocommit(run));
    host.may_write = true;
    let mut result = encode(env, &run_program(env, &program, &mut host).await?)?;
    for notice in host.notices {
        result.notify(notice.severity, notice.message);
    }
    Ok(result)
}

/// Returns the program of a statement that the caller may run.
async fn compile(
    env: &StatementEnv<'_>,
    cache: Option<&Prepared>,
    call: &Call,
) -> Result<Arc<CompiledCall>, Error> {
    if call.form == CallForm::Do {
        users::require_admin(env, "run a DO block")?;
    }
    let catalog = env.catalog();
    let compiled = match cache {
        Some(prepared) => prepared.call(&env.state.routines, &catalog, &env.namespace, call),
        None => env
            .state
            .routines
            .compile_call(&catalog, &env.namespace, call),
    };
    let compiled = match compiled {
        Err(Error::Sql(kalam_sql::Error::UnknownFunction { function })) => {
            return Err(Box::pin(explain_unknown(env, call, function)).await);
        }
        compiled => compiled?,
    };
    // An error about the functions of a view would reveal the view (I8).
    if call.form == CallForm::Select && catalog.has_calling_views() {
        visibility::check_views(&catalog, env.caller, &compiled.program.uses.reads)?;
    }
    let mut called = compiled
        .program
        .uses
        .calls
        .iter()
        .filter_map(|id| catalog.routine(id));
    called.try_for_each(|def| calls::check_grant(env, def))?;
    match env.meta {
        _ if compiled.access.writes.is_empty() => Ok(compiled),
        meta if meta.freshness == Freshness::Stale => Err(Error::StaleWrite),
        meta if meta.settings.writing_calls == WritingCalls::Forbidden => {
            Err(TransactionError::ReadOnly.into())
        }
        _ => Ok(compiled),
    }
}

/// Returns the error for a name that is neither a routine nor built in. It suggests a similar function of either kind.
async fn explain_unknown(env: &StatementEnv<'_>, call: &Call, name: String) -> Error {
    let catalog = env.catalog();
    let callable = Vec::from_iter(
        catalog
            .routines()
            .filter(|def| env.caller.may_call(def))
            .map(|def| &def.id),
    );
    let own_name = name.rsplit('.').next().unwrap_or_default();
    let similar = kalam_model::name_suggestions::nearest(
        own_name,
        callable.iter().map(|id| id.name.to_string()),
    );
    let suggestion = callable
        .iter()
        .find(|id| *id.name == *similar.as_deref().unwrap_or(own_name))
        .map(ToString::to_string);
    let text = match call.form {
        CallForm::Select => Some(call.text.clone()),
        CallForm::Write => Some(format!("SELECT {}()", quote::identifier(&name))),
        CallForm::Call | CallForm::Do => None,
    };
    if let Some(text) = text.filter(|_| suggestion.is_none() && name == own_name) {
        let planning = async {
            let query = kalam_sql::parse_query(&text)?;
            env.state
                .runner
                .logical_fields(env.caller, &query, &env.context())
                .await
        };
        if let Err(Error::FunctionNotFound {
            name: missing,
            suggestion,
        }) = planning.await
            && missing == name
        {
            return Error::FunctionNotFound { name, suggestion };
        }
    }
    Error::FunctionNotFound { name, suggestion }
}

fn is_single_call(program: &Program) -> bool {
    let call = program
        .client_statement()
        .and_then(|statement| statement.only_call());
    call.is_some_and(|call| {
        call.arguments
            .iter()
            .all(|(_, argument)| argument.holes.is_empty())
    })
}

async fn run_program(
    env: &StatementEnv<'_>,
    program: &Program,
    host: &mut Host<'_>,
) -> Result<Rows, Error> {
    let mut interpreter = Interpreter::new(env, Frame::new(program), host);
    match program.client_statement() {
        Some(statement) => {
            // One row more than the limit is enough to exceed it.
            let rows_max = usize::try_from(env.state.limits.result_rows_max).unwrap_or(usize::MAX);
            interpreter
                .rows(statement, host::Wanted::First(rows_max.saturating_add(1)))
                .await
        }
        None => interpreter.run().await.map(|_| Rows::default()),
    }
}

fn encode(env: &StatementEnv<'_>, rows: &Rows) -> Result<StatementResult, Error> {
    if rows.columns.is_empty() {
        return Ok(env.message("Call completed"));
    }
    let (fields, mut encoded) = (rows.fields(), Vec::new());
    for (row, count) in rows.rows.iter().zip(1..) {
        encoded.extend_from_slice(if count == 1 { b"[" } else { b",[" });
        for (field, value) in fields.iter().zip(row) {
            append_value(field, value, env.meta.settings.bytes, &mut encoded);
            encoded.push(b',');
        }
        encoded.pop();
        encoded.push(b']');
        env.result_budget.check(count, encoded.len())?;
    }
    Ok(result::encoded_rows(
        &env.caller.user,
        fields,
        encoded,
        rows.rows.len() as u64,
    ))
}

//! Runs a statement that calls stored functions for each row. Each round runs the statement, and then the calls whose
//! [results](kalam_sql::routine_results) it has missed. All rounds read the same snapshot, and the functions only read.
//! A write changes rows only in a round that misses no result.

use std::collections::hash_map::{Entry, HashMap};
use std::sync::Arc;

use kalam_link_core::Value;
use kalam_model::TableId;
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_routines::compile;
use kalam_routines::fragment::{CallSite, Fragment, RoutineCall, Source, parameter};
use kalam_routines::frame::Frame;
use kalam_routines::program::{FIRST_ARGUMENT, Program};
use kalam_routines::values::{Datum, Rows};
use kalam_sql::functions::routine_arguments;
use kalam_sql::routine_results::{CallOutcome, RoutineResults};
use serde_json::Value as Json;

use super::host::{Wanted, reserve};
use super::interpreter::Interpreter;
use crate::statements::dml::{Step, is_too_large_without_calls};

/// The estimated size of an error.
const FAILURE_BYTES: usize = 1 << 10;

impl Interpreter<'_, '_> {
    pub(super) async fn run_in_rounds(
        &mut self,
        query: &Fragment,
        env: StatementEnv<'_>,
        prepared: &Prepared,
        wanted: Wanted,
    ) -> Result<Rows, Error> {
        if query.is_volatile {
            return Err(compile::volatile_query());
        }
        let results = Arc::new(RoutineResults::default());
        let env = StatementEnv {
            routine_results: Some(&results),
            ..env
        };
        let (mut programs, mut failures) = (HashMap::new(), Vec::new());
        let (mut memory, mut bytes) = (None, 0);
        let written = (prepared.parsed.statement.written_table())
            .and_then(|table| table_lookup::table_id(&env.namespace, table));
        loop {
            let outcome = unless_fatal(&env, self.host.run(env.clone(), prepared, wanted).await)?;
            let round = results.finish_round();
            let is_last = round.missing.is_empty()
                || (self.host.client_write.is_some()
                    && env.caller.routine.is_none()
                    && outcome.as_ref().is_err_and(|error| {
                        is_too_large_without_calls(&Step::new(env.clone(), prepared), error)
                    }));
            if is_last {
                return outcome.map_err(|error| {
                    round
                        .failure
                        .map_or(error, |number| failures.swap_remove(number))
                });
            }
            drop(outcome);
            for key in round.missing {
                let program = match programs.entry(key.call.clone()) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(place) => {
                        place.insert(self.compile_row_call(query, written.as_ref(), &key.call)?)
                    }
                };
                // A round can ask for a call that the last round does not need, so a failure is not an error yet.
                let outcome =
                    match unless_fatal(&env, self.row_call(program, &key.arguments).await)? {
                        Ok(text) => {
                            bytes += text.as_ref().map_or(0, String::len);
                            CallOutcome::Value(text)
                        }
                        Err(error) => {
                            bytes += FAILURE_BYTES;
                            failures.push(error);
                            CallOutcome::Failed(failures.len() - 1)
                        }
                    };
                bytes += key.memory_bytes();
                reserve(self.env, &mut memory, bytes)?;
                results.insert(key, outcome);
            }
        }
    }

    fn compile_row_call(
        &self,
        query: &Fragment,
        written: Option<&TableId>,
        sql: &str,
    ) -> Result<Program, Error> {
        let program = compile::row_call(&self.env.catalog(), &self.env.namespace, sql)?;
        // Routing and read barriers know only the functions that the compiler has found.
        if !program.uses.calls.is_subset(&self.frame.program.uses.calls)
            || !program.uses.reads.is_empty()
        {
            return Err(handwritten_lookup());
        }
        if setting_of(&program).is_none() {
            let call = call_of(&program)?;
            self.check_can_run_once(query, call)?;
            written.map_or(Ok(()), |table| self.check_does_not_read(call, table))?;
        }
        Ok(program)
    }

    /// Rejects a function that reads the written table. In PostgreSQL, it can see the rows that the statement has changed so far,
    /// on which a search for a free name relies.
    fn check_does_not_read(&self, call: &RoutineCall, table: &TableId) -> Result<(), Error> {
        let (routine, catalog) = (super::calls::find(self.env, call)?, self.env.catalog());
        if !self
            .env
            .state
            .routines
            .access_of(&catalog, &routine)
            .reads
            .contains(table)
        {
            return Ok(());
        }
        let what = format!(
            "calling `{}` for each row of a write to `{table}`, which it reads,",
            call.routine
        );
        Err(kalam_sql::Error::unsupported_with_hint(what, "call the function in a FOR loop").into())
    }

    /// Runs a call, and returns the text of its result.
    async fn row_call(
        &mut self,
        program: &Program,
        arguments: &str,
    ) -> Result<Option<String>, Error> {
        let mut caller = Interpreter::new(self.env, Frame::new(program), self.host);
        if let Some(setting) = setting_of(program) {
            return caller
                .inputs(setting)?
                .values
                .pop()
                .map_or(Ok(None), text_of);
        }
        let call = call_of(program)?;
        caller.depth = self.depth;
        for (slot, value) in caller.frame.slots[FIRST_ARGUMENT..]
            .iter_mut()
            .zip(routine_arguments::unpack(arguments)?)
        {
            *slot = Datum::Scalar(value);
        }
        if call.site == CallSite::Expression {
            return text_of(caller.call_for_value(call).await?);
        }
        let rows = caller.call(call).await?.rows.into_iter();
        let rows = rows.map(|row| row.into_iter().map(text_of).collect::<Result<Json, _>>());
        Ok(Some(rows.collect::<Result<Json, _>>()?.to_string()))
    }
}

fn call_of(program: &Program) -> Result<&RoutineCall, Error> {
    (program.client_statement().and_then(Fragment::only_call)).ok_or_else(handwritten_lookup)
}

/// Returns the statement of a lookup that reads a setting. Only its input is evaluated.
fn setting_of(program: &Program) -> Option<&Fragment> {
    program.client_statement().filter(|statement| {
        matches!(&statement.holes[..], [only] if matches!(only.source, Source::Setting { .. } | Source::Claim(_)))
    })
}

fn handwritten_lookup() -> Error {
    Error::unsupported(format!(
        "calling `{}` directly",
        kalam_sql::routine_results::LOOKUP
    ))
}

/// Fails if the outcome is an error that ends the statement, whichever results a round has missed.
fn unless_fatal<T>(
    env: &StatementEnv<'_>,
    outcome: Result<T, Error>,
) -> Result<Result<T, Error>, Error> {
    match outcome {
        Err(error @ (Error::Conflict | Error::Killed)) => Err(error),
        Err(error) => env.check_time().map(|()| Err(error)),
        Ok(value) => Ok(Ok(value)),
    }
}

fn text_of(value: Value) -> Result<Option<String>, Error> {
    Ok(match parameter(value)? {
        Json::Null => None,
        Json::String(text) => Some(text),
        other => Some(other.to_string()),
    })
}

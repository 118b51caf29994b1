//! Evaluates the column defaults that call routines. As in a trigger, the calls need no grant.

use kalam_link_core::Value;
use kalam_model::routine::Security;
use kalam_model::{ColumnDef, TableDef};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_routines::cache::CompiledCall;
use kalam_routines::frame::Frame;

use super::calls::body_env;
use super::host::{Host, Wanted, Writes};
use super::interpreter::Interpreter;

/// Returns `count` values of a default.
pub(crate) async fn evaluate(
    env: &StatementEnv<'_>,
    table: &TableDef,
    column: &ColumnDef,
    count: usize,
) -> Result<Vec<Value>, Error> {
    let compiled = env
        .state
        .routines
        .column_default(&env.catalog(), table, column)?;
    check_read_only(&compiled, column)?;
    if count > 1 && compiled.access.reads.contains(&table.id) {
        return Err(Error::Unsupported {
            what: format!(
                "inserting several rows into a table that the default of '{}' reads",
                column.name
            ),
            hint: Some(
                "insert one row per statement, because the default would not see the earlier rows"
                    .to_owned(),
            ),
        });
    }
    let caller = env.caller.in_routine(Security::Invoker);
    let mut env = body_env(env, &caller, &compiled.program, env.routines.depth)?;
    env.routines.is_in_trigger = true;
    let (mut host, mut values, mut bytes) =
        (Host::new(Writes::Forbidden), Vec::with_capacity(count), 0);
    for _ in 0..count {
        let mut interpreter = Interpreter::new(&env, Frame::new(&compiled.program), &mut host);
        let rows = interpreter
            .rows(compiled.program.only_statement(), Wanted::First(2))
            .await?;
        let value = super::evaluate::single_value(rows)?;
        bytes += value.heap_bytes();
        interpreter.check_memory(bytes)?;
        values.push(value);
    }
    Ok(values)
}

/// Fails unless every routine of a default exists and only reads.
pub(crate) fn check(
    env: &StatementEnv<'_>,
    table: &TableDef,
    column: &ColumnDef,
) -> Result<(), Error> {
    let (catalog, routines) = (env.state.engine.catalog(), &env.state.routines);
    let compiled = routines.column_default(&catalog, table, column)?;
    compiled
        .program
        .uses
        .calls
        .iter()
        .try_for_each(|id| routines.routine(&catalog, id).map(drop))?;
    check_read_only(&compiled, column)
}

fn check_read_only(compiled: &CompiledCall, column: &ColumnDef) -> Result<(), Error> {
    if compiled.access.writes.is_empty() {
        return Ok(());
    }
    Err(Error::Unsupported {
        what: format!("a function that writes as the default of '{}'", column.name),
        hint: Some("write in an AFTER trigger".to_owned()),
    })
}

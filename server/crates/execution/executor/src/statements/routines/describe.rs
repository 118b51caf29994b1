//! Finds the parameter types and the result columns of a call without running it, and the names that a body lacks.

use kalam_model::routine::RoutineDef;
use kalam_model::routine::ValueType;
use kalam_model::{DataType, DeclaredType, Field};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::context::statement_context::CteResult;
use kalam_routines::conditions::{Failure, sqlstate_of};
use kalam_routines::fragment::{CallSite, Fragment, FragmentKind, RoutineCall};
use kalam_routines::frame::Frame;
use kalam_routines::program::Instruction;
use kalam_routines::program::Program;
use kalam_routines::values::Rows;
use kalam_sql::ParameterType;
use kalam_sql::parse::call::Call;
use kalam_sql::statement::Statement;

use super::calls::body_env;
use super::calls::{find, match_arguments, result_columns};
use super::host::{Host, Writes};
use super::interpreter::Interpreter;
use crate::statements::describe::{self, ParameterTypes};

pub(crate) async fn parameters(
    env: &StatementEnv<'_>,
    call: &Call,
    types: &mut ParameterTypes,
) -> Result<(), Error> {
    let program = &super::compile(env, None, call).await?.program;
    let mut pending = Vec::from_iter(program.client_statement());
    while let Some(fragment) = pending.pop() {
        for call in fragment.calls() {
            let def = &find(env, call)?.def;
            for (given, declared) in match_arguments(def, call)?.into_iter().zip(&def.arguments) {
                match given {
                    Some(given) if given.kind == FragmentKind::Parameter => {
                        types.set(given.parameters - 1, parameter_type(&declared.value_type))
                    }
                    _ => pending.extend(given),
                }
            }
        }
        if fragment.parameters > 0 {
            let (query, cte_results) = &without_calls(env, program, fragment)?;
            describe::parameters(
                &StatementEnv {
                    cte_results,
                    ..env.clone()
                },
                query,
                types,
            )
            .await?;
        }
    }
    Ok(())
}

pub(crate) async fn columns(env: &StatementEnv<'_>, call: &Call) -> Result<Vec<Field>, Error> {
    let program = &super::compile(env, None, call).await?.program;
    let Some(statement) = program.client_statement() else {
        return Ok(Vec::new());
    };
    if let Some(call) = statement.only_call() {
        return fields(env, call);
    }
    let (query, cte_results) = &without_calls(env, program, statement)?;
    describe::columns(
        &StatementEnv {
            cte_results,
            ..env.clone()
        },
        query,
    )
    .await
}

/// Fails if a statement of a routine's body names a table, a column or a function that does not exist. A statement that reads a
/// record is skipped, because the fields of a record are known only when the body runs.
pub(crate) async fn validate(env: &StatementEnv<'_>, def: &RoutineDef) -> Result<(), Error> {
    let (routine, caller) = (
        env.state.routines.routine(&env.catalog(), &def.id)?,
        env.caller.in_routine(def.security),
    );
    let (program, catalog) = (&routine.program, env.catalog());
    let env = &body_env(env, &caller, program, 0)?;
    program
        .uses
        .calls
        .iter()
        .try_for_each(|id| env.state.routines.routine(&catalog, id).map(drop))?;
    for (line, instruction) in &program.instructions {
        let (Instruction::Run(fragment, _)
        | Instruction::Assign(_, Some(fragment))
        | Instruction::JumpUnless(fragment, _)
        | Instruction::Return(Some(fragment))) = instruction
        else {
            continue;
        };
        let Ok((statement, cte_results)) = &without_calls(env, program, fragment) else {
            continue;
        };
        let env = &StatementEnv {
            cte_results,
            ..env.clone()
        };
        let binding = async {
            describe::parameters(env, statement, &mut ParameterTypes(Vec::new())).await?;
            describe::columns(env, statement).await
        };
        if let Err(error) = binding.await {
            let failure = Failure::at(error, program.name.as_deref().unwrap_or_default(), *line);
            if ["undefined_table", "undefined_column", "undefined_function"]
                .iter()
                .any(|name| sqlstate_of(name).is_ok_and(|code| failure.matches(code)))
            {
                return Err(failure.into());
            }
        }
    }
    Ok(())
}

fn parameter_type(declared: &ValueType) -> ParameterType {
    match declared {
        ValueType::Fixed(data_type) => (*data_type).into(),
        ValueType::Numeric => kalam_sql::unconstrained_decimal(None, None).into(),
        ValueType::Enum(_) => DataType::Text.into(),
        ValueType::Interval => ParameterType::Interval,
        ValueType::Vector => ParameterType::of(DataType::Json, Some(&DeclaredType::Vector)),
        ValueType::Array(element) => match parameter_type(element) {
            ParameterType::Scalar(element) => ParameterType::Array(element),
            other => other,
        },
    }
}

fn fields(env: &StatementEnv<'_>, call: &RoutineCall) -> Result<Vec<Field>, Error> {
    Ok(Rows::new(result_columns(&*find(env, call)?, call), Vec::new()).fields())
}

/// Replaces each call with a NULL or an empty table of its result type.
fn without_calls(
    env: &StatementEnv<'_>,
    program: &Program,
    fragment: &Fragment,
) -> Result<(Statement, Vec<CteResult>), Error> {
    let inputs = Interpreter::new(env, Frame::new(program), &mut Host::new(Writes::Forbidden))
        .inputs(fragment)?;
    let sql = fragment.to_sql(&inputs, |_| "NULL".to_owned());
    let parsed = kalam_sql::parse_with(&sql, &[], program.public)?.pop();
    let query = parsed.ok_or(kalam_sql::Error::Empty)?.statement;
    if let Statement::Call(_) = query {
        return Err(Error::unsupported(
            "a stored function in this part of a query",
        ));
    }
    let tables = fragment.calls().filter(|call| call.site == CallSite::From);
    let tables = tables.map(|call| CteResult::new(&fields(env, call)?, Vec::new()));
    Ok((query, tables.collect::<Result<_, _>>()?))
}

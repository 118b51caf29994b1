//! Finds the parameter types and the result columns of a call without running it, and the statements of a body that cannot run.

use std::borrow::Cow;

use kalam_model::routine::RoutineDef;
use kalam_model::routine::ValueType;
use kalam_model::{DataType, DeclaredType, Field};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::context::statement_context::CteResult;
use kalam_routines::conditions::{Failure, sqlstate_of};
use kalam_routines::fragment::{CallSite, Fragment, FragmentKind, RoutineCall};
use kalam_routines::frame::Frame;
use kalam_routines::program::{Instruction, NEW, OLD, Program};
use kalam_routines::values::{Column, Columns, Datum, Rows};
use kalam_sql::ParameterType;
use kalam_sql::parse::call::{Call, CallForm};
use kalam_sql::statement::{Statement, Write};

use super::calls::body_env;
use super::calls::{find, match_arguments, result_columns};
use super::host::{Host, Writes};
use super::interpreter::Interpreter;
use crate::statements::describe::{self, ParameterTypes};
use crate::statements::dml::Step;

/// The errors for which `validate` rejects a routine. Others can be caused by the NULLs that stand for its variables.
const DEFECTS: [&str; 6] = [
    "undefined_table",
    "undefined_column",
    "undefined_function",
    "invalid_text_representation",
    "not_null_violation",
    "generated_always",
];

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
            let (query, cte_results) = &without_calls(env, Frame::new(program), fragment)?;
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
    let (query, cte_results) = &without_calls(env, Frame::new(program), statement)?;
    describe::columns(
        &StatementEnv {
            cte_results,
            ..env.clone()
        },
        query,
    )
    .await
}

/// Checks the values of a client's write that calls a routine.
pub(crate) async fn check_values(env: &StatementEnv<'_>, call: &Call) -> Result<(), Error> {
    if call.form != CallForm::Write {
        return Ok(());
    }
    let program = &super::compile(env, None, call).await?.program;
    let Some(write) = program.client_statement() else {
        return Ok(());
    };
    describe::check_values(env, &without_calls(env, Frame::new(program), write)?.0)
}

/// Returns the step's INSERT, UPDATE, DELETE or TRUNCATE without its calls of stored functions, or `None` for any other statement.
/// The result shows the statement's form, and must not be run.
pub(crate) fn plain_write<'a>(step: &Step<'a>) -> Result<Option<Cow<'a, Statement>>, Error> {
    let (env, mut write) = (&step.env, Cow::Borrowed(step.statement));
    if let Statement::Call(call) = step.statement
        && call.form == CallForm::Write
    {
        let compiled =
            (step.prepared).call(&env.state.routines, &env.catalog(), &env.namespace, call)?;
        if let Some(fragment) = compiled.program.client_statement() {
            write = Cow::Owned(without_calls(env, Frame::new(&compiled.program), fragment)?.0);
        }
    }
    let is_plain = matches!(
        write.as_write(),
        Some(Write::Insert(_) | Write::Update(_) | Write::Delete(_) | Write::Truncate(_))
    );
    Ok(is_plain.then_some(write))
}

/// Fails if a statement of a routine's body has one of the [`DEFECTS`]. NEW and OLD have the columns of each table whose trigger runs the
/// routine. A statement that reads another record is skipped, because the fields of a record are known only when the body runs.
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
    let mut tables = Vec::new();
    for table in catalog.tables() {
        if table.def.triggers.iter().any(|one| one.function == def.id) {
            tables.push(Some(Column::of_table(&table.def)));
        }
    }
    if tables.is_empty() {
        tables.push(None);
    }
    let (name, mut is_conditional) = (program.name.as_deref().unwrap_or_default(), false);
    for (line, instruction) in &program.instructions {
        let mut failures = Vec::new();
        for columns in &tables {
            let checked =
                check_instruction(env, program, columns.as_ref(), instruction, is_conditional)
                    .await;
            let failure = checked.err().map(|error| Failure::at(error, name, *line));
            failures.extend(failure.filter(is_defect));
        }
        // A condition, such as one on TG_TABLE_NAME, can keep a statement from the tables that it does not fit.
        if (!is_conditional || failures.len() == tables.len())
            && let Some(failure) = failures.pop()
        {
            return Err(failure.into());
        }
        is_conditional |= matches!(
            instruction,
            Instruction::JumpUnless(..) | Instruction::Protect { .. }
        );
    }
    Ok(())
}

fn is_defect(failure: &Failure) -> bool {
    DEFECTS
        .iter()
        .any(|name| sqlstate_of(name).is_ok_and(|code| failure.matches(code)))
}

async fn check_instruction(
    env: &StatementEnv<'_>,
    program: &Program,
    trigger_columns: Option<&Columns>,
    instruction: &Instruction,
    is_conditional: bool,
) -> Result<(), Error> {
    let frame = || Frame {
        trigger_columns,
        ..Frame::new(program)
    };
    if let Instruction::Assign(target, _) = instruction
        && matches!(target.slot, NEW | OLD)
        && target.field.is_some()
        && trigger_columns.is_some()
        && !is_conditional
    {
        frame().assign(target, Datum::NULL)?;
    }
    let (Instruction::Run(fragment, _)
    | Instruction::Assign(_, Some(fragment))
    | Instruction::JumpUnless(fragment, _)
    | Instruction::Return(Some(fragment))) = instruction
    else {
        return Ok(());
    };
    let (statement, cte_results) = &match without_calls(env, frame(), fragment) {
        // A shared function can have a branch for the fields of a table that has no trigger yet.
        Err(_) if is_conditional => return Ok(()),
        bound => bound?,
    };
    let env = &StatementEnv {
        cte_results,
        ..env.clone()
    };
    describe::parameters(env, statement, &mut ParameterTypes(Vec::new())).await?;
    Box::pin(describe::checked_columns(env, statement))
        .await
        .map(drop)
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
    frame: Frame<'_>,
    fragment: &Fragment,
) -> Result<(Statement, Vec<CteResult>), Error> {
    let public = frame.program.public;
    let inputs =
        Interpreter::new(env, frame, &mut Host::new(Writes::Forbidden)).inputs(fragment)?;
    let sql = fragment.to_sql(&inputs, |_| "NULL".to_owned());
    let parsed = kalam_sql::parse_with(&sql, &[], public)?.pop();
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

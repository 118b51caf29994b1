//! Calls a routine: checks the permission, binds the arguments, and runs the body with its own caller and namespace.

use std::sync::Arc;

use kalam_engine::cluster::BoxFuture;
use kalam_link_core::{DataType, Value, quote};
use kalam_model::routine::{ArgumentMode, ReturnType, RoutineKind, ValueType};
use kalam_model::{Caller, RoutineDef};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_routines::cache::Routine;
use kalam_routines::conditions::error;
use kalam_routines::fragment::{
    CallSite, Fragment, FragmentKind, RoutineCall, parameter, typed_operand,
};
use kalam_routines::frame::Frame;
use kalam_routines::program::{FIRST_ARGUMENT, Program, Target};
use kalam_routines::values::{Column, Columns, Datum, Rows, row_bytes};

use super::evaluate::{Output, single_value};
use super::host::Wanted;
use super::host::Writes;
use super::interpreter::Interpreter;

/// The maximum number of nested calls and triggers.
const DEPTH_MAX: u8 = 16;

impl Interpreter<'_, '_> {
    /// Runs a call. A routine that does not return a set has exactly one row.
    pub(super) fn call<'s>(
        &'s mut self,
        call: &'s RoutineCall,
    ) -> BoxFuture<'s, Result<Rows, Error>> {
        Box::pin(async move {
            self.host.pace(self.env).await?;
            let routine = find(self.env, call)?;
            let caller = self.env.caller.in_routine(routine.def.security);
            let env = body_env(self.env, &caller, &routine.program, self.depth)?;
            self.depth += 1;
            let arguments = self.arguments(&env, &routine, call).await;
            self.depth -= 1;
            let (arguments, columns) = (arguments?, result_columns(&routine, call));
            let mut rows = match self.host.writes {
                _ if routine.def.is_strict && has_null_input(&routine.def, &arguments) => {
                    Vec::new()
                }
                Writes::Autocommit(_) => {
                    Box::pin(self.commit_call(&routine.def, arguments))
                        .await?
                        .rows
                }
                _ => self.run_body(&env, &routine.program, arguments).await?,
            };
            if !routine.program.result.is_set {
                rows.resize_with(1, Vec::new);
                rows[0].resize(columns.len(), Value::Null);
            }
            Ok(Rows::new(columns, rows))
        })
    }

    /// Returns the result of a call, and the type of its elements if it is an array.
    pub(super) async fn call_for_datum(
        &mut self,
        call: &RoutineCall,
    ) -> Result<(Datum, Option<DataType>), Error> {
        let mut rows = self.call(call).await?;
        if !find(self.env, call)?.program.result.is_record || rows.count > 1 {
            let element = rows.columns.first().and_then(Column::element);
            return Ok((Datum::Scalar(single_value(rows)?), element));
        }
        let record = rows.rows.pop().map(|row| Datum::Record(rows.columns, row));
        Ok((record.unwrap_or(Datum::NULL), None))
    }

    /// Assigns the result of a procedure to the variables that its CALL has as OUT arguments.
    pub(super) fn assign_outputs(
        &mut self,
        call: &RoutineCall,
        rows: Vec<Vec<Value>>,
    ) -> Result<(), Error> {
        let routine = find(self.env, call)?;
        let (def, columns) = (&routine.def, &routine.program.result.columns);
        if def.kind != RoutineKind::Procedure || !def.has_outputs() {
            return Ok(());
        }
        let given = match_arguments(def, call)?.into_iter().zip(&def.arguments);
        let targets = given
            .filter(|(_, declared)| !declared.mode.is_in())
            .map(|(given, _)| {
                let slot = given.and_then(Fragment::only_variable);
                let slot = slot.filter(|slot| !self.frame.program.variables[*slot].is_constant);
                slot.map(Target::from).ok_or_else(|| {
                    error(
                        "syntax_error",
                        format!("an OUT argument of `{}` must be a variable", def.id),
                    )
                })
            });
        let targets = targets.collect::<Result<Vec<_>, _>>()?;
        self.frame.assign_row(&targets, columns, rows.concat())
    }

    /// Returns the type that a call has inside an expression.
    pub(super) fn value_type_of(&self, call: &RoutineCall) -> Result<DataType, Error> {
        match &find(self.env, call)?.program.result {
            shape if shape.is_set => Err(misplaced(
                call,
                "returns a set",
                "use SELECT * FROM function(…)",
            )),
            shape if shape.is_record => Ok(DataType::Json),
            shape => Ok(shape
                .columns
                .first()
                .and_then(Column::data_type)
                .unwrap_or(DataType::Text)),
        }
    }

    /// Rejects a call inside a statement if running it once, beforehand, is not the same as running it for each row.
    pub(super) fn check_can_run_once(
        &self,
        statement: &Fragment,
        call: &RoutineCall,
    ) -> Result<(), Error> {
        let routine = find(self.env, call)?;
        let access = self
            .env
            .state
            .routines
            .access_of(&self.env.catalog(), &routine);
        let hint = "call it in a statement of its own, or assign its result to a variable";
        if !access.writes.is_empty() {
            return Err(misplaced(call, "writes", hint));
        }
        if statement.has_row_source
            && (access.is_volatile || call.arguments.iter().any(|(_, one)| one.is_volatile))
        {
            return Err(misplaced(call, "can return a new value each time", hint));
        }
        let mut inner = call
            .arguments
            .iter()
            .flat_map(|(_, argument)| argument.calls());
        inner.try_for_each(|inner| self.check_can_run_once(statement, inner))
    }

    /// Evaluates the arguments in the calling frame, and the defaults in the routine's own environment.
    async fn arguments(
        &mut self,
        env: &StatementEnv<'_>,
        routine: &Routine,
        call: &RoutineCall,
    ) -> Result<Vec<Value>, Error> {
        let (program, mut values) = (&routine.program, Vec::new());
        for (index, given) in match_arguments(&routine.def, call)?.into_iter().enumerate() {
            let (declared, column) = (
                &routine.def.arguments[index],
                &program.variables[FIRST_ARGUMENT + index].column,
            );
            let value = match (given, &program.defaults[index]) {
                _ if declared.mode == ArgumentMode::Out => Value::Null,
                (Some(given), _) if given.kind == FragmentKind::Parameter => {
                    self.request_param(given, &declared.value_type)?
                }
                (Some(given), _) => self.datum_for(given, column).await?.into_scalar()?,
                (None, Some(default)) => Interpreter::new(env, Frame::new(program), self.host)
                    .datum_for(default, column)
                    .await?
                    .into_scalar()?,
                (None, None) => return Err(wrong_arguments(&routine.def)),
            };
            values.push(column.convert(value, self.env.time_zone())?);
            self.check_memory(row_bytes(&values))?;
        }
        Ok(values)
    }

    /// Decodes a parameter of the request as the declared type of its argument.
    fn request_param(&self, argument: &Fragment, value_type: &ValueType) -> Result<Value, Error> {
        let index = argument.parameters;
        let json = &self.request_params(argument)?[index - 1];
        let exact = self
            .env
            .meta
            .rounded
            .and_then(|rounded| rounded.written(index - 1));
        let value = match (value_type, exact) {
            (ValueType::Fixed(data_type), _) => kalam_sql::typed_param(json, *data_type),
            (ValueType::Array(_) | ValueType::Vector, _) if json.is_array() => {
                Ok(Value::Json(json.to_string()))
            }
            (
                ValueType::Enum(_) | ValueType::Interval | ValueType::Array(_) | ValueType::Vector,
                _,
            ) => kalam_sql::typed_param(json, DataType::Text),
            (ValueType::Numeric, Some(digits)) => Ok(Value::Text(digits.to_owned())),
            (ValueType::Numeric, None) => kalam_sql::decimal_param(json),
        };
        value.map_err(|error| {
            kalam_sql::Error::Parameter {
                index,
                source: Box::new(error),
            }
            .into()
        })
    }

    async fn run_body(
        &mut self,
        env: &StatementEnv<'_>,
        program: &Program,
        arguments: Vec<Value>,
    ) -> Result<Vec<Vec<Value>>, Error> {
        let mut body = Interpreter::new(env, Frame::new(program), self.host);
        for (slot, value) in body.frame.slots[FIRST_ARGUMENT..].iter_mut().zip(arguments) {
            *slot = Datum::Scalar(value);
        }
        let output = body.run().await;
        // Many short calls can write as much as a long one.
        self.unmeasured_bytes += body.unmeasured_bytes;
        Ok(match output? {
            Output::Value(Datum::Scalar(value)) | Output::Array(value, _) => vec![vec![value]],
            Output::Value(Datum::Record(_, row)) => vec![row],
            Output::Rows(rows) => rows.rows,
        })
    }

    /// Runs a call of a DO block with DDL as a statement of its own, so that the call is atomic.
    async fn commit_call(
        &mut self,
        def: &RoutineDef,
        mut arguments: Vec<Value>,
    ) -> Result<Rows, Error> {
        let mut declared = def.arguments.iter();
        arguments.retain(|_| declared.next().is_some_and(|one| def.takes(one)));
        let operands = arguments
            .iter()
            .zip(1..)
            .map(|(value, number)| typed_operand(format!("${number}"), value.data_type()));
        let name = quote::qualified(def.id.namespace.as_str(), &def.id.name);
        let sql = format!("CALL {name}({})", Vec::from_iter(operands).join(", "));
        let params: Vec<_> = arguments
            .into_iter()
            .map(parameter)
            .collect::<Result<_, _>>()?;
        self.run_text(&sql, &params, Wanted::Count).await
    }
}

/// Returns the environment of a body that is called at `depth`. Its names never resolve in the caller's namespace.
pub(super) fn body_env<'e>(
    outer: &StatementEnv<'e>,
    caller: &'e Caller,
    program: &Program,
    depth: u8,
) -> Result<StatementEnv<'e>, Error> {
    if depth >= DEPTH_MAX {
        let message = format!("calls and triggers are nested more than {DEPTH_MAX} levels deep");
        return Err(error("statement_too_complex", message));
    }
    let mut env = StatementEnv {
        caller,
        namespace: program.namespace.clone(),
        params: &[],
        routine_results: None,
        ..outer.clone()
    };
    (env.routines.depth, env.meta.rounded) = (depth + 1, None);
    Ok(env)
}

/// Returns the routine of a call that the caller may make.
pub(super) fn find(env: &StatementEnv<'_>, call: &RoutineCall) -> Result<Arc<Routine>, Error> {
    let routine = env.state.routines.routine(&env.catalog(), &call.routine)?;
    check_grant(env, &routine.def)?;
    if routine.def.returns == ReturnType::Trigger {
        return Err(Error::unsupported(format!(
            "calling the trigger function `{}`",
            call.routine
        )));
    }
    if routine.def.kind == RoutineKind::Procedure && call.site != CallSite::CallStatement {
        return Err(error(
            "wrong_object_type",
            format!("`{}` is a procedure: use CALL", call.routine),
        ));
    }
    Ok(routine)
}

pub(super) fn check_grant(env: &StatementEnv<'_>, def: &RoutineDef) -> Result<(), Error> {
    if env.routines.is_in_trigger || env.caller.may_call(def) {
        return Ok(());
    }
    Err(Error::PolicyViolation {
        failed_policy: None,
        row: None,
        reason: format!("the role `{}` may not call `{}`", env.caller.role, def.id),
        hint: Some("an administrator can allow it with GRANT EXECUTE"),
    })
}

/// Returns the expression that a call has for each declared argument.
pub(super) fn match_arguments<'c>(
    def: &RoutineDef,
    call: &'c RoutineCall,
) -> Result<Vec<Option<&'c Fragment>>, Error> {
    let mut matched = vec![None; def.arguments.len()];
    for (position, (name, value)) in call.arguments.iter().enumerate() {
        let mut taken = (0..)
            .zip(&def.arguments)
            .filter(|(_, argument)| def.takes(argument));
        let found = match name {
            Some(_) => taken.find(|(_, argument)| argument.name == *name),
            None => taken.nth(position),
        };
        match found.and_then(|(index, _): (usize, _)| matched.get_mut(index)) {
            Some(slot @ None) => *slot = Some(value),
            _ => return Err(wrong_arguments(def)),
        }
    }
    Ok(matched)
}

pub(super) fn result_columns(routine: &Routine, call: &RoutineCall) -> Columns {
    let shape = &routine.program.result;
    let name = call.column_name.as_deref().unwrap_or(&call.routine.name);
    match &*shape.columns {
        [] if call.site != CallSite::CallStatement => Arc::new([Column::new(name, None)]),
        // In FROM, an OUT argument names the column.
        [_] if call.site == CallSite::From && call.column_name.is_none() => {
            Arc::clone(&shape.columns)
        }
        [only] if !shape.is_record && only.name != name => Arc::new([Column {
            name: name.to_owned(),
            ..only.clone()
        }]),
        _ => Arc::clone(&shape.columns),
    }
}

fn has_null_input(def: &RoutineDef, values: &[Value]) -> bool {
    (def.arguments.iter().zip(values))
        .any(|(declared, value)| declared.mode != ArgumentMode::Out && value.is_null())
}

fn wrong_arguments(def: &RoutineDef) -> Error {
    let declared = Vec::from_iter(def.arguments.iter().filter(|one| def.takes(one)).map(
        |argument| match &argument.name {
            Some(name) => format!("{name} {}", argument.value_type),
            None => argument.value_type.to_string(),
        },
    ));
    error(
        "undefined_function",
        format!(
            "the arguments do not match `{}({})`",
            def.id,
            declared.join(", ")
        ),
    )
}

fn misplaced(call: &RoutineCall, property: &str, hint: &str) -> Error {
    Error::Unsupported {
        what: format!(
            "calling `{}`, which {property}, inside a query or a write",
            call.routine
        ),
        hint: Some(hint.to_owned()),
    }
}

//! Builds column definitions for CREATE TABLE and ALTER TABLE.

use crate::statements::routines::column_defaults;
use kalam_engine::Table;
use kalam_link_core::Value;
use kalam_link_core::diagnostics::Severity;
use kalam_model::TableDef;
use kalam_model::{ColumnDef, ColumnId, DataType, SqlVersion, TableKind};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::RowValues;
use kalam_sql::ast;
use kalam_sql::parse::call::possible_routine_name;
use kalam_sql::statement::NewColumn;
use kalam_sql::{CheckCondition, walk};
use std::ops::ControlFlow;

/// Returns the definition of a new column, after validating its default.
pub(crate) fn define(
    env: &StatementEnv<'_>,
    id: ColumnId,
    new: &NewColumn,
) -> Result<ColumnDef, Error> {
    let mut column = ColumnDef {
        id,
        name: new.name.clone(),
        data_type: new.data_type,
        nullable: new.nullable,
        default: None,
        max_chars: new.max_chars,
        declared: new.declared.clone(),
        sql_version: SqlVersion::CURRENT,
        initial: Value::Null,
        comment: None,
    };
    super::enum_types::resolve(env, &mut column.declared)?;
    if let Some(default) = &new.default {
        set_default(env, &mut column, default)?;
    }
    if let Some(expr) = &new.generation {
        column.set_generation(&kalam_sql::generation_text(expr));
    }
    Ok(column)
}

/// Fails if a table of this type cannot have the column.
pub(super) fn check_table_type(kind: TableKind, new: &NewColumn) -> Result<(), Error> {
    if kind == TableKind::Stream && new.data_type == DataType::File {
        return Err(Error::Unsupported {
            what: "a FILE column in a STREAM table".to_owned(),
            hint: Some(
                "store the file in a USER or SHARED table, and send the key of its row".to_owned(),
            ),
        });
    }
    Ok(())
}

/// Sets a column's default, and validates it by evaluating it once.
pub(crate) fn set_default(
    env: &StatementEnv<'_>,
    column: &mut ColumnDef,
    default: &ast::Expr,
) -> Result<(), Error> {
    let mut default = default.clone();
    let _ = walk::expressions_mut(&mut default, |expr| {
        // The stored name must not depend on the namespace of a later request.
        if let ast::Expr::Function(call) = expr
            && let Some(name) = possible_routine_name(&call.name)
        {
            let id = table_lookup::table_id(&env.namespace, &name);
            if let Some(id) = id.filter(|id| env.catalog().routine(id).is_some()) {
                call.name = kalam_routines::policy_expansion::object_name(&id);
            } else if kalam_sql::functions::is_built_in(&name.name) {
                call.name = ast::Ident::new(name.name).into();
            }
        }
        ControlFlow::<()>::Continue(())
    });
    let default = &default;
    column.default = Some(kalam_sql::canonical(default));
    column.sql_version = SqlVersion::CURRENT;
    if column.is_serial() && column.serial_max().is_none() {
        let reason = "a serial column must be SMALLINT, INT or BIGINT";
        return Err(Error::definition(&column.name, reason));
    }
    let is_null = matches!(default, ast::Expr::Value(literal) if literal.value == ast::Value::Null);
    if column.data_type == DataType::File && !is_null {
        return Err(Error::definition(
            &column.name,
            "a FILE column cannot have a default, because each file belongs to one row",
        ));
    }
    if let Some(instant) = local_constant(env, column, default)? {
        column.default = Some(instant);
    }
    if let Err(error) = default_value(env, column) {
        column.default = Some(with_assignment_cast(env, column, default).ok_or(error)?);
        default_value(env, column)?;
    }
    kalam_sql::compile_default(column)?;
    Ok(())
}

/// Checks the generated columns of `new` and its defaults that call routines, unless they are the same as in `old`. Also
/// rewrites the expressions for renamed columns.
pub(super) fn check_expressions(
    env: &StatementEnv<'_>,
    old: Option<&Table>,
    new: &mut TableDef,
) -> Result<(), Error> {
    // A generated column that no longer compiles can be dropped. The check of `new` rejects every other change.
    for (position, expr) in old.and_then(|old| old.generated().ok()).unwrap_or_default() {
        let (Some(old), Some(at)) = (
            old,
            old.and_then(|old| new.position_of(old.def.columns[*position].id)),
        ) else {
            continue;
        };
        let column = &old.def.columns[*position];
        let mut sources = expr
            .root
            .positions()
            .into_iter()
            .map(|source| &old.def.columns[source]);
        if let Some(source) = sources.find(|source| {
            new.column(source.id)
                .is_none_or(|own| own.column_type() != source.column_type())
        }) {
            return Err(Error::definition(
                &source.name,
                format!("the generated column '{}' reads it", column.name),
            ));
        }
        if new.columns[at].default != column.default {
            return Err(Error::definition(
                &column.name,
                "a generated column has no default",
            ));
        }
        let sql =
            CheckCondition::follow_renames(column.generation().unwrap_or_default(), &old.def, new)?;
        new.columns[at].set_generation(&sql);
    }
    for (position, _) in kalam_sql::compile_generated(new)? {
        if new.owner_position() == Some(position)
            || new.columns[position].data_type == DataType::File
        {
            return Err(Error::definition(
                &new.columns[position].name,
                "an owner column or a FILE column cannot be generated",
            ));
        }
        let column = &new.columns[position];
        if let Some(sql) = column.generation()
            && old.is_none_or(|old| old.def.column(column.id).is_none())
        {
            kalam_sql::zone_dependence::check(sql, new, column.data_type, env.time_zone())?;
        }
    }
    let is_new = |column: &&ColumnDef| {
        old.and_then(|old| old.def.column(column.id))
            .is_none_or(|old| old.default != column.default)
    };
    for column in new
        .columns
        .iter()
        .filter(is_new)
        .filter(|column| !kalam_sql::default_calls(column).is_empty())
    {
        column_defaults::check(env, new, column)?;
    }
    Ok(())
}

/// Returns a constant default of a DATETIME with the offset that it has in the session's time zone, which later writers lack.
fn local_constant(
    env: &StatementEnv<'_>,
    column: &ColumnDef,
    default: &ast::Expr,
) -> Result<Option<String>, Error> {
    let zone = env.time_zone();
    if zone == kalam_sql::Zone::UTC
        || column.data_type != DataType::DateTime
        || kalam_sql::walk::any_expression(default, |part| matches!(part, ast::Expr::Function(_)))
    {
        return Ok(None);
    }
    let compiled = zone.scope(|| kalam_sql::compile(default, &kalam_sql::ColumnScope::None))?;
    let Value::DateTime(utc) = compiled.assign(&RowValues::NONE, &env.eval(), column)? else {
        return Ok(None);
    };
    Ok(Some(format!("'{}+00'", kalam_sql::timestamp_in_text(utc)?)))
}

/// Returns a default with the cast that INSERT would apply to it. The cast is written out, because a stored default is
/// evaluated without one.
fn with_assignment_cast(
    env: &StatementEnv<'_>,
    column: &ColumnDef,
    default: &ast::Expr,
) -> Option<String> {
    let compiled = kalam_sql::compile_default(column).ok()??;
    let target = match compiled.write(&RowValues::NONE, &env.eval(), column).ok()? {
        Value::Boolean(flag) if matches!(default, ast::Expr::Value(_)) => {
            return Some(flag.to_string());
        }
        Value::Text(_) => "TEXT",
        Value::Bytes(_) => "BYTEA",
        Value::Date(_) => "DATE",
        Value::Time(_) => "TIME",
        _ => return None,
    };
    Some(format!(
        "CAST({} AS {target})",
        kalam_sql::canonical(default)
    ))
}

/// Adds a notice to the result of a statement that has created an IDENTITY column with snowflake ids.
pub(super) fn add_identity_notice(result: &mut StatementResult, columns: &[NewColumn]) {
    if let Some(column) = columns.iter().find(|column| column.is_snowflake_identity) {
        let notice = format!(
            "column '{}' generates ids above 2^53, which a JavaScript number rounds: read them as strings or BigInt, or use BIGSERIAL to count from 1",
            column.name
        );
        result.notify(Severity::Notice, notice);
    }
}

/// Evaluates the column's default now. Returns NULL unless the default is a row expression.
pub(crate) fn default_value(env: &StatementEnv<'_>, column: &ColumnDef) -> Result<Value, Error> {
    let invalid = |error: kalam_sql::Error| match error {
        kalam_sql::Error::NeedsPlanner(what) => Error::Unsupported {
            hint: kalam_sql::local_time_hint(&what).map(str::to_owned),
            what: format!("`{what}` in a default"),
        },
        other => Error::definition(&column.name, format!("invalid default: {other}")),
    };
    match env
        .time_zone()
        .scope(|| kalam_sql::compile_default(column))
        .map_err(invalid)?
    {
        // The default is meant for users whose names are UUIDs, which the administrator's need not be.
        Some(default) if default.reads_user() && column.data_type == DataType::Uuid => {
            Ok(Value::Null)
        }
        Some(default) => default
            .assign(&RowValues::NONE, &env.eval(), column)
            .map_err(invalid),
        None => Ok(Value::Null),
    }
}

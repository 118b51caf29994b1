//! The `has_*_privilege` functions, which map KalamDB's permissions to PostgreSQL's privileges.

use kalam_model::{Action, TableKind};

use super::{Call, Definition};
use crate::catalog::relations::{DATABASE, DATABASE_OID, RelationKind};
use crate::catalog::value::Value;
use crate::catalog::{Result, cast, invalid_argument};
use crate::protocol::error::sqlstate;
use crate::protocol::{Error, Type};

pub(super) const FUNCTIONS: &[Definition] = &[
    (
        "has_table_privilege has_any_column_privilege(regclass, text) bool",
        on_table,
    ),
    (
        "has_table_privilege has_any_column_privilege(name, regclass, text) bool",
        on_table,
    ),
    ("has_schema_privilege(text, text, text?) bool", on_schema),
    ("has_schema_privilege(oid, text) bool", on_schema),
    ("has_schema_privilege(name, oid, text) bool", on_schema),
    (
        "has_database_privilege(text, text, text?) bool",
        on_database,
    ),
    ("has_database_privilege(oid, text) bool", on_database),
];

fn on_table(call: &mut Call<'_, '_>) -> Result<Value> {
    let Some(relation) = call.run.catalog().relations.get(&object(call)?.int()) else {
        return Ok(Value::Null);
    };
    let caller = &call.run.schema.caller;
    let writable = match relation.kind {
        RelationKind::Table(table) if caller.may_write(&table.def).is_ok() => Some(&table.def),
        _ => None,
    };
    let updatable = writable.filter(|table| table.kind != TableKind::Stream);
    let may_update = updatable.is_some_and(|table| {
        let mut columns = table
            .columns
            .iter()
            .map(|column| caller.may_update(table, column.id));
        if call.name == "has_table_privilege" {
            columns.all(|may| may)
        } else {
            columns.any(|may| may)
        }
    });
    let may_delete = writable.is_some_and(|table| {
        !caller.deletes_only_own_rows(table) || table.options.owner_column.is_some()
    });
    let may_alter = writable.is_some() && caller.may(Action::ChangeTable);
    has_any(
        call,
        &[
            ("SELECT", true),
            ("INSERT", writable.is_some()),
            ("UPDATE", may_update),
            ("DELETE", may_delete),
            ("TRUNCATE", may_alter),
            ("REFERENCES", may_alter),
            ("TRIGGER", false),
        ],
    )
}

fn on_schema(call: &mut Call<'_, '_>) -> Result<Value> {
    let catalog = call.run.catalog();
    let may_create = call
        .run
        .schema
        .caller
        .may(Action::CreateTable(TableKind::User));
    match object(call)? {
        Value::Text(name) if catalog.namespace_oid(name).is_none() => {
            Err(cast::missing_object(name, &Type::REGNAMESPACE))
        }
        Value::Int(oid) if !catalog.namespaces.contains_key(oid) => Ok(Value::Null),
        _ => has_any(call, &[("USAGE", true), ("CREATE", may_create)]),
    }
}

fn on_database(call: &mut Call<'_, '_>) -> Result<Value> {
    if ![DATABASE.into(), DATABASE_OID.into()].contains(object(call)?) {
        return Ok(Value::Null);
    }
    let may_create = call.run.schema.caller.may(Action::Administer);
    has_any(
        call,
        &[
            ("CONNECT", true),
            ("CREATE", may_create),
            ("TEMP", false),
            ("TEMPORARY", false),
        ],
    )
}

/// Returns the argument that identifies the object. A role before it must be the caller, which is the only visible role.
fn object<'c>(call: &Call<'c, '_>) -> Result<&'c Value> {
    match call.arguments {
        [role, _, _] if role.text() != call.run.schema.caller.user.as_str() => {
            let message = format!("role \"{}\" does not exist", role.text());
            Err(Error::new(sqlstate::UNDEFINED_OBJECT, message))
        }
        arguments => Ok(&arguments[arguments.len() - 2]),
    }
}

/// Returns whether the caller holds one of the comma-separated privileges in the last argument.
fn has_any(call: &Call<'_, '_>, privileges: &[(&str, bool)]) -> Result<Value> {
    let mut result = false;
    for wanted in call[call.arguments.len() - 1].text().split(',') {
        let found = privileges
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(wanted.trim()));
        let (_, is_held) = found.ok_or_else(|| {
            invalid_argument(format!("unrecognized privilege type: \"{wanted}\""))
        })?;
        result |= is_held;
    }
    Ok(result.into())
}

//! Functions that look up and describe catalog objects. An unknown oid results in NULL.

use kalam_link_core::quote;

use super::{Call, Definition, null};
use crate::catalog::relations::definitions::Style;
use crate::catalog::relations::{OWNER_OID, Relation, RelationKind, role_oid, routines};
use crate::catalog::value::Value;
use crate::catalog::{Result, cast, invalid_argument};
use crate::protocol::error::sqlstate;
use crate::protocol::{Error, Type};

pub(super) const FUNCTIONS: &[Definition] = &[
    ("to_regclass(text) regclass", |call| {
        find(call, &Type::REGCLASS)
    }),
    ("to_regtype(text) regtype", |call| {
        find(call, &Type::REGTYPE)
    }),
    ("to_regnamespace(text) regnamespace", |call| {
        find(call, &Type::REGNAMESPACE)
    }),
    ("format_type(oid, int4) text nullable", |call| {
        let modifier = if call[1].is_null() { -1 } else { call[1].int() };
        let name = call.run.catalog().format_type(call[0].int(), modifier);
        let missing = if call[0].int() == 0 { "-" } else { "???" };
        Ok((!call[0].is_null())
            .then(|| name.as_deref().unwrap_or(missing))
            .into())
    }),
    ("pg_table_is_visible(oid) bool", |call| {
        Ok(relation(call)
            .map(|one| call.run.catalog().is_in_search_path(one))
            .into())
    }),
    ("pg_type_is_visible(oid) bool", |call| {
        Ok(call.run.catalog().is_type_visible(call[0].int()).into())
    }),
    (
        "pg_collation_is_visible pg_opclass_is_visible(oid) bool",
        |_| Ok(true.into()),
    ),
    // Expressions are stored as SQL text.
    ("pg_get_expr(pg_node_tree, oid, bool?) text", |call| {
        Ok(call[0].clone())
    }),
    ("pg_get_indexdef(oid, int4?, bool?) text", index_definition),
    ("pg_get_constraintdef(oid, bool?) text", |call| {
        Ok(call
            .run
            .catalog()
            .constraint_definition(call[0].int(), style(&call[1]))
            .into())
    }),
    ("pg_get_viewdef(regclass, bool?) text", |call| {
        Ok(match relation(call).map(|one| &one.kind) {
            Some(RelationKind::View(view)) => format!(" {};", view.def.shown_query()).into(),
            _ => Value::Null,
        })
    }),
    ("pg_get_serial_sequence(text, text) text", serial_sequence),
    ("setval(text, int8, bool?) int8 effect", set_sequence),
    ("setval(regclass, int8, bool?) int8 effect", set_sequence),
    ("pg_get_functiondef(oid) text", |call| {
        Ok(call.run.catalog().routine_definition(call[0].int()).into())
    }),
    ("pg_get_userbyid(oid) name", role_name),
    ("obj_description(oid, name?) text", description),
    ("col_description(oid, int4) text", |call| {
        Ok(relation(call)
            .and_then(|one| one.comment(call[1].int()))
            .into())
    }),
    ("pg_encoding_to_char(int4) name", |call| {
        const UTF8: i64 = 6;
        Ok(if call[0].int() == UTF8 { "UTF8" } else { "" }.into())
    }),
    (
        "pg_get_keywords() record setof word:text catcode:char",
        |_| {
            Ok(Value::array(
                quote::POSTGRES_KEYWORDS
                    .iter()
                    .map(|(word, code)| Value::array([*word, *code])),
            ))
        },
    ),
    ("pg_relation_is_publishable(regclass) bool", |call| {
        Ok(relation(call).map(|_| false).into())
    }),
    ("pg_partition_ancestors(regclass) regclass setof", null),
    ("pg_function_is_visible(oid) bool", |call| {
        let catalog = call.run.catalog();
        let routine = catalog.routines.get(&call[0].int());
        Ok(routine
            .map(|def| catalog.is_in_current_namespace(&def.id))
            .into())
    }),
    (
        "pg_get_function_arguments pg_get_function_identity_arguments(oid) text",
        function_arguments,
    ),
    ("pg_get_function_result(oid) text", |call| {
        Ok(call.run.catalog().result_definition(call[0].int()).into())
    }),
    ("pg_get_triggerdef(oid, bool?) text", |call| {
        Ok(call
            .run
            .catalog()
            .trigger_definition(call[0].int(), style(&call[1]))
            .into())
    }),
    ("shobj_description(oid, name) text", null),
    ("pg_get_ruledef(oid, bool?) text", null),
    ("pg_get_function_sqlbody(oid) text", null),
    (
        "pg_get_statisticsobjdef_columns pg_get_partkeydef(oid) text",
        null,
    ),
    // A size would include the rows of other users.
    (
        "pg_table_size pg_indexes_size pg_relation_size pg_total_relation_size(regclass) int8",
        null,
    ),
    ("pg_database_size(name) int8", null),
    ("pg_size_pretty(int8) text", size_pretty),
];

fn find(call: &Call<'_, '_>, pg_type: &Type) -> Result<Value> {
    Ok(cast::find_object(call.run, call[0].text(), pg_type).into())
}

fn relation<'c, 'a>(call: &'c Call<'_, 'a>) -> Option<&'c Relation<'a>> {
    call.run.catalog().relations.get(&call[0].int())
}

fn style(is_pretty: &Value) -> Style {
    if is_pretty.is_true() {
        Style::Pretty
    } else {
        Style::Plain
    }
}

fn index_definition(call: &mut Call<'_, '_>) -> Result<Value> {
    let Some(
        relation @ Relation {
            kind: RelationKind::Index(index),
            ..
        },
    ) = relation(call)
    else {
        return Ok(Value::Null);
    };
    Ok(Value::from(match call[1].int() {
        0 => call
            .run
            .catalog()
            .index_definition(relation, index, style(&call[2])),
        number => relation
            .attribute(number)
            .map(|one| {
                index
                    .expression(number)
                    .unwrap_or_else(|| quote::postgres_identifier(one.name))
            })
            .unwrap_or_default(),
    }))
}

fn function_arguments(call: &mut Call<'_, '_>) -> Result<Value> {
    let Some(def) = call.run.catalog().routines.get(&call[0].int()) else {
        return Ok(Value::Null);
    };
    let arguments = routines::arguments(def).map(|(text, default)| match default {
        Some(sql) if call.name == "pg_get_function_arguments" => format!("{text} DEFAULT {sql}"),
        _ => text,
    });
    Ok(Vec::from_iter(arguments).join(", ").into())
}

fn serial_sequence(call: &mut Call<'_, '_>) -> Result<Value> {
    let (table, column, catalog) = (call[0].text(), call[1].text(), call.run.catalog());
    let oid = cast::find_object(call.run, table, &Type::REGCLASS);
    let relation =
        &catalog.relations[&oid.ok_or_else(|| cast::missing_object(table, &Type::REGCLASS))?];
    let Some(attribute) = relation.attributes.iter().find(|one| one.name == column) else {
        let message = format!("column \"{column}\" of relation \"{table}\" does not exist");
        return Err(Error::new(sqlstate::UNDEFINED_COLUMN, message));
    };
    Ok(attribute
        .sequence
        .map(|oid| catalog.relations[&oid].qualified_name())
        .into())
}

/// Implements `setval` as a RESTART, which has the permission check and the audit record.
fn set_sequence(call: &mut Call<'_, '_>) -> Result<Value> {
    let (name, relations) = (call.output(0), &call.run.catalog().relations);
    let found = cast::find_object(call.run, &name, &Type::REGCLASS).map(|oid| &relations[&oid]);
    let Some(
        sequence @ Relation {
            kind: RelationKind::Sequence(table, column),
            ..
        },
    ) = found
    else {
        let hint = "a sequence exists only while a column owns it and has it as its default";
        return Err(cast::missing_object(&name, &Type::REGCLASS).with_hint(hint));
    };
    if relations
        .values()
        .filter(|one| one.has_name_of(sequence))
        .count()
        > 1
    {
        let hint = "use ALTER TABLE … ALTER COLUMN … RESTART WITH n";
        return Err(
            invalid_argument(format!("the sequence name \"{name}\" is ambiguous")).with_hint(hint),
        );
    }
    let next = call[1].int().unsigned_abs() + u64::from(call[2] != Value::Bool(false));
    if call[1].int() < 1 || Some(next) > column.serial_max() {
        let message = format!(
            "setval: value {} is out of bounds for sequence \"{name}\"",
            call[1].int()
        );
        return Err(Error::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    let (table, column) = (table.id.to_sql(), quote::identifier(&column.name));
    call.run.session.run_after_query(format!(
        "ALTER TABLE {table} ALTER COLUMN {column} RESTART WITH {next}"
    ))?;
    Ok(call[1].clone())
}

fn role_name(call: &mut Call<'_, '_>) -> Result<Value> {
    let caller = &call.run.schema.caller;
    Ok(match call[0].int() {
        oid if oid == role_oid(caller) => caller.user.as_str().into(),
        OWNER_OID => "dba".into(),
        oid => format!("unknown (OID={oid})").into(),
    })
}

fn description(call: &mut Call<'_, '_>) -> Result<Value> {
    let namespace = call.run.catalog().namespaces.get(&call[0].int());
    Ok(match (call[1].text(), relation(call), namespace) {
        ("" | "pg_class", Some(relation), _) => relation.comment(0).into(),
        ("" | "pg_namespace", _, Some(namespace)) => namespace.comment.into(),
        _ => Value::Null,
    })
}

fn size_pretty(call: &mut Call<'_, '_>) -> Result<Value> {
    let (mut size, mut unit) = (call[0].int() as f64, "bytes");
    for larger in ["kB", "MB", "GB", "TB", "PB"] {
        if size.round().abs() >= 10.0 * 1024.0 {
            (size, unit) = (size / 1024.0, larger);
        }
    }
    Ok(format!("{} {unit}", size.round()).into())
}

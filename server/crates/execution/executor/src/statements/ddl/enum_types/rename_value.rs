//! ALTER TYPE … RENAME VALUE. Rows store the text of a label, so every table with a column of the type is rewritten.

use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_link_core::quote;
use kalam_model::{ConstraintRule, DeclaredType, EnumType, IndexDef, TableDef, TableId, Value};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::ast::{self, Expr};
use kalam_sql::functions::enums::find_label;
use kalam_sql::statement::TableRef;
use kalam_sql::{ColumnScope, walk};

use super::rename::user_of_condition;
use super::{casts_to, find, has_column_of, has_type, store, used_by};
use crate::statements::ddl::alter_table::next_version;
use crate::statements::ddl::definition_change::{self, ChangeBuilder};
use crate::statements::ddl::rewrite::{self, Conversions};
use crate::statements::ddl::views::dependents;

pub(super) async fn run(
    env: &StatementEnv<'_>,
    name: &TableRef,
    (from, to): (&str, &str),
) -> Result<(), Error> {
    let id = definition_change::run(env, |builder| {
        let old = find(env, &builder.catalog, name)?;
        rename_in_definitions(builder, &old, (from, to)).map(|()| old.id.clone())
    })
    .await?;
    let mut names = Vec::new();
    for table in env.state.engine.catalog().tables() {
        names.extend(has_column_of(&table.def, &id).then(|| table.def.id.clone()));
    }
    for name in names {
        // The rewrite of a parent gives its children a new version.
        let table = env.state.engine.catalog().table(&name).cloned();
        rename_in_rows(env, &table.ok_or(Error::Conflict)?, &id, (from, to)).await?;
    }
    Ok(())
}

/// Renames the label in the type, and in the defaults of its columns.
fn rename_in_definitions(
    builder: &mut ChangeBuilder<'_>,
    old: &EnumType,
    (from, to): (&str, &str),
) -> Result<(), Error> {
    let (catalog, mut new) = (Arc::clone(&builder.catalog), old.clone());
    let position = find_label(old, from)?;
    if old.labels.iter().any(|label| label == to) {
        return Err(Error::already_exists("enum label", to));
    }
    to.clone_into(&mut new.labels[position]);
    store(builder, &old.id, new)?;
    for table in &mut builder.change.tables {
        for column in &mut table.columns {
            if has_type(column, &old.id) && column.generation().is_none() {
                column.default = (column.default.as_deref())
                    .map(|sql| with_new_label(sql, (from, to)))
                    .transpose()?;
            }
        }
    }
    match user_of_label(&catalog, &builder.change.tables, &old.id, from) {
        Some(user) => Err(used_by(&old.id, &format!("{user} with the label '{from}'"))),
        None => Ok(()),
    }
}

/// Describes an object that has the label as a string. Only a default shows without doubt that the string has the type.
fn user_of_label(
    catalog: &Catalog,
    tables: &[TableDef],
    id: &TableId,
    label: &str,
) -> Option<String> {
    let is_label = |expr: &Expr| has_label(expr, label);
    let uses = |sql: &str| {
        kalam_sql::parse_expr(sql).is_ok_and(|root| walk::any_expression(&root, is_label))
    };
    for table in tables {
        let name = &table.id;
        for column in &table.columns {
            let default = column.default.as_deref().filter(|_| has_type(column, id));
            if column.generation().or(default).is_some_and(uses) {
                return Some(format!("column '{}' of `{name}`", column.name));
            }
        }
        for constraint in &table.constraints {
            if matches!(&constraint.rule, ConstraintRule::Check { sql, .. } if uses(sql)) {
                return Some(format!("constraint '{}' on `{name}`", constraint.name));
            }
        }
        for trigger in &table.triggers {
            if trigger.condition.as_deref().is_some_and(uses) {
                return Some(format!("trigger '{}' on `{name}`", trigger.name));
            }
        }
    }
    let is_changed = |name: &TableId| tables.iter().any(|table| table.id == *name);
    let view = catalog.views().find(|view| {
        (casts_to(view, id) || dependents::uses(catalog, view, &is_changed))
            && kalam_sql::parse_query(&view.query)
                .is_ok_and(|query| walk::any_expression(&*query, is_label))
    });
    view.map(|view| format!("`{}`", view.id))
        .or_else(|| user_of_condition(catalog, id, &uses))
}

/// Returns whether an expression is the label as a string, or the text of an array that may contain it.
fn has_label(expr: &Expr, label: &str) -> bool {
    let Expr::Value(literal) = expr else {
        return false;
    };
    (literal.value.clone().into_string())
        .is_some_and(|text| text == label || text.starts_with('{') && text.contains(label))
}

fn with_new_label(sql: &str, (from, to): (&str, &str)) -> Result<String, Error> {
    let mut root = kalam_sql::parse_expr(sql)?;
    let _ = walk::expressions_mut(&mut root, |expr| {
        if let Expr::Value(literal) = expr
            && let ast::Value::SingleQuotedString(text) = &mut literal.value
            && text == from
        {
            to.clone_into(text);
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(kalam_sql::canonical(&root))
}

async fn rename_in_rows(
    env: &StatementEnv<'_>,
    table: &Arc<Table>,
    id: &TableId,
    (from, to): (&str, &str),
) -> Result<(), Error> {
    let (mut new, mut conversions) = (next_version(env, table), Conversions::new());
    let (from, to) = (quote::literal(from), quote::literal(to));
    for (at, column) in table.def.columns.iter().enumerate() {
        if !has_type(column, id) || column.generation().is_some() {
            continue;
        }
        let name = quote::identifier(&column.name);
        let sql = match column.declared {
            Some(DeclaredType::Array(_)) => format!("array_replace({name}::TEXT[], {from}, {to})"),
            _ => format!("CASE WHEN {name}::TEXT = {from} THEN {to} ELSE {name}::TEXT END"),
        };
        let scope = ColumnScope::Table {
            table: &table.def,
            alias: None,
        };
        let (value, target) = (kalam_sql::parse_expr(&sql)?, column.column_type());
        conversions.insert(
            column.id,
            kalam_sql::compile_conversion(&value, &scope, &target)?,
        );
        new.columns[at].initial = Value::Null;
        // RESTORE USER must not bring back the former label.
        *new.rewrite_history_mut()
            .conversions
            .entry(column.id)
            .or_default() += 1;
    }
    let indexes = Vec::from_iter(table.indexes.iter().map(|index| IndexDef::clone(index)));
    let description = (
        "renaming an enum label",
        "use ADD VALUE, and write the new label instead",
    );
    rewrite::run(env, table, (new, indexes), &conversions, description).await?;
    Ok(())
}

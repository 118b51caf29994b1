//! ALTER TYPE … RENAME TO. One command renames the type, its copies in columns, and the casts in their tables' expressions.

use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_model::{ConstraintRule, EnumType, TableDef, TableId};
use kalam_query_runtime::Error;
use kalam_sql::ast::{ArrayElemTypeDef, DataType, Expr, Ident, ObjectNamePart};
use kalam_sql::walk;

use super::{check_name_is_free, has_column_of, is_cast_to, routines_and_views, store, used_by};
use crate::statements::ddl::definition_change::ChangeBuilder;

pub(super) fn run(builder: &mut ChangeBuilder<'_>, old: &EnumType, to: &str) -> Result<(), Error> {
    let catalog = Arc::clone(&builder.catalog);
    let id = TableId::new(old.id.namespace.clone(), to)?;
    check_name_is_free(&catalog, &id)?;
    if let Some(user) = user_of_name(&catalog, &old.id) {
        return Err(used_by(&old.id, &user));
    }
    for table in catalog.tables() {
        if has_column_of(&table.def, &old.id) {
            rename_casts(builder.table(table), &old.id, to);
        }
    }
    builder.set_enum(old.id.clone(), None);
    let labels = old.labels.clone();
    store(builder, &old.id, EnumType { id, labels })
}

/// Describes an object that names the type, and that this command cannot change.
fn user_of_name(catalog: &Catalog, id: &TableId) -> Option<String> {
    if let Some(user) = routines_and_views(catalog, id).next() {
        return Some(format!("`{user}`"));
    }
    user_of_condition(catalog, id, &|sql| {
        with_new_name(sql, id, &id.name).is_some()
    })
}

/// Describes a policy, an index or a topic that can read a column of the type, if `uses` accepts one of its expressions.
pub(super) fn user_of_condition(
    catalog: &Catalog,
    id: &TableId,
    uses: &dyn Fn(&str) -> bool,
) -> Option<String> {
    let has_column = |number| {
        let table = catalog.table_by_number(number);
        table.is_some_and(|table| has_column_of(&table.def, id))
    };
    for table in catalog.tables() {
        let (number, name) = (table.def.number, &table.def.id);
        for policy in table.def.each_policy() {
            if (has_column(number) || policy.member_queries().any(|query| has_column(query.table)))
                && (policy.conditions())
                    .any(|one| uses(&one.sql) || one.root.any_filter(&|own| uses(&own.sql)))
            {
                return Some(format!("policy '{}' on `{name}`", policy.name));
            }
        }
        if !has_column(number) {
            continue;
        }
        for index in &table.indexes {
            let mut expressions = index.declared.iter().flat_map(|own| {
                let keys = own.keys.iter().filter_map(|key| key.expression.as_deref());
                keys.chain(own.predicate.as_deref())
            });
            if expressions.any(uses) {
                return Some(format!("index '{}' on `{name}`", index.name));
            }
        }
        for topic in catalog.topics().of_table(number) {
            let sources = topic.sources.iter().filter(|one| one.table == number);
            if (sources.filter_map(|one| one.condition.as_deref())).any(uses) {
                return Some(format!("topic `{}`", topic.id));
            }
        }
    }
    None
}

/// Renames the type in defaults, generated columns, CHECK constraints and the conditions of triggers.
fn rename_casts(table: &mut TableDef, id: &TableId, to: &str) {
    let mut expressions = Vec::new();
    for column in &mut table.columns {
        if let Some(sql) = column.generation() {
            if let Some(sql) = with_new_name(sql, id, to) {
                column.set_generation(&sql);
            }
        } else if column.enum_type().is_none_or(|own| own.id == *id) {
            // The type of another column can have the same name in another namespace.
            expressions.extend(column.default.as_mut());
        }
    }
    for constraint in &mut table.constraints {
        if let ConstraintRule::Check { sql, .. } = &mut constraint.rule {
            expressions.push(sql);
        }
    }
    expressions.extend((table.triggers.iter_mut()).filter_map(|one| one.condition.as_mut()));
    for sql in expressions {
        if let Some(new) = with_new_name(sql, id, to) {
            *sql = new;
        }
    }
}

/// Returns an expression with the name `to` in its casts to the type, or `None` if it has no such cast.
fn with_new_name(sql: &str, id: &TableId, to: &str) -> Option<String> {
    let (mut root, mut is_changed) = (kalam_sql::parse_expr(sql).ok()?, false);
    let _ = walk::expressions_mut(&mut root, |expr| {
        if is_cast_to(expr, id, &id.namespace)
            && let Expr::Cast { data_type, .. } = expr
        {
            rename_type(data_type, to);
            is_changed = true;
        }
        ControlFlow::<()>::Continue(())
    });
    is_changed.then(|| kalam_sql::canonical(&root))
}

fn rename_type(written: &mut DataType, to: &str) {
    match written {
        DataType::Array(
            ArrayElemTypeDef::SquareBracket(element, _) | ArrayElemTypeDef::Qualified(element, _),
        ) => rename_type(element, to),
        DataType::Custom(name, _) => {
            name.0.pop();
            (name.0).push(ObjectNamePart::Identifier(Ident::with_quote('"', to)));
        }
        _ => {}
    }
}

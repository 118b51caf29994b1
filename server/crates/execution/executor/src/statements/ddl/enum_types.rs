//! CREATE TYPE, ALTER TYPE and DROP TYPE. A new label reaches the type and all of its columns in one command.

mod rename;
mod rename_value;

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_model::routine::ValueType;
use kalam_model::{
    Action, ColumnDef, DeclaredType, EnumType, Namespace, TableDef, TableId, TableKind, ViewDef,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_routines::conditions::error;
use kalam_sql::enum_names::{qualify, written_name};
use kalam_sql::functions::enums::find_label;
use kalam_sql::parse::enum_type::{LabelPlace, TypeStatement};
use kalam_sql::statement::{IfExists, TableRef};
use kalam_sql::{ast, element_type, walk};

use super::definition_change::{self, ChangeBuilder};
use super::routines::full_name;

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &TypeStatement,
) -> Result<StatementResult, Error> {
    let (action, permission, names) = match statement {
        TypeStatement::Create { name, .. } => (
            "CREATE_TYPE",
            Action::CreateTable(TableKind::User),
            std::slice::from_ref(name),
        ),
        TypeStatement::AddValue { name, .. }
        | TypeStatement::Rename { name, .. }
        | TypeStatement::RenameValue { name, .. } => (
            "ALTER_TYPE",
            Action::ChangeTable,
            std::slice::from_ref(name),
        ),
        TypeStatement::Drop { names, .. } => ("DROP_TYPE", Action::ChangeTable, &names[..]),
    };
    if !env.caller.may(permission) {
        return Err(Error::permission_denied("manage types"));
    }
    let target = Vec::from_iter(names.iter().map(|name| full_name(env, name))).join(", ");
    if let TypeStatement::RenameValue { name, from, to } = statement {
        let renaming = rename_value::run(env, name, (from.as_str(), to.as_str()));
        env.audited(action, &target, renaming).await?;
        return Ok(env.message(format!("Type '{target}' altered successfully")));
    }
    let change = definition_change::run(env, |builder| match statement {
        TypeStatement::Create { name, labels } => create(env, builder, name, labels),
        TypeStatement::AddValue {
            name,
            label,
            place,
            if_exists,
        } => {
            let old = find(env, &builder.catalog, name)?;
            if *if_exists == IfExists::Ignore && old.labels.contains(label) {
                return Ok("already has the label");
            }
            add_value(builder, EnumType::clone(&old), label, place)
        }
        TypeStatement::Rename { name, to } => {
            let old = find(env, &builder.catalog, name)?;
            rename::run(builder, &old, to).map(|()| "renamed successfully")
        }
        TypeStatement::RenameValue { .. } => {
            Err(Error::internal("a label was renamed without a rewrite"))
        }
        TypeStatement::Drop { names, if_exists } => {
            let mut outcome = "not found";
            for name in names {
                match find(env, &builder.catalog, name) {
                    Err(_) if *if_exists == IfExists::Ignore => continue,
                    found => remove(builder, &found?.id)?,
                }
                outcome = "dropped successfully";
            }
            Ok(outcome)
        }
    });
    let outcome = env.audited(action, &target, change).await?;
    Ok(env.message(format!("Type '{target}' {outcome}")))
}

/// Replaces the written name of a column's enum type with the definition.
pub(super) fn resolve(
    env: &StatementEnv<'_>,
    declared: &mut Option<DeclaredType>,
) -> Result<(), Error> {
    if let Some(own) = declared.as_mut().and_then(DeclaredType::enum_type_mut) {
        *own = env.catalog().resolve_enum(&own.id, &env.namespace)?;
    }
    Ok(())
}

/// Qualifies the written name of an enum type in the signature of a routine.
pub(super) fn qualified(env: &StatementEnv<'_>, written: &ValueType) -> ValueType {
    match written {
        ValueType::Enum(name) => ValueType::Enum(qualify(name, &env.namespace)),
        ValueType::Array(element) => ValueType::Array(Box::new(qualified(env, element))),
        other => other.clone(),
    }
}

pub(super) fn find(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    name: &TableRef,
) -> Result<Arc<EnumType>, Error> {
    let found = table_lookup::table_id(&env.namespace, name).and_then(|id| catalog.enum_type(&id));
    found
        .cloned()
        .ok_or_else(|| Error::not_found("type", full_name(env, name)))
}

pub(super) fn remove(builder: &mut ChangeBuilder<'_>, id: &TableId) -> Result<(), Error> {
    check_unused(&builder.catalog, id, |_| false)?;
    builder.set_enum(id.clone(), None);
    Ok(())
}

/// Fails if a column, the signature of a routine or a cast in a view needs the type, unless that object is dropped too.
pub(super) fn check_unused(
    catalog: &Catalog,
    id: &TableId,
    is_dropped: impl Fn(&TableId) -> bool,
) -> Result<(), Error> {
    let tables = catalog
        .tables()
        .filter(|table| has_column_of(&table.def, id));
    let mut users = (tables.map(|table| &table.def.id)).chain(routines_and_views(catalog, id));
    users
        .find(|user| !is_dropped(user))
        .map_or(Ok(()), |user| Err(used_by(id, &format!("`{user}`"))))
}

/// Returns the routines whose signature has the type, and the views that cast to it.
fn routines_and_views<'a>(
    catalog: &'a Catalog,
    id: &'a TableId,
) -> impl Iterator<Item = &'a TableId> {
    let routines = catalog.routines().filter(move |def| def.uses_enum(id));
    let views = catalog.views().filter(move |view| casts_to(view, id));
    (routines.map(|def| &def.id)).chain(views.map(|view| &view.id))
}

fn used_by(id: &TableId, user: &str) -> Error {
    let message = format!("type `{id}` is used by {user}, which must be changed or dropped first");
    error("dependent_objects_still_exist", message)
}

fn create(
    env: &StatementEnv<'_>,
    builder: &mut ChangeBuilder<'_>,
    name: &TableRef,
    labels: &[String],
) -> Result<&'static str, Error> {
    let id = table_lookup::new_table_id(&builder.catalog, &env.namespace, name)?;
    check_name_is_free(&builder.catalog, &id)?;
    let labels = labels.to_vec();
    store(builder, &id.clone(), EnumType { id, labels }).map(|()| "created successfully")
}

fn check_name_is_free(catalog: &Catalog, id: &TableId) -> Result<(), Error> {
    // The name of a table is also the type of its rows.
    if catalog.enum_type(id).is_some() || catalog.table(id).is_some() {
        return Err(Error::already_exists("type", id));
    }
    Ok(())
}

fn add_value(
    builder: &mut ChangeBuilder<'_>,
    mut def: EnumType,
    label: &str,
    place: &LabelPlace,
) -> Result<&'static str, Error> {
    let position = match place {
        LabelPlace::Before(next) => find_label(&def, next)?,
        LabelPlace::After(previous) => find_label(&def, previous)? + 1,
        LabelPlace::Last => def.labels.len(),
    };
    def.labels.insert(position, label.to_owned());
    store(builder, &def.id.clone(), def).map(|()| "altered successfully")
}

/// Stores a type, and gives it to the columns whose type has been `id`.
fn store(builder: &mut ChangeBuilder<'_>, id: &TableId, def: EnumType) -> Result<(), Error> {
    kalam_sql::Error::check_count(def.labels.len(), EnumType::LABELS_MAX, "labels in an enum")?;
    let mut seen = BTreeSet::new();
    if let Some(label) = def.labels.iter().find(|label| !seen.insert(*label)) {
        return Err(Error::already_exists("enum label", label));
    }
    let (def, catalog) = (Arc::new(def), Arc::clone(&builder.catalog));
    for table in catalog
        .tables()
        .filter(|table| has_column_of(&table.def, id))
    {
        let columns = builder.table(table).columns.iter_mut();
        let copies = columns.filter_map(|column| column.declared.as_mut()?.enum_type_mut());
        copies
            .filter(|copy| copy.id == *id)
            .for_each(|copy| *copy = Arc::clone(&def));
    }
    builder.set_enum(def.id.clone(), Some(def));
    Ok(())
}

fn has_column_of(table: &TableDef, id: &TableId) -> bool {
    table.columns.iter().any(|column| has_type(column, id))
}

fn has_type(column: &ColumnDef, id: &TableId) -> bool {
    column.enum_type().is_some_and(|own| own.id == *id)
}

fn casts_to(view: &ViewDef, id: &TableId) -> bool {
    let is_cast = |expr: &ast::Expr| is_cast_to(expr, id, &view.id.namespace);
    kalam_sql::parse_query(&view.query).is_ok_and(|query| walk::any_expression(&*query, is_cast))
}

/// Returns whether an expression is a cast to the type or to its array. An unqualified name belongs to `namespace`.
fn is_cast_to(expr: &ast::Expr, id: &TableId, namespace: &Namespace) -> bool {
    matches!(expr, ast::Expr::Cast { data_type, .. }
        if written_name(element_type(data_type).unwrap_or(data_type))
            .is_some_and(|name| qualify(&name, namespace) == *id))
}

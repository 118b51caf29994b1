//! `CREATE TABLE … AS` and `CREATE TABLE … (LIKE …)`.
//!
//! CREATE TABLE … AS runs in a schema transaction: it creates the table, and an INSERT … SELECT fills it.

use kalam_link_core::quote;
use kalam_model::object_name::{check_identifier, check_new_identifier};
use kalam_model::{
    Action, DataType, DeclaredType, Field, HiddenType, TableDef, TableKind, TypeSynonym,
};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::read::{self, Planning};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::transaction::TransactionError;
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::ast::{Expr, Query, SelectItem, SetExpr};
use kalam_sql::decimal_arithmetic::DECIMAL_SCALE_DEFAULT;
use kalam_sql::from_items::{self, NamedItem};
use kalam_sql::statement::{ColumnSource, CreateTable, CreateTableFrom, NewColumn, TableRef};
use kalam_sql::{ColumnScope, fold};

use super::{require_permission, tables};
use crate::statements::dml;

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &CreateTableFrom,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::CreateTable(statement.create.kind))?;
    let mut create = statement.create.clone();
    let id = table_lookup::new_table_id(&env.catalog(), &env.namespace, &create.table)?;
    if env.catalog().is_taken(&id) {
        return tables::exists(env, &id, create.if_exists);
    }
    let rows = match &statement.source {
        ColumnSource::Like {
            table,
            with_defaults,
        } => {
            copy_columns(env, &mut create, table, *with_defaults)?;
            None
        }
        ColumnSource::Query {
            query,
            names,
            with_data,
        } => {
            derive_columns(env, &mut create, query, names).await?;
            with_data.then_some(query)
        }
    };
    let Some(query) = rows else {
        return tables::create(env, &create).await;
    };
    let Some(table) = tables::create_unless_taken(env, &id, &create).await? else {
        return tables::exists(env, &id, create.if_exists);
    };
    let row_count = fill(env, &table.def, query).await?;
    let mut result = env.message(format!("Table '{id}' created with {row_count} row(s)"));
    result.row_count = row_count;
    tables::add_notices(&mut result, &create);
    Ok(result)
}

/// Adds the columns and the primary key of another table.
fn copy_columns(
    env: &StatementEnv<'_>,
    create: &mut CreateTable,
    source: &TableRef,
    with_defaults: bool,
) -> Result<(), Error> {
    let source = tables::target_table(env, source)?;
    for column in source.def.visible_columns() {
        let default = column
            .default
            .as_deref()
            .filter(|_| with_defaults && column.generation().is_none());
        create.columns.push(NewColumn {
            name: column.name.clone(),
            data_type: column.data_type,
            max_chars: column.max_chars,
            declared: column.declared.clone(),
            nullable: column.nullable,
            default: default.map(kalam_sql::parse_expr).transpose()?,
            generation: None,
            is_snowflake_identity: false,
            identity: None,
            constraints: Vec::new(),
        });
    }
    let key_name = |index: usize| source.def.columns[index].name.clone();
    if !source.def.has_hidden_key() {
        create.primary_key = source.def.key_indexes().map(key_name).collect();
    }
    Ok(())
}

/// Adds a column for each result column of the query, and its primary key unless the statement names one.
async fn derive_columns(
    env: &StatementEnv<'_>,
    create: &mut CreateTable,
    query: &Query,
    names: &[String],
) -> Result<(), Error> {
    let fields = read::describe(env, query, Planning::Complete).await?;
    if names.len() > fields.len() {
        let reason = format!("{} column names for {} columns", names.len(), fields.len());
        return Err(Error::definition(&create.table.name, reason));
    }
    for (index, field) in fields.iter().enumerate() {
        let name = names.get(index).unwrap_or(&field.name);
        let mut checked = check_new_identifier(name);
        if index >= names.len() && generates_names(&query.body) {
            checked = checked.and(check_identifier(name));
        }
        checked.map_err(|error| kalam_sql::Error::Invalid {
            message: error.to_string(),
            hint: Some("name the column with AS"),
        })?;
        if field.declared == Some(DeclaredType::Interval) {
            let what = format!("an interval in the column `{name}`");
            let hint = "store a number of seconds with extract(epoch FROM …)";
            return Err(kalam_sql::Error::unsupported_with_hint(what, hint).into());
        }
        let declared = field.declared.clone().filter(|own| match own {
            DeclaredType::Array(_) => reads_type(env, query, own),
            _ => !matches!(own, DeclaredType::Char | DeclaredType::Record(_)),
        });
        let numeric = kalam_sql::unconstrained_decimal(None, None);
        let data_type = match (field.hidden, field.data_type) {
            // The type of `0.5` would round the values that are inserted later.
            (Some(HiddenType::Literal), DataType::Decimal { scale, .. })
                if scale <= DECIMAL_SCALE_DEFAULT =>
            {
                numeric
            }
            // An integer column would drop the fraction when a result of `extract` is divided.
            (Some(HiddenType::Literal), DataType::SmallInt | DataType::Int | DataType::BigInt) => {
                numeric
            }
            (hidden, shown) => hidden.map_or(shown, |own| own.data_type(shown)),
        };
        let is_numeric = matches!(
            field.hidden,
            Some(HiddenType::Numeric | HiddenType::Literal)
        ) && data_type == numeric;
        create.columns.push(NewColumn {
            name: name.clone(),
            data_type,
            max_chars: None,
            declared: declared
                .or(is_numeric.then_some(DeclaredType::Synonym(TypeSynonym::Numeric))),
            nullable: true,
            default: None,
            generation: None,
            is_snowflake_identity: false,
            identity: None,
            constraints: Vec::new(),
        });
    }
    if create.primary_key.is_empty() && create.kind != TableKind::Stream {
        let key = selected_key(env, query, &fields).unwrap_or_default();
        let key_name = |index: usize| create.columns[index].name.clone();
        create.primary_key = key.into_iter().map(key_name).collect();
    }
    Ok(())
}

/// Returns whether a table of the query has a column of this type. Other arrays become JSON, which existing programs expect.
fn reads_type(env: &StatementEnv<'_>, query: &Query, declared: &DeclaredType) -> bool {
    let catalog = env.catalog();
    visibility::named_relations(query, &env.namespace)
        .iter()
        .filter_map(|id| catalog.table(id))
        .flat_map(|table| &table.def.columns)
        .any(|column| column.declared.as_ref() == Some(declared))
}

/// Returns whether a result column is named after its expression, such as `count(*)`. Such a name is not stable.
fn generates_names(body: &SetExpr) -> bool {
    match body {
        SetExpr::Select(select) => select.projection.iter().any(|item| match item {
            SelectItem::UnnamedExpr(expr) => {
                !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
            }
            _ => false,
        }),
        SetExpr::Query(query) => generates_names(&query.body),
        SetExpr::SetOperation { left, .. } => generates_names(left),
        _ => false,
    }
}

/// Returns the positions of the primary key in the result, if the query reads one table and selects its whole key.
fn selected_key(env: &StatementEnv<'_>, query: &Query, fields: &[Field]) -> Option<Vec<usize>> {
    let (None, SetExpr::Select(select)) = (&query.with, query.body.as_ref()) else {
        return None;
    };
    let [item] = Vec::from_iter(from_items::items(select))[..] else {
        return None;
    };
    let NamedItem { name, alias, .. } = NamedItem::relation(item)?;
    let catalog = env.catalog();
    let table = &catalog
        .table(&visibility::relation_id(name, &env.namespace)?)?
        .def;
    // A STREAM table does not enforce its key.
    if table.kind == TableKind::Stream || table.has_hidden_key() {
        return None;
    }
    let alias = alias.map(|alias| fold(&alias.name));
    let position = |index: usize| {
        let mut items = select.projection.iter();
        let name = items.find_map(|item| result_name(item, table, alias.as_deref(), index))?;
        fields.iter().position(|field| field.name == name)
    };
    table.key_indexes().map(position).collect()
}

/// Returns the name under which `item` selects the table's column at `index`, if it does.
fn result_name(
    item: &SelectItem,
    table: &TableDef,
    alias: Option<&str>,
    index: usize,
) -> Option<String> {
    let name = &table.columns[index].name;
    let (expr, name) = match item {
        SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..) => return Some(name.clone()),
        SelectItem::UnnamedExpr(expr) => (expr, name.clone()),
        SelectItem::ExprWithAlias { expr, alias } => (expr, fold(alias)),
        SelectItem::ExprWithAliases { .. } => return None,
    };
    let compiled = kalam_sql::compile(expr, &ColumnScope::Table { table, alias }).ok()?;
    (compiled.column() == Some(index)).then_some(name)
}

/// Inserts the rows of the query into the new table, and returns their number.
async fn fill(env: &StatementEnv<'_>, table: &TableDef, query: &Query) -> Result<u64, Error> {
    let (id, columns) = (&table.id, table.visible_columns());
    let columns = Vec::from_iter(columns.iter().map(|column| quote::identifier(&column.name)));
    let sql = format!(
        "INSERT INTO {} ({}) {}",
        quote::qualified(id.namespace.as_str(), &id.name),
        columns.join(", "),
        kalam_sql::canonical_query(query)
    );
    let insert = Prepared::of(&sql)?;
    let mut env = StatementEnv {
        sql: &sql,
        ..env.clone()
    };
    env.routines.is_top_level = true;
    let inserted = Box::pin(dml::run_one(&env, &insert, &insert.parsed.statement, None)).await;
    let result = match inserted {
        Err(Error::Transaction(TransactionError::NeedsSchemaTransaction)) => {
            Box::pin(dml::run_exclusively(dml::Step::new(env, &insert), None)).await?
        }
        other => other?,
    };
    Ok(result.row_count)
}

//! SHOW TABLES, DESCRIBE and SHOW STATS.

use kalam_engine::Table;
use kalam_link_core::quote;
use kalam_link_core::{DataType, Value};
use kalam_model::{ColumnDef, Field, TableDef, TableId, Timestamp};
use kalam_query::read::source_rows::SourceRows;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::{Error, system};
use kalam_sql::statement::TableRef;
use kalam_store::Slice;
use kalam_store::cold_tier::ColdSummary;

use super::namespaces;
use super::views::dependents;

/// Lists the tables, views and system tables of one namespace that the caller may see.
pub(crate) fn tables(
    env: &StatementEnv<'_>,
    namespace: Option<&str>,
) -> Result<StatementResult, Error> {
    let catalog = env.state.engine.catalog();
    let namespace = namespaces::visible(
        &catalog,
        env.caller,
        namespace.unwrap_or(env.namespace.as_str()),
    )?;
    let mut rows: Vec<Vec<Value>> = catalog
        .tables_in(&namespace)
        .filter(|table| env.caller.can_see(&table.def))
        .map(|table| table_row(&table.def))
        .collect();
    let views = catalog
        .views_in(&namespace)
        .filter(|view| visibility::sees_view(&catalog, env.caller, view));
    rows.extend(views.map(|view| {
        vec![
            text(&view.id.namespace),
            text(&view.id.name),
            text("VIEW"),
            Value::Null,
            Value::Null,
            time(view.created_at),
        ]
    }));
    let system_tables =
        system::visible_names(env.caller).filter(|(owner, _)| *owner == namespace.as_str());
    rows.extend(system_tables.map(|(owner, name)| {
        vec![
            text(owner),
            text(name),
            text("SYSTEM VIEW"),
            Value::Null,
            Value::Null,
            Value::Null,
        ]
    }));
    let columns = [
        ("namespace_id", DataType::Text),
        ("table_name", DataType::Text),
        ("table_type", DataType::Text),
        ("access_level", DataType::Text),
        ("schema_version", DataType::Int),
        ("created_at", DataType::Timestamp),
    ];
    Ok(with_comments(env, &columns, rows))
}

/// Builds a result from rows that may end with a comment, in addition to `columns`. The result has the column `comment`
/// only if a row has a comment, so that its shape does not change for programs that use no comments.
fn with_comments(
    env: &StatementEnv<'_>,
    columns: &[(&str, DataType)],
    mut rows: Vec<Vec<Value>>,
) -> StatementResult {
    let mut columns = columns.to_vec();
    if rows.iter().any(|row| row.len() > columns.len()) {
        columns.push(("comment", DataType::Text));
        for row in &mut rows {
            row.resize(columns.len(), Value::Null);
        }
    }
    env.rows(&columns, &rows)
}

fn table_row(def: &TableDef) -> Vec<Value> {
    let mut row = vec![
        text(&def.id.namespace),
        text(&def.id.name),
        text(def.kind),
        text(def.options.access_level),
        int(def.schema_version),
        time(def.created_at),
    ];
    row.extend(def.comment.as_ref().map(text));
    row
}

/// Describes the columns of a table or view. With `history`, lists the schema versions of a table instead.
pub(crate) async fn describe(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    history: bool,
) -> Result<StatementResult, Error> {
    let catalog = env.state.engine.catalog();
    let id = table_lookup::table_id(&env.namespace, reference);
    let view = id.as_ref().and_then(|id| catalog.view(id).cloned());
    if let Some(view) = view.filter(|view| visibility::sees_view(&catalog, env.caller, view)) {
        if history {
            return Err(is_view(&view.id));
        }
        let fields = dependents::fields(env, &view.id).await?;
        return Ok(columns_result(
            env,
            fields.iter().map(view_column_row).collect(),
        ));
    }
    if let Some(id) = &id
        && let Some(fields) = system::fields_of(env.caller, id.namespace.as_str(), &id.name)
    {
        if history {
            return Err(is_view(id));
        }
        let rows: Vec<_> = fields.iter().map(view_column_row).collect();
        return Ok(columns_result(env, rows));
    }
    let table = table_lookup::visible_table(&catalog, env.caller, &env.namespace, reference)?;
    if history {
        return Ok(versions(env, &table));
    }
    let rows: Vec<_> = (1..)
        .zip(table.def.visible_columns())
        .map(|(position, column)| column_row(&table.def, position, column))
        .collect();
    Ok(columns_result(env, rows))
}

/// Returns the error for a statement that needs a table but names a view.
fn is_view(id: &TableId) -> Error {
    Error::IsView {
        name: id.to_string(),
    }
}

fn columns_result(env: &StatementEnv<'_>, rows: Vec<Vec<Value>>) -> StatementResult {
    let columns = [
        ("column_name", DataType::Text),
        ("data_type", DataType::Text),
        ("nullable", DataType::Boolean),
        ("primary_key", DataType::Boolean),
        ("default_value", DataType::Text),
        ("ordinal", DataType::Int),
    ];
    with_comments(env, &columns, rows)
}

fn column_row(def: &TableDef, position: i32, column: &ColumnDef) -> Vec<Value> {
    let mut row = vec![
        text(&column.name),
        text(shown_type(column)),
        Value::Boolean(column.nullable),
        Value::Boolean(def.is_key(column.id)),
        column.default.clone().map_or(Value::Null, Value::Text),
        Value::Int(position),
    ];
    row.extend(column.comment.as_ref().map(text));
    row
}

fn view_column_row(field: &Field) -> Vec<Value> {
    vec![
        text(&field.name),
        text(field.data_type),
        Value::Boolean(true),
        Value::Boolean(false),
        Value::Null,
        Value::Int(i32::try_from(field.index + 1).unwrap_or(i32::MAX)),
    ]
}

/// Returns the SQL name of the column's type, including its length.
pub(crate) fn shown_type(column: &ColumnDef) -> String {
    column.column_type().to_string()
}

fn versions(env: &StatementEnv<'_>, table: &Table) -> StatementResult {
    let rows: Vec<Vec<Value>> = table
        .history
        .iter()
        .map(|version| {
            let columns = version.columns.iter().map(|column| {
                let null = if column.nullable { "" } else { " NOT NULL" };
                let default = column
                    .default
                    .as_ref()
                    .map_or_else(String::new, |text| format!(" DEFAULT {text}"));
                format!("{} {}{null}{default}", column.name, shown_type(column))
            });
            vec![
                int(version.schema_version),
                time(version.updated_at),
                text(columns.collect::<Vec<_>>().join(", ")),
                Value::Boolean(version.schema_version == table.def.schema_version),
            ]
        })
        .collect();
    let columns = [
        ("schema_version", DataType::Int),
        ("updated_at", DataType::Timestamp),
        ("columns", DataType::Text),
        ("is_latest", DataType::Boolean),
    ];
    env.rows(&columns, &rows)
}

/// Returns statistics for the slice of the table that the caller reads.
pub(crate) async fn stats(
    env: &StatementEnv<'_>,
    reference: &TableRef,
) -> Result<StatementResult, Error> {
    let read_view = env.read_view();
    let env = &StatementEnv {
        read_view: Some(read_view.clone()),
        ..env.clone()
    };
    let catalog = read_view.catalog;
    let id = table_lookup::table_id(&env.namespace, reference);
    if let Some(view) = id.as_ref().and_then(|id| catalog.view(id))
        && visibility::sees_view(&catalog, env.caller, view)
    {
        return Err(is_view(&view.id));
    }
    let table = table_lookup::visible_table(&catalog, env.caller, &env.namespace, reference)?;
    let id = &table.def.id;
    let query = format!(
        "SELECT count(*), min(_seq), max(_seq) FROM {}",
        quote::qualified(id.namespace.as_str(), &id.name)
    );
    let query = kalam_sql::parse_query(&query)?;
    let counted = SourceRows::open(env, &query).await?.single_row(env).await?;
    let mut row = vec![
        text(&id.namespace),
        text(&id.name),
        text(table.def.kind),
        int(table.def.schema_version),
    ];
    let (Some(&Value::BigInt(rows)), Ok(scope)) =
        (counted.first(), env.caller.may_read(&table.def))
    else {
        return Err(Error::internal("a count returned no number"));
    };
    let slice = Slice::new(table.def.number, &scope);
    let cold = env
        .blocking(move || ColdSummary::of(&read_view.snapshot, &slice))
        .await?;
    let hot_rows = rows.cast_unsigned().saturating_sub(cold.live_rows);
    row.extend(counted);
    let tier_counts = [
        hot_rows,
        cold.live_rows,
        cold.segments.len() as u64,
        cold.bytes,
    ];
    // These numbers would include rows that policies hide (I16).
    let are_hidden = env.caller.is_subject_to_policies(&table.def);
    row.extend(tier_counts.map(|number| {
        if are_hidden {
            Value::Null
        } else {
            system::unsigned(number)
        }
    }));
    let columns = [
        ("namespace_id", DataType::Text),
        ("table_name", DataType::Text),
        ("table_type", DataType::Text),
        ("schema_version", DataType::Int),
        ("row_count", DataType::BigInt),
        ("min_seq", DataType::BigInt),
        ("max_seq", DataType::BigInt),
        ("hot_rows", DataType::BigInt),
        ("cold_rows", DataType::BigInt),
        ("segments", DataType::BigInt),
        ("cold_bytes", DataType::BigInt),
    ];
    Ok(env.rows(&columns, &[row]))
}

fn text(shown: impl ToString) -> Value {
    Value::Text(shown.to_string())
}

fn int(number: u32) -> Value {
    Value::Int(i32::try_from(number).unwrap_or(i32::MAX))
}

fn time(at: Timestamp) -> Value {
    Value::Timestamp(at.0)
}

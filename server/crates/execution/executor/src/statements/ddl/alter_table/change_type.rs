//! ALTER COLUMN … TYPE. A wider type only changes the definition, and any other type rewrites the table.

use kalam_engine::Table;
use kalam_link_core::quote;
use kalam_model::{
    ColumnDef, ColumnType, DataType, DeclaredType, IndexDef, IndexMethod, TableDef, Value,
};
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::enum_names::{stored_type, written_name};
use kalam_sql::statement::Conversion;
use kalam_sql::{ColumnScope, TYPE_CHANGE_HINT, ast, coerce, defined_type, element_type};

use super::{comparisons, follow_column_changes, next_version};
use crate::statements::ddl::{column_definition, enum_types, show_tables};

/// Returns whether a change of type needs new values or new keys.
pub(super) fn needs_rewrite(
    env: &StatementEnv<'_>,
    table: &Table,
    name: &str,
    new_type: &ColumnType,
    using: Option<&Conversion>,
) -> Result<bool, Error> {
    let column = &table.def.columns[dml_plan::column(name, table)?];
    let new_type = resolved(env, new_type.clone())?;
    let has_char = |own: Option<&DeclaredType>| own.is_some_and(DeclaredType::has_char);
    let trims = has_char(new_type.declared.as_ref()) && !has_char(column.declared.as_ref());
    // Another sort order would change the meaning of constraints and policies.
    let keeps_values = new_type.allows_values_of(&column.column_type())
        && (column.enum_type().is_none() || column.declared == new_type.declared)
        && kalam_store::widens(column.data_type, new_type.data_type);
    // Stored keys and index entries contain the key's values, whose encoding depends on the type but not on the length.
    let keeps_keys = !table.def.is_key(column.id) || column.data_type == new_type.data_type;
    Ok(trims || !keeps_values || !keeps_keys || using.is_some_and(|using| !using.is_plain))
}

/// Changes the type in `def`, or fails if the change [needs a rewrite](needs_rewrite).
pub(super) fn widen(
    env: &StatementEnv<'_>,
    table: &Table,
    def: &mut TableDef,
    name: &str,
    new_type: &ColumnType,
) -> Result<(), Error> {
    let at = dml_plan::column(name, table)?;
    let column = &mut def.columns[at];
    if needs_rewrite(env, table, name, new_type, None)? {
        return Err(not_convertible(column, new_type));
    }
    set_type(env, column, resolved(env, new_type.clone())?)?;
    comparisons::check(env, table, &table.def.columns[at], column)
}

/// Returns the next version of `table`, and the expression that computes the column from a row of `stored`.
pub(super) fn convert(
    env: &StatementEnv<'_>,
    (stored, table): (&TableDef, &Table),
    name: &str,
    mut new_type: ColumnType,
    using: Option<&Conversion>,
) -> Result<(TableDef, kalam_sql::Expr), Error> {
    enum_types::resolve(env, &mut new_type.declared)?;
    let at = dml_plan::column(name, table)?;
    let (old, mut def) = (&table.def.columns[at], next_version(env, table));
    let narrows_float = (old.data_type, new_type.data_type) == (DataType::Double, DataType::Float);
    let conversion = match using.filter(|using| !(narrows_float && using.is_plain)) {
        Some(using) => without_final_cast(&using.expr, &new_type),
        None => implied_conversion(old, &new_type)?,
    };
    let conversion = env
        .time_zone()
        .scope(|| {
            kalam_sql::compile_conversion(
                &conversion,
                &ColumnScope::Table {
                    table: stored,
                    alias: None,
                },
                &new_type,
            )
        })
        .map_err(|error| match error {
            kalam_sql::Error::NeedsPlanner(what) => Error::Unsupported {
                what: format!("`{what}` in USING"),
                hint: Some(TYPE_CHANGE_HINT.to_owned()),
            },
            other => other.into(),
        })?;
    let column = &mut def.columns[at];
    column.initial = Value::Null;
    set_type(env, column, new_type)?;
    check_indexable(table, old, column)?;
    comparisons::check(env, table, old, column)?;
    follow_column_changes(env, table, &mut def)?;
    if using.is_some_and(|using| !using.is_plain) {
        *def.rewrite_history_mut()
            .conversions
            .entry(old.id)
            .or_default() += 1;
    }
    Ok((def, conversion))
}

fn resolved(env: &StatementEnv<'_>, mut new_type: ColumnType) -> Result<ColumnType, Error> {
    enum_types::resolve(env, &mut new_type.declared)?;
    Ok(new_type)
}

fn set_type(
    env: &StatementEnv<'_>,
    column: &mut ColumnDef,
    new_type: ColumnType,
) -> Result<(), Error> {
    (column.data_type, column.max_chars, column.declared) =
        (new_type.data_type, new_type.max_chars, new_type.declared);
    column.initial = coerce(std::mem::replace(&mut column.initial, Value::Null), column)?;
    if column.is_serial() && column.serial_max().is_none() {
        return Err(Error::definition(
            &column.name,
            "a serial column must be SMALLINT, INT or BIGINT",
        ));
    }
    column_definition::default_value(env, column).map(drop)
}

/// Returns the conversion for a statement without USING. As in PostgreSQL, the types must be related, or the new one a string.
fn implied_conversion(column: &ColumnDef, new_type: &ColumnType) -> Result<ast::Expr, Error> {
    use DataType::{
        BigInt, Date, DateTime, Decimal, Double, Float, Int, SmallInt, Text, Timestamp,
    };
    let name = quote::identifier(&column.name);
    let sql = match (column.data_type, new_type.data_type) {
        (from, to) if from == to && has_related_elements(column, new_type) || to == Text => name,
        // The assignment rejects an overflow, which a cast would turn into Infinity.
        (Double, Float) => name,
        (SmallInt | Int | BigInt | Float | Double | Decimal { .. }, Decimal { .. }) => {
            format!("CAST({name} AS NUMERIC)")
        }
        (
            SmallInt | Int | BigInt | Float | Double | Decimal { .. },
            to @ (SmallInt | Int | BigInt | Float | Double),
        )
        | (Date | Timestamp | DateTime, to @ (Date | Timestamp | DateTime)) => {
            format!("CAST({name} AS {to})")
        }
        _ => return Err(not_convertible(column, new_type)),
    };
    Ok(kalam_sql::parse_expr(&sql)?)
}

fn not_convertible(column: &ColumnDef, new_type: &ColumnType) -> Error {
    Error::TypeChange {
        column: column.name.clone(),
        from: show_tables::shown_type(column),
        to: new_type.to_string(),
    }
}

/// Returns whether neither type is an array, or both are and their elements convert without USING.
fn has_related_elements(column: &ColumnDef, new_type: &ColumnType) -> bool {
    match (&column.declared, &new_type.declared) {
        (Some(DeclaredType::Array(old)), Some(DeclaredType::Array(new))) => {
            old.data_type == new.data_type || kalam_store::widens(old.data_type, new.data_type)
        }
        (Some(DeclaredType::Array(_)), _) | (_, Some(DeclaredType::Array(_))) => false,
        _ => true,
    }
}

/// Removes a cast to the column's new enum or VARCHAR type. The assignment checks the label or the length instead. A cast to an
/// array of that enum becomes a cast to `TEXT[]`.
fn without_final_cast(expr: &ast::Expr, new_type: &ColumnType) -> ast::Expr {
    let is_checked = new_type.data_type == DataType::Text
        && (new_type.max_chars.is_some() || new_type.declared.is_some());
    let has_enum = (new_type.declared.as_ref()).is_some_and(|own| own.enum_type().is_some());
    let mut expr = expr.clone();
    match &mut expr {
        ast::Expr::Nested(inner) => return without_final_cast(inner, new_type),
        ast::Expr::Cast {
            expr, data_type, ..
        } if is_checked && is_string_type(data_type) && !truncates(data_type, new_type) => {
            return ast::Expr::clone(expr);
        }
        ast::Expr::Cast { data_type, .. }
            if has_enum && element_type(data_type).and_then(written_name).is_some() =>
        {
            *data_type = stored_type(data_type);
        }
        _ => {}
    }
    expr
}

/// Returns whether a cast shortens strings that the new type allows.
fn truncates(cast: &ast::DataType, new_type: &ColumnType) -> bool {
    let length = defined_type(cast).ok().and_then(|own| own.max_chars);
    length.is_some_and(|length| new_type.max_chars.is_none_or(|allowed| length < allowed))
}

const fn is_string_type(data_type: &ast::DataType) -> bool {
    use ast::DataType::{CharacterVarying, Custom, Enum, Varchar};
    matches!(
        data_type,
        Custom(..) | Enum(..) | Varchar(_) | CharacterVarying(_)
    )
}

/// Fails if the key, or an index on the column, cannot hold the values of its new type.
fn check_indexable(table: &Table, old: &ColumnDef, new: &ColumnDef) -> Result<(), Error> {
    let is_sortable = !matches!(
        new.data_type,
        DataType::Json | DataType::Embedding(_) | DataType::File
    );
    // A conversion of a FILE column would delete its files.
    if [old.data_type, new.data_type].contains(&DataType::File)
        || table.def.is_key(old.id) && (!is_sortable || new.is_citext())
    {
        return Err(Error::definition(
            &new.name,
            format!("the column cannot get the type {}", new.column_type()),
        ));
    }
    let accepts_new_type = |index: &IndexDef| match index.method {
        IndexMethod::Placeholder => true,
        IndexMethod::BTree => is_sortable,
        // The constants of a predicate and the argument of lower() have the old type.
        IndexMethod::Uniqueness => {
            let is_lowered = (index.declared.iter()).any(|own| own.lowered.contains(&old.id));
            is_sortable && !is_lowered && !comparisons::tests_value(index, old)
        }
        IndexMethod::FullText(_) | IndexMethod::Vector => false,
    };
    let mut indexes = table.indexes.iter().filter(|one| one.has_column(old.id));
    match indexes.find(|index| old.data_type != new.data_type && !accepts_new_type(index)) {
        Some(index) => Err(Error::definition(
            &new.name,
            format!(
                "its type cannot change, because index '{}' depends on it: drop that index first, and create it again afterwards",
                index.name
            ),
        )),
        None => Ok(()),
    }
}

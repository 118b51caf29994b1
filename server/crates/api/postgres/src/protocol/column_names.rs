//! Names result columns as PostgreSQL does: `count` for `count(*)`, and `?column?` for `1 + 1`. Applications read values by
//! these names.

use std::sync::OnceLock;

use kalam_model::{Field, check_identifier};
use kalam_sql::ast::{self, DataType, Expr, SelectItem, SetExpr};
use kalam_sql::cast_type;
use kalam_sql::column_names::{postgres_name, select_list};
use kalam_sql::parse::call::{CallForm, parse_unchecked, parse_unchecked_query, routine_name};
use kalam_sql::statement::Statement;

use crate::protocol::types::{self, Column};

/// The name of each item of a statement's select list, or `None` for a wildcard. The statement is only parsed if the
/// executor has generated a name.
#[derive(Debug, Default)]
pub(crate) struct ColumnNames(OnceLock<Vec<Option<String>>>);

impl ColumnNames {
    /// Converts the result columns of `sql`.
    pub(crate) fn columns(&self, sql: &str, fields: &[Field]) -> Vec<Column> {
        let column = |field: &Field| Column {
            name: field.name.clone(),
            pg_type: types::column_type(field.data_type, field.declared.as_ref()),
            modifier: types::modifier(field.data_type),
        };
        let mut columns = Vec::from_iter(fields.iter().map(column));
        if fields
            .iter()
            .any(|field| check_identifier(&field.name).is_err())
        {
            let names = self.0.get_or_init(|| {
                let parsed = kalam_sql::parse(sql).unwrap_or_default();
                parsed
                    .iter()
                    .flat_map(|one| items_of(&one.statement))
                    .map(|item| postgres_name(&item, type_name))
                    .collect()
            });
            // The position of an item is known before the first wildcard and after the last one.
            let rename = |(column, name): (&mut Column, String)| column.name = name;
            columns
                .iter_mut()
                .zip(names.iter().map_while(Clone::clone))
                .for_each(rename);
            columns
                .iter_mut()
                .rev()
                .zip(names.iter().rev().map_while(Clone::clone))
                .for_each(rename);
        }
        columns
    }
}

fn items_of(statement: &Statement) -> Vec<SelectItem> {
    match statement.without_execute_as() {
        Statement::Select(query) => select_list(&query.body).to_vec(),
        Statement::Call(call) if call.form == CallForm::Write => {
            parse_unchecked(&call.text).map_or(Vec::new(), |write| returned_items(&write))
        }
        Statement::Call(call) => match parse_unchecked_query(&call.text)
            .as_ref()
            .map(|query| select_list(&query.body))
        {
            // A routine that returns a row names its own columns.
            Ok([SelectItem::UnnamedExpr(Expr::Function(only))])
                if routine_name(&only.name).is_some() =>
            {
                Vec::new()
            }
            items => items.unwrap_or_default().to_vec(),
        },
        Statement::CteWrites(writes) => writes.parts.last().map_or(Vec::new(), items_of),
        other => other.returning().to_vec(),
    }
}

fn returned_items(write: &ast::Statement) -> Vec<SelectItem> {
    let returning = match write {
        ast::Statement::Insert(insert) => &insert.returning,
        ast::Statement::Update(update) => &update.returning,
        ast::Statement::Delete(delete) => &delete.returning,
        ast::Statement::Query(query) => {
            return match &*query.body {
                SetExpr::Insert(write) | SetExpr::Update(write) | SetExpr::Delete(write) => {
                    returned_items(write)
                }
                other => select_list(other).to_vec(),
            };
        }
        _ => &None,
    };
    returning.clone().unwrap_or_default()
}

fn type_name(written: &DataType) -> Option<String> {
    Some(types::pg_type(cast_type(written).ok()?).name().to_owned())
}

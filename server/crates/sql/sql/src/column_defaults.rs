//! Compiles column defaults and the expressions of generated columns, which the catalog stores as SQL text.

use kalam_model::{ColumnDef, DataType, TableDef};
use sqlparser::ast;
use std::ops::ControlFlow;

use crate::check_constraint::rewrite_columns;
use crate::error::Error;
use crate::expr::Node;
use crate::expr::{ColumnScope, Expr, compile_storable, compile_stored};
use crate::parse::call::{is_plain, stored_routine_name};
use crate::scalar_functions::{Function, simple_call};
use crate::statement::TableRef;
use crate::walk;

/// Compiles the default of `column`, if it has one. Evaluate it with [`Expr::assign`] and `RowValues::NONE`.
///
/// Returns `None` for a serial or a generated column, and for a default that [calls routines](default_calls).
pub fn compile_default(column: &ColumnDef) -> Result<Option<Expr>, Error> {
    let Some(text) = column
        .default
        .as_ref()
        .filter(|_| !column.is_serial() && column.generation().is_none())
    else {
        return Ok(None);
    };
    let mut default = crate::parse_expr(text)?;
    if !calls_in(&default).is_empty() {
        return Ok(None);
    }
    if matches!(column.data_type, DataType::Text | DataType::Json) {
        add_time_zones(&mut default);
    }
    let scope = ColumnScope::TypesOf(std::slice::from_ref(column));
    // An instant is converted to a local time in the writer's time zone. Any other constant has one value for all writers.
    let may_convert = match column.data_type {
        DataType::Timestamp | DataType::Text => true,
        DataType::Date | DataType::Time => matches!(default, ast::Expr::Cast { .. }),
        _ => false,
    };
    let compiled = if may_convert
        || walk::any_expression(&default, |part| matches!(part, ast::Expr::Function(_)))
    {
        compile_storable(&default, &scope)
    } else {
        compile_stored(&default, &scope)
    };
    compiled?.assigned_to(column).map(Some)
}

/// Casts the current time to TIMESTAMPTZ, so that its text has a time zone.
fn add_time_zones(default: &mut ast::Expr) {
    let _ = walk::expressions_mut(default, |expr| {
        if let ast::Expr::Function(call) = &*expr
            && simple_call(call).is_some_and(|(name, _)| {
                name == "clock_timestamp" || Function::find(&name) == Some(Function::Now)
            })
        {
            *expr = ast::Expr::Cast {
                kind: ast::CastKind::Cast,
                expr: Box::new(expr.clone()),
                data_type: ast::DataType::Datetime(None),
                format: None,
            };
        }
        ControlFlow::<()>::Continue(())
    });
}

fn compile_for(
    column: &ColumnDef,
    ast: &ast::Expr,
    scope: &ColumnScope<'_>,
) -> Result<Expr, Error> {
    compile_stored(ast, scope)?.assigned_to(column)
}

/// Returns the names in a column's default that are not built-in functions. Such a default is evaluated as a routine's body is.
#[must_use]
pub fn default_calls(column: &ColumnDef) -> Vec<TableRef> {
    let text = column
        .default
        .as_ref()
        .filter(|text| text.contains('(') && !column.is_serial());
    text.and_then(|text| crate::parse_expr(text).ok())
        .map_or_else(Vec::new, |default| calls_in(&default))
}

fn calls_in(default: &ast::Expr) -> Vec<TableRef> {
    let mut names = Vec::new();
    let _ = walk::expressions(default, |expr| {
        if let ast::Expr::Function(call) = expr
            && is_plain(call)
        {
            names.extend(stored_routine_name(&call.name));
        }
        ControlFlow::<()>::Continue(())
    });
    names
}

/// Returns the stored text of a generated column's expression. Without qualifiers, it stays valid when the table is renamed.
pub fn generation_text(expr: &ast::Expr) -> String {
    rewrite_columns(expr.clone(), |_| None)
}

/// Compiles the expression of each generated column, and returns it with the column's position.
pub fn compile_generated(table: &TableDef) -> Result<Vec<(usize, Expr)>, Error> {
    const HINT: &str = "compute the value from the row's ordinary columns, without subqueries, stored functions, the time or the user";
    let is_variable = |node: &Node| match node {
        Node::Column(at) => table.columns[*at].generation().is_some(),
        Node::Call { function, .. } => {
            function.is_volatile()
                || matches!(
                    function,
                    Function::Now | Function::CurrentDate | Function::CurrentUser
                )
        }
        other => matches!(
            other,
            Node::Seq | Node::Parameter { .. } | Node::NumberParameter(_)
        ),
    };
    let scope = ColumnScope::Table { table, alias: None };
    let mut generated = Vec::new();
    for (position, column) in table.columns.iter().enumerate() {
        let Some(sql) = column.generation() else {
            continue;
        };
        match crate::parse_expr(sql).and_then(|ast| compile_for(column, &ast, &scope)) {
            Ok(expr) if !expr.root.contains(&is_variable) => generated.push((position, expr)),
            Ok(_) | Err(Error::NeedsPlanner(_)) => {
                return Err(Error::unsupported_with_hint(
                    format!("`{sql}` as a generated column"),
                    HINT,
                ));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(generated)
}

#[cfg(test)]
mod tests {
    use kalam_link_core::Value;

    use super::*;
    use crate::expr::RowValues;
    use crate::testing::{Ids, column, now, with_context};

    fn check(text: &str, data_type: DataType, expected: Value) {
        let column = ColumnDef {
            default: Some(text.to_owned()),
            ..column("c", data_type)
        };
        let compiled = compile_default(&column).unwrap().unwrap();
        let value = with_context(&[], |context| {
            compiled.assign(&RowValues::NONE, context, &column)
        });
        assert_eq!(value, Ok(expected), "{text}");
    }

    #[test]
    fn defaults_are_evaluated_for_their_column() {
        let tenth = Value::Decimal("0.10".parse().unwrap());
        check(
            "0.10",
            DataType::Decimal {
                precision: 4,
                scale: 2,
            },
            tenth,
        );
        check(
            "SNOWFLAKE_ID()",
            DataType::BigInt,
            Value::BigInt(Ids::SNOWFLAKE),
        );
        check("'draft'", DataType::Text, Value::Text("draft".to_owned()));
        check("NOW()", DataType::DateTime, Value::DateTime(now().0));
        check("ULID()", DataType::Text, Value::Text(Ids::ULID.to_owned()));
        check("NULL", DataType::Int, Value::Null);
        assert!(matches!(
            compile_default(&column("c", DataType::Int)),
            Ok(None)
        ));
    }
}

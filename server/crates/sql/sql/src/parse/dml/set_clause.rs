//! Converts the SET list of UPDATE and of ON CONFLICT DO UPDATE.

use std::collections::BTreeSet;

use sqlparser::ast::{self, AssignmentTarget, Expr, FunctionArguments};

use super::{cell, column_name};
use crate::error::Error;
use crate::parser_dialect::call;
use crate::query_allowlist::check_expr;
use crate::scalar_functions::plain_argument;
use crate::statement::Assignment;

/// Returns one assignment per column. `SET (a, b) = (1, 2)` means `SET a = 1, b = 2`.
pub(super) fn convert_assignments(
    assignments: Vec<ast::Assignment>,
) -> Result<Vec<Assignment>, Error> {
    let mut converted = Vec::with_capacity(assignments.len());
    let mut assigned = BTreeSet::new();
    for ast::Assignment { target, value } in assignments {
        let (columns, values) = match target {
            AssignmentTarget::ColumnName(column) => (vec![column], vec![value]),
            AssignmentTarget::Tuple(columns) => (columns, row_values(value)?),
        };
        if columns.len() != values.len() {
            return Err(Error::invalid(format!(
                "SET assigns {} value(s) to {} column(s)",
                values.len(),
                columns.len()
            )));
        }
        for (column, mut value) in columns.iter().zip(values) {
            check_expr(&mut value)?;
            let column = column_name(column)?;
            if !assigned.insert(column.clone()) {
                return Err(Error::invalid(format!(
                    "column '{column}' is assigned more than once"
                )));
            }
            converted.push(Assignment {
                column,
                value: cell(value),
            });
        }
    }
    Ok(converted)
}

/// Returns the values of `(1, 2)` or `ROW(1, 2)`.
fn row_values(row: Expr) -> Result<Vec<Expr>, Error> {
    let values = match row {
        Expr::Tuple(values) => Some(values),
        Expr::Nested(value) => Some(vec![*value]),
        Expr::Function(function) => row_arguments(&function),
        _ => None,
    };
    values.ok_or_else(|| {
        Error::unsupported_with_hint(
            "SET (a, b) = … without a list of values",
            "write SET (a, b) = (1, 2), or read the values with UPDATE … FROM",
        )
    })
}

fn row_arguments(function: &ast::Function) -> Option<Vec<Expr>> {
    let FunctionArguments::List(list) = &function.args else {
        return None;
    };
    let values = list.args.iter().map(|arg| plain_argument(arg).cloned());
    let values = values.collect::<Option<Vec<_>>>()?;
    let has_no_modifiers = *function == call(function.name.clone(), values.clone());
    (has_no_modifiers && function.name.to_string().eq_ignore_ascii_case("row")).then_some(values)
}

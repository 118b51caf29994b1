//! Supports subqueries in VALUES, by rewriting the list as a UNION ALL of its rows.
//!
//! DataFusion 56 evaluates VALUES during planning, so `VALUES ((SELECT max(id) FROM t))` fails.

use std::ops::ControlFlow;

use kalam_sql::ast::{Expr, Query, Value, Values};
use kalam_sql::{parse_query, walk};

use crate::error::Error;

/// Moves the rows of `values` into a query with the same row order and column names.
pub(crate) fn values_to_union(values: &mut Values) -> Result<Box<Query>, Error> {
    let list = |prefix: &str, count: usize| {
        Vec::from_iter((1..=count).map(|at| format!("{prefix}column{at}"))).join(", ")
    };
    let rows = values.rows.iter().enumerate();
    let rows = Vec::from_iter(
        rows.map(|(at, row)| format!("SELECT {at} AS n, {}", list("NULL AS ", row.len()))),
    );
    let (columns, rows) = (list("", values.rows[0].len()), rows.join(" UNION ALL "));
    let mut query = parse_query(&format!(
        "SELECT {columns} FROM ({rows}) AS _values ORDER BY n"
    ))?;
    let mut values = values.rows.iter_mut().flat_map(|row| row.iter_mut());
    let _ = walk::expressions_mut(&mut query, |expr| {
        if matches!(expr, Expr::Value(value) if value.value == Value::Null)
            && let Some(value) = values.next()
        {
            std::mem::swap(expr, value);
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(query)
}

//! Rewrites set-returning functions, such as `jsonb_each`, as `unnest`, which is the only one that DataFusion has.

use kalam_sql::ast::{
    Expr, Select, SelectItem, SetExpr, TableAlias, TableAliasColumnDef, TableFactor,
};
use kalam_sql::column_names::contains_subquery;
use kalam_sql::set_function::{Elements, SeriesCall, SetFunctionCall, column_arrays};
use kalam_sql::walk;

use super::expression_builders::{as_json, call};
use super::from_clause::factors;
use super::from_sources::quoted;
use crate::error::Error;

/// Replaces each call in FROM by a subquery. As in PostgreSQL, LATERAL is implied.
pub(super) fn calls_to_subqueries(select: &mut Select) -> Result<(), Error> {
    for (index, (factor, _)) in factors(&mut select.from).into_iter().enumerate() {
        if let Some(series) = computed_series(factor, index > 0)? {
            *factor = series;
            continue;
        }
        let is_native = matches!(factor, TableFactor::UNNEST { .. });
        let Some(function) = SetFunctionCall::of(factor).filter(|_| !is_native) else {
            continue;
        };
        let mut subquery = kalam_sql::parse_query("SELECT 1")?;
        if let SetExpr::Select(inner) = &mut *subquery.body {
            let columns = function.arrays().into_iter().zip(function.column_names());
            inner.projection = Vec::from_iter(columns.map(|((array, elements), name)| {
                let (expr, alias) = (unnest(vec![array], elements), quoted(&name));
                SelectItem::ExprWithAlias { expr, alias }
            }));
        }
        *factor = TableFactor::Derived {
            lateral: index > 0 && walk::any_expression(&*subquery, is_column),
            subquery,
            alias: Some(TableAlias {
                explicit: true,
                name: quoted(&function.qualifier()),
                columns: Vec::new(),
                at: None,
            }),
            sample: None,
        };
    }
    Ok(())
}

const fn is_column(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
}

/// Returns the subquery for a `generate_series` that reads columns or subqueries, because DataFusion's takes only constants.
fn computed_series(
    factor: &TableFactor,
    follows_table: bool,
) -> Result<Option<TableFactor>, Error> {
    let Some(series) = SeriesCall::of(factor) else {
        return Ok(None);
    };
    let arguments = series.bounds.into_iter().chain(series.step);
    let reads_row = (arguments.clone())
        .any(|own| !contains_subquery(own) && walk::any_expression(own, is_column));
    if !reads_row && !arguments.clone().any(contains_subquery) {
        return Ok(None);
    }
    let mut subquery = kalam_sql::parse_query("SELECT 1")?;
    if let SetExpr::Select(inner) = &mut *subquery.body {
        // The name must differ from the columns that the arguments read.
        let (expr, alias) = (
            call(SeriesCall::NAME, arguments.cloned().collect()),
            quoted("_series"),
        );
        inner.projection = vec![SelectItem::ExprWithAlias { expr, alias }];
    }
    let mut alias = series.alias.cloned().unwrap_or_else(|| TableAlias {
        explicit: true,
        name: quoted(SeriesCall::NAME),
        columns: Vec::new(),
        at: None,
    });
    if alias.columns.is_empty() {
        alias.columns.push(TableAliasColumnDef {
            name: quoted("value"),
            data_type: None,
        });
    }
    Ok(Some(TableFactor::Derived {
        lateral: follows_table && reads_row,
        subquery,
        alias: Some(alias),
        sample: None,
    }))
}

/// Returns the replacement of a call in a select list. DataFusion reports a wrong number of arguments.
pub(super) fn rows_of(name: &str, arguments: Vec<Expr>) -> Expr {
    let (arrays, mut elements): (Vec<_>, Vec<_>) =
        column_arrays(name, arguments).into_iter().unzip();
    unnest(arrays, elements.pop().unwrap_or(Elements::Json))
}

fn unnest(arguments: Vec<Expr>, elements: Elements) -> Expr {
    let rows = |list| call("unnest", vec![list]);
    match elements {
        Elements::Json => as_json(rows(call("json_array_to_list", arguments))),
        Elements::Text => rows(call("json_array_to_text_list", arguments)),
        Elements::Typed => call("unnest", arguments),
    }
}

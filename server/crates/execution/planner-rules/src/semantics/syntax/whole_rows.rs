//! Finds the table names that stand for a whole row in `count` or a JSON function. An expression planner expands them,
//! because only it knows the columns of a subquery with `*`. DataFusion would treat `count(t.*)` as `count(*)`.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, OrderBy,
    Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, TableAlias, TableFactor,
    Value,
};
use kalam_sql::generated_query::select_of;
use kalam_sql::walk;
use kalam_sql::{fold, functions};

use super::expression_builders::scope_operator;
use super::from_clause::{factors, qualifier};
use super::from_sources::{columns_of, quoted};
use super::json_aggregates::JSON_AGGREGATES;
use super::wildcard_expansion::excluding;
use super::{CteScopes, RelationLookup, is_system_column};
use crate::common::identifiers::unqualified_name;
use crate::error::Error;
use crate::semantics::scope_operators::{COUNTED_ROW, WHOLE_ROW, row_marker};

/// Returns the names of the tables and subqueries that an outer join can omit, and whose own rows may have only NULLs.
pub(super) fn keyless_sources(
    select: &mut Select,
    relations: &impl RelationLookup,
    scopes: &CteScopes,
) -> BTreeSet<String> {
    let keyless = |(factor, is_optional): (&mut TableFactor, bool)| {
        let table = is_optional.then(|| qualifier(factor))??;
        let is_keyless = match &*factor {
            TableFactor::Table {
                name, args: None, ..
            } => {
                let is_hidden = |key: Vec<String>| key.iter().all(|own| is_system_column(own));
                scopes.find(name).is_some() || relations.unique_key(name).is_none_or(is_hidden)
            }
            // The name of the only column does not stand for the row.
            TableFactor::Derived {
                subquery, alias, ..
            } => columns_of(subquery, alias.as_ref())
                .is_none_or(|columns| columns != [table.as_str()]),
            _ => false,
        };
        is_keyless.then_some(table)
    };
    factors(&mut select.from)
        .into_iter()
        .filter_map(keyless)
        .collect()
}

/// Marks the table names that are arguments, as in `row_to_json(t)`, `json_agg(t.*)` and `count(t.*)`.
pub(super) fn mark_whole_rows(
    select: &mut Select,
    order_by: &mut Option<OrderBy>,
    keyless: &BTreeSet<String>,
) -> Result<(), Error> {
    let tables = factors(&mut select.from).into_iter();
    let tables = HashMap::from_iter(
        tables.filter_map(|(factor, is_optional)| Some((qualifier(factor)?, is_optional))),
    );
    let mut marked = BTreeSet::new();
    let mut mark = |expr: &mut Expr| {
        if let Expr::Function(function) = expr
            && let FunctionArguments::List(list) = &mut function.args
            && let Some(name) = unqualified_name(&function.name)
            && (name == "count" || takes_rows(&name))
        {
            let needs_values =
                name != "count" || list.duplicate_treatment == Some(DuplicateTreatment::Distinct);
            let operator = if needs_values { WHOLE_ROW } else { COUNTED_ROW };
            for argument in &mut list.args {
                marked.extend(mark_whole_row(argument, operator, &tables));
            }
        }
        ControlFlow::<()>::Continue(())
    };
    let _ = walk::expressions_mut(&mut select.projection, &mut mark);
    let _ = walk::expressions_mut(&mut select.having, &mut mark);
    let _ = walk::expressions_mut(&mut select.qualify, &mut mark);
    let _ = walk::expressions_mut(order_by, mark);
    (marked.intersection(keyless)).try_for_each(|table| add_row_marker(select, table))
}

/// Gives the source `table` its [`row_marker`], and keeps that column out of `*`.
fn add_row_marker(select: &mut Select, table: &str) -> Result<(), Error> {
    let marker = row_marker(table);
    for (factor, _) in factors(&mut select.from) {
        if qualifier(factor).as_deref() == Some(table) {
            add_constant_column(factor, table, &marker)?;
        }
    }
    for item in &mut select.projection {
        let options = match item {
            SelectItem::Wildcard(options) => options,
            SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(name),
                options,
            ) if (name.0.last().and_then(|last| last.as_ident()))
                .is_some_and(|last| fold(last) == table) =>
            {
                *name = vec![quoted(table)].into();
                options
            }
            _ => continue,
        };
        *options = excluding(std::mem::take(options), &[marker.as_str()]);
    }
    Ok(())
}

/// Extends the select list of a subquery if possible, because DataFusion cannot decorrelate nested LATERAL joins through
/// another level. Wraps any other source in a subquery.
fn add_constant_column(factor: &mut TableFactor, table: &str, name: &str) -> Result<(), Error> {
    let column = SelectItem::ExprWithAlias {
        expr: Expr::value(Value::Boolean(true)),
        alias: quoted(name),
    };
    let mut is_lateral = false;
    if let TableFactor::Derived {
        lateral,
        subquery,
        alias,
        ..
    } = &mut *factor
    {
        if subquery.pipe_operators.is_empty()
            && alias.as_ref().is_some_and(|own| own.columns.is_empty())
            && let SetExpr::Select(inner) = &mut *subquery.body
        {
            inner.projection.push(column);
            return Ok(());
        }
        is_lateral = std::mem::take(lateral);
    }
    let mut subquery = kalam_sql::parse_query("SELECT * FROM t")?;
    let inner = select_of(&mut subquery)?;
    inner.projection.push(column);
    std::mem::swap(&mut inner.from[0].relation, factor);
    *factor = TableFactor::Derived {
        lateral: is_lateral,
        subquery,
        alias: Some(TableAlias {
            explicit: true,
            name: quoted(table),
            columns: Vec::new(),
            at: None,
        }),
        sample: None,
    };
    Ok(())
}

/// Returns the names that are arguments of JSON functions, and so may stand for whole rows.
pub(super) fn json_row_names(query: &Query) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let _ = walk::expressions(query, |expr| {
        if let Expr::Function(function) = expr
            && let FunctionArguments::List(list) = &function.args
            && unqualified_name(&function.name).is_some_and(|name| takes_rows(&name))
        {
            names.extend(
                list.args
                    .iter()
                    .filter_map(|argument| Some(fold(row_name(argument)?.0))),
            );
        }
        ControlFlow::<()>::Continue(())
    });
    names
}

/// Returns the name in the argument `t` or `t.*`, with its suffix.
fn row_name(argument: &FunctionArg) -> Option<(&Ident, &'static str)> {
    match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Identifier(name))) => Some((name, "")),
        FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) => {
            Some((name.0.last()?.as_ident()?, ".*"))
        }
        _ => None,
    }
}

/// Returns whether a function converts arguments of any type to JSON.
pub(super) fn takes_rows(name: &str) -> bool {
    JSON_AGGREGATES.contains(&name)
        || functions::find(name).is_some_and(functions::Function::takes_rows)
}

/// Returns the name of the table, if the argument is one.
fn mark_whole_row(
    argument: &mut FunctionArg,
    operator: &str,
    tables: &HashMap<String, bool>,
) -> Option<String> {
    let (table, suffix) = row_name(argument).map(|(name, suffix)| (fold(name), suffix))?;
    let is_optional = Value::Boolean(*tables.get(&table)?);
    let row = scope_operator(operator, &format!("{table}{suffix}"), is_optional);
    *argument = FunctionArg::Unnamed(FunctionArgExpr::Expr(row));
    Some(table)
}

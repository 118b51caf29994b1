//! Finds the table names that stand for a whole row in `count` or a JSON function. An expression planner expands them,
//! because only it knows the columns of a subquery with `*`. DataFusion would treat `count(t.*)` as `count(*)`.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, OrderBy,
    Query, Select, Value,
};
use kalam_sql::walk;
use kalam_sql::{fold, functions};

use super::expression_builders::scope_operator;
use super::from_clause::{factors, qualifier};
use super::json_aggregates::JSON_AGGREGATES;
use crate::common::identifiers::unqualified_name;
use crate::semantics::scope_operators::{COUNTED_ROW, WHOLE_ROW};

/// Marks the table names that are arguments, as in `row_to_json(t)`, `json_agg(t.*)` and `count(t.*)`.
pub(super) fn mark_whole_rows(select: &mut Select, order_by: &mut Option<OrderBy>) {
    let tables = factors(&mut select.from).into_iter();
    let tables = HashMap::from_iter(
        tables.filter_map(|(factor, is_optional)| Some((qualifier(factor)?, is_optional))),
    );
    let mark = |expr: &mut Expr| {
        if let Expr::Function(function) = expr
            && let FunctionArguments::List(list) = &mut function.args
            && let Some(name) = unqualified_name(&function.name)
            && (name == "count" || takes_rows(&name))
        {
            let needs_values =
                name != "count" || list.duplicate_treatment == Some(DuplicateTreatment::Distinct);
            let operator = if needs_values { WHOLE_ROW } else { COUNTED_ROW };
            for argument in &mut list.args {
                mark_whole_row(argument, operator, &tables);
            }
        }
        ControlFlow::<()>::Continue(())
    };
    let _ = walk::expressions_mut(&mut select.projection, mark);
    let _ = walk::expressions_mut(&mut select.having, mark);
    let _ = walk::expressions_mut(&mut select.qualify, mark);
    let _ = walk::expressions_mut(order_by, mark);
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

fn mark_whole_row(argument: &mut FunctionArg, operator: &str, tables: &HashMap<String, bool>) {
    if let Some((table, suffix)) = row_name(argument).map(|(name, suffix)| (fold(name), suffix))
        && let Some(&is_optional) = tables.get(&table)
    {
        let row = scope_operator(operator, &(table + suffix), Value::Boolean(is_optional));
        *argument = FunctionArg::Unnamed(FunctionArgExpr::Expr(row));
    }
}

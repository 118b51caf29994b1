//! Finds the table names that stand for a whole row in a JSON function. An expression planner expands them, because only
//! it knows the columns of a subquery with `*`.

use std::collections::HashSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Select,
    TableFactor, Value,
};
use kalam_sql::functions;
use kalam_sql::walk;

use super::expression_builders::binary;
use super::json_aggregates::JSON_AGGREGATES;
use crate::common::identifiers::folded_name;
use crate::semantics::functions::shared::WHOLE_ROW;

/// Marks the table names that are arguments of JSON functions, as in `row_to_json(t)` and `json_agg(t.*)`.
pub(super) fn mark_whole_rows(select: &mut Select) {
    let factors = select.from.iter().flat_map(|from| {
        std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation))
    });
    let tables: HashSet<String> = factors.filter_map(qualifier).map(folded_name).collect();
    let _ = walk::expressions_mut(&mut select.projection, |expr| {
        if let Expr::Function(Function {
            name,
            args: FunctionArguments::List(list),
            ..
        }) = expr
            && name
                .0
                .last()
                .and_then(|name| name.as_ident())
                .is_some_and(|name| takes_rows(&folded_name(name)))
        {
            list.args
                .iter_mut()
                .for_each(|argument| mark_whole_row(argument, &tables));
        }
        ControlFlow::<()>::Continue(())
    });
}

fn qualifier(factor: &TableFactor) -> Option<&Ident> {
    match factor {
        TableFactor::Table {
            name, alias: None, ..
        } => name.0.last()?.as_ident(),
        TableFactor::Table { alias, .. } | TableFactor::Derived { alias, .. } => {
            Some(&alias.as_ref()?.name)
        }
        _ => None,
    }
}

/// Returns whether a function converts arguments of any type to JSON.
pub(super) fn takes_rows(name: &str) -> bool {
    JSON_AGGREGATES.contains(&name)
        || functions::find(name).is_some_and(functions::Function::takes_rows)
}

fn mark_whole_row(argument: &mut FunctionArg, tables: &HashSet<String>) {
    let name = match &*argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Identifier(name))) => Some(name),
        FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) => {
            name.0.last().and_then(|name| name.as_ident())
        }
        _ => None,
    };
    if let Some(table) = name.map(folded_name).filter(|name| tables.contains(name)) {
        let (table, operator) = (
            Value::SingleQuotedString(table),
            BinaryOperator::Custom(WHOLE_ROW.to_owned()),
        );
        let row = binary(Expr::value(table), operator, Expr::value(Value::Null));
        *argument = FunctionArg::Unnamed(FunctionArgExpr::Expr(row));
    }
}

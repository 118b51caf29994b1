//! Lets the alias of a table function also name its column, as in `SELECT d FROM generate_series(1, 3) d`.
//!
//! The column keeps its own name, such as `value`, in a query that does not use the alias in this way.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_sql::ast::{Expr, OrderBy, Select, TableAliasColumnDef, TableFactor, Visit};
use kalam_sql::set_function::SetFunctionCall;
use kalam_sql::{fold, walk};

use super::CteScopes;
use super::RelationLookup;
use super::from_clause::factors;
use super::from_sources::{columns_of, name_of};
use super::group_by_key::{Reference, reference};

pub(super) fn name_function_columns<R: RelationLookup>(
    select: &mut Select,
    order_by: &Option<OrderBy>,
    relations: &R,
    scopes: &CteScopes,
) -> Result<(), R::Error> {
    if !factors(&mut select.from)
        .iter()
        .any(|(factor, _)| is_function(factor))
    {
        return Ok(());
    }
    // In the later clauses, an unqualified name can also be a result column.
    let results = BTreeSet::from_iter(select.projection.iter().filter_map(name_of));
    let mut used = [references(select), references(order_by)].concat();
    used.retain(|(table, name)| table.is_some() || !results.contains(name));
    used.extend(
        [
            references(&select.projection),
            references(&select.from),
            references(&select.selection),
        ]
        .concat(),
    );
    let mut aliases = Vec::new();
    for (factor, _) in factors(&mut select.from) {
        let is_function = is_function(factor);
        let columns = match factor {
            TableFactor::Table { alias, .. }
            | TableFactor::Function { alias, .. }
            | TableFactor::UNNEST { alias, .. }
                if is_function =>
            {
                aliases.extend(alias);
                None
            }
            TableFactor::Table {
                name, args: None, ..
            } => match scopes.find(name) {
                Some(columns) => columns.clone(),
                None => relations.columns(name)?,
            },
            TableFactor::Derived {
                subquery, alias, ..
            } => columns_of(subquery, alias.as_ref()),
            _ => None,
        };
        let columns = columns.unwrap_or_default();
        used.retain(|(table, name)| table.is_some() || !columns.contains(name));
    }
    for alias in aliases {
        let name = fold(&alias.name);
        if used.contains(&(None, name.clone())) || used.contains(&(Some(name.clone()), name)) {
            alias.columns.push(TableAliasColumnDef {
                name: alias.name.clone(),
                data_type: None,
            });
        }
    }
    Ok(())
}

/// Returns whether `factor` is a function with one column, which no alias renames.
fn is_function(factor: &TableFactor) -> bool {
    if let Some(call) = SetFunctionCall::of(factor) {
        return call.is_scalar();
    }
    match factor {
        TableFactor::Table {
            args: Some(_),
            alias: Some(alias),
            ..
        }
        | TableFactor::Function {
            alias: Some(alias), ..
        } => alias.columns.is_empty(),
        _ => false,
    }
}

fn references(node: &impl Visit) -> Vec<Reference> {
    let mut found = Vec::new();
    let _ = walk::expressions(node, |expr: &Expr| {
        found.extend(reference(expr));
        ControlFlow::<()>::Continue(())
    });
    found
}

//! Rewrites the forms that are short for a subquery.

use sqlparser::ast::{self, Expr, SelectItem, TableAlias, TableFactor};

use super::{single_part, text_search};
use crate::error::Error;
use crate::parse::call::parse_unchecked_query;
use crate::parse::{canonical, canonical_query};
use crate::scalar_functions::plain_argument;
use crate::token_reader::fold;
use crate::walk;

/// Rewrites `ARRAY(SELECT …)` to a subquery with `array_agg`.
pub(super) fn array_of_query(expr: &mut Expr) -> Result<(), Error> {
    let Expr::Function(ast::Function {
        name,
        args: ast::FunctionArguments::Subquery(query),
        ..
    }) = expr
    else {
        return Ok(());
    };
    if single_part(name).is_none_or(|name| fold(name) != "array") {
        return Ok(());
    }
    let Some(
        [item @ (SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. })],
    ) = query.body.as_select().map(|select| &select.projection[..])
    else {
        return Err(Error::invalid(
            "the subquery of ARRAY() must be a SELECT of one column",
        ));
    };
    let mut order = query.order_by.clone();
    if let Some(ast::OrderByKind::Expressions(keys)) = order.as_mut().map(|own| &mut own.kind) {
        for key in keys {
            if crate::column_names::sorted_item(std::slice::from_ref(item), &key.expr).is_some() {
                key.expr.clone_from(value);
            }
        }
    }
    let order = order.map_or_else(String::new, |order| format!(" {order}"));
    let mut unordered = query.clone();
    unordered.order_by = None;
    // A subquery in FROM cannot refer to the outer query, so a plain query gets the aggregate in its own select list.
    let is_opaque = |expr: &Expr| matches!(expr, Expr::Function(_));
    let is_plain = matches!(item, SelectItem::UnnamedExpr(_))
        && !walk::any_expression(&query.order_by, |key| is_opaque(key) || matches!(key, Expr::Value(_)))
        && !walk::any_expression(value, is_opaque)
        && query.limit_clause.is_none()
        && query.fetch.is_none()
        && query.body.as_select().is_some_and(|select| select.having.is_none() && matches!(&select.group_by, ast::GroupByExpr::Expressions(keys, _) if keys.is_empty()));
    let whole = canonical_query(&unordered);
    let aggregate = match whole
        .strip_prefix(&format!("SELECT {}", canonical(value)))
        .filter(|_| is_plain)
    {
        Some(rest) => format!("SELECT array_agg({}{order}){rest}", canonical(value)),
        None => format!(
            "SELECT array_agg(_element) FROM ({}) AS _array (_element)",
            canonical_query(query)
        ),
    };
    let query = parse_unchecked_query(&format!("SELECT coalesce(({aggregate}), ARRAY[])"))?;
    if let Some([SelectItem::UnnamedExpr(array)]) =
        query.body.as_select().map(|select| &select.projection[..])
    {
        expr.clone_from(array);
    }
    Ok(())
}

/// Rewrites a call in FROM of `jsonb_to_recordset`, or of a function that returns a `tsquery`.
pub(super) fn call_in_from(factor: &mut TableFactor) -> Result<(), Error> {
    let TableFactor::Table {
        name,
        alias,
        args: Some(args),
        with_ordinality: false,
        ..
    } = factor
    else {
        return Ok(());
    };
    let Some(function) = single_part(name).map(fold) else {
        return Ok(());
    };
    let Some(arguments) = args
        .args
        .iter()
        .map(|argument| plain_argument(argument).map(canonical))
        .collect::<Option<Vec<_>>>()
    else {
        return Ok(());
    };
    let mut alias = alias.clone().unwrap_or_else(|| TableAlias {
        explicit: true,
        name: function.as_str().into(),
        columns: Vec::new(),
        at: None,
    });
    let arguments = arguments.join(", ");
    let sql = if let Some(json @ ("json" | "jsonb")) = function.strip_suffix("_to_recordset") {
        let field = |column: &mut ast::TableAliasColumnDef| {
            let (key, data_type) = (
                kalam_link_core::quote::literal(&fold(&column.name)),
                column.data_type.take()?,
            );
            Some(match data_type {
                ast::DataType::JSON | ast::DataType::JSONB => format!(
                    "CASE WHEN (_record ->> {key}) IS NOT NULL THEN _record -> {key} END AS {}",
                    column.name
                ),
                _ => format!("CAST(_record ->> {key} AS {data_type}) AS {}", column.name),
            })
        };
        let fields = alias
            .columns
            .iter_mut()
            .map(field)
            .collect::<Option<Vec<_>>>()
            .filter(|fields| !fields.is_empty());
        let fields = fields.ok_or_else(|| {
            Error::invalid(format!(
                "{function} needs the names and types of its columns, as in AS t (id INT)"
            ))
        })?;
        format!(
            "SELECT {} FROM {json}_array_elements({arguments}) AS _records (_record)",
            fields.join(", ")
        )
    } else if text_search::is_query_function(&function) {
        format!("SELECT {function}({arguments}) AS {}", alias.name)
    } else {
        return Ok(());
    };
    *factor = TableFactor::Derived {
        lateral: false,
        subquery: parse_unchecked_query(&sql)?,
        alias: Some(alias),
        sample: None,
    };
    Ok(())
}

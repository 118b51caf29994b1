//! The live queries that can be evaluated one row at a time: one table, a select list, a filter, an order and a limit.
//! Any other clause fails with [`Error::NotRowByRow`], and the server then re-executes the query instead.

use std::fmt::Write as _;

use kalam_link_core::message::SubscribeOptions;
use sqlparser::ast::{
    self, Distinct, Expr, GroupByExpr, LimitClause, OrderByKind, OrderBySort, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr, TableFactor, Visitor,
};

use crate::column_names::sorted_item;
use crate::error::Error;
use crate::expr::compile::shorten;
use crate::limit_clause::Limit;
use crate::params::highest_parameter;
use crate::parse::{canonical, dml};
use crate::query_allowlist;
use crate::query_allowlist::check_column;
use crate::statement::TableRef;
use crate::token_reader::{TokenReader, fold, quoted};
use crate::walk;
use live_select::LiveSelect;

pub(crate) mod compile;
pub(crate) mod live_select;
pub(crate) mod projection;

/// A parsed subscription whose names are not resolved yet.
#[derive(Clone, Debug, PartialEq)]
pub struct Subscription {
    pub table: TableRef,
    pub alias: Option<String>,
    pub columns: Vec<SelectedName>,
    pub filter: Option<Expr>,
    pub order_by: Vec<OrderName>,
    pub limit: Option<Limit>,
    /// The OPTIONS clause.
    pub options: SubscribeOptions,
    /// The highest `$n`, or 0 if there are no parameters.
    pub parameters: usize,
}

/// An unresolved, case-folded column name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnName {
    /// Empty, a table name or alias, or a namespace and table name.
    pub qualifier: Vec<String>,
    pub name: String,
}

/// An unresolved item of the select list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SelectedName {
    /// `*`, or `t.*`.
    All {
        qualifier: Vec<String>,
        /// The items of `REPLACE (…)`: each expression with the name of its column.
        replaced: Vec<(Expr, String)>,
    },
    Column(ColumnName),
    /// An expression, or a column under another name.
    Expression {
        expr: Box<Expr>,
        alias: Option<String>,
    },
}

/// An unresolved ORDER BY term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderName {
    pub column: ColumnName,
    pub descending: bool,
    pub nulls_first: Option<bool>,
}

/// Parses SUBSCRIBE TO, starting at the keyword.
pub(crate) fn subscribe(input: &mut TokenReader<'_>) -> Result<LiveSelect, Error> {
    live_select::subscribe_to(input).map_err(in_subscription)
}

/// Converts an error in a subscription's SQL to one with the code INVALID_SQL.
pub(crate) fn in_subscription(error: Error) -> Error {
    use kalam_link_core::ErrorCode;
    match error {
        Error::NeedsPlanner(shown) => {
            Error::NotRowByRow(format!("{shown} cannot be evaluated in a subscription"))
        }
        other
            if matches!(
                other.code(),
                ErrorCode::Unsupported | ErrorCode::InvalidInput | ErrorCode::SqlExecutionError
            ) =>
        {
            Error::Invalid {
                message: other.to_string(),
                hint: other.hint(),
            }
        }
        other => other,
    }
}

fn unsupported_clause(clause: impl std::fmt::Display) -> Error {
    Error::NotRowByRow(format!("{clause} is not supported in a subscription"))
}

fn reject_if(present: bool, clause: &str) -> Result<(), Error> {
    if present {
        Err(unsupported_clause(clause))
    } else {
        Ok(())
    }
}

fn checked_filter(filter: Option<Expr>) -> Result<Option<Expr>, Error> {
    struct Subqueries;
    impl Visitor for Subqueries {
        type Break = ();
        fn pre_visit_query(&mut self, _: &ast::Query) -> std::ops::ControlFlow<()> {
            std::ops::ControlFlow::Break(())
        }
    }
    if let Some(filter) = &filter {
        reject_if(
            walk::visit(filter, &mut Subqueries).is_break(),
            "a subquery",
        )?;
    }
    Ok(filter)
}

/// Converts a query that has passed the allow-list.
fn row_by_row(query: ast::Query) -> Result<Subscription, Error> {
    // The allow-list has already rejected the remaining clauses.
    let ast::Query {
        with,
        body,
        order_by,
        limit_clause,
        ..
    } = query;
    reject_if(with.is_some(), "WITH")?;
    let select = match *body {
        SetExpr::Select(select) => *select,
        SetExpr::SetOperation { op, .. } => return Err(unsupported_clause(op)),
        SetExpr::Query(_) => return Err(unsupported_clause("a query in parentheses")),
        _ => return Err(unsupported_clause("VALUES")),
    };
    check_select(&select)?;
    if let Some(OrderByKind::Expressions(terms)) = order_by.as_ref().map(|by| &by.kind) {
        let mut items = terms
            .iter()
            .map(|term| sorted_item(&select.projection, &term.expr));
        reject_if(
            items.any(|item| item.is_some()),
            "ORDER BY a computed column",
        )?;
    }
    let (table, alias) = table(select.from)?;
    let in_columns = highest_parameter(&select.projection);
    let columns = select
        .projection
        .into_iter()
        .map(selected)
        .collect::<Result<_, _>>()?;
    let filter = checked_filter(select.selection)?;
    let limit = limit_clause.map(limit).transpose()?.flatten();
    let in_limit = match limit {
        Some(Limit::Parameter(index)) => index + 1,
        _ => 0,
    };
    Ok(Subscription {
        table,
        alias,
        columns,
        parameters: filter
            .as_ref()
            .map_or(0, highest_parameter)
            .max(in_columns)
            .max(in_limit),
        filter,
        order_by: order_by.map_or_else(|| Ok(Vec::new()), order)?,
        limit,
        options: SubscribeOptions::default(),
    })
}

/// Rejects the clauses that are valid in a query but not in a subscription.
fn check_select(select: &ast::Select) -> Result<(), Error> {
    match &select.distinct {
        Some(Distinct::On(_)) => return Err(unsupported_clause("DISTINCT ON")),
        Some(Distinct::Distinct) => return Err(unsupported_clause("DISTINCT")),
        Some(Distinct::All) | None => {}
    }
    let groups = match &select.group_by {
        GroupByExpr::All(_) => true,
        GroupByExpr::Expressions(list, _) => !list.is_empty(),
    };
    reject_if(groups, "GROUP BY")?;
    reject_if(select.having.is_some(), "HAVING")?;
    reject_if(!select.named_window.is_empty(), "WINDOW")?;
    reject_if(select.qualify.is_some(), "QUALIFY")
}

fn table(from: Vec<ast::TableWithJoins>) -> Result<(TableRef, Option<String>), Error> {
    let mut from = from.into_iter();
    let table = from
        .next()
        .ok_or_else(|| Error::invalid("a subscription needs FROM and the name of a table"))?;
    reject_if(from.next().is_some(), "more than one table")?;
    match &table.relation {
        TableFactor::Table { .. } => {}
        TableFactor::Derived { .. } => return Err(unsupported_clause("a subquery")),
        TableFactor::NestedJoin { .. } => return Err(unsupported_clause("JOIN")),
        _ => return Err(unsupported_clause("a table function")),
    }
    dml::target(table, "a subscription")
}

fn selected(item: SelectItem) -> Result<SelectedName, Error> {
    let (qualifier, options) = match item {
        SelectItem::UnnamedExpr(expr) => return selected_expression(expr, None),
        SelectItem::ExprWithAlias { expr, alias } => {
            return selected_expression(expr, Some(fold(&alias)));
        }
        SelectItem::Wildcard(options) => (Vec::new(), options),
        SelectItem::QualifiedWildcard(
            SelectItemQualifiedWildcardKind::ObjectName(name),
            options,
        ) => (query_allowlist::folded_parts(&name)?, options),
        other => return Err(unsupported_clause(format!("`{other}`"))),
    };
    reject_if(options.opt_exclude.is_some(), "* EXCLUDE")?;
    let items = options.opt_replace.into_iter().flat_map(|list| list.items);
    let replaced = items
        .map(|item| (item.expr, fold(&item.column_name)))
        .collect();
    Ok(SelectedName::All {
        qualifier,
        replaced,
    })
}

fn selected_expression(expr: Expr, alias: Option<String>) -> Result<SelectedName, Error> {
    if matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_)) {
        let column = column(&expr)?;
        if alias.as_ref().is_none_or(|alias| *alias == column.name) {
            return Ok(SelectedName::Column(column));
        }
    }
    let expr = Box::new(expr);
    Ok(SelectedName::Expression { expr, alias })
}

fn column(expr: &Expr) -> Result<ColumnName, Error> {
    let parts = match expr {
        Expr::Identifier(name) => std::slice::from_ref(name),
        Expr::CompoundIdentifier(parts) => parts.as_slice(),
        other => {
            return Err(unsupported_clause(format!(
                "the expression {}",
                shorten(other)
            )));
        }
    };
    check_column(parts)?;
    let mut qualifier: Vec<String> = parts.iter().map(fold).collect();
    let name = qualifier.pop().unwrap_or_default();
    Ok(ColumnName { qualifier, name })
}

fn order(order_by: ast::OrderBy) -> Result<Vec<OrderName>, Error> {
    let OrderByKind::Expressions(terms) = order_by.kind else {
        return Err(unsupported_clause("ORDER BY ALL"));
    };
    terms
        .into_iter()
        .map(|term| {
            let column = match &term.expr {
                Expr::Identifier(_) | Expr::CompoundIdentifier(_) => column(&term.expr)?,
                other => return Err(unsupported_clause(format!("ORDER BY {}", shorten(other)))),
            };
            Ok(OrderName {
                column,
                descending: term.options.sort == Some(OrderBySort::Desc),
                nulls_first: term.options.nulls_first,
            })
        })
        .collect()
}

fn limit(clause: LimitClause) -> Result<Option<Limit>, Error> {
    let LimitClause::LimitOffset { limit, offset, .. } = clause else {
        return Err(unsupported_clause("OFFSET"));
    };
    reject_if(offset.is_some(), "OFFSET")?;
    let Some(limit) = limit else { return Ok(None) };
    let known = Limit::read(&limit)?.ok_or_else(|| {
        Error::invalid(format!(
            "LIMIT in a subscription must be an integer or a parameter, not {}",
            shorten(&limit)
        ))
    })?;
    Ok(Some(known))
}

impl Subscription {
    /// Formats the equivalent SELECT, without OPTIONS. An unqualified table is qualified with `namespace`.
    #[must_use]
    pub fn to_select(&self, namespace: &str) -> String {
        let columns: Vec<String> = self
            .columns
            .iter()
            .map(|item| match item {
                SelectedName::All {
                    qualifier,
                    replaced,
                } if replaced.is_empty() => dotted(qualifier, None),
                SelectedName::All {
                    qualifier,
                    replaced,
                } => {
                    let items =
                        Vec::from_iter(replaced.iter().map(|(expr, name)| aliased(expr, name)));
                    format!("{} REPLACE ({})", dotted(qualifier, None), items.join(", "))
                }
                SelectedName::Column(column) => column.to_string(),
                SelectedName::Expression { expr, alias: None } => canonical(expr),
                SelectedName::Expression {
                    expr,
                    alias: Some(alias),
                } => aliased(expr, alias),
            })
            .collect();
        let namespace = self.table.namespace.as_deref().unwrap_or(namespace);
        let mut text = format!(
            "SELECT {} FROM {}.{}",
            columns.join(", "),
            quoted(namespace),
            quoted(&self.table.name)
        );
        if let Some(alias) = &self.alias {
            text += &format!(" AS {}", quoted(alias));
        }
        if let Some(filter) = &self.filter {
            text += &format!(" WHERE {}", canonical(filter));
        }
        for (index, term) in self.order_by.iter().enumerate() {
            text.push_str(if index == 0 { " ORDER BY " } else { ", " });
            let _ = write!(text, "{}", term.column);
            text.push_str(if term.descending { " DESC" } else { "" });
            text.push_str(match term.nulls_first {
                None => "",
                Some(true) => " NULLS FIRST",
                Some(false) => " NULLS LAST",
            });
        }
        match self.limit {
            None => {}
            Some(Limit::Rows(rows)) => text += &format!(" LIMIT {rows}"),
            Some(Limit::Parameter(index)) => text += &format!(" LIMIT ${}", index + 1),
        }
        text
    }
}

impl std::fmt::Display for ColumnName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&dotted(&self.qualifier, Some(&self.name)))
    }
}

fn aliased(expr: &Expr, alias: &str) -> String {
    format!("{} AS {}", canonical(expr), quoted(alias))
}

/// Formats `a.b.name`, or `a.b.*` without a name.
fn dotted(qualifier: &[String], name: Option<&str>) -> String {
    let mut text = String::new();
    for part in qualifier {
        text += &quoted(part);
        text.push('.');
    }
    text + &name.map_or_else(|| "*".to_owned(), quoted)
}

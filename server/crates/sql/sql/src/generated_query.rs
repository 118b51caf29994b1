//! Builds the syntax trees of the queries that the server generates for writes and policies.

use sqlparser::ast::{self, Expr, Ident, SelectItem};

use crate::Error;

/// Builds `WITH with SELECT projection FROM from`.
pub fn select_from(
    with: Option<&ast::With>,
    projection: Vec<SelectItem>,
    from: Vec<ast::TableWithJoins>,
) -> Result<ast::Query, Error> {
    let mut query = *crate::parse_query("SELECT 1")?;
    query.with = with.cloned();
    let select = select_of(&mut query)?;
    select.projection = projection;
    select.from = from;
    Ok(query)
}

pub fn select_of(query: &mut ast::Query) -> Result<&mut ast::Select, Error> {
    match query.body.as_mut() {
        ast::SetExpr::Select(select) => Ok(select),
        _ => Err(Error::invalid("SELECT was parsed as something else")),
    }
}

/// Gives each expression a unique alias, because the planner rejects duplicate names. The aliases cannot collide with
/// user columns, which never begin with an underscore.
pub fn numbered(exprs: impl Iterator<Item = Expr>) -> impl Iterator<Item = SelectItem> {
    exprs
        .enumerate()
        .map(|(index, expr)| SelectItem::ExprWithAlias {
            expr,
            alias: quoted(&format!("_value_{index}")),
        })
}

pub fn column(table: &str, name: &str) -> Expr {
    Expr::CompoundIdentifier(vec![quoted(table), quoted(name)])
}

pub fn quoted(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

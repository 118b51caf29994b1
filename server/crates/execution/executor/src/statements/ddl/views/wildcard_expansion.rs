//! Expands `*` in a view that has a column list or reads another view, using the columns that exist when the view is
//! created. The view then keeps its columns after a table or the other view gains some.

use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::context::statement_context::StatementContext;
use kalam_query_runtime::{Error, QualifiedColumn};
use kalam_sql::ast::{
    Expr, Ident, Query, Select, SelectItem, SetExpr, WildcardAdditionalOptions, With,
};
use kalam_sql::fold;
use kalam_sql::from_items::name_subqueries;

/// Expands every wildcard that contributes to the query's result columns, if `is_needed` accepts a query for that wildcard
/// alone.
pub(super) async fn expand_wildcards(
    env: &StatementEnv<'_>,
    context: &StatementContext,
    query: &mut Query,
    is_needed: impl Fn(&Query) -> bool,
) -> Result<(), Error> {
    // Subqueries need an alias, so that their columns can be qualified.
    name_subqueries(query);
    let mut selects = Vec::new();
    let with = query.with.clone();
    collect(&mut query.body, with.as_ref(), &mut selects);
    for (with, select) in selects {
        let mut projection = Vec::with_capacity(select.projection.len());
        for item in std::mem::take(&mut select.projection) {
            let (SelectItem::Wildcard(options) | SelectItem::QualifiedWildcard(_, options)) = &item
            else {
                projection.push(item);
                continue;
            };
            let alone = select_only(item.clone(), select, with.clone())?;
            if !is_needed(&alone) {
                projection.push(item);
                continue;
            }
            let runner = &env.state.runner;
            let columns = runner
                .qualified_columns(env.caller, &alone, context)
                .await?;
            let written = columns
                .into_iter()
                .map(|column| select_item(column, options));
            projection.extend(written);
        }
        select.projection = projection;
    }
    Ok(())
}

/// Collects the SELECTs that produce the query's rows, each with the CTEs that are in scope for it.
fn collect<'q>(
    body: &'q mut SetExpr,
    with: Option<&With>,
    selects: &mut Vec<(Option<With>, &'q mut Select)>,
) {
    match body {
        SetExpr::Select(select) => selects.push((with.cloned(), select)),
        SetExpr::SetOperation { left, right, .. } => {
            collect(left, with, selects);
            collect(right, with, selects);
        }
        SetExpr::Query(query) => {
            let mut visible = with.cloned();
            match (&mut visible, &query.with) {
                (Some(outer), Some(inner)) => outer.cte_tables.extend(inner.cte_tables.clone()),
                (None, Some(inner)) => visible = Some(inner.clone()),
                (_, None) => {}
            }
            collect(&mut query.body, visible.as_ref(), selects);
        }
        _ => {}
    }
}

/// Returns `SELECT item FROM …` with the FROM clause of `select`.
fn select_only(item: SelectItem, select: &Select, with: Option<With>) -> Result<Query, Error> {
    let mut query = *kalam_sql::parse_query("SELECT 1")?;
    let SetExpr::Select(alone) = query.body.as_mut() else {
        return Err(Error::internal("SELECT was parsed as something else"));
    };
    alone.projection = vec![item];
    alone.from.clone_from(&select.from);
    query.with = with;
    Ok(query)
}

/// Returns the select item for one column of a wildcard.
fn select_item(column: QualifiedColumn, options: &WildcardAdditionalOptions) -> SelectItem {
    let replaced = options
        .opt_replace
        .iter()
        .flat_map(|replace| &replace.items);
    for element in replaced {
        if fold(&element.column_name) == column.name {
            return SelectItem::ExprWithAlias {
                expr: element.expr.clone(),
                alias: element.column_name.clone(),
            };
        }
    }
    let quoted = |name: &str| Ident::with_quote('"', name);
    let last = quoted(&column.name);
    if column.table.is_none() {
        return SelectItem::UnnamedExpr(Expr::Identifier(last));
    }
    let table = column.namespace.iter().chain(&column.table);
    let parts = table.map(|name| quoted(name));
    SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts.chain([last]).collect()))
}

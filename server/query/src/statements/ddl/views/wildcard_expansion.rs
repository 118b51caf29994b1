//! What `*` means in a view that names its columns: those that there are when the view is made. Written out, they still
//! fit the names when a table has grown.

use datafusion::common::{Column, TableReference};
use kalam_dialect::{folded, name_subqueries};
use kalam_sql::ast::{
    Expr, Ident, Query, Select, SelectItem, SetExpr, WildcardAdditionalOptions, With,
};

use crate::context::statement_context::StatementContext;
use crate::error::Error;
use crate::request::statement_env::Call;

/// Writes out every wildcard that gives columns of the whole query.
pub(super) async fn write_out(
    call: &Call<'_>,
    context: &StatementContext,
    query: &mut Query,
) -> Result<(), Error> {
    // Their columns need a name to stand after.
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
            let alone = only(item.clone(), select, with.clone())?;
            let planner = &call.inner.planner;
            let columns = planner.columns(call.caller, &alone, context).await?;
            let written = columns.into_iter().map(|column| named(column, options));
            projection.extend(written.map(SelectItem::UnnamedExpr));
        }
        select.projection = projection;
    }
    Ok(())
}

/// The parts of a query that give its rows, each with what WITH names there.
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

/// `SELECT item FROM …` as in `select`.
fn only(item: SelectItem, select: &Select, with: Option<With>) -> Result<Query, Error> {
    let mut query = *kalam_sql::parse_query("SELECT 1")?;
    let SetExpr::Select(alone) = query.body.as_mut() else {
        return Err(Error::internal("SELECT was parsed as something else"));
    };
    alone.projection = vec![item];
    alone.from.clone_from(&select.from);
    query.with = with;
    Ok(query)
}

/// A column of a wildcard as one would write it.
fn named(column: Column, options: &WildcardAdditionalOptions) -> Expr {
    let replaced = options
        .opt_replace
        .iter()
        .flat_map(|replace| &replace.items);
    for element in replaced {
        if folded(&element.column_name) == column.name {
            return element.expr.clone();
        }
    }
    let table = match &column.relation {
        None => Vec::new(),
        Some(TableReference::Bare { table }) => vec![table],
        Some(
            TableReference::Partial { schema, table } | TableReference::Full { schema, table, .. },
        ) => vec![schema, table],
    };
    let quoted = |name: &str| Ident::with_quote('"', name);
    let last = quoted(&column.name);
    if table.is_empty() {
        return Expr::Identifier(last);
    }
    let parts = table.into_iter().map(|name| quoted(name));
    Expr::CompoundIdentifier(parts.chain([last]).collect())
}

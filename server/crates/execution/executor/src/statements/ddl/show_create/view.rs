//! The statement that recreates a view.
//!
//! A view's query refers to the columns that its tables had when the view was created. If a later ALTER TABLE would
//! give the same text another meaning, the table is replaced with a subquery that selects those original columns.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use kalam_engine::{Catalog, Table};
use kalam_link_core::quote;
use kalam_link_core::statements::{Piece, pieces};
use kalam_model::{Namespace, TableBinding, TableId, ViewDef};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::visibility;
use kalam_sql::ast::{
    ExcludeSelectItem, Expr, Ident, ObjectName, ObjectNamePart, Query, Select, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr, TableAlias, TableFactor, VisitorMut,
};
use kalam_sql::from_items::{self, NamedItem};
use kalam_sql::parse::call::parse_unchecked_query;
use kalam_sql::{fold, walk};

use kalam_sql::sql_text::{identifier, qualified};

const SEQ: &str = "_seq";

/// Returns the number of views that a view reads, directly or not. It is greater than the number of each of them.
pub(super) fn views_below(catalog: &Catalog, view: &ViewDef) -> usize {
    let query = kalam_sql::parse_query(&view.query).ok();
    let sources = query.and_then(|query| visibility::sources(catalog, &query, &view.id.namespace));
    let sources = sources.unwrap_or_default().into_iter();
    sources.filter(|id| catalog.view(id).is_some()).count()
}

pub(super) fn statement(catalog: &Catalog, view: &ViewDef) -> Result<String, Error> {
    let mut sql = format!("CREATE VIEW {}", qualified(&view.id));
    if !view.columns.is_empty() {
        let columns = Vec::from_iter(view.columns.iter().map(|name| identifier(name)));
        sql += &format!(" ({})", columns.join(", "));
    }
    Ok(format!("{sql} AS\n  {}", current_query(catalog, view)?))
}

fn current_query(catalog: &Catalog, view: &ViewDef) -> Result<String, Error> {
    let usage = ColumnUsage::of(view.shown_query());
    let mut subqueries = BTreeMap::new();
    for binding in &view.bindings {
        if let Some(table) = catalog.table(&binding.table)
            && let Some(sql) = original_columns(table, binding, &usage)
        {
            subqueries.insert(binding.table.clone(), kalam_sql::parse_query(&sql)?);
        }
    }
    if subqueries.is_empty() {
        return Ok(view.shown_query().to_owned());
    }
    let original = parse_unchecked_query(view.shown_query())?;
    let mut query = original.clone();
    let mut replacer = TableReplacer {
        namespace: &view.id.namespace,
        subqueries,
        original: &original,
        usage: &usage,
        scopes: Vec::new(),
    };
    let _ = walk::visit_mut(query.as_mut(), &mut replacer);
    Ok(kalam_sql::canonical_query(&query))
}

/// An overestimate of the columns that a query uses.
struct ColumnUsage {
    names: BTreeSet<String>,
    /// True if the query may use columns without naming them.
    is_implicit: bool,
}

impl ColumnUsage {
    fn of(query: &str) -> Self {
        let (mut names, mut is_implicit, mut previous) = (BTreeSet::new(), false, "");
        for (piece, text) in pieces(query).filter(|(piece, _)| *piece != Piece::Space) {
            match piece {
                Piece::Word => names.extend([text.to_ascii_lowercase()]),
                Piece::QuotedName => {
                    let name = text.get(1..text.len() - 1).unwrap_or_default();
                    names.insert(name.replace("\"\"", "\""));
                }
                _ => {}
            }
            // The text is canonical, so keywords are in upper case.
            let starts_item = ["SELECT", "DISTINCT", "ALL", ",", ".", ")"].contains(&previous);
            is_implicit |= (text == "*" && starts_item) || text == "NATURAL";
            previous = text;
        }
        Self { names, is_implicit }
    }
}

/// Returns a query for the columns of the binding under their original names, or `None` if the table itself will do.
fn original_columns(table: &Table, binding: &TableBinding, usage: &ColumnUsage) -> Option<String> {
    let mut bound: Vec<(&str, &str)> = Vec::new();
    for name in &binding.columns {
        if let Some(column) = binding.resolve(name, &table.history) {
            bound.push((column.name.as_str(), name.as_str()));
        }
    }
    let names = table
        .def
        .visible_columns()
        .iter()
        .map(|column| column.name.as_str());
    let current = Vec::from_iter(names.map(|name| (name, name)));
    let is_affected = if usage.is_implicit {
        bound != current
    } else {
        let (bound, current) = (BTreeSet::from_iter(&bound), BTreeSet::from_iter(&current));
        let mut changed = bound.symmetric_difference(&current);
        changed.any(|(_, name)| usage.names.contains(*name))
    };
    if !is_affected {
        return None;
    }
    let item = |(now, then): (&str, &str)| match now == then {
        true => quote::identifier(now),
        false => format!("{} AS {}", quote::identifier(now), quote::identifier(then)),
    };
    let mut items = Vec::from_iter(bound.into_iter().map(item));
    if usage.names.contains(SEQ) || items.is_empty() {
        items.push(SEQ.to_owned());
    }
    Some(format!(
        "SELECT {} FROM {}",
        items.join(", "),
        qualified(&table.def.id)
    ))
}

/// A visitor that replaces tables with subqueries of the same name.
struct TableReplacer<'a> {
    namespace: &'a Namespace,
    subqueries: BTreeMap<TableId, Box<Query>>,
    original: &'a Query,
    usage: &'a ColumnUsage,
    /// One entry for each enclosing query.
    scopes: Vec<CteScope>,
}

/// The CTEs of one query. Their names hide tables.
struct CteScope {
    names: Vec<String>,
    /// The number of names that are in scope. The CTEs are visited first and in order, and each sees the earlier ones.
    visible: usize,
}

impl TableReplacer<'_> {
    fn subquery(&self, name: &ObjectName) -> Option<&Query> {
        let id = visibility::relation_id(name, self.namespace)?;
        let hides = |scope: &CteScope| {
            let mut visible = scope.names.iter().take(scope.visible);
            visible.any(|cte| cte.as_str() == &*id.name)
        };
        if name.0.len() == 1 && self.scopes.iter().any(hides) {
            return None;
        }
        self.subqueries.get(&id).map(|query| &**query)
    }

    /// Returns the subquery that replaces an item, and the item's alias or else its name.
    fn replacement(&self, item: &TableFactor) -> Option<(&Query, TableAlias)> {
        let item = NamedItem::relation(item)?;
        let alias = item
            .alias
            .cloned()
            .or_else(|| last_name(item.name).cloned().map(from_items::alias));
        self.subquery(item.name).zip(alias)
    }

    /// Removes the columns that the query does not name, so that the recreated view does not depend on them.
    fn remove_unused_columns(&self, subquery: &mut Query, alias: &TableAlias) {
        let is_row =
            |expr: &Expr| matches!(expr, Expr::Identifier(name) if fold(name) == fold(&alias.name));
        let is_used = |item: &SelectItem| match item {
            SelectItem::UnnamedExpr(Expr::Identifier(name))
            | SelectItem::ExprWithAlias { alias: name, .. } => {
                self.usage.names.contains(&fold(name))
            }
            _ => true,
        };
        if !self.usage.is_implicit
            && alias.columns.is_empty()
            && !walk::any_expression(self.original, is_row)
            && let SetExpr::Select(select) = &mut *subquery.body
            && select.projection.iter().any(is_used)
        {
            select.projection.retain(is_used);
        }
    }

    /// Returns whether `namespace.table` names a replaced table, whose subquery has no namespace.
    fn is_replaced(&self, namespace: &Ident, table: &Ident) -> bool {
        let name = ObjectName::from(vec![namespace.clone(), table.clone()]);
        self.subquery(&name).is_some()
    }
}

impl VisitorMut for TableReplacer<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        let names = Vec::from_iter(ctes.map(|cte| fold(&cte.alias.name)));
        let is_recursive = query.with.as_ref().is_some_and(|with| with.recursive);
        let visible = if is_recursive { names.len() } else { 0 };
        self.scopes.push(CteScope { names, visible });
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.scopes.pop();
        if let Some(parent) = self.scopes.last_mut() {
            parent.visible += 1;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        if let Some((subquery, alias)) = self.replacement(factor) {
            let mut subquery = Box::new(subquery.clone());
            self.remove_unused_columns(&mut subquery, &alias);
            *factor = from_items::subquery(subquery, alias, false);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::CompoundIdentifier(parts) = expr
            && let [namespace, table, _] = parts.as_slice()
            && self.is_replaced(namespace, table)
        {
            parts.remove(0);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let replacements = from_items::items(select).filter_map(|item| self.replacement(item));
        let replaced = Vec::from_iter(replacements.map(|(_, alias)| fold(&alias.name)));
        for item in &mut select.projection {
            let options = match item {
                SelectItem::Wildcard(options) if !replaced.is_empty() => options,
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(name),
                    options,
                ) if last_name(name).is_some_and(|table| replaced.contains(&fold(table))) => {
                    name.0.drain(..name.0.len() - 1);
                    options
                }
                _ => continue,
            };
            // A wildcard omits the `_seq` of a table, but not that of a subquery.
            if self.usage.names.contains(SEQ) {
                let mut excluded = match options.opt_exclude.take() {
                    None => Vec::new(),
                    Some(ExcludeSelectItem::Single(name)) => vec![name],
                    Some(ExcludeSelectItem::Multiple(names)) => names,
                };
                excluded.push(ObjectName::from(vec![Ident::new(SEQ)]));
                options.opt_exclude = Some(ExcludeSelectItem::Multiple(excluded));
            }
        }
        ControlFlow::Continue(())
    }
}

fn last_name(name: &ObjectName) -> Option<&Ident> {
    name.0.last().and_then(ObjectNamePart::as_ident)
}

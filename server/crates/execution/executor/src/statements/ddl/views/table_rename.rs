//! Rewrites the views that read a table for ALTER TABLE … RENAME TO.
//!
//! `FROM old` becomes `FROM ns.new AS old`, so that the rest of the query keeps its meaning.

use std::convert::Infallible;
use std::iter::once;
use std::ops::ControlFlow;

use kalam_engine::{Catalog, Table};
use kalam_model::{TableId, ViewDef};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_references::visit_table_references;
use kalam_query_runtime::names::visibility::relation_id;
use kalam_sql::ast::{
    Expr, Ident, ObjectName, Select, SelectItem, SelectItemQualifiedWildcardKind, TableAlias,
    VisitorMut,
};
use kalam_sql::parse::call::parse_unchecked_query;
use kalam_sql::{fold, walk};

/// Returns the stored and the new definition of each view that changes when the table gets the name `to`.
pub(crate) fn changed_views(
    catalog: &Catalog,
    table: &Table,
    to: &TableId,
) -> Result<Vec<(ViewDef, ViewDef)>, Error> {
    let (from, mut changed) = (&table.def.id, Vec::new());
    for view in catalog.views() {
        let mut new = ViewDef::clone(view);
        for sql in once(&mut new.query).chain(new.written.as_mut().map(|written| &mut written.sql))
        {
            if let Some(renamed) = renamed_query(view, sql, from, to)? {
                *sql = renamed;
            }
        }
        if new.query != view.query {
            kalam_sql::parse_query(&new.query)?;
        }
        if let Some(binding) = view.binding(from) {
            new.bindings
                .retain(|other| other.table != *from && other.table != *to);
            new.bindings
                .push(binding.clone().renamed(to, &table.history));
        } else if new == **view {
            continue;
        }
        changed.push((ViewDef::clone(view), new));
    }
    Ok(changed)
}

/// Returns a query of the view with the new name, or `None` if it does not read the table.
fn renamed_query(
    view: &ViewDef,
    sql: &str,
    from: &TableId,
    to: &TableId,
) -> Result<Option<String>, Error> {
    let Ok(mut query) = parse_unchecked_query(sql) else {
        return Ok(None);
    };
    let (mut reads_table, mut adds_alias, mut has_namesake) = (false, false, false);
    visit_table_references(&mut query, |name, alias| {
        if relation_id(name, &view.id.namespace).as_ref() != Some(from) {
            let last = name.0.last().and_then(|part| part.as_ident());
            let shown = alias.as_ref().map(|alias| &alias.name).or(last);
            has_namesake |= shown.is_some_and(|shown| fold(shown) == *from.name);
            return;
        }
        reads_table = true;
        adds_alias |= alias.is_none();
        *name = ObjectName::from(vec![quoted(to.namespace.as_str()), quoted(&to.name)]);
        alias.get_or_insert_with(|| TableAlias {
            explicit: true,
            name: quoted(&from.name),
            columns: Vec::new(),
            at: None,
        });
    });
    if !reads_table {
        return Ok(None);
    }
    if adds_alias && has_namesake {
        return Err(Error::Unsupported {
            what: format!(
                "RENAME TO while view `{}` uses the name `{}` for two tables",
                view.id, from.name
            ),
            hint: Some(format!(
                "give `{from}` an alias with CREATE OR REPLACE VIEW first"
            )),
        });
    }
    if adds_alias {
        let _ = walk::visit_mut(&mut *query, &mut NamespaceRemover(from));
    }
    Ok(Some(kalam_sql::canonical_query(&query)))
}

fn quoted(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

/// A visitor that shortens `ns.table.column` and `ns.table.*`, because an alias has no namespace.
struct NamespaceRemover<'a>(&'a TableId);

impl NamespaceRemover<'_> {
    fn is_table(&self, namespace: &Ident, table: &Ident) -> bool {
        fold(namespace) == self.0.namespace.as_str() && fold(table) == *self.0.name
    }
}

impl VisitorMut for NamespaceRemover<'_> {
    type Break = Infallible;

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        if let Expr::CompoundIdentifier(parts) = expr
            && matches!(parts.as_slice(), [namespace, table, _] if self.is_table(namespace, table))
        {
            parts.remove(0);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Infallible> {
        for item in &mut select.projection {
            if let SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(name),
                _,
            ) = item
                && name.0.len() == 2
                && relation_id(name, &self.0.namespace).as_ref() == Some(self.0)
            {
                name.0.remove(0);
            }
        }
        ControlFlow::Continue(())
    }
}

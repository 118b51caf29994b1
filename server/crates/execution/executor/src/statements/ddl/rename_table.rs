//! ALTER TABLE … RENAME TO. One command renames the table and changes the views that read it.

use std::convert::Infallible;
use std::ops::ControlFlow;

use kalam_engine::Table;
use kalam_model::{IndexState, TableDef, TableId};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::ast::{Expr, Ident, Query, VisitorMut};
use kalam_sql::fold;
use kalam_sql::query_shape::QueryShape;
use kalam_sql::statement::TableRef;
use kalam_sql::walk;

use super::alter_table::{ATTEMPTS_MAX, next_version};
use super::tables;
use super::views::{dependents, table_rename};

pub(super) async fn run(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    name: &str,
) -> Result<StatementResult, Error> {
    let engine = &env.state.engine;
    for _ in 0..ATTEMPTS_MAX {
        let table = tables::target_table(env, reference)?;
        let from = &table.def.id;
        let to = TableId::new(from.namespace.clone(), name)?;
        let def = renamed(env, &table, &to)?;
        let views = table_rename::changed_views(&engine.catalog(), &table, &to)?;
        let (target, renaming) = (format!("{from} TO {to}"), engine.rename_table(def, views));
        match env.audited("RENAME_TABLE", &target, renaming).await {
            Err(kalam_engine::Error::Conflict) => continue,
            outcome => outcome?,
        };
        let result = env.message(format!("Table '{from}' renamed to '{to}'"));
        return Ok(dependents::report(env, result, |changed| *changed == to).await);
    }
    Err(Error::Conflict)
}

/// Returns the next version of the table, with the name `to`.
fn renamed(env: &StatementEnv<'_>, table: &Table, to: &TableId) -> Result<TableDef, Error> {
    let mut indexes = table.indexes.iter();
    if let Some(index) = indexes.find(|index| index.state == IndexState::Building) {
        return Err(Error::Unsupported {
            what: format!("RENAME TO while index '{}' is being built", index.name),
            hint: Some("wait until the index is ready, or drop it".to_owned()),
        });
    }
    let mut def = next_version(env, table);
    def.id = to.clone();
    for policy in def.policies.iter_mut().flatten() {
        for condition in policy.using.iter_mut().chain(&mut policy.check) {
            condition.sql = requalified(&condition.sql, &table.def.id, to)?;
        }
    }
    Ok(def)
}

/// Returns the text of a policy's condition with the new name as the qualifier of the table's own columns.
fn requalified(condition: &str, from: &TableId, to: &TableId) -> Result<String, Error> {
    let mut expr = kalam_sql::parse_expr(condition)?;
    let mut qualifiers = OwnQualifiers {
        from,
        to,
        subqueries: Vec::new(),
    };
    let _ = walk::visit_mut(&mut expr, &mut qualifiers);
    Ok(kalam_sql::canonical(&expr))
}

/// A visitor that replaces the table name in the qualified columns of the renamed table.
struct OwnQualifiers<'a> {
    from: &'a TableId,
    to: &'a TableId,
    /// For each enclosing subquery, the alias or the name of its table.
    subqueries: Vec<Option<String>>,
}

impl OwnQualifiers<'_> {
    fn is_in_subquery_of(&self, name: &str) -> bool {
        self.subqueries.iter().flatten().any(|own| own == name)
    }
}

impl VisitorMut for OwnQualifiers<'_> {
    type Break = Infallible;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Infallible> {
        let table = QueryShape::of(query).and_then(|mut shape| shape.tables.pop());
        self.subqueries
            .push(table.map(|(table, alias)| alias.unwrap_or(table.name)));
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<Infallible> {
        self.subqueries.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        let Expr::CompoundIdentifier(parts) = expr else {
            return ControlFlow::Continue(());
        };
        let (from, namespace) = (&*self.from.name, self.from.namespace.as_str());
        let is_own = match parts.as_slice() {
            [table, _] => fold(table) == from && !self.is_in_subquery_of(from),
            [qualifier, table, _] => fold(qualifier) == namespace && fold(table) == from,
            _ => false,
        };
        if is_own {
            let table = parts.len() - 2;
            parts[table] = Ident::with_quote('"', &*self.to.name);
            // A subquery's own table would otherwise capture the reference.
            if table == 0 && self.is_in_subquery_of(&self.to.name) {
                parts.insert(0, Ident::with_quote('"', namespace));
            }
        }
        ControlFlow::Continue(())
    }
}

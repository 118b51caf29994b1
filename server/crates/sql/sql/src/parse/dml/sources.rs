//! Checks what a write reads besides its own table: the WITH clause before it, and the tables after FROM or USING.
//!
//! The executor puts these clauses into a generated query, next to the table that the statement changes. They must not
//! hide that table, or the statement could make up the rows that it claims to replace.

use kalam_model::object_name::check_table_name;
use sqlparser::ast::{self, Query, SetExpr, TableFactor, TableWithJoins, With};

use crate::error::Error;
use crate::query_allowlist::check_joins;
use crate::statement::{TableRef, WriteSources};
use crate::token_reader::fold;

/// Checks the sources of an UPDATE or DELETE of `table`.
pub(super) fn write_sources(
    with: Option<With>,
    from: Vec<TableWithJoins>,
    table: &TableRef,
    alias: Option<&str>,
) -> Result<WriteSources, Error> {
    // The planner would take a CTE named "ns.t" for the table `ns.t`.
    for cte in with.iter().flat_map(|with| &with.cte_tables) {
        check_table_name(&cte.alias.name.value)?;
    }
    for tables in &from {
        check_joins(tables)?;
        check_names(tables, alias.unwrap_or(&table.name))?;
    }
    Ok(WriteSources { with, from })
}

/// Checks that every table and subquery has a name, and that none has the name of the target table.
fn check_names(tables: &TableWithJoins, target: &str) -> Result<(), Error> {
    let joined = tables.joins.iter().map(|join| &join.relation);
    for factor in std::iter::once(&tables.relation).chain(joined) {
        let name = match factor {
            TableFactor::NestedJoin {
                table_with_joins, ..
            } => {
                check_names(table_with_joins, target)?;
                None
            }
            TableFactor::Derived { alias: None, .. } => {
                return Err(Error::invalid_with_hint(
                    "a subquery after FROM or USING needs an alias",
                    "write (SELECT …) AS name",
                ));
            }
            TableFactor::Table {
                name, alias: None, ..
            } => name.0.last().and_then(ast::ObjectNamePart::as_ident),
            TableFactor::Table { alias, .. }
            | TableFactor::Derived { alias, .. }
            | TableFactor::Function { alias, .. }
            | TableFactor::UNNEST { alias, .. } => alias.as_ref().map(|alias| &alias.name),
            _ => None,
        };
        if name.is_some_and(|name| fold(name) == target) {
            return Err(Error::invalid_with_hint(
                format!("table name `{target}` is specified more than once"),
                "the changed table is already part of the join: remove it from FROM or USING, or give it an alias there",
            ));
        }
    }
    Ok(())
}

/// Returns `query` inside the scope of `with`.
pub(super) fn in_scope_of(with: Option<With>, mut query: Box<Query>) -> Box<Query> {
    if with.is_none() || query.with.is_none() {
        query.with = query.with.take().or(with);
        return query;
    }
    Box::new(Query {
        with,
        body: Box::new(SetExpr::Query(query)),
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    })
}

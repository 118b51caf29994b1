//! Finds out whether an UPDATE reads a column of its own table. In PostgreSQL, that decides whether the new rows must
//! satisfy the SELECT policies.

use std::ops::ControlFlow;

use kalam_model::TableDef;
use kalam_query::prepared::row_projection::SEQ;
use kalam_sql::ast::{Expr, SelectItem, Visit};
use kalam_sql::fold;
use kalam_sql::statement::{Cell, Update};
use kalam_sql::walk;

/// Returns whether any clause reads a column of `table`. An unqualified name counts even in a subquery whose own table
/// has such a column.
pub(super) fn reads_columns(statement: &Update, table: &TableDef) -> bool {
    let names = OwnNames {
        table,
        qualifier: statement.alias.as_deref().unwrap_or(&table.id.name),
    };
    let is_read = |value: &Cell| matches!(value, Cell::Expr(expr) if names.occur_in(expr));
    let is_wildcard = |item: &SelectItem| {
        matches!(
            item,
            SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)
        )
    };
    names.occur_in(&statement.filter)
        || statement.assignments.iter().any(|one| is_read(&one.value))
        || statement
            .limit
            .iter()
            .any(|limit| names.occur_in(&limit.order_by))
        || statement.returning.iter().any(is_wildcard)
        || names.occur_in(&statement.returning)
}

/// The names that refer to the updated table and its columns.
struct OwnNames<'a> {
    table: &'a TableDef,
    qualifier: &'a str,
}

impl OwnNames<'_> {
    fn occur_in(&self, clause: &impl Visit) -> bool {
        let found = walk::expressions(clause, |expr| {
            if self.matches(expr) {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        found.is_break()
    }

    fn matches(&self, expr: &Expr) -> bool {
        match expr {
            Expr::Identifier(name) => {
                let name = fold(name);
                name == SEQ || name == self.qualifier || self.table.column_index(&name).is_some()
            }
            Expr::CompoundIdentifier(parts) => {
                matches!(parts.as_slice(), [.., table, _] if fold(table) == self.qualifier)
            }
            _ => false,
        }
    }
}

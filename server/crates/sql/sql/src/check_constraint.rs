//! Compiles the conditions of CHECK constraints, which the catalog stores as SQL text.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

use kalam_link_core::{SeqId, Value};
use kalam_model::{ConstraintRule, SqlVersion, TableDef};
use sqlparser::ast::{self, Ident};

use crate::error::Error;
use crate::expr::{ColumnScope, Node, compile_stored};
use crate::parse::{canonical, parse_expr};
use crate::predicate::Predicate;
use crate::token_reader::{fold, quoted};
use crate::{row_comparison, walk};

/// The condition of a CHECK constraint, compiled for one version of its table.
#[derive(Clone, Debug)]
pub struct CheckCondition(Predicate);

impl CheckCondition {
    /// Validates a condition for `table`, and returns its stored form.
    pub fn define(condition: &ast::Expr, table: &TableDef) -> Result<ConstraintRule, Error> {
        // The stored text compares the values of a row comparison.
        let condition = &row_comparison::expanded(condition).map_err(explain)?;
        let scope = ColumnScope::Table { table, alias: None };
        let compiled = compile_stored(condition, &scope).map_err(explain)?;
        let (mut columns, mut reads_seq) = (BTreeSet::new(), false);
        compiled.root.visit(&mut |node| match node {
            Node::Column(position) => columns.extend([table.columns[*position].id]),
            Node::Seq => reads_seq = true,
            _ => {}
        });
        if reads_seq {
            return Err(explain(Error::NeedsPlanner("_seq".to_owned())));
        }
        // Without qualifiers, the text stays valid when the table is renamed.
        let sql = rewrite_columns(condition.clone(), |_| None);
        Self::compile(&sql, table)?;
        Ok(ConstraintRule::Check {
            sql,
            columns: Vec::from_iter(columns),
            sql_version: SqlVersion::CURRENT,
        })
    }

    pub fn compile(sql: &str, table: &TableDef) -> Result<Self, Error> {
        let predicate = Predicate::bind_stored(&parse_expr(sql)?, table);
        predicate.map(Self).map_err(explain)
    }

    /// Rewrites a stored condition for `new`, in which columns of `old` may have other names.
    pub fn follow_renames(sql: &str, old: &TableDef, new: &TableDef) -> Result<String, Error> {
        let renamed = |name: &str| {
            let column = new.column(old.columns[old.column_index(name)?].id)?;
            (column.name != name).then(|| identifier(&column.name))
        };
        Ok(rewrite_columns(parse_expr(sql)?, renamed))
    }

    /// Returns whether a row satisfies the constraint, which it also does if the condition is NULL.
    pub fn allows(&self, row: &[Value]) -> Result<bool, Error> {
        Ok(self.0.truth(row, SeqId::ZERO)? != Some(false))
    }
}

/// Replaces the error about the planner, which a CHECK constraint cannot fall back to.
fn explain(error: Error) -> Error {
    match error {
        Error::NeedsPlanner(what) => Error::unsupported_with_hint(
            format!("`{what}` in a CHECK constraint"),
            "write a boolean condition on the columns of the row, without subqueries, parameters, the time or the user",
        ),
        other => other,
    }
}

/// Returns the text of a condition whose columns are unqualified, and replaced where `replace` returns a new name.
pub(crate) fn rewrite_columns(
    mut condition: ast::Expr,
    replace: impl Fn(&str) -> Option<Ident>,
) -> String {
    let _ = walk::expressions_mut(&mut condition, |expr| {
        let column = match &*expr {
            ast::Expr::Identifier(column) => Some(column.clone()),
            // A keyword can follow a qualifier without quotes, but may need them on its own.
            ast::Expr::CompoundIdentifier(parts) => {
                parts.last().map(|column| identifier(&fold(column)))
            }
            _ => None,
        };
        if let Some(column) = column {
            *expr = ast::Expr::Identifier(replace(&fold(&column)).unwrap_or(column));
        }
        ControlFlow::<Infallible>::Continue(())
    });
    canonical(&condition)
}

/// Returns an identifier that denotes the column `name` anywhere in an expression.
#[must_use]
pub fn identifier(name: &str) -> Ident {
    if quoted(name) != name {
        Ident::with_quote('"', name)
    } else {
        Ident::new(name)
    }
}

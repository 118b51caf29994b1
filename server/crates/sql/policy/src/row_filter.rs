//! Resolves the columns in a policy's condition, and compiles the parts that have no subquery to row filters.

use std::ops::ControlFlow;

use kalam_link_core::UserId;
use kalam_model::user_column::can_name_user;
use kalam_model::{ColumnDef, RowFilter, SqlVersion, TableDef, Timestamp};
use kalam_sql::parse::policy::{is_email, with_email};
use sqlparser::ast::{self, BinaryOperator, Expr};

use crate::terms::Term;
use kalam_sql::ColumnScope;
use kalam_sql::Error;
use kalam_sql::Predicate;
use kalam_sql::balanced;
use kalam_sql::expr_tree::Function;
use kalam_sql::expr_tree::SEQ;
use kalam_sql::expr_tree::{Node, compile_stored};
use kalam_sql::fold;
use kalam_sql::walk;
use kalam_sql::{canonical, parse_expr};

const FORM: &str = "use AND, OR and NOT to combine filters on the row's columns with checks such as \
    column IN (SELECT column FROM table WHERE user_column = CURRENT_USER()) and \
    EXISTS (SELECT 1 FROM table m WHERE m.column = t.column AND m.user_column = CURRENT_USER())";

/// A table, and the alias by which expressions refer to it.
#[derive(Clone, Copy)]
pub(crate) struct AliasedTable<'a> {
    pub table: &'a TableDef,
    pub alias: Option<&'a str>,
}

impl<'a> AliasedTable<'a> {
    pub fn node(self, expr: &Expr) -> Result<Node, Error> {
        let Self { table, alias } = self;
        let compiled = compile_stored(expr, &ColumnScope::Table { table, alias });
        Ok(compiled.map_err(in_policy)?.root.node)
    }

    pub fn column(self, expr: &Expr) -> Result<&'a ColumnDef, Error> {
        match self.node(expr)? {
            Node::Column(position) => Ok(&self.table.columns[position]),
            _ => Err(not_allowed(format!("`{expr}` in place of a column"))),
        }
    }

    pub fn is_current_user(self, expr: &Expr) -> bool {
        matches!(
            self.node(expr),
            Ok(Node::Call {
                function: Function::CurrentUser,
                ..
            })
        )
    }

    /// Returns the column, if `term` is `column = CURRENT_USER()` or the reverse.
    pub fn user_column(self, term: Term<'_>) -> Option<&'a ColumnDef> {
        let column = match term.equality()? {
            [column, user] | [user, column] if self.is_current_user(user) => column,
            _ => return None,
        };
        let column = self.column(column).ok()?;
        can_name_user(column.data_type).then_some(column)
    }

    /// Combines `terms` into a stored row filter. Returns `None` if they match every row. `user` and `now` are
    /// stand-ins for type checking.
    pub fn filter(
        self,
        terms: &[Term<'_>],
        user: &UserId,
        now: Timestamp,
        sql_version: SqlVersion,
    ) -> Result<Option<RowFilter>, Error> {
        let is_true = |term: &Term<'_>| {
            !term.is_negated
                && matches!(term.expr, Expr::Value(value) if value.value == ast::Value::Boolean(true))
        };
        let terms = terms.iter().filter(|term| !is_true(term));
        let parts = Vec::from_iter(terms.map(|term| term.to_expr()));
        if parts.is_empty() {
            return Ok(None);
        }
        let mut filter = balanced(parts, &BinaryOperator::And);
        let uses_email = walk::any_expression(&filter, is_email);
        Predicate::bind_policy(
            &with_email(filter.clone(), None),
            self.table,
            self.alias,
            user,
            Some(now),
        )
        .map_err(in_policy)?;
        let mut columns = Vec::new();
        let named = walk::expressions_mut(&mut filter, |expr| {
            let name = match expr {
                Expr::Identifier(name) => Some(name.clone()),
                Expr::CompoundIdentifier(parts) => parts.last().cloned(),
                _ => None,
            };
            if let Some(name) = name {
                if fold(&name) == SEQ {
                    return ControlFlow::Break(());
                }
                let position = self.table.column_index(&fold(&name));
                columns.extend(position.map(|position| self.table.columns[position].id));
                *expr = Expr::Identifier(name);
            }
            ControlFlow::Continue(())
        });
        if named.is_break() {
            return Err(not_allowed("`_seq`"));
        }
        columns.sort_unstable();
        columns.dedup();
        let sql = canonical(&filter);
        let stored = with_email(parse_expr(&sql)?, None);
        Predicate::bind_policy(&stored, self.table, None, user, Some(now))?;
        let uses_time = Predicate::bind_policy(&stored, self.table, None, user, None).is_err();
        Ok(Some(RowFilter {
            sql,
            columns,
            uses_time,
            uses_email,
            sql_version,
        }))
    }
}

/// Returns the error for a part of a condition that has no compiled form.
pub fn not_allowed(what: impl std::fmt::Display) -> Error {
    Error::invalid_with_hint(format!("{what} cannot be part of a policy"), FORM)
}

fn in_policy(error: Error) -> Error {
    match error {
        Error::NeedsPlanner(what) => not_allowed(what),
        Error::MissingParameter { .. } => not_allowed("a parameter"),
        other => other,
    }
}

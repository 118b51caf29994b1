//! Row filters for live queries, policies and topic sources, evaluated with SQL's three-valued logic and without the
//! planner.
//!
//! A predicate returns the same result as DataFusion for every row. A filter for which that cannot be guaranteed is
//! rejected when it is bound.

use std::cmp::Ordering;

use kalam_functions::compare::compare;
use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::{SeqId, UserId, Value};
use kalam_model::{AllowedValues, Restriction, TableDef, Timestamp};
use serde_json::Value as Json;
use sqlparser::ast;

use crate::column_restrictions::restrictions;
use crate::error::Error;
use crate::eval::Context;
use crate::expr::bind_parameters::Binder;
use crate::expr::shared_call::compile_patterns;
use crate::expr::{
    ColumnScope, Comparison, Expr, Node, RowValues, TypedNode, compile, compile_stored,
};
use crate::primary_key_filter::{KeyPart, equal_key};
use crate::scalar_functions::Function;

/// A row filter whose parameters and CURRENT_USER() are bound.
#[derive(Clone, Debug)]
pub struct Predicate(Filter);

/// The representation of a predicate.
#[derive(Clone, Debug)]
enum Filter {
    /// `column = constant`. A server may hold a million of these, so they are stored without an expression tree.
    Equal {
        column: usize,
        constant: Value,
    },
    Any(Box<TypedNode>),
}

impl Predicate {
    /// Compiles and binds `filter`. Rejects filters that depend on more than the row, or that need the planner.
    pub fn bind(
        filter: &ast::Expr,
        table: &TableDef,
        alias: Option<&str>,
        params: &[Json],
        user: &UserId,
    ) -> Result<Self, Error> {
        let compiled = compile(filter, &ColumnScope::Table { table, alias })?;
        let binder = Binder {
            params,
            user,
            now: None,
            ast: filter,
        };
        Self::bind_compiled(compiled, binder)
    }

    /// Like [`bind`](Self::bind), for the filter of a policy. It may also use the time if `now` is given.
    pub fn bind_policy(
        filter: &ast::Expr,
        table: &TableDef,
        alias: Option<&str>,
        user: &UserId,
        now: Option<Timestamp>,
    ) -> Result<Self, Error> {
        let compiled = compile_stored(filter, &ColumnScope::Table { table, alias })?;
        Self::bind_compiled(
            compiled,
            Binder {
                params: &[],
                user,
                now,
                ast: filter,
            },
        )
    }

    fn bind_compiled(compiled: Expr, binder: Binder<'_>) -> Result<Self, Error> {
        // Policies and constraints find the columns that they depend on by name.
        if compiled.reads_whole_row() {
            return Err(Error::NeedsPlanner("a whole row".to_owned()));
        }
        let root = binder.filter(compiled.root)?;
        compile_patterns(&root, &ScanBudget::new(ScanBudget::SMALL))?;
        Ok(Self(match column_equality(&root) {
            Some((column, constant)) => Filter::Equal {
                column,
                constant: constant.clone(),
            },
            None => Filter::Any(Box::new(root)),
        }))
    }

    /// Like [`bind`](Self::bind), for a stored filter that applies to all users. It cannot use parameters or
    /// CURRENT_USER().
    pub(crate) fn bind_stored(filter: &ast::Expr, table: &TableDef) -> Result<Self, Error> {
        let scope = ColumnScope::Table { table, alias: None };
        let compiled = compile_stored(filter, &scope)?;
        let mut depends_on_statement = false;
        compiled.root.visit(&mut |node| {
            depends_on_statement |= matches!(
                node,
                Node::Parameter { .. }
                    | Node::NumberParameter(_)
                    | Node::Call {
                        function: Function::CurrentUser,
                        ..
                    }
            );
        });
        if depends_on_statement {
            return Err(Error::NeedsPlanner(
                "a parameter or CURRENT_USER()".to_owned(),
            ));
        }
        let unused = UserId::new("nobody").expect("a plain word is a valid user name");
        Self::bind_compiled(
            compiled,
            Binder {
                params: &[],
                user: &unused,
                now: None,
                ast: filter,
            },
        )
    }

    /// Returns whether a row matches. NULL counts as false. `row` has the values of all columns, and `seq` is its
    /// `_seq`.
    ///
    /// Fails if the expression fails on this row, for example by dividing by zero or scanning too much text.
    pub fn matches(&self, row: &[Value], seq: SeqId) -> Result<bool, Error> {
        Ok(self.truth(row, seq)? == Some(true))
    }

    /// Returns the positions of the columns that the filter reads.
    #[must_use]
    pub fn columns(&self) -> Vec<usize> {
        match &self.0 {
            Filter::Equal { column, .. } => vec![*column],
            Filter::Any(root) => root.positions(),
        }
    }

    /// Returns whether the filter reads `_seq`.
    #[must_use]
    pub fn reads_seq(&self) -> bool {
        let mut is_read = false;
        if let Filter::Any(root) = &self.0 {
            root.visit(&mut |node| is_read |= matches!(node, Node::Seq));
        }
        is_read
    }

    /// Returns whether the whole filter is `column = constant`.
    #[must_use]
    pub const fn is_equality(&self) -> bool {
        matches!(self.0, Filter::Equal { .. })
    }

    /// Evaluates the filter for a row. `None` stands for NULL.
    pub(crate) fn truth(&self, row: &[Value], seq: SeqId) -> Result<Option<bool>, Error> {
        match &self.0 {
            Filter::Equal { column, constant } => {
                let value = row.get(*column).unwrap_or(&Value::Null);
                Ok(compare(value, constant)?.map(Ordering::is_eq))
            }
            Filter::Any(root) => {
                let budget = ScanBudget::new(ScanBudget::SMALL);
                let context = Context::without_statement(&budget);
                root.truth(&RowValues::new(row, seq), context)
            }
        }
    }

    /// Returns the filter's per-column restrictions. `table` must be the table that it was bound to.
    #[must_use]
    pub fn restrictions(&self, table: &TableDef) -> Vec<Restriction> {
        match &self.0 {
            Filter::Equal { .. } => {
                Vec::from_iter(self.equality(table).map(|(column, value)| Restriction {
                    column,
                    allowed: AllowedValues::only(value),
                }))
            }
            Filter::Any(root) => restrictions(root, table),
        }
    }

    /// Returns a column and the value that it must equal in every matching row, if the filter implies one. `table` must
    /// be the table that it was bound to.
    #[must_use]
    pub fn equality(&self, table: &TableDef) -> Option<(usize, Value)> {
        let value_of = |(column, constant): (usize, &Value)| match equal_key(
            constant.clone(),
            table.columns[column].data_type,
        ) {
            KeyPart::Equals(value) => Some((column, value)),
            KeyPart::Never | KeyPart::NeedsScan => None,
        };
        match &self.0 {
            Filter::Equal { column, constant } => value_of((*column, constant)),
            Filter::Any(root) => match &root.node {
                Node::And(operands) => operands
                    .iter()
                    .filter_map(column_equality)
                    .find_map(value_of),
                _ => None,
            },
        }
    }
}

/// Returns the operands of `column = constant` or `constant = column`.
fn column_equality(filter: &TypedNode) -> Option<(usize, &Value)> {
    let Node::Compare {
        operator: Comparison::Equal,
        operands,
    } = &filter.node
    else {
        return None;
    };
    match (&operands[0].node, &operands[1].node) {
        (Node::Column(column), Node::Constant(constant))
        | (Node::Constant(constant), Node::Column(column)) => Some((*column, constant)),
        _ => None,
    }
}

#[cfg(test)]
mod tests;

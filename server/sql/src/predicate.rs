//! The filter of a live query: SQL's three-valued logic over one row, without a planner. It gives for each row what
//! DataFusion gives for the same filter; what it could not evaluate so is refused when the subscription begins.

use std::cmp::Ordering;

use kalam_link_core::{SeqId, UserId, Value};
use kalam_model::{Allowed, Restriction, TableDef};
use serde_json::Value as Json;
use sqlparser::ast;

use crate::column_restrictions::restrictions;
use crate::error::Error;
use crate::eval::Context;
use crate::eval::compare::compare;
use crate::eval::scan_budget::Effort;
use crate::expr::bind::Settle;
use crate::expr::{ColumnScope, Comparison, Node, RowValues, Typed, compile};
use crate::functions::Function;
use crate::point_filter::{KeyPart, equal_key};

/// A row filter with the values of its parameters and of CURRENT_USER() in it.
#[derive(Clone, Debug)]
pub struct Predicate(Filter);

#[derive(Clone, Debug)]
enum Filter {
    /// `column = constant`, of which a server may have a million: held without a tree.
    Equal {
        column: usize,
        constant: Value,
    },
    Any(Box<Typed>),
}

impl Predicate {
    /// Refuses whatever depends on more than the row, and whatever only the planner can evaluate.
    pub fn bind(
        filter: &ast::Expr,
        table: &TableDef,
        alias: Option<&str>,
        params: &[Json],
        user: &UserId,
    ) -> Result<Self, Error> {
        let compiled = compile(filter, &ColumnScope::Table { table, alias })?;
        let settle = Settle {
            params,
            user,
            now: None,
            ast: filter,
        };
        let root = settle.filter(compiled.root)?;
        Ok(Self(match compared(&root) {
            Some((column, constant)) => Filter::Equal {
                column,
                constant: constant.clone(),
            },
            None => Filter::Any(Box::new(root)),
        }))
    }

    /// [`bind`](Self::bind) for a filter that is kept and holds for everybody: it has neither parameters nor a current user.
    pub(crate) fn of_row_alone(filter: &ast::Expr, table: &TableDef) -> Result<Self, Error> {
        let scope = ColumnScope::Table { table, alias: None };
        let mut is_of_statement = false;
        compile(filter, &scope)?.root.visit(&mut |node| {
            is_of_statement |= matches!(
                node,
                Node::Parameter { .. }
                    | Node::NumberParameter(_)
                    | Node::Call {
                        function: Function::CurrentUser,
                        ..
                    }
            );
        });
        if is_of_statement {
            return Err(Error::NotSimple("a parameter or CURRENT_USER()".to_owned()));
        }
        let unused = UserId::new("nobody").expect("a plain word names a user");
        Self::bind(filter, table, None, &[], &unused)
    }

    /// Whether the row passes: a filter that is NULL does not let it. `row` has the values of all columns, `seq` is its
    /// `_seq`. Errors are those of the expression on this row, such as a division by zero, or too much text to compare.
    pub fn matches(&self, row: &[Value], seq: SeqId) -> Result<bool, Error> {
        match &self.0 {
            Filter::Equal { column, constant } => {
                let value = row.get(*column).unwrap_or(&Value::Null);
                Ok(compare(value, constant)? == Some(Ordering::Equal))
            }
            Filter::Any(root) => {
                let effort = Effort::new(Effort::SMALL);
                let context = Context::without_statement(&effort);
                Ok(root.truth(&RowValues::new(row, seq), context)? == Some(true))
            }
        }
    }

    /// What the filter says about single columns of the table that it was bound to.
    #[must_use]
    pub fn restrictions(&self, table: &TableDef) -> Vec<Restriction> {
        match &self.0 {
            Filter::Equal { .. } => {
                Vec::from_iter(self.equality(table).map(|(column, value)| Restriction {
                    column,
                    allowed: Allowed::only(value),
                }))
            }
            Filter::Any(root) => restrictions(root, table),
        }
    }

    /// A column, and the one value in it with which a row can pass; if the filter is such that one follows. `table` is
    /// the one that it was bound to.
    #[must_use]
    pub fn equality(&self, table: &TableDef) -> Option<(usize, Value)> {
        let value_of = |(column, constant): (usize, &Value)| match equal_key(
            constant.clone(),
            table.columns[column].data_type,
        ) {
            KeyPart::Equals(value) => Some((column, value)),
            KeyPart::Never | KeyPart::Unsure => None,
        };
        match &self.0 {
            Filter::Equal { column, constant } => value_of((*column, constant)),
            Filter::Any(root) => match &root.node {
                Node::And(operands) => operands.iter().filter_map(compared).find_map(value_of),
                _ => None,
            },
        }
    }
}

/// The parts of `column = constant`, in either order.
fn compared(filter: &Typed) -> Option<(usize, &Value)> {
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

//! Finds the forms that a stored condition uses.

use kalam_model::{Edition, TableDef};
use sqlparser::ast;

use crate::error::Error;
use crate::expr::compile::shorten;
use crate::expr::{ColumnScope, Expr, compile_stored};
use crate::parse::parse_expr_with;

/// Compiles an expression to find its features, which do not depend on its own edition.
fn compile(sql: &str, table: &TableDef) -> Result<Expr, Error> {
    compile_as(sql, table, Edition::V2)
}

fn compile_as(sql: &str, table: &TableDef, edition: Edition) -> Result<Expr, Error> {
    let scope = ColumnScope::Table { table, alias: None };
    compile_stored(&parse_expr_with(sql, edition)?, &scope, edition)
}

/// Returns whether a condition on the rows of `table` uses a function that the basic form of a policy lacks.
#[must_use]
pub fn condition_is_extended(condition: &str, table: &TableDef) -> bool {
    compile(condition, table).is_ok_and(|expr| expr.is_extended())
}

/// Rejects the forms that the edition of a policy or of a topic's source lacks.
pub(crate) fn check_forms(
    compiled: &Expr,
    written: &ast::Expr,
    edition: Edition,
) -> Result<(), Error> {
    match compiled.needs_edition_3() && edition < Edition::V3 {
        true => Err(Error::unsupported_with_hint(
            format!("`{}` in edition {edition}", shorten(written)),
            "upgrade all nodes and omit EDITION, or store the value in a column",
        )),
        false => Ok(()),
    }
}

//! Finds the stored expressions that depend on [`ExpressionRules::Revised`], which an older server does not have.

use kalam_model::topic::ExpressionRules;
use kalam_model::{ConstraintRule, Policy, TableDef};

use crate::error::Error;
use crate::expr::compile::compile_with;
use crate::expr::{ColumnScope, Expr};
use crate::parse::{parse_expr, parse_expr_with};

/// Returns the oldest rules under which a condition on the rows of `table` means the same as in a query.
#[must_use]
pub fn rules_of_condition(sql: &str, table: &TableDef) -> ExpressionRules {
    let parses_alike = parse_expr(sql) == parse_expr_with(sql, ExpressionRules::Original);
    match compile(sql, table, ExpressionRules::Revised) {
        Ok(expr) if parses_alike && !expr.is_revised() => ExpressionRules::Original,
        _ => ExpressionRules::Revised,
    }
}

/// Returns whether the original rules reject a default, a CHECK constraint or a top-level policy filter of the table.
#[must_use]
pub fn table_needs_revised_rules(table: &TableDef) -> bool {
    let defaults = table
        .columns
        .iter()
        .filter_map(|column| column.default.as_ref());
    let checks = table
        .constraints
        .iter()
        .filter_map(|constraint| match &constraint.rule {
            ConstraintRule::Check { sql, .. } => Some(sql),
            _ => None,
        });
    let conditions = table.each_policy().flat_map(Policy::conditions);
    let filters = conditions.filter_map(|condition| Some(&condition.root.filter.as_ref()?.sql));
    defaults.chain(checks).chain(filters).any(|sql| {
        compile(sql, table, ExpressionRules::Original).is_err()
            && compile(sql, table, ExpressionRules::Revised).is_ok()
    })
}

fn compile(sql: &str, table: &TableDef, rules: ExpressionRules) -> Result<Expr, Error> {
    let scope = ColumnScope::Table { table, alias: None };
    compile_with(&parse_expr_with(sql, rules)?, &scope, rules)
}
